//! Decides when a job with triggers runs: at the due times of its schedule, or on request.
//!
//! ```text
//! idle ─▶ due or requested ─▶ Start ─▶ tasks of the job ─▶ all have ended ─▶ End ─▶ idle
//!   │                         (log)          │                               (log)
//!   └─ missed, no catch-up ─▶ Skip           └─ due again ─▶ Skip or Queue
//! ```
//!
//! A run is a version of a job, as after `service update --force`. `Start` raises the version, and the orchestrator
//! fills the slots as for every job. Placement, volumes, secrets, logs and notifications therefore need nothing new.
//! `orchestrator/triggered.rs` ends runs, `apply/job_run.rs` records them, and [`Calendar`] computes due times.
//!
//! # Invariants
//!
//! - One command starts a run and marks its due time as handled. The mark never goes back, and the command names the
//!   version that its proposer saw. One due time therefore gives at most one run.
//! - Due times are instants on the [cluster's clock](crate::clock), which never goes back. Local times are not stored.
//! - A job has at most one active run and one waiting run, however many due times have passed.
//! - Creating or changing a job starts no run, and does not stop tasks that have started.
//!
//! # Failures
//!
//! | event | effect |
//! |---|---|
//! | the leader dies before `Start` is committed | the next leader finds the same due time |
//! | the leader dies after `Start` | the next leader creates the missing tasks of this run |
//! | a step is applied late or twice | it is refused |
//! | there is no leader for longer than [`ON_TIME`], or the clock leaps forward | one run catches up, or the miss is recorded |
//! | a run seems active after such a gap, because its node has not reported yet | the catch-up waits for its end |
//! | a wall clock is set back | nothing is repeated; the cluster's clock approaches it slowly |
//! | the zone's clock skips or repeats an hour | see [`Calendar::next`] |
//! | a run hangs, or finds no node | later due times are counted as skipped until its time limit ends it |
//! | the node of a task is lost | the task fails, and only its restart policy repeats it (`rules/work.rs`) |
//! | the job is changed during a run | started tasks finish; a run without such a task continues with the new version |
//! | the schedule is changed, or the job is scaled up from zero | earlier due times do not count |
//! | a deployment holds back its new version | it runs the old one; a new job does not run, and its due times do not count |
//! | the cluster is restored on a new host | nothing starts until its volumes have returned |
//! | the cluster is a [drill](crate::drill) | only requests start runs |

#[cfg(test)]
mod tests;
#[cfg(test)]
mod year_tests;

use std::time::Duration;

use crate::command::Command;
use crate::model::{
    Calendar, Concurrency, JobAction, JobOutcome, JobRun, JobStep, MissedFires, Service, Timestamp,
};
use crate::state::State;

/// A due time counts as missed if no leader has seen it for this long. An election takes seconds.
pub const ON_TIME: Duration = Duration::from_secs(60);

/// Starts the runs that are due or requested, and records the due times that start none.
///
/// Propose these commands after the orchestrator's. If it ends a run in the same round, the step for an overlap is
/// then refused, and the next round starts a run.
#[must_use]
pub fn advance(state: &State, now: Timestamp) -> Vec<Command> {
    if state.cluster().is_none_or(|it| it.returning.is_some()) {
        return Vec::new();
    }
    let steps = jobs(state).filter_map(|service| step(state, service, now));
    steps.map(Command::StepJob).collect()
}

/// The next due time or time limit after `now`.
///
/// It is not part of [`next_deadline`](crate::next_deadline): a plan follows those deadlines until none is left.
#[must_use]
pub fn next_deadline(state: &State, now: Timestamp) -> Option<Timestamp> {
    let of_job = |service: &Service| {
        let limit = service
            .runs
            .active()
            .and_then(|run| time_limit(service, run));
        next_run(service, now).into_iter().chain(limit)
    };
    jobs(state).flat_map(of_job).filter(|at| *at > now).min()
}

/// The next due time of a job after `now`.
#[must_use]
pub fn next_run(service: &Service, now: Timestamp) -> Option<Timestamp> {
    service.spec.calendar()?.next(now.max(service.runs.handled))
}

/// When a run is stopped.
pub(crate) fn time_limit(service: &Service, run: &JobRun) -> Option<Timestamp> {
    let timeout = service.spec.triggers.timeout();
    (!timeout.is_zero()).then(|| run.started_at.after(timeout))
}

fn jobs(state: &State) -> impl Iterator<Item = &Service> {
    let services = state.services();
    services.filter(|service| service.spec.is_triggered() && !service.removing && !service.waiting)
}

/// A due time that has passed and was not handled.
#[derive(Clone, Copy)]
enum Due {
    OnTime(Timestamp),
    /// The first of one or more.
    Missed(Timestamp),
}

/// A recent due time stands for the missed ones before it.
fn due(calendar: &Calendar, handled: Timestamp, now: Timestamp) -> Option<Due> {
    let first_after = |start: Timestamp| calendar.next(start).filter(|at| *at <= now);
    let first = first_after(handled)?;
    let recent = first_after(handled.max(now.before(ON_TIME)));
    Some(recent.map_or(Due::Missed(first), Due::OnTime))
}

fn step(state: &State, service: &Service, now: Timestamp) -> Option<JobStep> {
    let (runs, triggers) = (&service.runs, &service.spec.triggers);
    let calendar = service.spec.calendar().filter(|_| !state.is_drill());
    let found = calendar.and_then(|calendar| due(&calendar, runs.handled, now));
    let catches_up = triggers.missed_fires() == MissedFires::One;
    let queues = triggers.concurrency() == Concurrency::Queue;
    let waits = runs.queued.is_some() || runs.requested;
    let (action, at) = match (found, runs.active()) {
        (Some(Due::OnTime(at)), Some(_)) if queues => (JobAction::Queue, Some(at)),
        (Some(Due::Missed(at)), Some(_)) if catches_up => (JobAction::Queue, Some(at)),
        (Some(Due::OnTime(at) | Due::Missed(at)), Some(_)) => (JobAction::Skip, Some(at)),
        (Some(Due::OnTime(at)), None) => (JobAction::Start, Some(at)),
        (_, None) if waits => (JobAction::Start, runs.queued),
        (Some(Due::Missed(at)), None) if catches_up => (JobAction::Start, Some(at)),
        (Some(Due::Missed(at)), None) => (JobAction::Skip, Some(at)),
        (None, _) => return None,
    };
    let message = match (action, runs.active()) {
        (JobAction::Skip, None) => "no manager could start it at its scheduled time",
        _ => "",
    };
    Some(JobStep {
        service: service.id.clone(),
        expected: service.version,
        action,
        due: at,
        until: now,
        outcome: JobOutcome::Running,
        message: message.to_owned(),
    })
}
