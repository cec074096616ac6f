//! Decides which sets may be removed.

use std::collections::{BTreeMap, BTreeSet};

use super::{BackupSet, Item};
use crate::model::{ClusterId, LastBackup, Operation, OperationKind, OperationPhase, Timestamp};
use crate::state::State;

/// The size of the marker that version 0.2 wrote. Nothing else in a listing tells its sets apart if they have no volume.
const EARLIER_MARKER_BYTES: u64 = 80;

/// What to remove after the leader of `cluster` has written the set of `newest`: of each earlier set, the objects that
/// nothing needs. Removing them in this order never leaves a difference without its base.
///
/// The newest `keep` complete sets stay. While a volume fails, nothing is removed until `keep` sets in a row have the
/// cluster and another volume. These then count instead. The following sets stay, too:
/// - the last complete one, and the last complete one of version 0.2, which does not say which data it has;
/// - the last dump and the last files of each data that a volume has had, also that of a removed service;
/// - a backup whose successor has less than half its size, until the backups have grown again;
/// - an incomplete set with a volume, until `keep` later sets count.
///
/// Of the other sets, only the bases of kept backups stay, and all backups of the `unverified` volumes. Keeping the whole
/// set of a base would never end: its other volumes have bases, too.
#[must_use]
pub fn removals(
    sets: &[BackupSet],
    cluster: &ClusterId,
    newest: Timestamp,
    keep: u32,
    unverified: &BTreeSet<String>,
) -> Vec<BackupSet> {
    let own = Vec::from_iter(
        sets.iter()
            .rev()
            .filter(|set| set.cluster == cluster.as_str()),
    );
    let is_expirable = |set: &BackupSet| set.is_scheduled() && set.time <= newest;
    let expirable = Vec::from_iter(own.iter().copied().filter(|set| is_expirable(set)));
    let Some(kept) = kept_sets(&expirable, newest, keep as usize, unverified) else {
        return Vec::new();
    };
    let (mut bases, mut removals) = (BTreeSet::new(), Vec::new());
    for set in own {
        if !is_expirable(set) || kept.contains(&set.time) {
            bases.extend(set.bases());
            continue;
        }
        let stays = |name: &str| {
            set.has_volume(name) && (unverified.contains(name) || bases.contains(&(name, set.time)))
        };
        let mut part = set.clone();
        part.items
            .retain(|item, _| !item.belongs_to().is_some_and(stays));
        if part.items.len() < set.items.len() {
            part.items
                .retain(|item, _| !matches!(item, Item::Marker | Item::Writer(_)));
        }
        removals.extend(Some(part).filter(|part| !part.items.is_empty()));
    }
    removals
}

/// Takes the dump of a volume in the set of this time out of the [`removals`].
pub fn spare(removals: &mut Vec<BackupSet>, name: &str, time: Timestamp) {
    for set in removals.iter_mut() {
        if set.time == time && set.has_volume(name) {
            set.items
                .retain(|item, _| *item != Item::Marker && item.belongs_to() != Some(name));
        }
    }
    removals.retain(|set| !set.items.is_empty());
}

/// The sets of which [`removals`] leaves nothing, oldest first.
#[must_use]
pub fn expired<'a>(
    sets: &'a [BackupSet],
    cluster: &ClusterId,
    good: Timestamp,
    keep: u32,
) -> Vec<&'a BackupSet> {
    let removals = removals(sets, cluster, good, keep, &BTreeSet::new());
    sets.iter().filter(|set| removals.contains(set)).collect()
}

/// The sets that stay whole; `None` for all. `own` begins with the newest.
fn kept_sets(
    own: &[&BackupSet],
    newest: Timestamp,
    keep: usize,
    unverified: &BTreeSet<String>,
) -> Option<BTreeSet<Timestamp>> {
    let complete = || own.iter().filter(|set| set.is_complete());
    let has_good_volume =
        |set: &BackupSet| set.volumes().any(|(name, ..)| !unverified.contains(name));
    let counted = if own.first()?.is_complete() {
        Vec::from_iter(complete().take(keep))
    } else {
        let failed = own.iter().take_while(|set| !set.is_complete());
        let partial = Vec::from_iter(
            failed
                .filter(|set| set.has_cluster() && has_good_volume(set))
                .take(keep),
        );
        Some(partial).filter(|partial| partial.len() == keep)?
    };
    counted
        .first()
        .filter(|set| set.time == newest && (unverified.is_empty() || has_good_volume(set)))?;
    let oldest = counted.get(keep.saturating_sub(1)).map(|set| set.time);
    let earlier = complete().find(|set| set.items[&Item::Marker] == EARLIER_MARKER_BYTES);
    let whole = counted.into_iter().chain(complete().next()).chain(earlier);
    let mut kept = BTreeSet::from_iter(whole.map(|set| set.time));
    let mut successors = BTreeMap::new();
    for set in own {
        // A lost base may return, as from a bucket with versioning.
        if Some(set.time) > oldest && set.items.keys().any(|item| item.volume().is_some()) {
            kept.insert(set.time);
        }
        for (name, content, bytes) in set.volumes() {
            let successor = successors.insert((name, content), bytes);
            if successor.is_none_or(|next| LastBackup::has_shrunk(bytes, next)) {
                kept.insert(set.time);
            }
        }
    }
    Some(kept)
}

/// Whether an operation reads a backup, or a restore has just failed or asked, and may be repeated. No set is removed then.
#[must_use]
pub fn is_being_read(state: &State, now: Timestamp) -> bool {
    state.operations().any(|operation| match operation.kind {
        OperationKind::Backup | OperationKind::Move => false,
        // Retention spares the dump of a default test.
        OperationKind::Verify => operation.is_active() && !operation.is_default_test(),
        OperationKind::Restore | OperationKind::Load => {
            operation.is_active()
                || (operation.phase == OperationPhase::Failed
                    && now.since(operation.since) < Operation::KEPT_FOR)
        }
    })
}
