//! Random values about restores.

use super::*;
use swarmlet_core::command::Command;

pub(super) fn returning() -> impl Strategy<Value = Option<Returning>> {
    let lost = (text(), node_id()).prop_map(|(name, node)| LostVolume { name, node });
    let returning = (text(), vec(lost, 1..3)).prop_map(|(set, volumes)| Returning { set, volumes });
    option::of(returning)
}

pub(super) fn commands() -> Vec<BoxedStrategy<Command>> {
    let records = (
        vec(volume(), 0..3),
        option::of(https::account()),
        vec(https::certificate(), 0..2),
    );
    let restore = (any::<u128>(), any::<u32>(), records).prop_map(
        |(id, changes, (volumes, account, certificates))| {
            Command::Restore(Box::new(Restoration {
                id: DeploymentId::from_random(id),
                changes,
                volumes,
                account,
                certificates,
            }))
        },
    );
    vec![
        Just(Command::ShowBackupKey).boxed(),
        restore.boxed(),
        text()
            .prop_map(|volume| Command::EndReturn { volume })
            .boxed(),
    ]
}
