//! Judges services by the answers of their tasks: it finds outages, and ends a rolling update to a broken version.
//!
//! Balancers count the HTTP requests of each task, and the 5xx and invalid answers among them. Nodes report the new ones,
//! and the leader keeps the latest in memory. It stores only its conclusions, as [`FailedRequests`].
//!
//! ```text
//! new tasks ── most requests fail ──▶ suspect ── they still fail after the warm-up ──▶ the update fails
//!     ▲                                  │
//!     └── they answer well, the old tasks fail too, or too few requests have come
//! ```
//!
//! The updater does not trust a suspect task: it keeps the old tasks, and does not complete. A version whose requests
//! succeed waits for nothing, with one exception: a program that opens its port only after the monitor time would never be
//! judged. On a busy site, its tasks are suspect until the first requests. Canary and blue-green have finer tests: see
//! `rollout/release`.
//!
//! # Invariants
//!
//! - An update fails only if tasks that are past their warm-up have failed half of their latest 20 or more requests, and the
//!   very last ones.
//! - It does not fail if the last deployed version fails a tenth of its requests, up to the last ones. A rejected version excuses no other.
//! - A rollback neither waits nor fails because of answers.
//! - Silence ends no outage, and no suspicion of a paused update. Repeating that update fails again.
//!
//! # Failures
//!
//! | event | effect |
//! |---|---|
//! | the leader changes | the conclusions stay; the counts and the time of a suspicion begin again |
//! | a report is lost, or a node has version 0.3 | the other requests remain a fair sample |
//! | all requests have come during the warm-up, and have failed | the update fails: nothing shows that the version works |
//! | the old version has had no requests | it counts as good: it was deployed |
//! | a database fails during the update | the old tasks fail too. If they are gone, the database has the warm-up to return. |
//! | sticky sessions tie one user with bad requests to a task | an old task has failed as well, which excuses the new version |

mod history;
mod outliers;
#[cfg(test)]
mod tests;
mod update;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use self::history::{History, SAMPLE};
pub use self::outliers::OutlierReports;
use self::update::Update;
use crate::command::Command;
use crate::model::{
    FailedRequests, OutlierReason, RequestOutage, RequestTotals, Service, Task, TaskId, TaskState,
    Timestamp,
};
use crate::rules;
use crate::state::State;

/// The window in which half of the requests must fail. A failure of a second or two is no verdict.
const LASTING: Duration = Duration::from_secs(10);

/// Longer than the time between two reports of a node. One whose clients ask only for a good page ends no outage.
const OUTAGE_OVER_AFTER: Duration = Duration::from_secs(6);

/// The latest requests of each task. Only the leader has them.
#[derive(Debug, Default)]
pub struct RequestMonitor {
    histories: BTreeMap<TaskId, History>,
    /// When a balancer last avoided each task, and the worst reason.
    outliers: BTreeMap<TaskId, (Timestamp, OutlierReason)>,
    /// When this leader began to count.
    began: Option<Timestamp>,
}

impl RequestMonitor {
    /// Adds the requests that nodes have `reported` since the last call, and judges the services.
    #[must_use]
    pub fn decide(
        &mut self,
        state: &State,
        reported: &BTreeMap<TaskId, RequestTotals>,
        now: Timestamp,
    ) -> Vec<Command> {
        let began = *self.began.get_or_insert(now);
        let mut with_errors = BTreeSet::new();
        for (id, totals) in reported.iter().filter(|(_, totals)| totals.requests > 0) {
            let Some(task) = state.task(id) else {
                continue;
            };
            let history = self.histories.entry(id.clone()).or_default();
            history.record(*totals, now);
            with_errors.extend((totals.errors > 0).then_some(&task.service));
        }
        if !rules::is_in_force(state, rules::FAILED_REQUESTS) {
            return Vec::new();
        }
        let avoided = self.outliers.keys().filter_map(|id| state.task(id));
        with_errors.extend(avoided.map(|task| &task.service));
        let doubtful = state.services().filter(|service| {
            !service.removing
                && (with_errors.contains(&service.id)
                    || (service.is_updating() && has_route(service))
                    || !service.failed_requests.is_empty())
        });
        let cases = doubtful.map(|service| Case {
            histories: &self.histories,
            outliers: &self.outliers,
            began,
            state,
            service,
            now,
        });
        cases.flat_map(|case| case.decide()).collect()
    }

    /// Forgets the tasks that have left the state.
    pub fn clean_up(&mut self, state: &State) {
        self.histories.retain(|id, _| state.task(id).is_some());
    }
}

/// A service at one moment.
struct Case<'a> {
    histories: &'a BTreeMap<TaskId, History>,
    outliers: &'a BTreeMap<TaskId, (Timestamp, OutlierReason)>,
    began: Timestamp,
    state: &'a State,
    service: &'a Service,
    now: Timestamp,
}

impl<'a> Case<'a> {
    fn decide(&self) -> impl Iterator<Item = Command> + use<> {
        let update = Update::of(self);
        let found = FailedRequests {
            outage: self.outage(),
            suspects: update::suspects(self, update.as_ref()),
            avoided: self.avoided(),
        };
        let since = found.suspects.as_ref().and_then(|suspects| suspects.since);
        let failure = update
            .zip(since)
            .and_then(|(update, since)| update.failure(since));
        let note = (found != self.service.failed_requests).then(|| Command::NoteFailedRequests {
            id: self.service.id.clone(),
            found: Box::new(found),
        });
        note.into_iter().chain(failure)
    }

    fn outage(&self) -> Option<RequestOutage> {
        let history = self.pool(self.running());
        if history.has_recovered_for(OUTAGE_OVER_AFTER) || !has_route(self.service) {
            return None;
        }
        let (since, totals) = (self.now, history.latest(LASTING));
        let Some(outage) = self.service.failed_requests.outage else {
            return is_broken(totals).then_some(RequestOutage { since, totals });
        };
        // A new leader has no counts of the tasks that have failed. The lower limit keeps the finding from flapping.
        let has_same_tasks = || self.running().any(|task| task.created_at <= outage.since);
        (totals.reaches(40) || (totals.requests == 0 && has_same_tasks())).then_some(outage)
    }

    fn running(&self) -> impl Iterator<Item = &'a Task> + use<'a> {
        let service: &'a Service = self.service;
        let tasks = self.state.tasks_of(&service.id);
        tasks.filter(|task| task.is_member() && task.status.state == TaskState::Running)
    }

    fn pool(&self, tasks: impl IntoIterator<Item = &'a Task>) -> History {
        let histories = tasks.into_iter();
        History::pooled(histories.filter_map(|task| self.histories.get(&task.id)))
    }
}

fn is_broken(totals: RequestTotals) -> bool {
    totals.requests >= SAMPLE && totals.reaches(50)
}

fn has_route(service: &Service) -> bool {
    let mut ports = service.spec.ports.iter();
    ports.any(|port| port.options.reads_http())
}
