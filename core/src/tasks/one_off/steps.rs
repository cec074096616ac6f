//! Runs the `pre_start` steps of a service that waits.

use std::time::Duration;

use super::inherit;
use crate::apply::update::rollback_spec;
use crate::command::Command;
use crate::model::{
    FailureAction, Service, ServiceId, Task, TaskState, Timestamp, UpdateState, UpdateStatus,
};
use crate::random::Random;
use crate::restart_policy::is_over;
use crate::state::State;

/// How long a failed step stays after a rollback, so that users can read its log. Its job holds secrets and networks of the
/// failed version.
const FAILED_KEPT_FOR: Duration = Duration::from_secs(10 * 60);

/// The first step that has not completed.
#[derive(Debug)]
pub(crate) enum Pending<'a> {
    /// The step with this number has no job yet.
    Next(u32),
    /// This job of an earlier version still has a task, or has the step's name.
    Behind(&'a Service),
    /// This job runs the step.
    Running(&'a Service),
    /// The step has failed.
    Failed(Failed<'a>),
}

/// A step that will not complete.
#[derive(Debug)]
pub(crate) struct Failed<'a> {
    /// A sentence that names the step.
    pub(crate) reason: String,
    /// The task whose log tells more.
    pub(crate) task: Option<&'a Task>,
}

/// The step that a service waits for; `None` if it does not wait, or all steps have completed.
pub(crate) fn pending<'a>(state: &'a State, service: &Service) -> Option<Pending<'a>> {
    if !service.waiting || service.spec.pre_start.is_empty() {
        return None;
    }
    let jobs = jobs(state, service);
    for (_, number) in service.spec.pre_start.iter().zip(1_u32..) {
        let is_it = |job: &&Service| {
            step_of(job, service) == Some(number) && (!job.removing || job.is_retained)
        };
        match jobs.iter().copied().find(is_it) {
            Some(job) if job.is_retained => {
                let reason = format!(
                    "pre_start step {number} was removed ({}): to run all steps again, deploy again",
                    job.spec.name
                );
                return Some(Pending::Failed(Failed { reason, task: None }));
            }
            Some(job) if has_completed(state, job) => {}
            Some(job) => {
                return Some(failure(state, job).map_or(Pending::Running(job), Pending::Failed));
            }
            None => return Some(before_job(state, service, &jobs, number)),
        }
    }
    None
}

/// Whether a job is a step of the version for which its parent waits.
pub(crate) fn is_awaited(state: &State, job: &Service) -> bool {
    let one_off = job.spec.one_off.as_ref();
    let parent = one_off.and_then(|one_off| state.service(&one_off.parent));
    parent
        .is_some_and(|parent| parent.waiting && !parent.removing && step_of(job, parent).is_some())
}

fn before_job<'a>(
    state: &'a State,
    service: &Service,
    jobs: &[&'a Service],
    number: u32,
) -> Pending<'a> {
    let is_busy = |job: &&Service| state.tasks_of(&job.id).any(Task::is_live);
    if let Some(job) = jobs.iter().copied().find(is_busy) {
        return Pending::Behind(job);
    }
    let name = name(service, number);
    match state.service_named(&name) {
        None => Pending::Next(number),
        Some(job) if job.spec.one_off.is_some() => Pending::Behind(job),
        Some(_) => Pending::Failed(Failed {
            reason: format!(
                "pre_start step {number} cannot run, because another service already has its name {name}: rename \
                 that service"
            ),
            task: None,
        }),
    }
}

/// Why the tasks of a service must wait for its steps.
pub(crate) fn missing(state: &State, service: &Service) -> Option<String> {
    Some(match pending(state, service)? {
        Pending::Failed(failed) => failed.reason,
        Pending::Behind(job) => format!("the earlier step {} must finish first", job.spec.name),
        Pending::Next(_) | Pending::Running(_) => {
            "its pre_start steps must complete first".to_owned()
        }
    })
}

/// Creates the job of the next step. The services that `service` depends on must be ready.
pub(crate) fn start_next(state: &State, service: &Service, random: &mut Random) -> Option<Command> {
    let Pending::Next(number) = pending(state, service).filter(|_| !is_paused(service))? else {
        return None;
    };
    let command = service.spec.pre_start.get(number as usize - 1)?;
    let mut spec = inherit::job(state, service, name(service, number), Some(number), command);
    // The old tasks keep their devices until the steps have completed.
    spec.task.resources.reservations.generic.clear();
    Some(Command::CreateService {
        id: ServiceId::from_random(random.next_u128()),
        spec: Box::new(spec),
    })
}

/// The step that a service waits for, if it has run for longer than the progress deadline. Such a step is not stopped.
pub(crate) fn overdue<'a>(
    state: &'a State,
    service: &Service,
    now: Timestamp,
) -> Option<Failed<'a>> {
    let (task, _) = due(state, service).filter(|(_, at)| *at <= now)?;
    let seconds = service.spec.update.progress_deadline().as_secs();
    // The step of a later deployment has the same name, so the advice uses the identifier.
    let (job, id) = (&task.service_name, &task.service);
    Some(Failed {
        reason: format!(
            "pre_start step {job} is still running after {seconds} s: wait for it and deploy again; to stop it, run \
             `swarmlet service rm {id}`; to allow more time, raise x-update-progress-deadline"
        ),
        task: Some(task),
    })
}

/// The running task of the step that a service waits for, and when it becomes [`overdue`].
pub(crate) fn due<'a>(state: &'a State, service: &Service) -> Option<(&'a Task, Timestamp)> {
    let (Pending::Running(job) | Pending::Behind(job)) = pending(state, service)? else {
        return None;
    };
    let limit = service.spec.update.progress_deadline();
    let runs = |task: &&Task| task.is_member() && task.status.state == TaskState::Running;
    let task = state.tasks_of(&job.id).find(runs)?;
    (!limit.is_zero() && !job.removing).then(|| (task, task.status.at.after(limit)))
}

/// Pauses the update of a service whose step has failed or is overdue, or rolls it back. The failure action `continue`
/// pauses it as well.
pub(crate) fn give_up(state: &State, service: &Service, now: Timestamp) -> Option<Command> {
    let status = service.update_status.as_ref();
    status.filter(|status| status.state == UpdateState::Updating)?;
    let Failed { reason, .. } = match pending(state, service)? {
        Pending::Failed(failed) => failed,
        _ => overdue(state, service, now)?,
    };
    let (id, expected) = (service.id.clone(), service.version);
    let is_wanted = service.spec.update.failure_action() == FailureAction::Rollback;
    Some(match is_wanted && rollback_spec(state, service).is_ok() {
        true => Command::RollbackService {
            id,
            expected,
            message: format!("update rolled back because {reason}"),
        },
        false => Command::SetUpdateStatus {
            id,
            expected,
            state: UpdateState::Paused,
            message: format!("update paused because {reason}"),
        },
    })
}

/// Whether only a new version would run a failed step again. A paused update gets one when it is continued.
pub(crate) fn are_given_up(state: &State, service: &Service) -> bool {
    !is_paused(service) && matches!(pending(state, service), Some(Pending::Failed(_)))
}

/// The failure of a step that has begun since this time, and whose update was rolled back.
pub(crate) fn undone<'a>(
    state: &'a State,
    service: &Service,
    since: Timestamp,
) -> Option<Failed<'a>> {
    let is_rollback = matches!(
        service.update_status.as_ref()?.state,
        UpdateState::RollbackStarted | UpdateState::RollbackCompleted
    );
    if !is_rollback {
        return None;
    }
    let mut jobs = jobs(state, service);
    jobs.retain(|job| job.created_at >= since);
    jobs.into_iter().find_map(|job| failure(state, job))
}

/// When the job of a step is removed; `None` if it stays. Completed steps of the current version stay for their logs.
pub(super) fn kept_until(state: &State, parent: &Service, job: &Service) -> Option<Timestamp> {
    let is_current = step_of(job, parent).is_some();
    // To stop a migration halfway could be worse than to let it finish.
    let has_begun =
        |task: &Task| task.is_member() && task.is_live() && task.status.state > TaskState::Ready;
    // A step that has not begun must not run after its deployment has failed.
    let is_too_late = parent.has_closed_gate() && failed_task(state, job).is_none();
    let is_needed = parent.waiting && !is_too_late && !is_stranded(state, parent, job);
    if (is_current && (is_needed || has_completed(state, job)))
        || state.tasks_of(&job.id).any(has_begun)
    {
        return None;
    }
    let failed = failed_task(state, job).filter(|_| !parent.waiting);
    Some(failed.map_or(job.created_at, |task| task.status.at.after(FAILED_KEPT_FOR)))
}

/// Whether a step waits for a node that its parent has left. Its next job gets the parent's new node.
fn is_stranded(state: &State, parent: &Service, job: &Service) -> bool {
    let constraints = &job.spec.task.placement.constraints;
    let is_placed = |task: &Task| task.is_live() && task.node.is_some();
    inherit::pin(state, parent).is_some_and(|pin| !constraints.contains(&pin))
        && !state.tasks_of(&job.id).any(is_placed)
        && failed_task(state, job).is_none()
}

fn name(service: &Service, number: u32) -> String {
    inherit::name(service, &format!("pre-start-{number}"))
}

/// The jobs of a service's steps, of all versions.
pub(crate) fn jobs<'a>(state: &'a State, service: &Service) -> Vec<&'a Service> {
    let is_step = |job: &&Service| job.spec.is_step_of(&service.id);
    state.services().filter(is_step).collect()
}

/// The number of a job's step, if it belongs to the current version of its parent.
fn step_of(job: &Service, parent: &Service) -> Option<u32> {
    let one_off = job.spec.one_off.as_ref()?;
    one_off
        .step
        .filter(|_| one_off.version == parent.spec_version)
}

fn has_completed(state: &State, job: &Service) -> bool {
    let mut tasks = state.tasks_of(&job.id);
    tasks.any(|task| task.status.state == TaskState::Complete)
}

fn failed_task<'a>(state: &'a State, job: &Service) -> Option<&'a Task> {
    state.tasks_of(&job.id).find(|task| {
        task.is_member()
            && task.status.state > TaskState::Complete
            && is_over(task, &job.spec.task.restart)
    })
}

fn failure<'a>(state: &'a State, job: &Service) -> Option<Failed<'a>> {
    let (number, task) = (job.spec.one_off.as_ref()?.step?, failed_task(state, job)?);
    let error = task.status.error.as_deref().unwrap_or("no reason given");
    Some(Failed {
        reason: format!(
            "pre_start step {number} failed ({}): {error}",
            job.spec.name
        ),
        // A task that was rejected has no log.
        task: (task.status.state != TaskState::Rejected).then_some(task),
    })
}

pub(crate) fn is_paused(service: &Service) -> bool {
    let status = service.update_status.as_ref();
    status.is_some_and(UpdateStatus::is_paused)
}
