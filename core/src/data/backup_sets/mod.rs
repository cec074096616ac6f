//! How backups are named below a prefix, which one is the newest, and which ones may be removed.
//!
//! ```text
//! PREFIX/CLUSTER-ID/20261226T031500Z/scheduled              first; only in sets that the leader made
//!                                    volumes/NAME.backup
//!                                    incomplete             only while a marked volume is missing
//!                                    cluster.backup         last; the set is complete with it, unless it is marked so
//! ```
//!
//! An object appears only when all of it is stored. The names alone therefore say what can be restored, without the
//! state of the cluster and without a key. A set that a command made has one object, and is never removed.

use std::collections::{BTreeMap, BTreeSet};

use crate::model::{ClusterId, Location, Timestamp};
use crate::moment;

/// The end of the name of every backup in a set.
const SUFFIX: &str = ".backup";

/// One object of a set. They are removed in the reverse order, so that no set looks complete meanwhile.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Item {
    /// Says that the leader made the set, and may remove it.
    Marker,
    /// Says that a volume is missing, although the set may have the backup of the cluster.
    Incomplete,
    /// The backup of the volume with this name.
    Volume(String),
    /// The backup of the cluster's state.
    Cluster,
}

/// A file or an object below a location.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Entry {
    /// Relative to the location that was listed, with slashes.
    pub name: String,
    /// Its size.
    pub bytes: u64,
}

/// The backups of one cluster from one time.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BackupSet {
    /// The prefix of its objects.
    pub location: Location,
    /// The id of the cluster, as it stands in the name.
    pub cluster: String,
    /// When the set was begun, in whole seconds.
    pub time: Timestamp,
    /// Its objects, with their sizes in bytes.
    pub items: BTreeMap<Item, u64>,
}

/// Why [`newest`] has no answer.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the texts say it")]
pub enum NotFound {
    #[error("there is no backup of {what} in {location}: check the name and the prefix")]
    Nothing { what: String, location: String },
    #[error("{location} has backups of several clusters: choose one of {}", .choices.join(", "))]
    Several {
        location: String,
        choices: Vec<String>,
    },
}

impl Item {
    /// The name of its volume, if it is the backup of one.
    #[must_use]
    pub fn volume(&self) -> Option<&str> {
        match self {
            Self::Volume(name) => Some(name),
            Self::Marker | Self::Incomplete | Self::Cluster => None,
        }
    }

    /// Its name within a set.
    #[must_use]
    pub fn name(&self) -> String {
        match self {
            Self::Marker => "scheduled".to_owned(),
            Self::Incomplete => "incomplete".to_owned(),
            Self::Volume(name) => format!("volumes/{name}{SUFFIX}"),
            Self::Cluster => format!("cluster{SUFFIX}"),
        }
    }
}

impl BackupSet {
    /// Whether it has the cluster and all volumes that it is meant to have.
    #[must_use]
    pub fn is_complete(&self) -> bool {
        self.has_cluster() && !self.items.contains_key(&Item::Incomplete)
    }

    /// Whether the cluster can be restored from it.
    #[must_use]
    pub fn has_cluster(&self) -> bool {
        self.items.contains_key(&Item::Cluster)
    }

    /// Whether the leader made it.
    #[must_use]
    pub fn is_scheduled(&self) -> bool {
        self.items.contains_key(&Item::Marker)
    }
}

/// The prefix of the set that `cluster` begins at `time`.
#[must_use]
pub fn set_location(prefix: &Location, cluster: &ClusterId, time: Timestamp) -> Location {
    prefix.join(&format!("{cluster}/{}", time_name(time)))
}

/// Where a command stores one backup: in the file or the object `….backup` that the user named, or else in a new set
/// below the prefix.
#[must_use]
pub fn target(given: &Location, cluster: &ClusterId, now: Timestamp, item: &Item) -> Location {
    match given.is_bucket() && !names_object(given) {
        true => set_location(given, cluster, now).join(&item.name()),
        false => given.clone(),
    }
}

/// Whether a location in a bucket is one object, and not a prefix.
#[must_use]
pub fn names_object(location: &Location) -> bool {
    location.name().ends_with(SUFFIX)
}

/// The sets among the entries of `listed`, oldest first. `listed` is a prefix, a cluster below it, or one set. All other
/// entries are ignored, including the sets of longer prefixes.
#[must_use]
pub fn sets(listed: &Location, entries: &[Entry]) -> Vec<BackupSet> {
    let mut sets = BTreeMap::new();
    for entry in entries {
        let whole = listed.join(&entry.name);
        let Some((cluster, time, item)) = parse(whole.name()) else {
            continue;
        };
        let Some(above) = entry.name.strip_suffix(&item.name()) else {
            continue;
        };
        let location = match above.matches('/').count() {
            0 => listed.clone(),
            1 | 2 => listed.join(above.trim_end_matches('/')),
            _ => continue,
        };
        let set = sets
            .entry((time, cluster.to_owned()))
            .or_insert_with(|| BackupSet {
                location,
                cluster: cluster.to_owned(),
                time,
                items: BTreeMap::new(),
            });
        set.items.insert(item, entry.bytes);
    }
    sets.into_values().collect()
}

/// The newest of the [`sets`] of `listed` that has `item`. If several clusters have one, only `own` is chosen without
/// asking.
///
/// # Errors
/// No set has the item, or the choice is the user's.
pub fn newest<'a>(
    listed: &Location,
    sets: &'a [BackupSet],
    item: &Item,
    own: Option<&ClusterId>,
) -> Result<&'a BackupSet, NotFound> {
    let having = || sets.iter().filter(|set| set.items.contains_key(item));
    let own = own.map(ClusterId::to_string);
    if let Some(set) = having().rfind(|set| Some(&set.cluster) == own.as_ref()) {
        return Ok(set);
    }
    let clusters: BTreeSet<_> = having().map(|set| &set.cluster).collect();
    if clusters.len() > 1 {
        let choices = clusters.iter().map(|id| listed.join(id).to_string());
        return Err(NotFound::Several {
            location: listed.to_string(),
            choices: choices.collect(),
        });
    }
    having().next_back().ok_or_else(|| NotFound::Nothing {
        what: match item {
            Item::Volume(name) => format!("volume {name}"),
            Item::Marker | Item::Incomplete | Item::Cluster => "a cluster".to_owned(),
        },
        location: listed.to_string(),
    })
}

/// The sets to remove after the leader of `cluster` has completed the set of `good`: its earlier sets, except for the
/// newest complete ones. `keep` counts the good one. Nothing is removed unless `sets` shows that one as complete.
///
/// The last backup of each volume stays, too. Otherwise a removed service would lose its backups after a few days.
#[must_use]
pub fn expired<'a>(
    sets: &'a [BackupSet],
    cluster: &ClusterId,
    good: Timestamp,
    keep: u32,
) -> Vec<&'a BackupSet> {
    let cluster = cluster.to_string();
    let own = || {
        sets.iter()
            .filter(|set| set.cluster == cluster && set.is_scheduled())
    };
    if !own().any(|set| set.time == good && set.is_complete()) {
        return Vec::new();
    }
    let (mut room, mut kept, mut expired) = (keep, BTreeSet::<&Item>::new(), Vec::new());
    for set in own().rev().filter(|set| set.time <= good) {
        if set.is_complete() && room > 0 {
            room -= 1;
        } else if set
            .items
            .keys()
            .all(|item| *item == Item::Incomplete || kept.contains(&item))
        {
            expired.push(set);
            continue;
        }
        kept.extend(set.items.keys());
    }
    expired.reverse();
    expired
}

/// As in `20261226T031500Z`: it sorts by time, and every file system takes it.
fn time_name(time: Timestamp) -> String {
    let text = time.to_string().replace(['-', ':'], "");
    format!("{}Z", text.split('.').next().unwrap_or_default())
}

fn parse_time(name: &str) -> Option<Timestamp> {
    let part = |from: usize, to: usize| name.get(from..to);
    let date = [part(0, 4)?, part(4, 6)?, part(6, 8)?].join("-");
    let time = [part(9, 11)?, part(11, 13)?, part(13, 15)?].join(":");
    let time = Timestamp(moment::nanoseconds(&format!("{date}T{time}Z"))? / 1_000_000);
    (time_name(time) == name).then_some(time)
}

/// The cluster, the time and the item at the end of a path.
fn parse(path: &str) -> Option<(&str, Timestamp, Item)> {
    let mut parts = path.rsplit('/').filter(|part| !part.is_empty());
    let (item, time) = match (parts.next()?, parts.next()?) {
        (file, "volumes") => {
            let name = file.strip_suffix(SUFFIX)?;
            (Item::Volume(name.to_owned()), parts.next()?)
        }
        (file, time) => {
            let mut items = [Item::Marker, Item::Incomplete, Item::Cluster].into_iter();
            (items.find(|item| item.name() == file)?, time)
        }
    };
    Some((parts.next()?, parse_time(time)?, item))
}

#[cfg(test)]
mod tests;
