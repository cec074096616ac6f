//! Random values about restores.

use super::*;
use swarmlet_core::command::Command;
use swarmlet_core::model::BackupKey;

pub(super) fn backup_key() -> impl Strategy<Value = BackupKey> {
    text().prop_map(|text| BackupKey { text })
}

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
        vec(stored_image::saved(), 0..2),
        vec(deployment::stack().boxed(), 0..2),
    );
    let restore = (any::<u128>(), any::<u32>(), records).prop_map(
        |(id, changes, (volumes, account, certificates, blobs, stacks))| {
            Command::Restore(Box::new(Restoration {
                id: DeploymentId::from_random(id),
                changes,
                volumes,
                account,
                certificates,
                blobs,
                stacks,
            }))
        },
    );
    vec![
        Just(Command::ShowBackupKey).boxed(),
        backup_key().prop_map(Command::ReplaceBackupKey).boxed(),
        restore.boxed(),
        (version(), lifecycle::host_scaling())
            .prop_map(|(expected, scaling)| Command::ScaleHosts { expected, scaling })
            .boxed(),
        operation::backup_note()
            .prop_map(|it| Command::NoteBackup(Box::new(it)))
            .boxed(),
        text()
            .prop_map(|volume| Command::EndReturn { volume })
            .boxed(),
    ]
}
