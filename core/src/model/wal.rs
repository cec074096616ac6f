//! How far the continuous backup of a database has got. [`wal`](crate::wal) has the design.

use serde::Serialize;

use super::container::TaskSpec;
use super::time::Timestamp;

/// The leader's note about the continuous backup of one volume. It may be half a minute behind the destination.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct WalStatus {
    /// The [name of its backups](crate::operations::members::backup_name).
    pub volume: String,
    /// Where archiving continues; `None` before the first piece, and after a restore through a primary.
    #[serde(skip)]
    pub cursor: Option<WalCursor>,
    /// Whether the destination has a base from which the WAL leads to the cursor.
    pub has_base: bool,
    /// The times to which the database can go back, oldest first.
    pub ranges: Vec<RestorableRange>,
    /// When the leader last had nothing left to archive, or no database to ask.
    pub caught_up_at: Timestamp,
    /// The last attempt to archive, if it has failed.
    pub failure: Option<WalProblem>,
    /// The last attempt to make a base, if it has failed, with the time of the first failure in a row.
    pub base_failure: Option<WalProblem>,
    /// The latest gap in the WAL.
    pub gap: Option<WalProblem>,
    /// The last time that can be restored before that gap, and before those that it has followed within a day.
    #[serde(skip)]
    pub gap_after: Timestamp,
    /// The latest restore that could not bring the latest state back.
    pub shortfall: Option<WalProblem>,
    /// A task without settings for the image of each kept base. Stored images stay while one names them.
    #[serde(skip)]
    pub images: Vec<TaskSpec>,
}

/// The end of what is archived.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct WalCursor {
    /// The name of the [archive](crate::wal::ArchiveId).
    pub archive: String,
    /// PostgreSQL's system identifier.
    pub system: u64,
    /// The timeline of the last piece.
    pub timeline: u32,
    /// The log sequence number after the last piece.
    pub position: u64,
    /// Each commit that was acknowledged before this time is archived. It is by the database's clock.
    pub time: Timestamp,
    /// The log sequence number of the *anchor*: some of the last archived bytes. A database with others there has another history.
    pub anchor_start: u64,
    /// The length of the anchor; zero if there is none.
    pub anchor_bytes: u64,
    /// The checksum of the anchor's bytes.
    pub anchor_sum: u64,
}

/// Times that a restore can reach, with both ends.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct RestorableRange {
    /// When a base was complete.
    pub from: Timestamp,
    /// The last check of the WAL that follows it.
    pub to: Timestamp,
}

/// Something that went wrong with a continuous backup.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct WalProblem {
    /// When it was noticed.
    pub at: Timestamp,
    /// What happened.
    pub reason: String,
}
