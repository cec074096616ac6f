//! What the answers of its tasks say about a service. `traffic/failed_requests` has the design.

use std::fmt;
use std::time::Duration;

use serde::Serialize;

use super::id::TaskId;
use super::service::Service;
use super::time::Timestamp;

/// A number of HTTP requests that tasks have received.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct RequestTotals {
    /// Requests that a task has served or failed. Includes the errors.
    pub requests: u64,
    /// Requests that got 5xx, or no valid answer.
    pub errors: u64,
    /// These count a request before it has ended. Nodes of version 0.4 report none.
    #[serde(skip_serializing_if = "WaitTotals::is_empty")]
    pub waits: WaitTotals,
}

/// How the waits of clients for their responses went.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct WaitTotals {
    /// Includes the requests that are open, and those that their clients have spoilt.
    pub sent: u64,
    /// Requests whose response has begun or has failed, however late.
    pub answered: u64,
    /// Requests that have waited for 5 s, or were abandoned. A late response also counts as answered.
    pub unanswered: u64,
    /// Unanswered requests whose clients have given up.
    pub abandoned: u64,
}

/// The leader's conclusions from the requests of a service. They are stored so that clients, the updater and the next
/// leader need no counts.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct FailedRequests {
    /// Present while most requests of the service fail.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub outage: Option<RequestOutage>,
    /// Present while tasks are suspect, and until the end of an update that has waited for any.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub suspects: Option<SuspectTasks>,
    /// Sorted by task.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub avoided: Vec<AvoidedTask>,
}

/// A task that gets only probes from a balancer, because it does worse than the others of its version.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct AvoidedTask {
    /// The task.
    #[serde(rename = "TaskID")]
    pub task: TaskId,
    /// The worst reason that a balancer has given.
    pub reason: OutlierReason,
    /// When the leader heard of it.
    pub since: Timestamp,
}

/// Why a task is avoided. Later values are worse.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum OutlierReason {
    /// The task answers much more slowly than its peers.
    Slow,
    /// The task has stopped answering.
    Silent,
    /// Requests to the task get 5xx or end without an answer.
    Failing,
}

/// The evidence that most requests of a service fail.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct RequestOutage {
    /// When the leader noticed it.
    pub since: Timestamp,
    /// The latest requests at that time. If the outage is a silence, they have `waits`, and the errors are the unanswered ones.
    pub totals: RequestTotals,
}

/// Tasks whose version has not shown that it answers well.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct SuspectTasks {
    /// When the new version began to fail; `None` if it has had no requests yet, or does not fail.
    pub since: Option<Timestamp>,
    /// Sorted.
    #[serde(rename = "TaskIDs")]
    pub tasks: Vec<TaskId>,
}

impl RequestTotals {
    /// Requests that have ended, without their waits.
    #[must_use]
    pub fn ended(requests: u64, errors: u64) -> Self {
        Self {
            requests,
            errors,
            ..Self::default()
        }
    }

    /// Adds other requests.
    pub fn add(&mut self, other: Self) {
        self.requests = self.requests.saturating_add(other.requests);
        self.errors = self.errors.saturating_add(other.errors);
        self.waits.add(other.waits);
    }

    /// The requests after an earlier reading of the same counters. Counters that are lower have started again.
    #[must_use]
    pub fn since(self, earlier: Self) -> Self {
        let (now, then) = (self.waits, earlier.waits);
        let difference = || {
            Some(Self {
                requests: self.requests.checked_sub(earlier.requests)?,
                errors: self.errors.checked_sub(earlier.errors)?,
                waits: WaitTotals {
                    sent: now.sent.checked_sub(then.sent)?,
                    answered: now.answered.checked_sub(then.answered)?,
                    unanswered: now.unanswered.checked_sub(then.unanswered)?,
                    abandoned: now.abandoned.checked_sub(then.abandoned)?,
                },
            })
        };
        difference().unwrap_or(self)
    }

    /// Whether there are errors, and they are at least this percentage of the requests.
    pub(crate) fn reaches(self, percent: u32) -> bool {
        self.errors > 0
            && u128::from(self.errors) * 100 >= u128::from(self.requests) * u128::from(percent)
    }
}

impl WaitTotals {
    /// Whether all counts are zero.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    pub(crate) fn add(&mut self, other: Self) {
        self.sent = self.sent.saturating_add(other.sent);
        self.answered = self.answered.saturating_add(other.answered);
        self.unanswered = self.unanswered.saturating_add(other.unanswered);
        self.abandoned = self.abandoned.saturating_add(other.abandoned);
    }

    /// Counts the unanswered requests as errors, which is all that clients of version 0.4 can show.
    pub(crate) fn as_errors(self) -> RequestTotals {
        RequestTotals {
            requests: self.answered.saturating_add(self.unanswered),
            errors: self.unanswered,
            waits: self,
        }
    }
}

impl RequestOutage {
    /// Whether requests stay unanswered instead of getting errors.
    #[must_use]
    pub fn is_silence(&self) -> bool {
        !self.totals.waits.is_empty()
    }
}

impl FailedRequests {
    /// Whether nothing is known to fail.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.outage.is_none() && self.suspects.is_none() && self.avoided.is_empty()
    }

    /// Present if balancers avoid this task.
    #[must_use]
    pub fn avoidance(&self, task: &TaskId) -> Option<&AvoidedTask> {
        self.avoided.iter().find(|avoided| avoided.task == *task)
    }

    /// Whether an update must not trust this task.
    #[must_use]
    pub fn is_suspect(&self, task: &TaskId) -> bool {
        let suspects = self.suspects.as_ref();
        suspects.is_some_and(|suspects| suspects.tasks.contains(task))
    }
}

impl SuspectTasks {
    /// How long a suspicion outlasts the warm-up. A version that fails only some requests may have answered the last one.
    pub(crate) const OVERTIME: Duration = Duration::from_secs(5);

    /// How long an update waits for requests that are unanswered, but still open. Most long polls end within this time.
    pub(crate) const LONGEST_POLL: Duration = Duration::from_secs(60);
}

impl Service {
    /// The time that suspects may add to an update without progress.
    pub(crate) fn longest_suspicion(&self) -> Duration {
        let longest = self.spec.release.warm_up().max(SuspectTasks::LONGEST_POLL);
        // The first request also takes seconds to count as unanswered.
        let longest = longest.saturating_add(3 * SuspectTasks::OVERTIME);
        let suspects = self.failed_requests.suspects.as_ref();
        suspects.map_or(Duration::ZERO, |_| longest)
    }

    /// What a user can do if most of its requests fail.
    pub(crate) fn failing_advice(&self) -> String {
        let name = &self.spec.name;
        let is_silent = self
            .failed_requests
            .outage
            .is_some_and(|outage| outage.is_silence());
        // Abandoned requests have the status 499.
        let filter = if is_silent { "" } else { "--failed " };
        format!("read `swarmlet route logs {filter}{name}`; read `swarmlet service logs {name}`")
    }
}

impl fmt::Display for RequestTotals {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} of {}", self.errors, self.requests)
    }
}

impl fmt::Display for AvoidedTask {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self.reason {
            OutlierReason::Slow => {
                "avoided by the balancer: responds much more slowly than the other tasks"
            }
            OutlierReason::Silent => "avoided by the balancer: not responding",
            OutlierReason::Failing => {
                "avoided by the balancer: fails more requests than the other tasks"
            }
        })
    }
}

impl fmt::Display for RequestOutage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { since, totals } = self;
        let result = if self.is_silence() {
            "no response"
        } else {
            "5xx or an invalid response"
        };
        write!(f, "most requests get {result} ({totals} at {since})")
    }
}
