//! Keeps apart the backups of clusters with one identifier: a recovered cluster, and a predecessor that still runs.
//!
//! A *writer* is named by the time of its last disaster recovery, or by zero. What was written before that time is its
//! inheritance. A recovered writer claims all that it writes, so unclaimed objects belong to its predecessor of any version.
//!
//! ```text
//! PREFIX/CLUSTER-ID/TIME/by-WRITER                  the claim of a set
//!                   writers/WRITER/VOLUME/ARCHIVE   the claim of an archive of WAL
//!                   writers/WRITER/TIME             a sign: the writer ran at this time
//! ```
//!
//! A recovered writer signs once. After that, each writer signs only to answer a newer sign of another one. A single writer
//! therefore stays silent, and two keep seeing each other until one stops.
//!
//! # Invariants
//!
//! - No writer continues, counts or deletes what a later one has claimed, or what an earlier one wrote after its recovery.
//! - An inherited set stays for as long as the schedule would have kept it, however many sets are made on request.
//! - Unless a user chooses it, a restore takes only what this cluster wrote, or an ancestor before their ways parted.
//!
//! Layers need no claim, because the index of any set keeps them.

#[cfg(test)]
#[path = "backup_writers_tests.rs"]
mod tests;

use std::collections::BTreeSet;
use std::time::Duration;

use crate::backup_sets::{BackupSet, Entry, Item, parse_time, time_name};
use crate::model::{BackupSchedule, Location, Timestamp};
use crate::state::State;
use crate::wal::{self, ArchiveId};

/// The schema from which the state records another writer.
pub const SCHEMA: u32 = 7;

/// Each leader looks every 5 minutes, so two writers renew their signs within twice that time.
const SIGN_COUNTS_FOR: Duration = Duration::from_secs(15 * 60);

/// One of the clusters that may write to a folder.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Writer(pub Timestamp);

/// The listing of a cluster's [`folder`].
#[derive(Debug, Clone, Default)]
pub struct Writers {
    signs: BTreeSet<(Writer, Timestamp)>,
    claims: BTreeSet<(Writer, String, ArchiveId)>,
}

/// The folder with the signs, and the claims of archives.
#[must_use]
pub fn folder(prefix: &Location, cluster: &str) -> Location {
    prefix.join(&format!("{cluster}/writers"))
}

/// Leaves out the scheduled sets of other writers than this cluster and its ancestors. Their data is not of this history.
pub fn hide_foreign(state: &State, sets: &mut Vec<BackupSet>, listed: &Location) {
    let Some(cluster) = state.cluster() else {
        return;
    };
    let is_chosen = |set: &BackupSet| {
        !set.is_scheduled() || set.cluster != cluster.id.as_str() || set.location == *listed
    };
    sets.retain(|set| is_chosen(set) || set.writer() == Writer::at(&cluster.recoveries, set.time));
}

/// Whether no other cluster writes to the destination, and a predecessor has had the time to show itself.
#[must_use]
pub fn is_alone(state: &State, now: Timestamp) -> bool {
    let has_other = state
        .backup_schedule()
        .is_some_and(|schedule| schedule.has_other_writer(now));
    let own = Writer::of(state);
    !has_other && (!own.is_recovered() || now.since(own.0) > SIGN_COUNTS_FOR)
}

impl BackupSet {
    fn writer(&self) -> Writer {
        let claims = self.items.keys().filter_map(|item| match item {
            Item::Writer(time) => Some(Writer(*time)),
            _ => None,
        });
        claims.max().unwrap_or_default()
    }
}

impl BackupSchedule {
    /// Whether another cluster writes to the same folder.
    #[must_use]
    pub fn has_other_writer(&self, now: Timestamp) -> bool {
        let until = self
            .observed
            .as_ref()
            .and_then(|observed| observed.other_writer_until);
        until.is_some_and(|until| now < until)
    }

    /// Records the result of [`Writers::other_until`].
    pub fn note_other_writer(&mut self, until: Option<Timestamp>) {
        if until.is_some() || self.observed.is_some() {
            self.observed.get_or_insert_default().other_writer_until = until;
        }
    }
}

impl Writer {
    /// The cluster with this state.
    #[must_use]
    pub fn of(state: &State) -> Self {
        let last = state
            .cluster()
            .and_then(|cluster| cluster.recoveries.last());
        Self(last.copied().unwrap_or_default())
    }

    /// What a cluster with these recoveries was at the time in a name, which has whole seconds.
    #[must_use]
    pub fn at(recoveries: &[Timestamp], named: Timestamp) -> Self {
        let last = recoveries
            .iter()
            .rfind(|time| time.0 / 1000 <= named.0 / 1000);
        Self(last.copied().unwrap_or_default())
    }

    /// Whether it claims what it writes.
    #[must_use]
    pub fn is_recovered(self) -> bool {
        self != Self::default()
    }

    /// The name of its sign, in the [`folder`].
    #[must_use]
    pub fn sign(self, time: Timestamp) -> String {
        format!("{}/{}", self.0.0, time_name(time))
    }

    /// The name of its claim of an archive, in the [`folder`].
    #[must_use]
    pub fn claim(self, volume: &str, archive: ArchiveId) -> String {
        format!("{}/{volume}/{archive}", self.0.0)
    }

    /// Makes the sets of other writers look like those of a user, which no schedule continues, counts or deletes.
    pub fn disown_foreign(self, sets: &mut [BackupSet]) {
        for set in sets.iter_mut().filter(|set| self.is_foreign(set)) {
            set.items.remove(&Item::Marker);
        }
    }

    /// Does the same with the inherited sets that the predecessor may still need. Call it before choosing what expires.
    pub fn spare_inherited(
        self,
        sets: &mut [BackupSet],
        schedule: &BackupSchedule,
        now: Timestamp,
    ) {
        let is_needed = |set: &BackupSet| {
            set.time > wal::horizon(schedule, now) || schedule.has_other_writer(now)
        };
        for set in sets
            .iter_mut()
            .filter(|set| set.writer() < self && is_needed(set))
        {
            set.items.remove(&Item::Marker);
        }
    }

    /// Whether it may write the set of this time, which the destination may have as `known`. The predecessor may still work
    /// on a set from before the recovery. The names of sets have whole seconds.
    #[must_use]
    pub fn may_write(self, time: Timestamp, known: Option<&BackupSet>) -> bool {
        known.map_or(time.after(Duration::from_secs(1)) > self.0, |set| {
            set.writer() == self
        })
    }

    fn is_foreign(self, set: &BackupSet) -> bool {
        set.writer() > self || (set.writer() < self && set.time >= self.0)
    }
}

impl Writers {
    /// Other names are ignored.
    #[must_use]
    pub fn new(entries: &[Entry]) -> Self {
        let mut writers = Self::default();
        for entry in entries {
            let mut parts = entry.name.split('/');
            let Some(Ok(time)) = parts.next().map(str::parse) else {
                continue;
            };
            let writer = Writer(Timestamp(time));
            match Vec::from_iter(parts)[..] {
                [time] => writers
                    .signs
                    .extend(parse_time(time).map(|time| (writer, time))),
                [volume, archive] => {
                    let claim = |archive| (writer, volume.to_owned(), archive);
                    writers.claims.extend(ArchiveId::parse(archive).map(claim));
                }
                _ => {}
            }
        }
        writers
    }

    /// The times of a writer's signs.
    pub fn signs_of(&self, own: Writer) -> impl Iterator<Item = Timestamp> {
        let signs = self.signs.iter();
        signs.filter_map(move |&(writer, time)| (writer == own).then_some(time))
    }

    /// Whether a writer has to sign now.
    #[must_use]
    pub fn awaits_sign(&self, own: Writer) -> bool {
        let (last, other) = (self.signs_of(own).max(), self.last_other_sign(own));
        (last.is_none() && own.is_recovered()) || (other.is_some() && other >= last)
    }

    /// Until when another writer counts as active; `None` if that time has passed. Version 0.6 writes no signs, so each of
    /// its `sets` counts until the next one is overdue.
    #[must_use]
    pub fn other_until(
        &self,
        own: Writer,
        sets: &[BackupSet],
        interval: Duration,
        now: Timestamp,
    ) -> Option<Timestamp> {
        let is_unsigned = |set: &&BackupSet| {
            set.is_scheduled()
                && own.is_foreign(set)
                && self.signs_of(set.writer()).next().is_none()
        };
        let by_sets = sets
            .iter()
            .filter(is_unsigned)
            .map(|set| set.time.after(interval.saturating_mul(2)));
        let by_sign = self
            .last_other_sign(own)
            .map(|time| time.after(SIGN_COUNTS_FOR));
        by_sets.chain(by_sign).max().filter(|until| *until > now)
    }

    /// Whether the cluster with these recoveries has begun an archive, or an ancestor of it.
    #[must_use]
    pub fn is_in_history(
        &self,
        recoveries: &[Timestamp],
        volume: &str,
        archive: ArchiveId,
    ) -> bool {
        let claimants = Vec::from_iter(self.claimants(volume, archive).map(|writer| writer.0));
        Writer::at(&claimants, archive.started) == Writer::at(recoveries, archive.started)
    }

    /// Whether a writer may delete in an archive whose newest object has the time `written`.
    #[must_use]
    pub fn may_expire(
        &self,
        own: Writer,
        volume: &str,
        archive: ArchiveId,
        written: Timestamp,
    ) -> bool {
        let last = self.claimants(volume, archive).max().unwrap_or_default();
        last == own || (last < own && written < own.0)
    }

    /// Oldest first.
    fn claimants(&self, volume: &str, archive: ArchiveId) -> impl Iterator<Item = Writer> {
        let claims = self.claims.iter();
        claims.filter_map(move |(writer, name, id)| {
            (name == volume && *id == archive).then_some(*writer)
        })
    }

    /// A sign from before the recovery says nothing.
    fn last_other_sign(&self, own: Writer) -> Option<Timestamp> {
        let others = self
            .signs
            .iter()
            .filter(|&&(writer, time)| writer > own || (writer < own && time >= own.0));
        others.map(|&(_, time)| time).max()
    }
}
