//! Decides which backup of a volume a restore takes.
//!
//! A name may have had several [data](Volume::data): that of a lost host, and the empty start after it. The newest backup
//! is then often the wrong one, and only the user knows.

use std::collections::{BTreeMap, BTreeSet};

use super::{BackupSet, Content, Item, parse, time_name};
use crate::model::{BackupNote, LastBackup, Location, Timestamp, Volume};

/// The backup of a volume in a set.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Saved {
    /// Its object.
    pub location: Location,
    /// The time of its set.
    pub set: Timestamp,
    /// Its stored size.
    pub bytes: u64,
    /// See [`LastBackup::compared_bytes`].
    pub compared_bytes: u64,
    /// Its data; [presumed](presumed_data) for a backup of version 0.2.
    pub data: Timestamp,
    content: Option<Content>,
}

/// All backups that one cluster has of a volume, oldest first.
#[derive(Debug, Clone)]
pub struct History {
    backups: Vec<Saved>,
    /// The data that the volume has now.
    present: Option<Timestamp>,
}

impl History {
    /// `record` is that of the volume `name`, if it has one.
    #[must_use]
    pub fn new(sets: &[BackupSet], cluster: &str, name: &str, record: Option<&Volume>) -> Self {
        let own = sets.iter().filter(|set| set.cluster == cluster);
        let found = own.filter_map(|set| Some((set, set.volumes().find(|it| it.0 == name)?)));
        let present = record.map(Volume::data);
        let named = found.clone().filter_map(|(_, (_, content, _))| content);
        let known: BTreeSet<Timestamp> = named.map(|it| it.data).chain(present).collect();
        let backups = found.map(|(set, (_, content, compared_bytes))| Saved {
            location: set.location.join(&Item::Volume(name.to_owned()).name()),
            set: set.time,
            bytes: set.items[&Item::Volume(name.to_owned())],
            compared_bytes,
            data: content.map_or_else(|| presumed_data(&known, set.time), |it| it.data),
            content,
        });
        let backups = backups.collect();
        Self { backups, present }
    }

    /// The backups, newest first.
    pub fn all(&self) -> impl Iterator<Item = &Saved> {
        self.backups.iter().rev()
    }

    /// The backups that a user may mean, newest first: the last one of each data. Data that a restore has replaced no
    /// longer counts once the restored data has a newer backup.
    #[must_use]
    pub fn candidates(&self) -> Vec<&Saved> {
        let last: BTreeMap<Timestamp, &Saved> =
            self.backups.iter().map(|it| (it.data, it)).collect();
        let own = self.present.and_then(|data| last.get(&data));
        let counts = |it: &&Saved| own.is_none_or(|own| it.data <= own.data || it.set > own.set);
        let is_last = |it: &&Saved| last[&it.data].set == it.set;
        self.all().filter(is_last).filter(counts).collect()
    }

    /// The newest backup of the data that the state names, for a restore of the cluster. Under version 0.2 a move looks
    /// like a new start, so its backups count unless the data is known to have begun later.
    #[must_use]
    pub fn of_present_data(&self) -> Option<&Saved> {
        let own = self.all().find(|it| self.is_present(it));
        own.or_else(|| self.all().next().filter(|it| it.content.is_none()))
    }

    /// Whether a backup has the data that the volume has now.
    #[must_use]
    pub fn is_present(&self, saved: &Saved) -> bool {
        self.present == Some(saved.data)
    }

    /// The newest earlier backup of the same data that has more than twice the size.
    #[must_use]
    pub fn larger_than(&self, saved: &Saved) -> Option<&Saved> {
        let alike = |it: &&Saved| it.set < saved.set && it.content == saved.content;
        let mut earlier = self.all().filter(alike);
        earlier.find(|other| LastBackup::has_shrunk(other.compared_bytes, saved.compared_bytes))
    }
}

impl Saved {
    /// Records it as the last backup of the volume that was restored from it. `None` for a backup of version 0.2.
    #[must_use]
    pub fn note(&self, volume: &str) -> Option<BackupNote> {
        Some(BackupNote {
            volume: volume.to_owned(),
            data: self.data,
            backup: LastBackup {
                at: self.set,
                location: self.location.to_string(),
                bytes: self.bytes,
                restored_bytes: Some(self.compared_bytes).filter(|&bytes| bytes > self.bytes),
                is_dump: self.content?.is_dump,
                ..LastBackup::default()
            },
        })
    }

    /// The name of its set, for `--set`.
    #[must_use]
    pub fn set_name(&self) -> String {
        time_name(self.set)
    }
}

/// The data of a backup that does not say: the last of the `known` ones that had begun by then, or else zero.
pub fn presumed_data<'a>(
    known: impl IntoIterator<Item = &'a Timestamp>,
    time: Timestamp,
) -> Timestamp {
    // The times of sets have whole seconds.
    let begun = known.into_iter().filter(|it| it.0 / 1000 <= time.0 / 1000);
    begun.max().copied().unwrap_or_default()
}

/// The prefix above the sets, for the backup of a volume in one of them. Any other object stands for itself.
pub(crate) fn prefix_of(object: &str) -> &str {
    let prefix = parse(object).and_then(|_| object.rsplitn(5, '/').last());
    prefix.unwrap_or(object)
}
