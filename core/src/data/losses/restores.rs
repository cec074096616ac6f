//! What a restore or a move replaces.

use super::{Loss, LossKind};
use crate::model::{Node, Operation, OperationKind, Timestamp};
use crate::operations::hostname;
use crate::rules::members::{MemberVolumes, backup_name};
use crate::state::State;
use crate::volumes::{Presence, presence};
use crate::{primary, wal};

/// What the target of an operation has in a volume.
#[derive(Debug, Clone)]
pub struct PresentFiles<'a> {
    /// The volume's name.
    pub volume: &'a str,
    /// The number of files.
    pub files: u64,
    /// Their size, for people.
    pub size: String,
}

/// Why the user most likely wants a lost member back, and no older data.
pub(super) fn needless(state: &State, name: &str, backup_at: Option<Timestamp>) -> Option<String> {
    let members = MemberVolumes::of(state, name)
        .filter(|members| members.incomplete().is_none() && !members.awaits_dump())?;
    let service = members.service;
    let primary = primary::serving(state, service)?;
    let state_of_member = match state.volume(name) {
        _ if !members.has_member(name) => "belongs to no member",
        _ if service
            .primary
            .empty_volumes
            .iter()
            .any(|empty| empty == name) =>
        {
            "is being rebuilt from the primary"
        }
        None => "is being rebuilt from the primary",
        Some(volume) if !state.node(&volume.node).is_some_and(Node::is_ready) => {
            "is on a host that is lost"
        }
        Some(volume)
            if matches!(
                presence(state, volume),
                Presence::Missing | Presence::Replaced
            ) =>
        {
            "is lost"
        }
        Some(volume) if backup_at.is_some_and(|at| at < volume.filled()) => {
            "was filled after the latest backup"
        }
        Some(_) => return None,
    };
    Some(format!(
        "volume {name} {state_of_member}, but service {} needs no restore: {} is its primary, and a restore would discard \
         all that was written since the backup; to see the members, run `swarmlet service ps {0}`; only to roll the whole \
         database back, pass --set with a set from `swarmlet cluster backups ls`",
        service.spec.name,
        primary.name()
    ))
}

/// Why a restore must say which state it means.
pub(super) fn lacks_time(state: &State, name: &str) -> Option<String> {
    let is_archived = wal::archived(state).contains(&backup_name(state, name));
    let ranges = wal::status(state, name).into_iter().flat_map(|status| {
        status.ranges.iter().map(|range| {
            if status.open_range() == Some(range) {
                format!("{} on", range.from)
            } else {
                format!("{} to {}", range.from, range.to)
            }
        })
    });
    let advice = match Vec::from_iter(ranges).join(", or from ").as_str() {
        "" => "its continuous backup has no base for --at:".to_owned(),
        ranges => format!(
            "the latest state of its continuous backup has any mistake too: pass --at with a time from {ranges}; or"
        ),
    };
    (is_archived && wal::has_data(state, name)).then(|| {
        format!("volume {name} still has its data, and {advice} pass --set with a set from `swarmlet cluster backups ls`")
    })
}

pub(super) fn replace_files(
    state: &State,
    operation: &Operation,
    present: &PresentFiles<'_>,
) -> Vec<Loss> {
    let PresentFiles {
        volume,
        files,
        size,
    } = present;
    let host = operation
        .target
        .as_ref()
        .map(|node| hostname(state, node))
        .unwrap_or_default();
    let fate = if operation.kept_as.is_some() {
        "kept in another volume"
    } else {
        "deleted"
    };
    let noun = if *files == 1 { "file" } else { "files" };
    let replaced = if operation.kind == OperationKind::Move {
        let text = format!(
            "{host} already has a volume {volume} with {files} {noun} ({size}), which the cluster does not use. The move \
             deletes these files."
        );
        LossKind::Note.of(volume, text)
    } else {
        LossKind::Data.of(
            volume,
            format!("The {files} {noun} ({size}) now in the volume on {host} will be {fate}."),
        )
    };
    let is_left = operation.kind == OperationKind::Restore && operation.source != operation.target;
    let left = state.volume(volume).filter(|_| is_left);
    let left = left.map(|left| {
        LossKind::Data.of(
            volume,
            format!("The data on {} is no longer used.", left.hostname),
        )
    });
    (*files > 0)
        .then_some(replaced)
        .into_iter()
        .chain(left)
        .collect()
}

pub(super) fn replace_kept_copy(name: &str) -> Loss {
    let text =
        format!("Volume {name}, with the files from before the last restore, will be deleted.");
    LossKind::Data.of(name, text)
}

pub(super) fn load(state: &State, load: &Operation) -> Vec<Loss> {
    let name = load.volumes.concat();
    let Some(members) = MemberVolumes::of(state, &name) else {
        return vec![LossKind::Data.of(&name, format!("This changes the data of volume {name}."))];
    };
    let service = &members.service.spec.name;
    let fate = if load.kept_as.is_some() {
        "is dumped first"
    } else {
        "is not saved"
    };
    let text = match members.incomplete() {
        None => format!(
            "Service {service} has a primary, and loses all that was written since the backup. The present data {fate}."
        ),
        Some(incomplete) => {
            let earlier = incomplete.safety_dump.iter();
            let earlier = earlier
                .map(|place| format!(" The data from before the failed restore stays in {place}."));
            format!(
                "Service {service} returns to the time of the backup. Its incomplete data {fate}.{}",
                String::from_iter(earlier)
            )
        }
    };
    vec![LossKind::Data.of(&members.backup_name(), text)]
}
