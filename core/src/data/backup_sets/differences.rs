//! A scheduled live backup is either full, or the *difference* to one earlier full backup, its *base*.
//!
//! ```text
//! choose_base ─▶ the node compares the volume ─▶ is_worth_difference ─┬▶ NAME.base-SET, then NAME.backup in format 2
//!                with the base's listing                              └▶ NAME.listing,  then NAME.backup in format 1
//! ```
//!
//! Nodes and managers remember nothing between two backups. A reader merges both objects into one complete stream.
//!
//! # Invariants
//!
//! - A difference appears only after the object that names its base, and is removed before that base.
//! - A backup without its base does not count: its set is incomplete, and no restore chooses it.
//! - The headers of a listing and of a difference name the exact time of their base, so they fit no other one.
//!
//! # Failures
//!
//! | event | effect |
//! |---|---|
//! | a backup is interrupted | it has no object; the next attempt first removes what describes it |
//! | the base is lost or cut off | a finding; the next backup is full |
//! | the listing is lost or damaged, or the key is replaced | the next backup is full |
//! | the volume was moved or restored | all inodes differ, so the backup is full |
//! | the volume is restored or removed during the backup | the node notices that, and the backup fails |
//! | the test restore of a difference fails | the listing is removed, because the base may be damaged |

use std::collections::BTreeSet;
use std::time::Duration;

use super::{BackupSet, Content, Item, time_name};
use crate::model::{Location, Timestamp};

/// A week, without what a change to summer time and a late start may take from it.
const MAX_BASE_AGE: Duration = Duration::from_secs((7 * 24 - 2) * 3600);

impl BackupSet {
    /// Each volume whose backup is a difference, with the time of the set that has its base.
    pub fn bases(&self) -> impl Iterator<Item = (&str, Timestamp)> {
        self.items.keys().filter_map(|item| match item {
            Item::Base(name, time) if self.items.contains_key(&Item::Volume(name.clone())) => {
                Some((&**name, *time))
            }
            _ => None,
        })
    }

    /// Whether it has all bytes of a full backup of a volume.
    fn has_full(&self, name: &str) -> bool {
        let stored = self.items.get(&Item::Volume(name.to_owned()));
        let is_cut = |stored| self.size_of(name).is_some_and(|size| stored < size.stored);
        stored.is_some_and(|&stored| !is_cut(stored))
            && self.bases().all(|(other, _)| other != name)
    }

    /// Sets [`without_base`](Self::without_base) by the sets that exist.
    pub fn check_bases(&mut self, others: &[Self]) {
        let exists = |name, time| {
            let mut others = others.iter().rev();
            others.any(|set| set.time == time && set.cluster == self.cluster && set.has_full(name))
        };
        let lacking = self.bases().filter(|&(name, time)| !exists(name, time));
        self.without_base = BTreeSet::from_iter(lacking.map(|(name, _)| name.to_owned()));
    }
}

/// The set against which the set of `time` stores only the changes of a volume. `sets` are those of its cluster.
#[must_use]
pub fn choose_base<'a>(
    sets: &'a [BackupSet],
    name: &str,
    data: Timestamp,
    time: Timestamp,
) -> Option<&'a BackupSet> {
    let backup = Item::Volume(name.to_owned());
    let mut earlier = sets
        .iter()
        .filter(|set| set.is_scheduled() && set.time < time);
    let last = earlier
        .clone()
        .rfind(|set| set.items.contains_key(&backup))?;
    let base = last
        .bases()
        .find(|(other, _)| *other == name)
        .map_or(last.time, |(_, base)| base);
    let needed = [
        Item::Listing(name.to_owned()),
        Item::Data(
            name.to_owned(),
            Content {
                data,
                is_dump: false,
            },
        ),
    ];
    earlier.find(|set| set.time == base).filter(|set| {
        time.since(base) < MAX_BASE_AGE
            && set.has_full(name)
            && needed.iter().all(|item| set.items.contains_key(item))
    })
}

/// Whether at most half as much has changed as the base has, and at least half of the base is still of use.
#[must_use]
pub fn is_worth_difference(base_bytes: u64, changed_bytes: u64, unchanged_bytes: u64) -> bool {
    base_bytes > 0 && changed_bytes <= base_bytes / 2 && unchanged_bytes >= base_bytes / 2
}

/// The set of `time` next to the set that is `levels` names above `place`.
#[must_use]
pub fn sibling_set(place: &Location, levels: usize, time: Timestamp) -> Location {
    let mut sibling = place.clone();
    let (Location::Path(name) | Location::Bucket { key: name, .. }) = &mut sibling;
    for _ in 0..=levels {
        name.truncate(
            name.trim_end_matches('/')
                .rfind('/')
                .map_or(0, |slash| slash + 1),
        );
    }
    name.push_str(&time_name(time));
    sibling
}
