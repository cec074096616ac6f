//! Decides which tasks a rolling update must not trust, and when it has failed. `mod.rs` has the design.

use std::time::Duration;

use super::history::{History, KEPT, PRESENT};
use super::old_version::OldVersion;
use super::silence::{Baseline, Period, WaitHistory};
use super::{Case, LASTING, UNANSWERED_REPORT, is_broken};
use crate::command::Command;
use crate::model::{
    DeploymentState, FailureAction, SuspectTasks, Task, TaskId, Timestamp, UpdateState,
};
use crate::orchestrator::fail_update;
use crate::orchestrator::ports::is_deaf;

/// So few requests make tasks suspect if half of them fail, and fewer do if all fail. The update would otherwise complete
/// before a quiet site has had a sample.
const HINT: u64 = 5;

/// From the opening of a port, which is known to a second, until the leader has heard of its first requests.
const FIRST_REPORT: Duration = Duration::from_secs(3);

/// An update whose answers count. It may be paused.
pub(super) struct Update<'a> {
    case: &'a Case<'a>,
    started_at: Timestamp,
    old: OldVersion,
    /// The requests of the running tasks of the new version.
    new: History,
    new_waits: WaitHistory,
    /// Present if these tasks answer almost nothing, unlike the old ones.
    silence: Option<Period>,
    /// Whether the failure action does not apply. The update then waits only at its end, until an outage is recorded.
    is_excused: bool,
}

pub(super) fn suspects(case: &Case<'_>, update: Option<&Update<'_>>) -> Option<SuspectTasks> {
    let (service, recorded) = (case.service, &case.service.failed_requests);
    let since = update.and_then(Update::failing_since);
    let is_suspect = |task: &&Task| match update {
        // The next update replaces the tasks of a rejected version first.
        _ if service.is_outdated(task) => recorded.is_suspect(&task.id),
        Some(update) => {
            update.is_untried(task)
                || update.is_pending(task)
                || since.is_some_and(|since| update.is_awaited(task, since))
        }
        None => false,
    };
    let works = |task: &Task| {
        let waits = case.waits_of(task);
        case.history_of(task).answers_well()
            && !waits.is_pending(case.now)
            && waits.silence(PRESENT).is_none()
    };
    let suspects = case.running().filter(is_suspect);
    let suspects = Vec::from_iter(suspects.filter(|task| !works(task)));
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
            && spec.release.fail_on_5xx();
        if !is_checked {
            return None;
        }
        let old = OldVersion::of(case);
        let is_excused = old.fails || spec.update.failure_action() == FailureAction::Continue;
        let new_tasks = || case.running().filter(|task| !service.is_outdated(task));
        let lacks_tasks = || new_tasks().count() < crate::scheduler::wanted(case.state, service);
        if is_excused && (lacks_tasks() || service.failed_requests.outage.is_some()) {
            return None;
        }
        let new_waits = case.waits(new_tasks());
        Some(Self {
            case,
            started_at: status.started_at,
            new: case.pool(new_tasks()),
            silence: new_waits.silence(PRESENT).filter(|_| old.waits.is_prompt()),
            new_waits,
            old,
            is_excused,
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
        if self.is_excused || service.is_held() {
            return None;
        }
        let is_warm = |task: &&Task| !service.is_outdated(task) && self.warm_at(task, since) <= now;
        let warm = Vec::from_iter(self.case.running().filter(is_warm));
        let history = self.case.pool(warm.clone());
        let ended = history.latest(LASTING);
        let (what, new, old) =
            if is_broken(ended) && history.keeps_failing() && !history.answers_well() {
                (
                    "5xx or invalid responses",
                    ended,
                    self.old.history.latest(KEPT),
                )
            } else {
                let silence = self.proven_silence(&warm, since)?;
                (
                    "no response",
                    silence.totals.as_errors(),
                    self.old.waits.totals.as_errors(),
                )
            };
        let cause = format!(
            "{what} to {new} requests (the old version: {old}). Correct the new version, or turn this check off for \
             the service with --update-fail-on-5xx=false (x-update-fail-on-5xx in a stack)"
        );
        Some(fail_update(state, service, &cause))
    }

    fn proven_silence(&self, warm: &[&'a Task], since: Timestamp) -> Option<Period> {
        let now = self.case.now;
        let silence = self.case.waits(warm.iter().copied()).silence(PRESENT)?;
        let warm_at = warm.iter().map(|task| self.warm_at(task, since)).min();
        let baseline = Baseline {
            usual: self.old.waits,
            share: warm.len() as f64 / self.case.running().count() as f64,
            longest_poll: SuspectTasks::LONGEST_POLL,
        };
        let has_outlasted_warm_up =
            silence.last_unanswered >= warm_at || now.since(silence.first) >= baseline.longest_poll;
        // The traffic that has proved the silence in an earlier attempt may be gone.
        let is_repeated =
            self.started_at.since(since) >= baseline.longest_poll && silence.totals.answered == 0;
        (has_outlasted_warm_up && (is_repeated || silence.is_fault(&baseline, now)))
            .then_some(silence)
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
        let has_only_answers = self.new.last_error().is_none()
            && self.new_waits.latest(PRESENT, now).totals.answered > 0;
        let has_errors = !was_chance && !has_only_answers && !self.new.answers_well();
        continued
            .or((begins || self.is_silent_for_less_than(SuspectTasks::LONGEST_POLL)).then_some(now))
            .filter(|_| has_errors || self.silence.is_some())
    }

    fn is_silent_for_less_than(&self, limit: Duration) -> bool {
        self.silence
            .is_some_and(|silence| self.case.now.since(silence.first) < limit)
    }

    /// Whether a task of a failing version still has time to show that it works.
    fn is_awaited(&self, task: &Task, since: Timestamp) -> bool {
        let warm_at = self.warm_at(task, since.max(self.case.began));
        let now = self.case.now;
        // On a quiet site, the sample takes longer than the warm-up.
        let sample = self.new.latest(KEPT);
        let gathers_sample = sample.reaches(100)
            && !(self.is_excused && is_broken(sample))
            && self
                .new
                .last_error()
                .is_some_and(|at| now.since(at) < LASTING);
        self.case.service.is_held()
            || gathers_sample
            || now < warm_at.after(SuspectTasks::OVERTIME)
            || self.is_silent_for_less_than(SuspectTasks::LONGEST_POLL + SuspectTasks::OVERTIME)
    }

    /// Whether requests from the task's monitor time may still turn out to be unanswered.
    fn is_pending(&self, task: &Task) -> bool {
        let Case { service, now, .. } = *self.case;
        let monitored_at = opened_at(task).after(service.spec.update.monitor());
        now < monitored_at.after(UNANSWERED_REPORT)
            && self.old.waits.is_prompt()
            && self.new_waits.is_pending(now)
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
            .history
            .newest()
            .is_some_and(|at| self.started_at.since(at) < LASTING);
        let is_busy = was_recently_used && self.old.history.sum(LASTING, 0).requests >= HINT;
        is_busy && now < due_at && self.new.latest(PRESENT).requests < HINT
    }

    /// An update that is continued gets the warm-up again: the same deployment may repair its database.
    fn warm_at(&self, task: &Task, since: Timestamp) -> Timestamp {
        let start = opened_at(task).max(since).max(self.started_at);
        start.after(self.case.service.spec.release.warm_up())
    }
}

/// A task with a health check counts as running only once it answers.
pub(crate) fn opened_at(task: &Task) -> Timestamp {
    let has_check = task
        .spec
        .container()
        .is_some_and(|main| main.check.is_some() || main.health.is_some());
    let probed = task.probed().filter(|_| !has_check);
    let took = probed.map_or(Duration::ZERO, |probed| probed.first_answer);
    task.status.at.after(took)
}
