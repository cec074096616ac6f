//! Brings a service with a primary back after a lost cluster. `operations/members/mod.rs` has the design of its backups.
//!
//! ```text
//! all members' nodes are down ─▶ members and coordinator get empty volumes ─▶ a healthy primary ─▶ load the dump
//!                                └──────────────────────── clients wait ─────────────────────────────────────┘
//! ```
//!
//! All these volumes are on the list of those that return. The one that names the dump stays there until the load succeeds.
//!
//! # Failures
//!
//! | event | effect |
//! |---|---|
//! | a member survives | nothing is emptied or loaded, because its data is newer than the dump |
//! | it returns only after another member was emptied | the dump is not loaded, and clients wait for a user's restore |
//! | there are too few hosts | the remaining volumes follow when hosts join |
//! | the load fails, or the leader changes | the load is repeated |

use super::new_host::{NextReturn, next_of_volume};
use crate::model::{LostVolume, Node, Task, Volume};
use crate::primary;
use crate::rules::members::{MemberVolumes, is_returning};
use crate::state::State;

/// The volumes that start empty if the backups of these names return.
pub(super) fn lost_volumes(backup: &State, names: &[String]) -> Vec<LostVolume> {
    let mut lost = Vec::new();
    for database in
        MemberVolumes::all(backup).filter(|members| names.contains(&members.backup_name()))
    {
        let records = database.emptied().flat_map(MemberVolumes::records);
        lost.extend(records.map(|volume| (volume.name.clone(), volume)));
        // Slot 1 has no record while it waits for a new host.
        lost.extend(
            database
                .record()
                .map(|volume| (database.backup_name(), volume)),
        );
    }
    lost.sort_by(|one, other| one.0.cmp(&other.0));
    lost.dedup_by(|one, other| one.0 == other.0);
    let lost = lost.into_iter();
    lost.map(|(name, volume)| LostVolume {
        name,
        node: volume.node.clone(),
    })
    .collect()
}

pub(super) fn next<'a>(
    state: &'a State,
    database: MemberVolumes<'a>,
    all: &'a [LostVolume],
    lost: &'a LostVolume,
) -> Option<NextReturn<'a>> {
    let (names_dump, end) = (
        lost.name == database.backup_name(),
        NextReturn::End(&lost.name),
    );
    if database.awaits_dump() && database.certainly_incomplete().is_none() {
        let step = |volume: &'a Volume| match all.iter().find(|lost| lost.name == volume.name) {
            Some(lost) => next_of_volume(state, lost),
            None => Some(NextReturn::End(&volume.name)),
        };
        let steps: Vec<_> = database.records().map(step).collect();
        if steps.is_empty()
            || steps
                .iter()
                .any(|step| matches!(step, Some(NextReturn::End(_))))
        {
            // Without the entry of the dump, the others would count as members that are late.
            let mut others = database.emptied().flat_map(MemberVolumes::records);
            let is_last =
                others.all(|other| other.name == lost.name || !is_returning(state, &other.name));
            return (!names_dump || is_last).then_some(end);
        }
        if steps.contains(&None) {
            return None;
        }
    }
    match next_of_volume(state, lost)? {
        NextReturn::Restore(_) => Some(NextReturn::Empty(lost)),
        _ if !names_dump || has_survivor(state, database) => Some(end),
        _ => {
            let is_ready =
                primary::confirmed(state, database.service).is_some_and(Task::is_healthy);
            (is_ready && !database.records().any(Volume::is_lost))
                .then_some(NextReturn::Restore(lost))
        }
    }
}

/// Whether a member can run with data from before the restore. An incarnation is the time of its restore.
fn has_survivor(state: &State, database: MemberVolumes<'_>) -> bool {
    let incarnation = state.cluster().map_or(0, |cluster| cluster.incarnation);
    let mut earlier = database
        .records()
        .filter(|volume| volume.created_at.0 < incarnation);
    earlier.any(|volume| {
        !is_returning(state, &volume.name) || state.node(&volume.node).is_some_and(Node::is_ready)
    })
}
