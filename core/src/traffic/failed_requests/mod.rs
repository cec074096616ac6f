//! Judges services by the answers of their tasks: it finds outages, and ends a rolling update to a broken version.
//!
//! Balancers decide whether each HTTP request was served, failed, unanswered or spoilt (`lb/src/port/outcome.rs`). Nodes
//! report the new counts, and the leader keeps the latest in memory. It stores only its conclusions, as [`FailedRequests`].
//! Tasks fail by errors (`history.rs`) or by silence (`silence.rs`).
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
//! - An update fails only because of tasks that are past their warm-up. They have failed half of their latest 20 or more
//!   requests and the very last ones, or they answer almost nothing where the old version answered promptly.
//! - It is not paused or rolled back if the last deployed version fails too (`old_version.rs`). It then waits only at its end,
//!   so that the verdict finds the outage. Neither a rejected version nor one sick task excuses a version.
//! - A rollback neither waits nor fails because of answers.
//! - A lack of requests ends no outage, and no suspicion of a paused update. Repeating that update fails again.
//!
//! # Failures
//!
//! | event | effect |
//! |---|---|
//! | the leader changes | the conclusions stay; the counts and the time of a suspicion begin again |
//! | a report is lost, or a node has an older version | the other requests remain a fair sample |
//! | all requests have come during the warm-up, and have failed | the update fails: nothing shows that the version works |
//! | the old version has had no requests | it counts as good: it was deployed |
//! | a database fails during the update | the old tasks fail too. If they are gone, the database has the warm-up to return. |
//! | sticky sessions tie one user with bad requests to a task | an old task has failed as well, which excuses the new version |

mod history;
mod old_version;
mod outliers;
mod silence;
#[cfg(test)]
mod tests;
mod update;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use self::history::{History, NO_REQUESTS, SAMPLE};
pub use self::outliers::OutlierReports;
use self::silence::{NO_WAITS, Period, WaitHistory};
use self::update::Update;
pub(crate) use self::update::opened_at;
use crate::command::Command;
use crate::model::{
    FailedRequests, OutlierReason, RequestOutage, RequestTotals, Service, ServiceId, Task, TaskId,
    TaskState, Timestamp,
};
use crate::rules;
use crate::state::State;

/// The window in which half of the requests must fail. A failure of a second or two is no verdict.
const LASTING: Duration = Duration::from_secs(10);

/// Longer than the time between two reports of a node. One whose clients ask only for a good page ends no outage.
const OUTAGE_OVER_AFTER: Duration = Duration::from_secs(6);

/// Open requests make an outage after this time. It is shorter than for an update, because the next answers end a mistake.
const OUTAGE_AFTER_WAITING: Duration = Duration::from_secs(30);

/// Fewer unanswered requests are no outage: one user may have given up on a slow page.
const LEAST_UNANSWERED: u64 = 10;

/// From sending a request until the leader knows that it is unanswered.
const UNANSWERED_REPORT: Duration = Duration::from_secs(8);

/// The latest requests of each task. Only the leader has them.
#[derive(Debug, Default)]
pub struct RequestMonitor {
    histories: BTreeMap<TaskId, History>,
    waits: BTreeMap<TaskId, WaitHistory>,
    /// A balancer stops avoiding a task when an update takes its peers away.
    ever_avoided: BTreeSet<TaskId>,
    /// When each service last had an unanswered request. That request may become an outage without a further report.
    last_unanswered: BTreeMap<ServiceId, Timestamp>,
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
        for (id, totals) in reported {
            let Some(task) = state.task(id) else {
                continue;
            };
            if totals.requests > 0 {
                let history = self.histories.entry(id.clone()).or_default();
                history.record(RequestTotals::ended(totals.requests, totals.errors), now);
            }
            if !totals.waits.is_empty() {
                self.waits
                    .entry(id.clone())
                    .or_default()
                    .record(totals.waits, now);
            }
            if totals.waits.unanswered > 0 {
                self.last_unanswered.insert(task.service.clone(), now);
            }
            with_errors.extend((totals.errors > 0).then_some(&task.service));
        }
        self.last_unanswered
            .retain(|_, at| now.since(*at) < OUTAGE_AFTER_WAITING + LASTING);
        if !rules::is_in_force(state, rules::FAILED_REQUESTS) {
            return Vec::new();
        }
        let avoided = self.outliers.keys().filter_map(|id| state.task(id));
        with_errors.extend(avoided.map(|task| &task.service));
        with_errors.extend(self.last_unanswered.keys());
        let doubtful = state.services().filter(|service| {
            !service.removing
                && (with_errors.contains(&service.id)
                    || (service.is_updating() && has_route(service))
                    || !service.failed_requests.is_empty())
        });
        let cases = doubtful.map(|service| Case {
            monitor: self,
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
        self.waits.retain(|id, _| state.task(id).is_some());
        self.ever_avoided.retain(|id| state.task(id).is_some());
    }
}

/// A service at one moment.
struct Case<'a> {
    monitor: &'a RequestMonitor,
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
        if !has_route(self.service) {
            return None;
        }
        let may_be_silent = self.service.failed_requests.outage.is_some()
            || self.monitor.last_unanswered.contains_key(&self.service.id);
        let waits = self.waits(self.running().filter(|_| may_be_silent));
        let history = self.pool(self.running());
        let latest = history.latest(LASTING);
        let errors = Some(latest).filter(|_| !history.has_recovered_for(OUTAGE_OVER_AFTER));
        let silence = waits.silence(OUTAGE_OVER_AFTER);
        let proven = errors.filter(|totals| is_broken(*totals)).or_else(|| {
            let silence = silence.and_then(|_| self.proven_silence())?;
            Some(silence.totals.as_errors())
        });
        let found = proven.map(|totals| RequestOutage {
            since: self.now,
            totals,
        });
        let has_same_kind = |outage: &RequestOutage| {
            found.is_none_or(|found| found.is_silence() == outage.is_silence())
        };
        let Some(outage) = self.service.failed_requests.outage.filter(has_same_kind) else {
            return found;
        };
        // A new leader has no counts of the tasks that have failed, and new tasks have none before their first requests.
        let recent = waits.latest(LASTING, self.now);
        let is_unknown = (latest.requests, recent.totals.answered) == (0, 0)
            && (self.service.is_updating()
                || (recent.totals.sent > 0 && self.now.since(recent.first) < UNANSWERED_REPORT)
                || self.running().any(|task| task.created_at <= outage.since));
        // The lower limits keep the finding from flapping.
        let lasts = errors.is_some_and(|totals| totals.reaches(40))
            || found.is_some()
            || silence.is_some_and(|silence| !silence.has_recovered_from(outage.totals.waits));
        (lasts || is_unknown).then_some(outage)
    }

    /// Includes the tasks that have stopped, whose answers would otherwise seem to be missing.
    fn proven_silence(&self) -> Option<Period> {
        let all = self.waits(self.state.tasks_of(&self.service.id));
        let silence = all.silence(OUTAGE_OVER_AFTER)?;
        let baseline = all.baseline(&silence, OUTAGE_AFTER_WAITING);
        let is_proven = rules::is_in_force(self.state, rules::UNANSWERED_REQUESTS)
            && silence.totals.unanswered >= LEAST_UNANSWERED
            && self.now.since(silence.first) >= LASTING
            && baseline.usual.totals.answered > 0
            && silence.is_fault(&baseline, self.now);
        is_proven.then_some(silence)
    }

    fn running(&self) -> impl Iterator<Item = &'a Task> + use<'a> {
        let service: &'a Service = self.service;
        let tasks = self.state.tasks_of(&service.id);
        tasks.filter(|task| task.is_member() && task.status.state == TaskState::Running)
    }

    fn history_of(&self, task: &Task) -> &'a History {
        self.monitor.histories.get(&task.id).unwrap_or(&NO_REQUESTS)
    }

    fn waits_of(&self, task: &Task) -> &'a WaitHistory {
        self.monitor.waits.get(&task.id).unwrap_or(&NO_WAITS)
    }

    fn pool(&self, tasks: impl IntoIterator<Item = &'a Task>) -> History {
        let histories = tasks.into_iter();
        History::pooled(histories.filter_map(|task| self.monitor.histories.get(&task.id)))
    }

    fn waits(&self, tasks: impl IntoIterator<Item = &'a Task>) -> WaitHistory {
        let tasks = tasks.into_iter();
        WaitHistory::pooled(tasks.filter_map(|task| self.monitor.waits.get(&task.id)))
    }
}

fn is_broken(totals: RequestTotals) -> bool {
    totals.requests >= SAMPLE && totals.reaches(50)
}

fn has_route(service: &Service) -> bool {
    let mut ports = service.spec.ports.iter();
    ports.any(|port| port.options.reads_http())
}
