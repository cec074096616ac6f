//! How backups are named below a prefix, which one is the newest, and which ones may be removed.
//!
//! ```text
//! PREFIX/CLUSTER-ID/20261226T031500Z/scheduled              first; only in sets that the leader made
//!                                    by-N                   before it, after a recovery: see `backup_writers`
//!                                    volumes/NAME.dump-of-N  or files-of-N; empty; N names the data
//!                                    volumes/NAME.size-S-R   empty; the stored and the restored size of files
//!                                    volumes/NAME.base-SET   or NAME.listing: see `differences.rs`
//!                                    volumes/NAME.backup
//!                                    incomplete             only while a planned volume is missing
//!                                    unprotected            names the data that has no safe backup
//!                                    new-volumes            the set has only first backups: see `first_backups`
//!                                    images                 names its layers: see `images::backups`
//!                                    cluster.backup         last; the set is complete with it, unless it is marked so
//! ```
//!
//! An object appears only when all of it is stored. The names alone therefore say what can be restored, without the
//! state of the cluster and without a key. A set that a command made has one backup, and is never removed.

mod choice;
mod differences;
mod retention;

use std::collections::{BTreeMap, BTreeSet};

use crate::model::{ClusterId, Location, Timestamp};
use crate::moment;

pub(crate) use choice::prefix_of;
pub use choice::{History, Saved, presumed_data};
pub use differences::{choose_base, is_worth_difference, sibling_set};
pub use retention::{expired, is_being_read, removals, spare};

/// The content of [`Item::Marker`].
pub const MARKER: &[u8] =
    b"The leader of a swarmlet cluster (0.3 or later) made this set, and removes it when it expires.\n";

/// The start of the name of a folder with a [latest state](crate::latest_state), which is no set.
pub(crate) const STATE_FOLDER: &str = "state-";

/// The end of the name of every backup in a set.
const SUFFIX: &str = ".backup";

/// One object of a set. They are removed in the reverse order, so that no set looks complete meanwhile.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Item {
    /// Says which [writer](crate::backup_writers) made the set.
    Writer(Timestamp),
    /// Says that the leader made the set, and may remove it.
    Marker,
    /// Says that a volume is missing, although the set may have the backup of the cluster.
    Incomplete,
    /// Says that the set has only [first backups](crate::first_backups).
    NewVolumes,
    /// Says that some data is [unprotected](crate::backup_schedule::unprotected). The set may still be complete.
    Unprotected,
    /// Says what the backup of the volume with this name has. It is stored before that backup; version 0.2 stored none.
    Data(String, Content),
    /// The sizes of a backup of files. Version 0.4 stored none.
    Size(String, BackupSize),
    /// Says that the backup is a difference to the one in the set of this time.
    Base(String, Timestamp),
    /// What a full live backup has seen of each file.
    Listing(String),
    /// The backup of the volume with this name.
    Volume(String),
    /// Names the blobs that the cluster's state needs.
    Images,
    /// The backup of the cluster's state.
    Cluster,
}

/// What the backup of a volume has.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Content {
    /// See [`Volume::data`](crate::model::Volume::data).
    pub data: Timestamp,
    /// Whether it is the output of a command.
    pub is_dump: bool,
}

/// The sizes of a backup of files, in bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct BackupSize {
    /// Of its object.
    pub stored: u64,
    /// Of the files that a restore gives.
    pub restored: u64,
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
    /// The volumes whose backup cannot be restored, because its base is gone.
    pub without_base: BTreeSet<String>,
}

/// Why [`newest`] has no answer.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the texts say it")]
pub enum NotFound {
    #[error("there is no backup of {what} in {location}: check the name and the prefix")]
    Nothing { what: String, location: String },
    #[error("{location} has backups of several clusters: specify one of these locations: {}", .choices.join(", "))]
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
            _ => None,
        }
    }

    /// The name of its volume, if it is the backup of one or describes that backup.
    #[must_use]
    pub fn belongs_to(&self) -> Option<&str> {
        match self {
            Self::Data(name, _)
            | Self::Size(name, _)
            | Self::Base(name, _)
            | Self::Listing(name)
            | Self::Volume(name) => Some(name),
            Self::Writer(_)
            | Self::Marker
            | Self::Incomplete
            | Self::NewVolumes
            | Self::Unprotected
            | Self::Images
            | Self::Cluster => None,
        }
    }

    /// Reads the name of a file in the folder `volumes` of a set.
    #[must_use]
    pub fn of_volume_file(file: &str) -> Option<Self> {
        let (name, end) = file.rsplit_once('.')?;
        let name = name.to_owned();
        let item = match Vec::from_iter(end.split('-'))[..] {
            ["backup"] => Self::Volume(name),
            ["listing"] => Self::Listing(name),
            ["base", time] => Self::Base(name, parse_time(time)?),
            ["size", stored, restored] => {
                let (stored, restored) = (stored.parse().ok()?, restored.parse().ok()?);
                Self::Size(name, BackupSize { stored, restored })
            }
            [kind, "of", data] => {
                let (data, is_dump) = (Timestamp(data.parse().ok()?), kind == "dump");
                Self::Data(name, Content { data, is_dump })
            }
            _ => return None,
        };
        item.name().ends_with(file).then_some(item)
    }

    /// Its name within a set.
    #[must_use]
    pub fn name(&self) -> String {
        match self {
            Self::Writer(writer) => format!("by-{}", writer.0),
            Self::Marker => "scheduled".to_owned(),
            Self::Incomplete => "incomplete".to_owned(),
            Self::NewVolumes => "new-volumes".to_owned(),
            Self::Unprotected => "unprotected".to_owned(),
            Self::Images => "images".to_owned(),
            Self::Data(name, Content { data, is_dump }) => {
                let kind = if *is_dump { "dump" } else { "files" };
                format!("volumes/{name}.{kind}-of-{}", data.0)
            }
            Self::Size(name, size) => {
                format!("volumes/{name}.size-{}-{}", size.stored, size.restored)
            }
            Self::Base(name, time) => format!("volumes/{name}.base-{}", time_name(*time)),
            Self::Listing(name) => format!("volumes/{name}.listing"),
            Self::Volume(name) => format!("volumes/{name}{SUFFIX}"),
            Self::Cluster => format!("cluster{SUFFIX}"),
        }
    }
}

impl BackupSet {
    /// Whether it has the cluster and all volumes that it is meant to have.
    #[must_use]
    pub fn is_complete(&self) -> bool {
        self.has_cluster()
            && !self.items.contains_key(&Item::Incomplete)
            && self.without_base.is_empty()
    }

    /// Whether the cluster can be restored from it.
    #[must_use]
    pub fn has_cluster(&self) -> bool {
        self.items.contains_key(&Item::Cluster)
    }

    /// Whether it has a backup of a volume that can be restored.
    #[must_use]
    pub fn has_volume(&self, name: &str) -> bool {
        self.items.contains_key(&Item::Volume(name.to_owned())) && !self.without_base.contains(name)
    }

    fn size_of(&self, name: &str) -> Option<BackupSize> {
        self.items.keys().find_map(|item| match item {
            Item::Size(of, size) if of == name => Some(*size),
            _ => None,
        })
    }

    /// The name, the content and the [compared size](crate::model::LastBackup::compared_bytes) of each backup of a volume
    /// that can be restored.
    pub(crate) fn volumes(&self) -> impl Iterator<Item = (&str, Option<Content>, u64)> {
        self.items.iter().filter_map(|(item, &bytes)| {
            let name = item.volume().filter(|name| self.has_volume(name))?;
            let size = self.size_of(name).filter(|size| size.stored <= bytes);
            let content = self.items.keys().find_map(|other| match other {
                Item::Data(of, content) if of == name => Some(*content),
                _ => None,
            });
            Some((
                name,
                content,
                size.map_or(bytes, |size| size.restored.max(bytes)),
            ))
        })
    }

    /// The location above the folder of its cluster.
    #[must_use]
    pub fn prefix(&self) -> Location {
        let above = |name: &str| name.rsplitn(3, '/').nth(2).unwrap_or_default().to_owned();
        match &self.location {
            Location::Path(path) => Location::Path(
                Some(above(path))
                    .filter(|path| !path.is_empty())
                    .unwrap_or("/".to_owned()),
            ),
            Location::Bucket { bucket, key } => Location::Bucket {
                bucket: bucket.clone(),
                key: above(key),
            },
        }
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
/// entries are ignored, including the sets of longer prefixes. For one set, [check its bases](BackupSet::check_bases) again.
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
                without_base: BTreeSet::new(),
            });
        set.items.insert(item, entry.bytes);
    }
    // An interrupted command, or a removal by version 0.2, leaves these objects behind.
    sets.retain(|_, set| {
        !set.items
            .keys()
            .all(|item| matches!(item, Item::Writer(_) | Item::Data(..) | Item::Size(..)))
    });
    let mut checked = Vec::new();
    for mut set in sets.into_values() {
        set.check_bases(&checked);
        checked.push(set);
    }
    checked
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
            _ => "a cluster".to_owned(),
        },
        location: listed.to_string(),
    })
}

/// As in `20261226T031500Z`: it sorts by time, and every file system takes it.
#[must_use]
pub fn time_name(time: Timestamp) -> String {
    let text = time.to_string().replace(['-', ':'], "");
    format!("{}Z", text.split('.').next().unwrap_or_default())
}

/// Reads a [`time_name`].
#[must_use]
pub fn parse_time(name: &str) -> Option<Timestamp> {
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
        (file, "volumes") => (Item::of_volume_file(file)?, parts.next()?),
        (file, time) if file.starts_with("by-") => {
            (Item::Writer(Timestamp(file[3..].parse().ok()?)), time)
        }
        (file, time) => {
            let mut items = [
                Item::Marker,
                Item::Incomplete,
                Item::NewVolumes,
                Item::Unprotected,
                Item::Images,
                Item::Cluster,
            ]
            .into_iter();
            (items.find(|item| item.name() == file)?, time)
        }
    };
    Some((parts.next()?, parse_time(time)?, item))
}

#[cfg(test)]
mod data_tests;
#[cfg(test)]
mod difference_tests;
#[cfg(test)]
mod tests;
