//! What the answers of its tasks say about a service. `traffic/failed_requests` has the design.

use std::fmt;
use std::time::Duration;

use serde::Serialize;

use super::id::TaskId;
use super::service::Service;
use super::time::Timestamp;

/// A number of HTTP requests that tasks have received. Requests whose client has left before the answer are left out.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct RequestTotals {
    /// Includes the errors.
    pub requests: u64,
    /// Requests that got 5xx, or no valid answer.
    pub errors: u64,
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
    /// The latest requests at that time.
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
    /// Adds other requests.
    pub fn add(&mut self, other: Self) {
        self.requests = self.requests.saturating_add(other.requests);
        self.errors = self.errors.saturating_add(other.errors);
    }

    /// The requests after an earlier reading of the same counters. Counters that are lower have started again.
    #[must_use]
    pub fn since(self, earlier: Self) -> Self {
        let requests = self.requests.checked_sub(earlier.requests);
        let errors = self.errors.checked_sub(earlier.errors);
        requests
            .zip(errors)
            .map_or(self, |(requests, errors)| Self { requests, errors })
    }

    /// Whether there are errors, and they are at least this percentage of the requests.
    pub(crate) fn reaches(self, percent: u32) -> bool {
        self.errors > 0
            && u128::from(self.errors) * 100 >= u128::from(self.requests) * u128::from(percent)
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
}

impl Service {
    /// The time that suspects may add to an update without progress.
    pub(crate) fn longest_suspicion(&self) -> Duration {
        let longest = self
            .spec
            .release
            .warm_up()
            .saturating_add(SuspectTasks::OVERTIME);
        let suspects = self.failed_requests.suspects.as_ref();
        suspects.map_or(Duration::ZERO, |_| longest)
    }

    /// What a user can do if most of its requests fail.
    pub(crate) fn failing_advice(&self) -> String {
        let name = &self.spec.name;
        format!("read `swarmlet route logs --failed {name}`; read `swarmlet service logs {name}`")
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
        write!(
            f,
            "most requests get 5xx or an invalid response ({totals} at {since})"
        )
    }
}
