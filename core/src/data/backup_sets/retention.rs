//! Decides which sets may be removed.

use std::collections::{BTreeMap, BTreeSet};

use super::{BackupSet, Item};
use crate::model::{ClusterId, LastBackup, Operation, OperationKind, OperationPhase, Timestamp};
use crate::state::State;

/// The size of the marker that version 0.2 wrote. Nothing else in a listing tells its sets apart if they have no volume.
const EARLIER_MARKER_BYTES: u64 = 80;

/// The sets to remove after the leader of `cluster` has completed the set of `good`: its earlier sets, except for the
/// newest complete ones. `keep` counts the good one. Nothing is removed unless `sets` shows that one as complete.
///
/// These stay, too:
/// - the last dump and the last files of each data that a volume has had, also that of a removed service;
/// - a backup whose successor has less than half its size, until the backups have grown again;
/// - an incomplete set with a volume, until `keep` later sets are complete;
/// - the last complete set of version 0.2, which does not say which data it has.
#[must_use]
pub fn expired<'a>(
    sets: &'a [BackupSet],
    cluster: &ClusterId,
    good: Timestamp,
    keep: u32,
) -> Vec<&'a BackupSet> {
    let is_own = |set: &&BackupSet| set.cluster == cluster.as_str() && set.is_scheduled();
    let own = || sets.iter().filter(is_own).filter(|set| set.time <= good);
    let complete = || own().rev().filter(|set| set.is_complete());
    if complete().next().is_none_or(|set| set.time != good) {
        return Vec::new();
    }
    let earlier = complete().find(|set| set.items[&Item::Marker] == EARLIER_MARKER_BYTES);
    let newest = complete().take(keep as usize).chain(earlier);
    let mut kept: BTreeSet<Timestamp> = newest.map(|set| set.time).collect();
    let oldest = complete().nth(keep.saturating_sub(1) as usize);
    let mut successors = BTreeMap::new();
    for set in own().rev() {
        let is_recent = oldest.is_none_or(|oldest| set.time > oldest.time);
        for (name, content, bytes) in set.volumes() {
            let successor = successors.insert((name, content), bytes);
            if is_recent || successor.is_none_or(|next| LastBackup::has_shrunk(bytes, next)) {
                kept.insert(set.time);
            }
        }
    }
    own().filter(|set| !kept.contains(&set.time)).collect()
}

/// Whether an operation reads a backup, or a restore has just failed or asked, and may be repeated. No set is removed then.
#[must_use]
pub fn is_being_read(state: &State, now: Timestamp) -> bool {
    state.operations().any(|operation| match operation.kind {
        OperationKind::Backup | OperationKind::Move => false,
        OperationKind::Verify => operation.is_active(),
        OperationKind::Restore | OperationKind::Load => {
            operation.is_active()
                || (operation.phase == OperationPhase::Failed
                    && now.since(operation.since) < Operation::KEPT_FOR)
        }
    })
}
