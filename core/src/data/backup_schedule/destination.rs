//! Compares what the destination has with what the cluster has stored there.
//!
//! ```text
//!          the last good set is not there            a later set is complete        after 7 days
//! intact ─────────────────────────────────▶ missing ───────────────────────▶ lost ──────────────▶ intact
//!    ▲                                         │                               │
//!    └─────────── the set is back, or the user accepts the loss ───────────────┘
//! ```
//!
//! The leader looks before each attempt, every few minutes, and when a command asks. For a directory it also records the
//! mount point. It takes that from the table of mounts, because a bind mount has the device number of its source.
//!
//! # Invariants
//!
//! - A loss is in the log before the next set is written, so neither that set nor a new leader hides it.
//! - Only a mount that is gone stops a set. Nothing is then written or removed.
//! - The records of volumes do not change: [`last_backup`] is right again as soon as a set returns.
//!
//! # Failures
//!
//! | event | effect |
//! |---|---|
//! | the destination cannot be listed | nothing is recorded; the next attempt fails |
//! | an automount has expired | the listing mounts it again; if that fails, the mount is gone |
//! | a manager leads for the first time | it needs the mount of the others, unless that is a partition such as `/var`, or it has the last good set, as a file server does |
//! | each manager has its own directory | a new leader lacks the last good set: a finding, and a new set |
//! | a restored cluster names a set that has expired | no loss, because a later set is complete |
//! | a manager runs version 0.3 | nothing is recorded until it is upgraded |

use std::path::{Path, PathBuf};
use std::time::Duration;

use crate::backup_sets::{BackupSet, History, time_name};
use crate::model::{
    BackupSchedule, DestinationState, GoodBackup, LastBackup, LostSet, MissingBackup, NodeId,
    Timestamp, Volume,
};
use crate::rules::members::backup_name;
use crate::rules::{CHECKED_BACKUPS, LIVE_BACKUPS, is_in_force};
use crate::state::State;

/// How long a loss stays a finding after a later set is complete. A weekly look at `doctor` still finds it.
const LOSS_SHOWN_FOR: Duration = Duration::from_secs(7 * 24 * 3600);

/// A finding names at most so many sets.
const MAX_NAMED_SETS: usize = 10;

/// A mount at one of these is how a host divides its own disks. Other hosts need not have it.
const PARTITIONS: [&str; 5] = ["/home", "/opt", "/usr", "/var", "/var/lib"];

/// What a leader has found at the destination.
#[derive(Debug, Clone)]
pub struct Observation {
    /// The leader.
    pub node: NodeId,
    /// The sets of this cluster.
    pub sets: Vec<BackupSet>,
    /// `None` for a bucket.
    pub mounts: Option<Mounts>,
}

/// The mount points of a host.
#[derive(Debug, Clone)]
pub struct Mounts {
    all: Vec<PathBuf>,
    /// The one that contains the destination.
    current: PathBuf,
}

impl Mounts {
    /// Reads the text of `/proc/self/mountinfo`. `directory` is the destination, without symbolic links.
    #[must_use]
    pub fn parse(mountinfo: &str, directory: &Path) -> Self {
        let point = |line: &str| {
            let (mount, file_system) = line.split_once(" - ")?;
            let escapes = [
                (r"\040", " "),
                (r"\011", "\t"),
                (r"\012", "\n"),
                (r"\134", r"\"),
            ];
            let point = escapes.iter().fold(
                mount.split(' ').nth(4)?.to_owned(),
                |text, (code, plain)| text.replace(code, plain),
            );
            // The trigger of an automount stays while nothing is mounted there.
            (!file_system.starts_with("autofs ")).then(|| PathBuf::from(point))
        };
        let mut all: Vec<PathBuf> = mountinfo.lines().filter_map(point).collect();
        all.push("/".into());
        let above = all.iter().filter(|point| directory.starts_with(point));
        let current = above.max().cloned().unwrap_or_default();
        Self { all, current }
    }

    /// Whether nothing is mounted at `point`, nor between it and the destination.
    #[must_use]
    pub fn lacks(&self, point: &str) -> bool {
        !self.all.iter().any(|known| known == Path::new(point)) && !self.current.starts_with(point)
    }

    /// Whether a `missing` directory stands for a mount that is not there: it would be on the root file system, either in a
    /// place for mounts or in a top-level directory that is missing too. `existing` is its nearest ancestor that exists.
    #[must_use]
    pub fn expects_mount(&self, missing: &Path, existing: &Path) -> bool {
        let root = Path::new("/");
        self.current == root
            && (missing.starts_with("/mnt")
                || missing.starts_with("/media")
                || (existing == root && missing.parent() != Some(root)))
    }

    /// The mount point that contains the destination.
    #[must_use]
    pub fn current(&self) -> String {
        self.current.display().to_string()
    }
}

impl Observation {
    fn has_whole(&self, time: Timestamp, bytes: u64) -> bool {
        let mut sets = self.sets.iter();
        sets.any(|set| {
            set.time == time && set.is_complete() && set.items.values().sum::<u64>() >= bytes
        })
    }

    fn has_later(&self, time: Timestamp) -> bool {
        let mut sets = self.sets.iter();
        sets.any(|set| set.time > time && set.is_scheduled() && set.is_complete())
    }
}

impl BackupSchedule {
    /// The mount point that the directory was on, if the leader lacks it.
    #[must_use]
    pub fn gone_mount(&self, found: &Observation) -> Option<&str> {
        let (known, mounts) = (&self.observed.as_ref()?.mounts, found.mounts.as_ref()?);
        let mut good = self.last_good.iter();
        let has_sets =
            good.any(|good| found.has_whole(good.set, good.bytes) || found.has_later(good.set));
        let of_others = || {
            known
                .values()
                .filter(|point| !PARTITIONS.contains(&point.as_str()))
                .max_by_key(|point| point.len())
                .filter(|_| !has_sets)
        };
        let expected = known.get(found.node.as_str()).or_else(of_others)?;
        mounts.lacks(expected).then_some(expected)
    }

    /// Takes the mount that the leader has now as the right one.
    pub fn accept_mount(&mut self, state: &State, found: &Observation) {
        if let Some(mounts) = found
            .mounts
            .as_ref()
            .filter(|_| is_in_force(state, CHECKED_BACKUPS))
        {
            let known = &mut self.observed.get_or_insert_default().mounts;
            known.retain(|id, _| state.nodes().any(|node| node.id.as_str() == id));
            known.insert(found.node.to_string(), mounts.current());
        }
    }

    /// Ends the finding about lost sets. If the last good one is among them, a new set is due at once.
    pub fn accept_loss(&mut self, now: Timestamp) {
        if let Some(observed) = &mut self.observed {
            observed.lost = None;
            if observed.missing.take().is_some() {
                (self.last_good, self.since) = (None, now);
            }
        }
    }

    /// Prepares a user's removal of a set, so that it does not count as a loss. If it is the last good one, the set before
    /// it takes its place, and a new one is due as if the removed one had never been made.
    pub fn forget_set(&mut self, sets: &[BackupSet], removed: &BackupSet, now: Timestamp) {
        let mut good = self.last_good.iter();
        let own = self.destination.join(&removed.cluster);
        if removed.location != own.join(&time_name(removed.time))
            || !good.any(|good| good.set == removed.time)
        {
            return;
        }
        let earlier = sets
            .iter()
            .rfind(|set| set.time < removed.time && set.is_scheduled() && set.is_complete());
        self.last_good = earlier.map(|set| GoodBackup {
            set: set.time,
            at: set.time,
            bytes: set.items.values().sum(),
            volumes: u32::try_from(set.volumes().count()).unwrap_or(u32::MAX),
        });
        if earlier.is_none() {
            self.since = now;
        }
    }

    /// Records what the destination has. `state` must be from before the listing, which lacks any later backup.
    pub fn observe(&mut self, state: &State, found: &Observation, now: Timestamp) {
        if !is_in_force(state, CHECKED_BACKUPS) {
            return;
        }
        let unmounted = self.gone_mount(found).map(str::to_owned);
        let mut found = found.clone();
        if unmounted.is_some() {
            // These would be on the leader's own disk.
            found.sets.clear();
        } else {
            self.accept_mount(state, &found);
        }
        let mut observed = self.observed.take().unwrap_or_default();
        match &self.last_good {
            Some(good) if found.has_whole(good.set, good.bytes) => observed.missing = None,
            Some(good) if found.has_later(good.set) => observed.supersede(now),
            Some(good) => {
                observed.missing = Some(LostSet {
                    set: good.set,
                    bytes: good.bytes,
                    is_partial: found.sets.iter().any(|set| set.time == good.set),
                    unmounted,
                    ends_at: None,
                });
            }
            None => {}
        }
        observed
            .lost
            .take_if(|lost| lost.has_ended(now) || found.has_whole(lost.set, lost.bytes));
        let missing = |volume| self.missing_backup(state, volume, &found.sets);
        observed.missing_backups = state.volumes().filter_map(missing).collect();
        if is_in_force(state, LIVE_BACKUPS) {
            let broken = found
                .sets
                .iter()
                .rev()
                .filter(|set| !set.without_base.is_empty());
            observed.sets_without_base = broken
                .take(MAX_NAMED_SETS)
                .map(|set| time_name(set.time))
                .collect();
        }
        self.observed = Some(observed).filter(|observed| *observed != DestinationState::default());
    }

    /// The last good set, if the destination lacks it.
    #[must_use]
    pub fn missing_set(&self) -> Option<&LostSet> {
        self.observed.as_ref()?.missing.as_ref()
    }

    /// The newest loss that is still a finding.
    #[must_use]
    pub fn loss(&self, now: Timestamp) -> Option<&LostSet> {
        let lost = self.observed.as_ref()?.lost.as_ref();
        self.missing_set()
            .or(lost.filter(|lost| !lost.has_ended(now)))
    }

    fn missing_backup(
        &self,
        state: &State,
        volume: &Volume,
        sets: &[BackupSet],
    ) -> Option<MissingBackup> {
        let (cluster, last) = (state.cluster()?.id.as_str(), volume.last_backup.as_ref()?);
        let own = format!("{}/", self.destination.join(cluster));
        let history = History::new(
            sets,
            cluster,
            &backup_name(state, &volume.name),
            Some(volume),
        );
        let exists = history
            .all()
            .any(|saved| saved.location.to_string() == last.location && saved.bytes >= last.bytes);
        (last.location.starts_with(&own) && !exists).then(|| {
            let mut earlier = history.all().filter(|saved| {
                history.is_present(saved) && saved.location.to_string() != last.location
            });
            MissingBackup {
                location: last.location.clone(),
                earlier: earlier
                    .next()
                    .and_then(|saved| saved.note(&volume.name))
                    .map(|note| note.backup),
            }
        })
    }
}

impl DestinationState {
    /// Notes that a later set than the missing one is complete.
    pub(super) fn supersede(&mut self, now: Timestamp) {
        if let Some(missing) = self.missing.take() {
            self.lost = Some(LostSet {
                unmounted: None,
                ends_at: Some(now.after(LOSS_SHOWN_FOR)),
                ..missing
            });
        }
    }
}

impl LostSet {
    fn has_ended(&self, now: Timestamp) -> bool {
        self.ends_at.is_some_and(|end| now >= end)
    }
}

/// The newest backup of a volume that is not known to be gone.
#[must_use]
pub fn last_backup<'a>(state: &'a State, volume: &'a Volume) -> Option<&'a LastBackup> {
    let last = volume.last_backup.as_ref()?;
    let observed = state
        .backup_schedule()
        .and_then(|schedule| schedule.observed.as_ref());
    let mut missing = observed
        .into_iter()
        .flat_map(|observed| &observed.missing_backups);
    match missing.find(|missing| missing.location == last.location) {
        Some(missing) => missing.earlier.as_ref(),
        None => Some(last),
    }
}

#[cfg(test)]
#[path = "destination_tests.rs"]
mod tests;
