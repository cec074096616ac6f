//! Decides whether a service runs as specified. Every command that waits, and every deployment, shows this verdict and
//! adds no rules.
//!
//! ```text
//! open ─▶ all tasks run ─▶ they have run for `monitor` ─▶ their ports answer ─▶ converged
//!   └──────────┴────────────────────┴─────────────────────────────┴──────────▶ failed
//! ```
//!
//! The verdict depends only on the state and the time, and not on whether the last command changed anything.
//!
//! | a service fails if | after |
//! |---|---|
//! | its update is paused or rolled back | the updater's decision |
//! | a slot fails again and again | [`MAX_FAILURES`] failures in a row |
//! | a task is never healthy | its start period, if that has 5 minutes or more; otherwise it counts as one failure |
//! | the restart policy gives up a task that failed | all other tasks run or have ended |
//! | no node can run a task, or its volume is gone | [`Goal::patience`] |
//! | a task fails its checks and is not replaced | [`UNHEALTHY`] |
//! | no published TCP port answers | the time in `ports.rs` |
//! | a port that answered before its update does not | the time in `orchestrator/kept_ports.rs` |
//! | it publishes a port, and a task has exited with code 0 for good | all other tasks run or have ended |
//! | it is `failing` at the end of an update or a deployment | the warm-up, see `requests.rs` |
//! | it has a primary check, and a member turns unhealthy through a scale-down | [`UNHEALTHY`], see `primary/scale_down.rs` |
//! | a change leaves it without a primary | a minute, see `primary.rs` |
//! | no task starts | the progress deadline of its updates |
//! | it waits for a service that fails, or does not exist | at once |
//! | one of its `pre_start` steps fails | at once |
//! | one of its `pre_start` steps does not end | the progress deadline of its updates |
//!
//! These limits begin again after an operation has held a volume of the service, and after a wait for new hosts.
//!
//! Jobs, and services whose completion others wait for, converge once all their tasks have completed. A job with
//! triggers converges at once.

mod outlook;
mod ports;
mod primary;
mod requests;
mod slow_drain;
mod steps;
mod tally;
#[cfg(test)]
mod tests;

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::data_warnings;
use crate::model::{
    Condition, Failure, RestartCondition, Service, ServiceId, Task, TaskState, Timestamp,
    UpdateState, UpdateStatus,
};
use crate::operations;
use crate::orchestrator::kept_ports;
use crate::rules::STABLE_RUN;
use crate::scheduler;
use crate::state::State;

pub(crate) use crate::rules::work::is_one_time;
pub(crate) use outlook::outage;
pub use ports::ServedPort;
pub(crate) use requests::judge_requests;
use tally::Tally;
pub(crate) use tally::is_crashing;
pub use tally::{JobProgress, MAX_SLOTS, Progress, SlotProgress};

/// The default of [`Goal::patience`]. A node needs less to reconnect after a change of leader.
pub const PATIENCE: Duration = Duration::from_secs(10);

/// The first start of a task may fail because another service was not ready yet.
const MAX_FAILURES: u32 = 3;

/// How long a task must run until its slot has recovered from failures. These may have come later than `monitor`.
pub(crate) fn recovery_run(monitor: Duration, failures: u32) -> Duration {
    match failures {
        ..MAX_FAILURES => (monitor * 3).min(STABLE_RUN),
        _ => STABLE_RUN,
    }
}

/// How long a further task is watched if others of its specification have already proved it.
const GLANCE: Duration = Duration::from_secs(1);

/// How long a task is watched that is never restarted and shows no sign of being a server. It may be a job that does not
/// say so, or a worker that never ends.
const MAYBE_JOB: Duration = Duration::from_secs(30);

/// How long a task may fail its checks while it keeps running.
const UNHEALTHY: Duration = Duration::from_secs(60);

/// What a user waits for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Aim {
    /// The desired number of tasks runs, of any version.
    Tasks,
    /// All tasks have the current specification, and it is not the result of a rollback.
    Update,
    /// All tasks have the current specification.
    Rollback,
}

/// The question that [`judge`] answers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Goal {
    /// What to wait for.
    pub aim: Aim,
    /// When the wait began. Time limits begin no earlier.
    pub since: Timestamp,
    /// When the service's last update before the wait began. The result of that update does not count.
    pub earlier_update: Option<Timestamp>,
    /// How long to wait for a node that can run the tasks. It also raises all shorter time limits.
    pub patience: Duration,
}

/// Whether a service runs as specified.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Verdict {
    /// It is too early to tell.
    Open,
    /// It does.
    Converged,
    /// It will not, unless something else changes.
    Failed(Failure),
}

/// The verdict on a service, with what led to it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Report {
    /// The result.
    pub verdict: Verdict,
    /// The state of its tasks.
    pub progress: Progress,
    /// Its published ports, once it has converged.
    pub ports: Vec<ServedPort>,
    /// What the user should know, although it has converged.
    pub warnings: Vec<String>,
    /// Why the wait took longer than necessary. Empty while the verdict is open.
    pub notes: Vec<String>,
}

impl Report {
    /// The report on a service that another command has changed or removed.
    pub(crate) fn disturbed(name: &str, reason: String) -> Self {
        Self {
            verdict: Verdict::Failed(Failure {
                service: String::new(),
                reason,
                task: None,
            }),
            progress: Progress {
                name: name.to_owned(),
                ..Progress::default()
            },
            ports: Vec::new(),
            warnings: Vec::new(),
            notes: Vec::new(),
        }
    }

    /// The report on a job with triggers. Its runs are not part of a deployment.
    fn of_stored_job(name: &str) -> Self {
        Self {
            verdict: Verdict::Converged,
            ..Self::disturbed(name, String::new())
        }
    }

    /// The report on a service that has not got the specification of its deployment yet.
    pub(crate) fn behind_gate(state: &State, service: &Service) -> Self {
        let mut report = Self::of_stored_job(&service.spec.name);
        report.verdict = Verdict::Open;
        if !service.spec.is_triggered() {
            report.progress.total = scheduler::wanted(state, service);
        }
        report
    }

    /// Why the service failed; `None` if it has not.
    #[must_use]
    pub fn failure(&self) -> Option<&Failure> {
        match &self.verdict {
            Verdict::Failed(failure) => Some(failure),
            Verdict::Open | Verdict::Converged => None,
        }
    }
}

/// Judges a service.
#[must_use]
pub fn judge(state: &State, id: &ServiceId, goal: &Goal, now: Timestamp) -> Report {
    let mut report = judge_alone(state, id, goal, now, &Unblocked::default());
    let changed = state
        .service(id)
        .filter(|it| goal.aim != Aim::Tasks && !it.removing && !it.waiting);
    if let Verdict::Failed(failure) = &mut report.verdict
        && let Some(outage) = outage(state, changed.into_iter(), now)
    {
        failure.reason.insert_str(0, &outage);
    }
    if goal.aim == Aim::Update {
        judge_requests(state, std::slice::from_mut(&mut report), goal.since, now);
    }
    report
}

/// The same without the [`outage`], which a deployment names once for all its services.
pub(crate) fn judge_alone(
    state: &State,
    id: &ServiceId,
    goal: &Goal,
    now: Timestamp,
    unblocked: &Unblocked,
) -> Report {
    let Some(service) = state.service(id).filter(|service| !service.removing) else {
        let name = state.service(id).map_or(id.as_str(), |one| &one.spec.name);
        return Report::disturbed(name, format!("service {name} was removed in the meantime"));
    };
    if service.spec.is_triggered() {
        return Report::of_stored_job(&service.spec.name);
    }
    let status = service.update_status.as_ref();
    let is_earlier = |status: &UpdateStatus| Some(status.started_at) == goal.earlier_update;
    // A change of the number of tasks does not continue a paused update.
    let stays_paused = status.is_some_and(|status| is_earlier(status) && status.is_paused());
    let aim = if stays_paused { Aim::Tasks } else { goal.aim };
    let case = Case {
        state,
        goal,
        now,
        unblocked,
        tally: Tally::of(state, service, aim),
    };
    let ended = status.filter(|status| !is_earlier(status));
    let failure = case.failed_step(service).filter(|_| !stays_paused);
    let failure = failure.or_else(|| update_failure(state, service, ended?, aim, now));
    let is_excused = case.absent_members().is_some();
    let is_complete = (is_excused || case.tally.is_complete()) && !case.awaits_claims();
    let failure = failure.or_else(|| case.failure().filter(|_| !is_excused));
    let mut report = Report {
        verdict: Verdict::Open,
        progress: case.tally.progress(now),
        ports: Vec::new(),
        warnings: Vec::new(),
        notes: Vec::new(),
    };
    match failure.or_else(|| case.blocked()) {
        Some(failure) => report.verdict = Verdict::Failed(failure),
        None if is_complete && !case.awaits_step(aim) => case.verify(&mut report),
        None => {
            report.progress.outlook = Some(case.outlook());
            report.progress.running_work = case.running_work();
            report.progress.advice = slow_drain::advice(state, service, now);
        }
    }
    if report.failure().is_some() {
        report
            .warnings
            .extend(crate::guards::still_open(state, service));
    }
    if report.verdict != Verdict::Open {
        report
            .warnings
            .extend(data_warnings::found_files(state, service, goal.since));
        let unproven = crate::release::warning(state, service).filter(|_| is_recent(ended, goal));
        report.warnings.extend(unproven);
        report.warnings.extend(case.role_warnings());
        report.notes.extend(case.kill_note());
    }
    if report.verdict == Verdict::Converged {
        requests::warn(service, &mut report);
    }
    report
}

/// Whether an update has completed during the wait.
fn is_recent(status: Option<&UpdateStatus>, goal: &Goal) -> bool {
    let completed = status.and_then(|status| status.completed_at);
    goal.aim != Aim::Tasks && completed.is_some_and(|at| at >= goal.since)
}

/// The reason, in Docker's words, if an update ended without being completed.
fn update_failure(
    state: &State,
    service: &Service,
    status: &UpdateStatus,
    aim: Aim,
    now: Timestamp,
) -> Option<Failure> {
    let how = match (status.state, aim) {
        (_, Aim::Tasks) => return None,
        (UpdateState::Paused, _) => "update paused",
        (UpdateState::RollbackPaused, _) => "rollback paused",
        (UpdateState::RollbackCompleted, Aim::Update) => "rolled back",
        _ => return None,
    };
    let name = &service.spec.name;
    if let Some(release) = service.release().filter(|one| !one.reason.is_empty())
        && status.state == UpdateState::RollbackCompleted
    {
        return Some(Failure {
            service: name.clone(),
            reason: format!("service {name} rolled back: {}", release.reason),
            task: status.failed_task.clone(),
        });
    }
    let message = &status.message;
    // What tasks say about a later hold is not why the update has failed.
    let held_until = operations::held_until(state, service);
    let is_held = held_until.is_some_and(|end| Some(end) > status.completed_at);
    // Other closed ports of the task are not why, either.
    let has_lost_port = kept_ports::lost(state, service).next().is_some();
    let reason = match status.failed_task.as_ref().and_then(|id| state.task(id)) {
        // The message has only the identifier of the task.
        Some(task) if status.is_paused() => format!(
            "service {how}: {}: {} ({message})",
            task.name(),
            tally::error_of(task)
        ),
        Some(task) => format!(
            "service {how}: {message} ({}: {})",
            task.name(),
            tally::error_of(task)
        ),
        None => match Tally::of(state, service, Aim::Update)
            .progress(now)
            .first_error()
        {
            Some(error) if !is_held && !has_lost_port && !message.contains(error) => {
                format!("service {how}: {message} ({name}: {error})")
            }
            _ => format!("service {how}: {message} ({name})"),
        },
    };
    Some(Failure {
        service: name.clone(),
        reason,
        task: status.failed_task.clone(),
    })
}

/// The waiting services that no failure holds up, however far, each with the aim of its judgement. The judgements of one
/// deployment at one moment share this: each would otherwise follow all dependencies again.
#[derive(Default)]
pub(crate) struct Unblocked(RefCell<BTreeMap<ServiceId, Aim>>);

/// A service at one moment.
struct Case<'a> {
    unblocked: &'a Unblocked,
    state: &'a State,
    goal: &'a Goal,
    now: Timestamp,
    tally: Tally<'a>,
}

impl Case<'_> {
    /// Why the service's own tasks will not all run.
    fn failure(&self) -> Option<Failure> {
        let failure = self.tally.crashing().or_else(|| self.tally.given_up());
        let failure = failure.or_else(|| self.tally.never_healthy(self.goal.since));
        failure.or_else(|| self.no_node().or_else(|| self.stuck()))
    }

    /// The note on tasks that were killed during the wait.
    fn kill_note(&self) -> Option<String> {
        let (state, service) = (self.state, self.tally.service);
        let tasks = state.tasks_of(&service.id);
        let recent = tasks.filter(|task| task.status.at >= self.goal.since);
        crate::stop_signal::note(service, recent, |task| state.node(task.node.as_ref()?))
    }

    /// How long nothing has happened to the service's tasks. Restarts do not count.
    fn quiet_for(&self) -> Duration {
        let service = self.tally.service;
        let tasks = self.state.tasks_of(&service.id);
        let first = tasks.filter(|task| task.restart.failures == 0);
        let times = first.map(|task| task.status.at).chain([service.updated_at]);
        let times = times.chain(crate::hosts::excused_until(self.state, service));
        self.now.since(times.fold(self.goal.since, Timestamp::max))
    }

    fn no_node(&self) -> Option<Failure> {
        let (state, service) = (self.state, self.tally.service);
        let name = &service.spec.name;
        let reason = match crate::orchestrator::nowhere(state, service) {
            Some(reason) if self.tally.newest.is_empty() => {
                let has_old = state.tasks_of(&service.id).any(Task::is_member);
                let which = if has_old { "new " } else { "" };
                format!("service {name} has no {which}tasks: {reason}")
            }
            _ => {
                let mut waiting = self.tally.unplaced()?;
                waiting.retain(|task| !self.awaits_predecessor(task));
                // The reason in a task is out of date until the scheduler has seen the latest change.
                let first = waiting.first();
                let first = first.filter(|task| {
                    scheduler::is_homeless(state, task) || scheduler::lacks_data(state, task)
                })?;
                let (count, total) = (waiting.len(), self.tally.total);
                let reason = first.status.error.as_ref()?;
                format!("service {name}: {count} of {total} tasks wait for a node: {reason}")
            }
        };
        // Nodes that have just changed may be about to come back, and tasks that stop free their resources.
        let is_recent = |since| self.now.since(since) < PATIENCE;
        let is_calm = self.quiet_for() >= self.goal.patience
            && !state.nodes().any(|node| is_recent(node.status.since))
            && !state.tasks().any(|one| one.is_live() && !one.is_member());
        is_calm.then(|| {
            let hosts = crate::hosts::obstacle(state, service);
            let reason = format!("{reason}; they start once a node can run them{hosts}");
            self.tally.failure(reason, None)
        })
    }

    /// Whether a task gets its node once the update has stopped its predecessor. The updater has the deadline for that.
    fn awaits_predecessor(&self, task: &Task) -> bool {
        let mut slot = self.state.tasks_in(&task.service, task.slot);
        self.tally.service.is_updating()
            && slot.any(|old| {
                old.is_live() && scheduler::needs_place_of(self.state, task, old, &BTreeSet::new())
            })
    }

    /// Tasks that neither start nor fail. While an update runs, the updater has this deadline.
    fn stuck(&self) -> Option<Failure> {
        let (tally, service) = (&self.tally, self.tally.service);
        if service.waiting || service.is_updating() || tally.is_complete() {
            return None;
        }
        let is_over = |limit: Duration| self.quiet_for() >= limit.max(self.goal.patience);
        let runs = |task: &&Task| task.status.state == TaskState::Running;
        let mut running = tally.newest.iter().copied().filter(runs);
        let name = &service.spec.name;
        // A primary may be unhealthy until a standby has caught up, which takes as long as the data needs.
        let is_starting = |task: &&Task| task.status.state == TaskState::Starting;
        let awaits_standby = service.spec.has_primary() && tally.newest.iter().any(is_starting);
        if tally.job.is_some() {
            // A job may take any time.
            if running.next().is_some() {
                return None;
            }
        } else if let Some(task) = running.find(|task| !task.is_healthy() && !awaits_standby) {
            let mut reason = format!("service {name}: task {} fails its checks", task.name());
            if service.spec.has_primary() && !tally.newest.iter().any(|task| task.is_healthy()) {
                reason += ", and no member is healthy";
                reason.extend(service.standby_advice().map(|advice| format!(": {advice}")));
            }
            return is_over(UNHEALTHY).then(|| tally.failure(reason, Some(task)));
        }
        let limit = service.spec.update.progress_deadline();
        (!limit.is_zero() && is_over(limit)).then(|| {
            let error = tally.first_error().unwrap_or("its tasks do not start");
            let seconds = limit.as_secs();
            let reason = format!("service {name} made no progress in {seconds} s: {error}");
            let mut late = tally.newest.iter().copied();
            tally.failure(reason, late.find(|task| !tally.is_well(task)))
        })
    }

    /// Why the service waits for another one that cannot become ready.
    fn blocked(&self) -> Option<Failure> {
        let service = Some(self.tally.service).filter(|service| service.waiting)?;
        let waits = |cause: Failure| Failure {
            reason: format!(
                "service {} keeps waiting: {}",
                service.spec.name, cause.reason
            ),
            ..cause
        };
        if let Some(gate) = service.gate.as_ref().filter(|gate| gate.is_closed) {
            let is_held = |task: &&Task| {
                task.node.is_none() && scheduler::dependencies::is_first(self.state, task)
            };
            // Scaling adds tasks of the earlier version.
            if self.goal.aim == Aim::Tasks && !self.tally.newest.iter().any(is_held) {
                return None;
            }
            return Some(waits(
                self.failed_dependency()
                    .unwrap_or_else(|| self.tally.failure(gate.to_string(), None)),
            ));
        }
        self.failed_dependency().map(waits)
    }

    fn failed_dependency(&self) -> Option<Failure> {
        let service = self.tally.service;
        let mut left: Vec<_> = scheduler::dependencies::awaited(self.state, service).collect();
        let (mut seen, mut held) = (BTreeSet::new(), None);
        while let Some(dependency) = left.pop() {
            let name = &dependency.service;
            let Some(other) = self.state.service_named(name) else {
                let reason = format!("service {name} does not exist");
                return Some(self.tally.failure(reason, None));
            };
            let is_unblocked = || self.unblocked.0.borrow().get(&other.id) == Some(&self.goal.aim);
            if other.waiting && !is_unblocked() && seen.insert(name) {
                left.extend(scheduler::dependencies::awaited(self.state, other));
            }
            if let Some(cause) = self.failed_step(other).filter(|_| other.waiting) {
                return Some(cause);
            }
            if let Some(gate) = other
                .gate
                .as_ref()
                .filter(|gate| gate.is_closed && other.waiting)
            {
                held = Some(
                    self.tally
                        .failure(format!("{dependency}, but {gate}"), None),
                );
            }
            let serves = other.spec.has_primary()
                && scheduler::dependencies::check(self.state, dependency).is_ok();
            if other.waiting || other.is_updating() || serves {
                continue;
            }
            let tally = Tally::of(self.state, other, Aim::Tasks);
            if dependency.condition == Condition::Healthy && tally.has_completed() {
                let reason = format!("{dependency}, but it has exited");
                return Some(tally.failure(reason, tally.newest.first().copied()));
            }
            let case = Case { tally, ..*self };
            if let Some(cause) = case.failure().or_else(|| case.lacks_primary()) {
                return Some(cause);
            }
        }
        if held.is_none() {
            self.unblocked
                .0
                .borrow_mut()
                .insert(service.id.clone(), self.goal.aim);
        }
        held
    }

    /// Judges a service whose tasks all run or have completed.
    fn verify(&self, report: &mut Report) {
        let healthy = self.tally.newest.iter().copied();
        let running: Vec<&Task> = healthy.filter(|task| task.is_healthy()).collect();
        if let Some(failure) = self.ended_server() {
            report.verdict = Verdict::Failed(failure);
            return;
        }
        let may_be_job = self.may_be_job(&running);
        let first_run = self.first_run(&running, may_be_job);
        let watch = |task: &Task| match task.restart.failures {
            0 => first_run,
            failures => recovery_run(self.monitor(), failures).max(first_run),
        };
        let young = running.iter().map(|task| (task, watch(task)));
        let young = young.filter(|(task, watch)| self.now.since(task.status.at) < *watch);
        if let Some(longest) = young.map(|(_, watch)| watch).max() {
            report.progress.watching = Some(longest);
            return;
        }
        let service = self.tally.service;
        let finish = crate::safe_rollback::finish_advice(service, &running);
        report
            .warnings
            .extend(finish.map(|advice| format!("service {}: {advice}", service.spec.name)));
        ports::judge(self, &running, report);
        let is_new = |task: &&Task| task.status.at >= self.goal.since;
        if report.verdict == Verdict::Converged && may_be_job && running.iter().any(is_new) {
            report.warnings.push(format!(
                "service {} is still running, and is not restarted if it exits: if it is a job, use the mode \
                 replicated-job, so that commands wait for it to finish",
                self.tally.service.spec.name
            ));
        }
    }

    /// A program that prints its usage, or goes to the background, exits with 0 and serves no port.
    fn ended_server(&self) -> Option<Failure> {
        let (tally, spec) = (&self.tally, &self.tally.service.spec);
        let mut newest = tally.newest.iter().copied();
        let ended = newest.find(|task| task.status.state == TaskState::Complete);
        let task = ended.filter(|_| tally.job.is_none() && !spec.ports.is_empty())?;
        let reason = format!(
            "service {} publishes a port, but task {} has exited with code 0: run its program in the foreground",
            spec.name,
            task.name()
        );
        Some(tally.failure(reason, Some(task)))
    }

    fn monitor(&self) -> Duration {
        self.tally.service.update_config().monitor()
    }

    /// How long the first task of a slot is watched.
    fn first_run(&self, running: &[&Task], may_be_job: bool) -> Duration {
        let service = self.tally.service;
        let whole = match may_be_job {
            true => self.monitor().max(MAYBE_JOB),
            false => self.monitor(),
        };
        let proves = |task: &&Task| {
            !service.is_outdated(task) && self.goal.since.since(task.status.at) >= whole
        };
        match running.iter().any(proves) {
            true => GLANCE,
            false => whole.max(GLANCE),
        }
    }

    fn may_be_job(&self, running: &[&Task]) -> bool {
        let spec = &self.tally.service.spec;
        let is_checked = spec.task.containers.iter();
        let mut is_checked = is_checked.map(|one| one.check.is_some() || one.health.is_some());
        spec.task.restart.condition() == RestartCondition::None
            && spec.ports.is_empty()
            && !is_checked.any(|checked| checked)
            && !running.iter().any(|task| task.listens())
    }
}
