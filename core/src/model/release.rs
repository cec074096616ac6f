//! Releases: updates that run both versions side by side first. `core::release` has the design.

use serde::Serialize;

use super::id::ServiceId;
use super::service::Service;
use super::settings::{ReleaseConfig, UpdateStrategy};
use super::time::{Timestamp, Version};

/// The progress of a canary or of a blue-green update.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Release {
    /// How far it has come.
    pub phase: ReleasePhase,
    /// When the phase began.
    pub since: Timestamp,
    /// The new version's share of the traffic while it bakes; [`Release::ALL`] for blue-green.
    pub percent: u32,
    /// The `spec_version` of further tasks of the previous specification.
    pub stable: Version,
    /// The index at which the shares last changed. Balancers count from zero in each round.
    pub round: Version,
    /// Whether the warm-up of the bake time is over.
    pub is_warm: bool,
    /// What the balancers have counted in this round.
    pub counts: ReleaseCounts,
    /// When `counts` was recorded.
    pub counted_at: Timestamp,
    /// The counts of the version that had the traffic in the round before, with the credit that it gets at first.
    pub before: Served,
    /// Number of new tasks that have ended without being told to.
    pub new_restarts: u32,
    /// The same for old tasks.
    pub old_restarts: u32,
    /// Why it was withdrawn.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub reason: String,
}

/// The phase of a release.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum ReleasePhase {
    /// New tasks start, and get no traffic.
    Starting,
    /// Blue-green: they are ready, and wait for `service promote`.
    Offered,
    /// They get their share, and are judged.
    Baking,
    /// Blue-green: they looked worse, and the old tasks have the traffic again for a comparison.
    Checking,
    /// The update goes on as any other.
    Promoted,
    /// The service returns to the old tasks.
    Withdrawn,
}

/// What both versions have served.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct ReleaseCounts {
    /// The tasks of the current specification.
    pub new: Served,
    /// All others.
    pub old: Served,
}

/// What the tasks of one version have served.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Served {
    /// HTTP requests, and connections that are not read as HTTP.
    pub requests: u64,
    /// Answers with a status of 500 or more, refused connects, and resets.
    pub errors: u64,
    /// The requests whose time was measured.
    pub timed: u64,
    /// How many of these took longer than [`Served::bound_ms`] of each position. Missing numbers are zero.
    pub slower: Vec<u64>,
    /// `None` from balancers of version 0.2.0, and before schema 3.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub answers: Option<Answers>,
}

/// What has become of the requests that began in a round, except errors. On a Layer-4 port, the first bytes of a client
/// are its request. `lb/src/port/watch.rs` has the times.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "PascalCase")]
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
    /// HTTP requests that have ended in this round after a long wait, whenever they began. In [`Release::before`], always
    /// those of the old version.
    pub held: u64,
    /// How long the round lasted. Only [`Release::before`] records it.
    pub span_ms: u64,
}

/// A change of a release that keeps both versions.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ReleaseStep {
    /// The service.
    pub service: ServiceId,
    /// The version of the service that the proposer saw.
    pub expected: Version,
    /// The same phase, or the next one.
    pub phase: ReleasePhase,
    /// See [`Release::percent`].
    pub percent: u32,
    /// See [`Release::is_warm`].
    pub is_warm: bool,
    /// The counts of the round so far.
    pub counts: ReleaseCounts,
    /// The update's message from now on.
    pub message: String,
}

impl Release {
    /// The share of blue-green, in percent.
    pub const ALL: u32 = 100;

    /// Whether all traffic goes to one version at a time.
    #[must_use]
    pub fn is_blue_green(&self) -> bool {
        self.percent == Self::ALL
    }

    /// Whether the old tasks must stay.
    #[must_use]
    pub fn is_undecided(&self) -> bool {
        !matches!(self.phase, ReleasePhase::Promoted | ReleasePhase::Withdrawn)
    }

    /// How many of a service's slots get a new task.
    #[must_use]
    pub fn new_slots(&self, replicas: u32) -> usize {
        (replicas as usize * self.percent as usize).div_ceil(100)
    }
}

impl Served {
    /// The maximum length of `slower`.
    pub const BOUNDS: usize = 10;

    /// The time for a position of `slower`. Balancers use the same bounds (`lb/src/port/split.rs`).
    #[must_use]
    pub fn bound_ms(position: usize) -> u64 {
        50 << position.min(Self::BOUNDS)
    }

    /// The number of requests that took longer than the bound of a position.
    #[must_use]
    pub fn slower_than(&self, position: usize) -> u64 {
        self.slower.get(position).copied().unwrap_or(0)
    }

    pub(crate) fn answers(&self) -> Answers {
        self.answers.unwrap_or_default()
    }

    /// These counts without a part of them.
    pub(crate) fn without(&self, part: &Self) -> Self {
        let mut rest = self.clone();
        rest.combine(part, u64::saturating_sub);
        rest
    }

    fn combine(&mut self, other: &Self, by: fn(u64, u64) -> u64) {
        if let Some(answers) = other.answers {
            self.answers.get_or_insert_default().combine(answers, by);
        }
        self.requests = by(self.requests, other.requests);
        self.errors = by(self.errors, other.errors);
        self.timed = by(self.timed, other.timed);
        let sum = |at| by(self.slower_than(at), other.slower_than(at));
        let sums = (0..Self::BOUNDS).map(sum);
        self.slower = sums.take_while(|&count| count > 0).collect();
    }
}

impl Answers {
    pub(crate) fn answered(self) -> u64 {
        self.good.saturating_add(self.rejected)
    }

    pub(crate) fn unanswered(self) -> u64 {
        self.abandoned.saturating_add(self.waiting)
    }

    /// The requests that say something about their version.
    pub(crate) fn known(self) -> u64 {
        self.answered().saturating_add(self.unanswered())
    }

    fn combine(&mut self, other: Self, by: fn(u64, u64) -> u64) {
        self.good = by(self.good, other.good);
        self.rejected = by(self.rejected, other.rejected);
        self.abandoned = by(self.abandoned, other.abandoned);
        self.waiting = by(self.waiting, other.waiting);
        self.pending = by(self.pending, other.pending);
        self.held = by(self.held, other.held);
    }
}

impl ReleaseCounts {
    /// Adds the counts of another balancer.
    pub fn add(&mut self, other: &Self) {
        self.new.combine(&other.new, u64::saturating_add);
        self.old.combine(&other.old, u64::saturating_add);
    }
}

impl ReleaseConfig {
    /// The new version's share while it bakes, in percent; `None` for a plain rolling update.
    #[must_use]
    pub fn percent(&self) -> Option<u32> {
        match self.strategy() {
            UpdateStrategy::BlueGreen => Some(Release::ALL),
            UpdateStrategy::Rolling => {
                Some(self.canary().millionths() / 10_000).filter(|&percent| percent > 0)
            }
        }
    }
}

impl Service {
    /// The release of the latest update, if it had one.
    #[must_use]
    pub fn release(&self) -> Option<&Release> {
        self.update_status.as_ref()?.release.as_deref()
    }

    /// The same, while the old tasks must stay.
    #[must_use]
    pub fn undecided_release(&self) -> Option<&Release> {
        self.release().filter(|release| release.is_undecided())
    }
}
