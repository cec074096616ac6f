//! Decides which tasks a rolling update must not trust, and when it has failed. `mod.rs` has the design.

use std::time::Duration;

use super::history::{History, KEPT, PRESENT};
use super::{Case, LASTING, is_broken};
use crate::command::Command;
use crate::model::{
    DeploymentState, FailureAction, LbPolicy, SuspectTasks, Task, TaskId, Timestamp, UpdateState,
};
use crate::orchestrator::ports::is_deaf;
use crate::orchestrator::{fail_update, was_deployed};

/// So few requests make tasks suspect if half of them fail, and fewer do if all fail. The update would otherwise complete
/// before a quiet site has had a sample.
const HINT: u64 = 5;

/// From the opening of a port, which is known to a second, until the leader has heard of its first requests.
const FIRST_REPORT: Duration = Duration::from_secs(3);

/// An update whose answers count. It may be paused.
pub(super) struct Update<'a> {
    case: &'a Case<'a>,
    started_at: Timestamp,
    /// The requests of the last deployed version, and of the running tasks of the new one.
    old: History,
    new: History,
}

pub(super) fn suspects(case: &Case<'_>, update: Option<&Update<'_>>) -> Option<SuspectTasks> {
    let (service, recorded) = (case.service, &case.service.failed_requests);
    let since = update.and_then(Update::failing_since);
    let is_suspect = |task: &&Task| match update {
        // The next update replaces the tasks of a rejected version first.
        _ if service.is_outdated(task) => recorded.is_suspect(&task.id),
        Some(update) => {
            update.is_untried(task) || since.is_some_and(|since| update.is_awaited(task, since))
        }
        None => false,
    };
    let suspects = case.running().filter(is_suspect);
    let suspects = Vec::from_iter(suspects.filter(|task| !case.pool([*task]).answers_well()));
    let since = since.filter(|_| suspects.iter().any(|task| !service.is_outdated(task)));
    let mut tasks: Vec<TaskId> = suspects.iter().map(|task| task.id.clone()).collect();
    tasks.sort_unstable();
    let has_delayed_update = recorded.suspects.is_some() && service.is_updating();
    (has_delayed_update || !tasks.is_empty()).then_some(SuspectTasks { since, tasks })
}

impl<'a> Update<'a> {
    pub(super) fn of(case: &'a Case<'a>) -> Option<Self> {
        let (service, spec) = (case.service, &case.service.spec);
        let status = service.update_status.as_ref()?;
        let is_stack_rollback = case.state.deployments().any(|deployment| {
            deployment.state == DeploymentState::Running
                && deployment.restores.is_some()
                && deployment.spec_of(&spec.name).is_some()
        });
        let is_checked = matches!(status.state, UpdateState::Updating | UpdateState::Paused)
            && status.release.is_none()
            && !is_stack_rollback
            && spec.release.fail_on_5xx()
            && spec.update.failure_action() != FailureAction::Continue;
        if !is_checked {
            return None;
        }
        let tasks = || case.state.tasks_of(&service.id);
        let old_tasks = || tasks().filter(|task| was_deployed(service, task));
        let old = case.pool(old_tasks());
        let has_bad_user = |task: &Task| {
            let history = case.pool([task]);
            let times = old.newest().zip(history.newest());
            is_broken(history.latest(KEPT))
                && times.is_some_and(|(newest, own)| newest.since(own) < KEPT)
        };
        let is_sticky = matches!(spec.lb.policy(), LbPolicy::Cookie | LbPolicy::SourceHash);
        // An incident that is over must not let its hurried fix through.
        let excuses = (old.latest(KEPT).reaches(10) && old.latest(LASTING).errors > 0)
            || old.latest(LASTING).reaches(25)
            || (is_sticky && old_tasks().any(has_bad_user));
        (!excuses).then(|| Self {
            case,
            started_at: status.started_at,
            new: case.pool(case.running().filter(|task| !service.is_outdated(task))),
            old,
        })
    }

    /// Ends the update if its version has been suspect for the warm-up, and still fails.
    pub(super) fn failure(&self, since: Timestamp) -> Option<Command> {
        let Case {
            state,
            service,
            now,
            ..
        } = *self.case;
        let is_warm = |task: &&Task| !service.is_outdated(task) && self.warm_at(task, since) <= now;
        let history = self.case.pool(self.case.running().filter(is_warm));
        let (new, old) = (history.latest(LASTING), self.old.latest(KEPT));
        let has_failed = is_broken(new) && history.keeps_failing() && !history.answers_well();
        (has_failed && !service.is_held()).then(|| {
            let cause = format!(
                "5xx or invalid responses to {new} requests (the old version: {old}). Correct the new version, or \
                 turn this check off for the service with --update-fail-on-5xx=false (x-update-fail-on-5xx in a \
                 stack)"
            );
            fail_update(state, service, &cause)
        })
    }

    /// When the new version began to fail; `None` if it does not.
    fn failing_since(&self) -> Option<Timestamp> {
        let Case { service, now, .. } = *self.case;
        let recorded = &service.failed_requests;
        let is_current = |task: &Task| recorded.is_suspect(&task.id) && !service.is_outdated(task);
        let earlier = recorded
            .suspects
            .as_ref()
            .and_then(|suspects| suspects.since);
        let continued = earlier.filter(|_| self.case.running().any(is_current));
        let present = self.new.latest(PRESENT);
        // Old errors must not renew a suspicion whose time is over.
        let has_fresh_error = self
            .new
            .last_error()
            .is_some_and(|at| now.since(at) < PRESENT);
        let begins =
            has_fresh_error && present.reaches(if present.requests < HINT { 100 } else { 50 });
        let was_chance =
            present.requests > present.errors * 2 && self.new.latest(KEPT).errors < HINT;
        continued
            .or(begins.then_some(now))
            .filter(|_| !was_chance && !self.new.answers_well())
    }

    /// Whether a task of a failing version still has time to show that it works.
    fn is_awaited(&self, task: &Task, since: Timestamp) -> bool {
        let warm_at = self.warm_at(task, since.max(self.case.began));
        let now = self.case.now;
        // On a quiet site, the sample takes longer than the warm-up.
        let gathers_sample = self.new.latest(KEPT).reaches(100)
            && self
                .new
                .last_error()
                .is_some_and(|at| now.since(at) < LASTING);
        self.case.service.is_held() || gathers_sample || now < warm_at.after(SuspectTasks::OVERTIME)
    }

    /// Whether the first requests of a busy site have not reached the new version yet, because its port opens late.
    fn is_untried(&self, task: &Task) -> bool {
        let Case { service, now, .. } = *self.case;
        let due_at = match opened_at(task) {
            _ if is_deaf(task) => task.ports_due_at(),
            at if at == task.status.at => return false,
            at => at.after(FIRST_REPORT.min(service.spec.update.monitor())),
        };
        let was_recently_used = self
            .old
            .newest()
            .is_some_and(|at| self.started_at.since(at) < LASTING);
        let is_busy = was_recently_used && self.old.sum(LASTING, 0).requests >= HINT;
        is_busy && now < due_at && self.new.latest(PRESENT).requests < HINT
    }

    /// An update that is continued gets the warm-up again: the same deployment may repair its database.
    fn warm_at(&self, task: &Task, since: Timestamp) -> Timestamp {
        let start = opened_at(task).max(since).max(self.started_at);
        start.after(self.case.service.spec.release.warm_up())
    }
}

/// A task with a health check counts as running only once it answers.
fn opened_at(task: &Task) -> Timestamp {
    let has_check = task
        .spec
        .container()
        .is_some_and(|main| main.check.is_some() || main.health.is_some());
    let probed = task.probed().filter(|_| !has_check);
    let took = probed.map_or(Duration::ZERO, |probed| probed.first_answer);
    task.status.at.after(took)
}
