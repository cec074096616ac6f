//! What the removal of a stack deletes, and what it leaves.

use std::collections::BTreeSet;

use super::{Loss, LossKind};
use crate::backup_schedule::recorded_backup;
use crate::data::teardown::{self, Remains};
use crate::model::{Mount, MountKind, ServiceSpec, Timestamp, is_of, printable};
use crate::stacks::{ObjectKind, StackObject, after_deletion_began, find, named, needs, remaining};
use crate::state::State;
use crate::wal;

/// The answer for `stack rm --volumes`.
pub(super) fn deletion_losses(state: &State, name: &str) -> Vec<Loss> {
    let Some(stack) = find(state, name) else {
        return foreign_volumes(state, name, &Remains::default());
    };
    let (after, deleting) = after_deletion_began(state, stack);
    let (unneeded, kept) = needs::split(&after, &deleting);
    let volumes = named(&after, &unneeded).into_iter();
    let volumes = volumes.filter(|object| object.kind == ObjectKind::Volume);
    let mut losses = Vec::from_iter(volumes.map(|StackObject { name, host, .. }| {
        let backup = match backed_up_until(state, &name) {
            _ if stack.expiry.is_some() || stack.is_deleted() => String::new(),
            Some(at) => format!("; its last backup is from {at}"),
            None => "; it has no backup".to_owned(),
        };
        let text = format!("the files of volume {name} on {host} are deleted{backup}");
        LossKind::Data.of(&name, text)
    }));
    // A volume without a copy has no files, but its next task starts empty.
    let records = unneeded.records.iter().map(|record| &record.name);
    for name in records.filter(|name| unneeded.copies.iter().all(|(_, copy)| copy.name != **name)) {
        let text = format!("volume {name} is removed from the cluster");
        losses.push(LossKind::Data.of(name, text));
    }
    let kept = BTreeSet::from_iter(kept.into_iter().filter(|(_, user)| !user.is_empty()));
    losses.extend(kept.iter().map(|(StackObject { kind, name, .. }, user)| {
        LossKind::Note.unnamed(format!(
            "{kind} {name} is kept, because service {user} uses it, or can roll back to it"
        ))
    }));
    if !stack.is_deleted() {
        losses.extend(foreign_volumes(
            state,
            &stack.name,
            &needs::owned(state, stack),
        ));
    }
    losses
}

/// The latest time to which a scheduled or a continuous backup can restore a volume.
fn backed_up_until(state: &State, volume: &str) -> Option<Timestamp> {
    let archived = wal::status(state, volume).and_then(|status| status.ranges.last());
    let recorded = recorded_backup(state, volume).map(|backup| backup.at);
    recorded.max(archived.map(|range| range.to))
}

/// The answer for a plain `stack rm`. Its advice names the instance, so it cannot reach a later stack of that name.
pub(super) fn left_behind(state: &State, name: &str) -> Vec<Loss> {
    let Some(stack) = find(state, name) else {
        return foreign_volumes(state, name, &Remains::default());
    };
    let mut left = remaining(state, stack);
    left.retain(|object| object.kind >= ObjectKind::Image);
    let left = left.iter().map(|object| match object.host.as_str() {
        "" => format!("{} {}", object.kind, object.name),
        host => format!("{} {} on {host}", object.kind, object.name),
    });
    let left = Vec::from_iter(left).join(", ");
    let note = (!left.is_empty()).then(|| {
        LossKind::Note.unnamed(format!(
            "stack {name} leaves {left}: to delete that too, run `swarmlet stack rm --volumes {}`",
            stack.id
        ))
    });
    let foreign = foreign_volumes(state, name, &needs::owned(state, stack));
    note.into_iter().chain(foreign).collect()
}

/// A note about the volumes that a stack declares without `external`, but has not provably created.
fn foreign_volumes(state: &State, stack: &str, owned: &Remains<'_>) -> Vec<Loss> {
    let mut declared: Vec<(&ServiceSpec, &Mount)> = Vec::new();
    for spec in needs::kept_specs(state).filter(|spec| is_of(&spec.labels, stack)) {
        let mounts = spec.task.containers.iter().flat_map(|one| &one.mounts);
        let mounts = mounts.filter(|mount| {
            mount.kind == MountKind::Volume && is_of(&mount.options.volume.labels, stack)
        });
        declared.extend(mounts.map(|mount| (spec, mount)));
    }
    let foreign = teardown::copies(state).filter(|entry| {
        let is_declared = |(spec, mount): &(&ServiceSpec, &Mount)| {
            needs::gives_name(state, spec, &mount.source, &entry.1.name)
        };
        declared.iter().any(is_declared) && owned.copies.iter().all(|(_, own)| *own != entry.1)
    });
    let names = BTreeSet::from_iter(foreign.map(|(_, copy)| copy.name.as_str()));
    let note = |name: &str| {
        LossKind::Note.unnamed(format!(
            "volume {name} is kept, because stack {} has not created it, or another service has written to it: to \
             see its copies, run `swarmlet volume ls --copies`",
            printable(stack)
        ))
    };
    names.into_iter().map(note).collect()
}
