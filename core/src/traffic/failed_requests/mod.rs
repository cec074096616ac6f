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
//! succeed is never suspect, so its update waits for nothing. Canary and blue-green have finer tests: see `rollout/release`.
//!
//! # Invariants
//!
//! - An update fails only on at least 20 requests of tasks that are past their warm-up, of which half have failed.
//! - It does not fail if the last deployed version fails a tenth of its requests. A rejected version excuses no other.
//! - A rollback neither waits nor fails because of answers.
//! - Silence ends no outage, and no suspicion of a paused update. Repeating that update fails again.
//!
//! # Failures
//!
//! | event | effect |
//! |---|---|
//! | the leader changes | the conclusions stay, and the counts begin again |
//! | a report is lost, or a node has version 0.3 | the other requests remain a fair sample |
//! | the old version has had no requests | it counts as good: it was deployed |
//! | a database fails during the update | the old tasks fail too. If they are gone, the database has the warm-up to return. |
//! | sticky sessions tie one user with bad requests to a task | an old task has failed as well, which excuses the new version |

mod history;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use self::history::{History, KEPT, PRESENT, SAMPLE};
use crate::command::Command;
use crate::model::{
    FailedRequests, FailureAction, LbPolicy, RequestOutage, RequestTotals, Service, SuspectTasks,
    Task, TaskId, TaskState, Timestamp, UpdateState, UpdateStatus,
};
use crate::orchestrator::{fail_update, was_deployed};
use crate::rules;
use crate::state::State;

/// The window in which half of the requests must fail. A failure of a second or two is no verdict.
const LASTING: Duration = Duration::from_secs(10);

/// So few requests make tasks suspect. The update would otherwise complete before a quiet site has had a sample.
const HINT: u64 = 5;

/// How long a suspicion outlasts the warm-up. A version that fails only some requests may have answered the last one.
const OVERTIME: Duration = Duration::from_secs(5);

/// The latest requests of each task. Only the leader has them.
#[derive(Debug, Default)]
pub struct RequestMonitor {
    histories: BTreeMap<TaskId, History>,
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
        let doubtful = state.services().filter(|service| {
            !service.removing
                && (with_errors.contains(&service.id) || !service.failed_requests.is_empty())
        });
        let cases = doubtful.map(|service| Case {
            histories: &self.histories,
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
    state: &'a State,
    service: &'a Service,
    now: Timestamp,
}

impl<'a> Case<'a> {
    fn decide(&self) -> impl Iterator<Item = Command> + use<> {
        let update = self.judged_update();
        let found = FailedRequests {
            outage: self.outage(),
            suspects: self.suspects(update.map(|(status, _)| status)),
        };
        let suspected = update.zip(found.suspects.as_ref());
        let failure = suspected.and_then(|((status, old), suspects)| {
            self.failure(suspects.since.max(status.started_at), old)
        });
        let note = (found != self.service.failed_requests).then(|| Command::NoteFailedRequests {
            id: self.service.id.clone(),
            found: Box::new(found),
        });
        note.into_iter().chain(failure)
    }

    fn outage(&self) -> Option<RequestOutage> {
        let mut ports = self.service.spec.ports.iter();
        let history = self.pool(self.running());
        if history.answers_well() || !ports.any(|port| port.options.reads_http()) {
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

    /// The update whose answers count, with the requests of the last deployed version.
    fn judged_update(&self) -> Option<(&'a UpdateStatus, RequestTotals)> {
        let (service, spec) = (self.service, &self.service.spec);
        let status = service.update_status.as_ref()?;
        let is_checked = status.state == UpdateState::Updating
            && status.release.is_none()
            && !service.waiting
            && spec.release.fail_on_5xx()
            && spec.update.failure_action() != FailureAction::Continue;
        if !is_checked {
            return None;
        }
        let tasks = || self.state.tasks_of(&service.id);
        let old = || tasks().filter(|task| was_deployed(service, task));
        let is_sticky = matches!(spec.lb.policy(), LbPolicy::Cookie | LbPolicy::SourceHash);
        let has_bad_user = is_sticky && old().any(|task| is_broken(self.pool([task]).latest(KEPT)));
        let history = self.pool(old());
        let totals = history.latest(KEPT);
        let is_good = !totals.reaches(10) && !history.latest(LASTING).reaches(25) && !has_bad_user;
        is_good.then_some((status, totals))
    }

    fn suspects(&self, update: Option<&UpdateStatus>) -> Option<SuspectTasks> {
        let (service, recorded) = (self.service, &self.service.failed_requests);
        let is_paused = service.update_status.iter().any(UpdateStatus::is_paused);
        let is_new = |task: &&Task| !service.is_outdated(task);
        let is_recorded = |task: &&Task| recorded.is_suspect(&task.id);
        let earlier = recorded.suspects.as_ref().map(|suspects| suspects.since);
        let continued = earlier.filter(|_| self.running().filter(is_new).any(|t| is_recorded(&t)));
        let since = continued.unwrap_or(self.now);
        let history = self.pool(self.running().filter(is_new));
        let present = history.latest(PRESENT);
        let has_fresh_error = (history.last_error()).is_some_and(|at| self.now.since(at) < PRESENT);
        let begins = has_fresh_error && present.requests >= HINT && present.reaches(50);
        let doubted = update.filter(|_| (begins || continued.is_some()) && !history.answers_well());
        let is_suspect = |task: &&Task| match doubted {
            Some(status) if is_new(task) => {
                let start = task.status.at.max(since).max(status.started_at);
                self.now < start.after(self.warm_up()).after(OVERTIME)
            }
            // The next update replaces the tasks of a rejected version first.
            _ => is_recorded(task) && (is_paused || !is_new(task)),
        };
        let suspects = self.running().filter(is_suspect);
        let suspects = suspects.filter(|task| !self.pool([*task]).answers_well());
        let mut tasks: Vec<TaskId> = suspects.map(|task| task.id.clone()).collect();
        tasks.sort_unstable();
        let since = doubted.map(|_| since).or(earlier)?;
        (!tasks.is_empty()).then_some(SuspectTasks { since, tasks })
    }

    /// Ends the update if its version has been suspect for the warm-up, and still fails. An update that is continued
    /// gets the warm-up again: the same deployment may repair its database.
    fn failure(&self, since: Timestamp, old: RequestTotals) -> Option<Command> {
        let is_warm = |start: Timestamp| start.max(since).after(self.warm_up()) <= self.now;
        let new = self
            .running()
            .filter(|task| !self.service.is_outdated(task));
        let history = self.pool(new.filter(|task| is_warm(task.status.at)));
        let new = history.latest(LASTING);
        (is_broken(new) && history.keeps_failing() && !history.answers_well()).then(|| {
            let cause = format!(
                "failed requests: {new} got 5xx or an invalid answer from the new version, and {old} from the old one; \
                 --update-fail-on-5xx=false turns this check off"
            );
            fail_update(self.state, self.service, &cause)
        })
    }

    /// The wait for a suspect must not outlast the progress deadline, whose message would hide the cause.
    fn warm_up(&self) -> Duration {
        let spec = &self.service.spec;
        match spec.update.progress_deadline() {
            Duration::ZERO => spec.release.warm_up(),
            deadline => spec.release.warm_up().min(deadline),
        }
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
