//! Where and how often the leader makes backups, and how the last ones ended.
//! [`backup_schedule`](crate::backup_schedule) has the design.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::Serialize;

use super::last_backup::{BackupNote, LastBackup};
use super::location::Location;
use super::time::{Timestamp, Version, nanoseconds};
use super::wal::WalStatus;

/// The settings and the progress of scheduled backups. A set is named by the time at which it was begun.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct BackupSchedule {
    /// Index of the last change.
    #[serde(skip)]
    pub version: Version,
    /// The prefix or the directory above all sets.
    pub destination: Location,
    /// The time from the beginning of one set to the beginning of the next.
    #[serde(serialize_with = "nanoseconds")]
    pub interval: Duration,
    /// The number of complete sets that stay.
    pub keep: u32,
    /// The time of day at which sets begin.
    pub at: Option<BackupTime>,
    /// Whether the restore of each new backup of a volume is rehearsed.
    pub verifies: bool,
    /// Whether a user has turned the default test restores off.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub skips_test_restores: bool,
    /// The latest test restore of each volume with a built-in dump.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub test_restores: Vec<TestRestore>,
    /// When the destination was set.
    pub since: Timestamp,
    /// A user has asked for a set of this time or later, which has not begun yet.
    #[serde(skip)]
    pub requested: Option<Timestamp>,
    /// The set that was begun and is not complete.
    pub open: Option<Timestamp>,
    /// The newest complete set at this destination.
    pub last_good: Option<GoodBackup>,
    /// It stays after a later success.
    pub last_failure: Option<BackupFailure>,
    /// The number of attempts that have failed since the last success.
    pub failures: u32,
    /// What the leader has found at the destination.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub observed: Option<DestinationState>,
    /// The last backups of volumes on shared storage, which have no record.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub shared_volumes: Vec<BackupNote>,
    /// The continuous backups at this destination.
    #[serde(rename = "Continuous", skip_serializing_if = "Vec::is_empty")]
    pub wal: Vec<WalStatus>,
    /// The uploads between two sets.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub latest_state: Option<LatestState>,
}

/// How the uploads of the [latest state](crate::latest_state) have ended.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct LatestState {
    /// When the state at the destination was read.
    pub saved_at: Option<Timestamp>,
    /// Why a newer state cannot be stored; empty if it can.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub state_failure: String,
    /// Why new images cannot be stored; empty if they can.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub image_failure: String,
    /// The latest state from which this cluster was restored on a new host; empty for any other beginning.
    #[serde(skip)]
    pub origin: String,
}

/// What the [test restores](crate::test_restores) of a volume have shown.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct TestRestore {
    /// The name of its backups.
    pub volume: String,
    /// When the last test ended; zero if none has.
    pub at: Timestamp,
    /// The images of the database's task at that time.
    pub images: String,
    /// The [data](super::Volume::data) of the tested dump.
    #[serde(skip)]
    pub data: Timestamp,
    /// Why the last test has failed.
    pub failure: Option<String>,
    /// The set with the last dump that has passed.
    pub passed_set: Option<Timestamp>,
    /// The set with the dump whose test has begun.
    pub pending_set: Option<Timestamp>,
    /// Why the test that is due has no result yet.
    pub postponed: Option<String>,
}

/// The mounts of a destination, and the backups that it no longer has.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct DestinationState {
    /// The mount point that contains the directory, by the id of each manager that has used it.
    pub mounts: BTreeMap<String, String>,
    /// The last good set, while it is not there.
    pub missing: Option<LostSet>,
    /// A set that was missing when its successor was completed.
    pub lost: Option<LostSet>,
    /// The last backups of volumes that are not there.
    pub missing_backups: Vec<MissingBackup>,
    /// The names of the newest sets with a difference whose base is not there.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub sets_without_base: Vec<String>,
    /// Until when another cluster counts as [writing](crate::backup_writers) there.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub other_writer_until: Option<Timestamp>,
}

/// A set that was complete, and that the leader has not removed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct LostSet {
    /// When it was begun.
    pub set: Timestamp,
    /// The size that all its objects had.
    pub bytes: u64,
    /// Whether some of its objects are left.
    #[serde(rename = "Partial")]
    pub is_partial: bool,
    /// The mount point whose absence hides it.
    pub unmounted: Option<String>,
    /// When its finding ends; `None` until a later set is complete.
    pub ends_at: Option<Timestamp>,
}

/// The last backup of a volume, which the destination no longer has.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct MissingBackup {
    /// The object that the volume's record names.
    pub location: String,
    /// The newest backup of the same data that is left.
    pub earlier: Option<LastBackup>,
}

/// The time of day of a schedule.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct BackupTime {
    /// `HH:MM`. With an interval of less than a day, it is the time of one of the day's sets.
    pub time: String,
    /// An IANA name.
    pub timezone: String,
    /// When the next set is due, unless it is the first one.
    pub next: Timestamp,
}

/// A complete set.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct GoodBackup {
    /// When it was begun.
    pub set: Timestamp,
    /// When it was completed.
    pub at: Timestamp,
    /// The size of all its objects.
    pub bytes: u64,
    /// The number of its volumes.
    pub volumes: u32,
}

/// An attempt that did not complete its set, or could not remove old ones.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct BackupFailure {
    /// When the set was begun.
    pub set: Timestamp,
    /// When the attempt ended.
    pub at: Timestamp,
    /// What failed, and what to do.
    pub reason: String,
}
