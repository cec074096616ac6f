//! The part of a table that divides traffic between two versions, and the counts that come back.

use serde::{Deserialize, Serialize};

/// Two groups of endpoints that are compared. It applies to every listener that has them, also to those of a
/// [`Chooser`](crate::choice::Chooser).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Split {
    /// Label for reports.
    pub id: String,
    /// Counting starts at zero when this number changes.
    pub round: u64,
    /// The share of the new endpoints, on listeners where both groups have a ready one.
    pub percent: u32,
    /// Whether the times of requests are counted.
    pub is_timed: bool,
    /// The ids of the new endpoints.
    pub new: Vec<String>,
    /// The ids of the old endpoints.
    pub old: Vec<String>,
}

/// What the endpoints of a [`Split`] have served since its round began.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SplitCounts {
    /// See [`Split::id`].
    pub id: String,
    /// See [`Split::round`].
    pub round: u64,
    /// The new endpoints.
    pub new: GroupCounts,
    /// The old endpoints.
    pub old: GroupCounts,
}

/// What one group of endpoints has served.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupCounts {
    /// HTTP requests, connections that are not read as HTTP, and refused connects.
    pub requests: u64,
    /// Answers with a status of 500 or more, invalid answers, refused connects and resets.
    pub errors: u64,
    /// The requests whose time was measured.
    pub timed: u64,
    /// How many of these took longer than each of [`GroupCounts::BOUNDS_MS`].
    pub slower: Vec<u64>,
    /// `None` from a balancer of version 0.2.0.
    #[serde(default)]
    pub answers: Option<Answers>,
    /// The parts of these counts that belong to the worst cohorts of clients with cookies.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub cohorts: Vec<(u8, GroupCounts)>,
}

/// What has become of the requests that began in a round, except errors. `port/watch.rs` has the times.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Answers {
    /// Answers that have begun, with a status below 400.
    pub good: u64,
    /// The same with 4xx.
    pub rejected: u64,
    /// The client has left after a long wait.
    pub abandoned: u64,
    /// Open for a long time without an answer.
    pub waiting: u64,
    /// Open for a short time.
    pub pending: u64,
    /// HTTP requests that have ended in this round after a long wait, whenever they began.
    pub held: u64,
}

impl GroupCounts {
    /// The times of `slower`.
    pub const BOUNDS_MS: [u64; 10] = [50, 100, 200, 400, 800, 1_600, 3_200, 6_400, 12_800, 25_600];
}
