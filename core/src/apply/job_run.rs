//! Records the runs of jobs with triggers. It never evaluates a schedule: steps carry their due times.

use super::service::find;
use super::{Change, Outcome, Rejection};
use crate::changed::Changed;
use crate::model::{
    JobAction, JobOutcome, JobRun, JobRuns, JobStep, Service, ServiceId, ServiceSpec, Version,
};
use crate::state::State;

/// The length of a job's history. Every reply that lists services contains it.
const MAX_HISTORY: usize = 10;

pub(super) fn step(state: &mut State, change: Change, step: &JobStep) -> Outcome {
    let id = &step.service;
    let service = find(state, id)?;
    let is_active = service.runs.active().is_some();
    let follows = match step.action {
        JobAction::Start => !is_active,
        JobAction::Queue => is_active,
        JobAction::Skip => true,
        JobAction::End => is_active && step.outcome != JobOutcome::Running,
    };
    if service.version != step.expected || !service.spec.is_triggered() || !follows {
        return Err(Rejection::OutOfSequence);
    }
    let service = state
        .service_mut(id)
        .ok_or_else(|| Rejection::ServiceNotFound(id.clone()))?;
    service.version = change.index;
    let runs = &mut service.runs;
    runs.handled = runs.handled.max(step.until);
    let active = runs.history.last_mut().filter(|_| is_active);
    match (step.action, active) {
        (JobAction::Start, _) => {
            // The tasks of earlier runs are outdated from now on, and the slots are open.
            service.spec_version = change.index;
            (runs.queued, runs.requested) = (None, false);
            add(runs, change, change.index).due = step.due;
        }
        (JobAction::Queue, _) => runs.queued = runs.queued.or(step.due),
        (JobAction::Skip, Some(run)) => run.skipped = run.skipped.saturating_add(1),
        (JobAction::Skip, None) => {
            let run = add(runs, change, Version(0));
            run.due = step.due;
            end(run, change, JobOutcome::Missed, &step.message);
        }
        (JobAction::End, Some(run)) => end(run, change, step.outcome, &step.message),
        (JobAction::End, None) => {}
    }
    Ok(vec![Changed::Service(id.clone())])
}

/// The runs of a new service. Due times before its creation do not count.
pub(super) fn initial(spec: &ServiceSpec, change: Change) -> JobRuns {
    let mut runs = JobRuns::default();
    if spec.is_triggered() {
        runs.handled = change.at;
    }
    runs
}

/// Adapts the runs to a new specification. `before` is the service with the earlier one.
pub(super) fn follow_change(state: &mut State, change: Change, id: &ServiceId, before: &Service) {
    let Some(service) = state.service(id) else {
        return;
    };
    let (old, new) = (&before.spec, &service.spec);
    let has_started = |version: Version| {
        let mut tasks = state.tasks_of(id);
        tasks.any(|task| task.spec_version == version && task.may_have_started())
    };
    let mut runs = service.runs.clone();
    if !old.is_triggered() && has_started(before.spec_version) {
        // A plain job gets triggers. Its run continues, and keeps its logs.
        add(&mut runs, change, before.spec_version);
    }
    let times = |spec: &ServiceSpec| {
        let triggers = &spec.triggers;
        (
            triggers.schedule.clone(),
            triggers.timezone(),
            spec.is_suspended(),
        )
    };
    if !old.is_triggered() || times(old) != times(new) {
        (runs.handled, runs.queued) = (runs.handled.max(change.at), None);
    }
    // `service update --force` adds one. A restored backup may bring any other number.
    runs.requested |= new.task.force_update == old.task.force_update.wrapping_add(1);
    let waits = runs.active().is_some_and(|run| !has_started(run.version));
    if let Some(run) = runs.history.last_mut().filter(|_| waits) {
        // The change may be the correction that lets its tasks find a node.
        run.version = service.spec_version;
        runs.requested = false;
    }
    runs.requested &= !new.is_suspended() && !new.forbids_manual_runs();
    if !new.is_triggered() {
        runs = JobRuns::default();
    }
    if let Some(service) = state.service_mut(id) {
        service.runs = runs;
    }
}

/// Appends an active run. The oldest entry makes room, unless it is the latest failure.
fn add(runs: &mut JobRuns, change: Change, version: Version) -> &mut JobRun {
    let number = runs.history.last().map_or(0, |run| run.number);
    if runs.history.len() >= MAX_HISTORY {
        let oldest = usize::from(runs.last_failure() == runs.history.first());
        runs.history.remove(oldest);
    }
    let position = runs.history.len();
    runs.history.push(JobRun {
        number: number.saturating_add(1),
        version,
        due: None,
        started_at: change.at,
        ended_at: None,
        outcome: JobOutcome::Running,
        message: String::new(),
        skipped: 0,
    });
    &mut runs.history[position]
}

fn end(run: &mut JobRun, change: Change, outcome: JobOutcome, message: &str) {
    (run.outcome, run.ended_at) = (outcome, Some(change.at));
    message.clone_into(&mut run.message);
}
