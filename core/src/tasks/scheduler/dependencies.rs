//! Holds back new specifications until the services that they depend on are ready.
//!
//! A service with dependencies [waits](Service::waiting) after each change that affects its tasks. Meanwhile its first
//! tasks stay pending, and an update replaces nothing. Replacements of tasks that ended or lost their node start at
//! once, because a service must recover even if others do not. They get the earlier version, as do additional slots.
//!
//! In a deployment, its gate comes before this wait (`rollout/deployment/gate.rs`).
//!
//! A new service waits too, and so does a paused update that is continued. A rollback does not wait.
//!
//! The `pre_start` steps of a service run during the same wait, once its dependencies are ready (`core::one_off`).
//!
//! # Failures
//!
//! | event | effect |
//! |---|---|
//! | a dependency does not exist, or is removed before it is ready | the service waits, and its tasks say so |
//! | a dependency is being updated, or waits itself | the service waits until that has ended |
//! | a dependency that must complete fails for good | the service waits, and names the failed task. It starts once an update of the dependency has completed. |
//! | a dependency fails after the wait has ended | none |
//! | the client or the leader stops | none: the mark is in the state |
//! | services depend on each other | `compose` refuses the files. Other clients of the API get services that wait for each other, and say so. |

use std::collections::BTreeSet;

use super::eligible::wanted;
use crate::command::Command;
use crate::model::{
    Condition, Dependency, NAMESPACE_LABEL, Service, ServiceId, Task, TaskState, Timestamp,
};
use crate::one_off::steps;
use crate::random::Random;
use crate::restart_policy::is_over;
use crate::state::State;
use crate::{primary, rules};

/// Ends the wait of a service whose dependencies are all ready, and whose steps have completed.
pub(crate) fn advance(state: &State, service: &Service) -> Option<Command> {
    (service.waiting && missing(state, service).is_none()).then(|| Command::EndWait {
        id: service.id.clone(),
        expected: service.spec_version,
    })
}

/// Starts the next `pre_start` step of a service whose dependencies are all ready, or ends the update of a failed step.
pub(crate) fn run_steps(
    state: &State,
    service: &Service,
    now: Timestamp,
    random: &mut Random,
) -> Option<Command> {
    if !service.waiting || service.spec.pre_start.is_empty() {
        return None;
    }
    match steps::give_up(state, service, now) {
        None if unready(state, service).is_none() => steps::start_next(state, service, random),
        command => command,
    }
}

/// Why the [first](is_first) tasks of a service must stay pending although a node could run them. This is the same for
/// all of them, and takes a look at every task of the other services.
pub(crate) fn holds_back(state: &State, service: &ServiceId) -> Option<String> {
    let service = state.service(service).filter(|one| one.waiting)?;
    missing(state, service)
}

/// Whether a task is the first one in its slot. All others are replacements, or add to an earlier version that has
/// already started. A task that would run ahead of its `pre_start` steps also counts as first.
pub(crate) fn is_first(state: &State, task: &Task) -> bool {
    let service = state.service(&task.service);
    if service.is_some_and(|service| is_ahead_of_steps(state, service, task)) {
        return true;
    }
    let is_job = service.is_some_and(|service| service.spec.mode.is_job());
    let has_started =
        |other: &Task| other.spec_version == task.spec_version && other.node.is_some();
    let is_earlier = service.is_some_and(|service| !is_job && service.is_outdated(task));
    if is_earlier && state.tasks_of(&task.service).any(has_started) {
        return false;
    }
    let mut others = state.tasks_in(&task.service, task.slot);
    // Each version of a job is a separate run.
    !others.any(|other| other.id != task.id && (!is_job || other.spec_version == task.spec_version))
}

/// Whether a task has a version whose steps have not completed. A replacement gets that version if no earlier one works.
fn is_ahead_of_steps(state: &State, service: &Service, task: &Task) -> bool {
    // If only the steps have changed, the task is equal to those that have run before.
    let has_run = |other: &Task| other.node.is_some() && !service.is_outdated(other);
    service.waiting
        && !service.spec.pre_start.is_empty()
        && task.spec_version == service.spec_version
        && !state.tasks_of(&service.id).any(has_run)
}

/// Why the service must wait.
fn missing(state: &State, service: &Service) -> Option<String> {
    unready(state, service).or_else(|| steps::missing(state, service))
}

/// `None` if all dependencies of the service are ready.
fn unready(state: &State, service: &Service) -> Option<String> {
    if let Some(gate) = &service.gate {
        return Some(gate.to_string());
    }
    awaited(state, service).find_map(|dependency| check(state, dependency).err())
}

/// The dependencies that a new version waits for. After a failed deployment, a user who updates a service repairs the
/// stack: only dependencies that are being repaired too count then.
pub(crate) fn awaited<'a>(
    state: &'a State,
    service: &'a Service,
) -> impl Iterator<Item = &'a Dependency> {
    let stack = service.spec.labels.get(NAMESPACE_LABEL);
    let latest = stack.and_then(|stack| state.history(stack).pop());
    let failed_at = latest.and_then(|it| it.failure.as_ref().and(it.ended_at));
    let failed_at =
        failed_at.filter(|_| service.gate.is_none() && rules::is_in_force(state, rules::GATES));
    let counts = move |dependency: &&Dependency| {
        failed_at
            .and_then(|at| Some((at, state.service_named(&dependency.service)?)))
            .is_none_or(|(at, other)| other.updated_at > at && !other.has_closed_gate())
    };
    let all = service.spec.depends_on.iter();
    all.filter(|_| !service.spec.is_triggered()).filter(counts)
}

/// Whether a dependency has reached its condition.
pub(crate) fn check(state: &State, dependency: &Dependency) -> Result<(), String> {
    let Some(other) = state.service_named(&dependency.service) else {
        return Err(format!("{dependency}, but it does not exist"));
    };
    if other.waiting || other.is_updating() {
        return Err(dependency.to_string());
    }
    // Clients need only the primary, so a lost standby holds back no deployment.
    if other.spec.has_primary() && wanted(state, other) > 0 {
        let primary = primary::serving(state, other);
        match dependency.condition {
            Condition::Started if primary.is_some() => return Ok(()),
            Condition::Healthy if primary.is_none() => {
                return Err(format!("{dependency}, and it has no primary"));
            }
            Condition::Healthy => {
                let serves =
                    primary.is_some_and(Task::is_healthy) && !primary::holds_clients(state, other);
                return serves.then_some(()).ok_or_else(|| dependency.to_string());
            }
            Condition::Started | Condition::Completed => {}
        }
    }
    let tasks = state.tasks_of(&other.id);
    let ready = tasks.filter(|task| is_ready(other, task, dependency.condition));
    let slots: BTreeSet<u32> = ready.map(|task| task.slot).collect();
    if slots.len() >= wanted(state, other) {
        return Ok(());
    }
    let mut tasks = state.tasks_of(&other.id);
    let failed = tasks.find(|task| {
        dependency.condition == Condition::Completed
            && !slots.contains(&task.slot)
            && task.is_member()
            && task.status.state > TaskState::Complete
            && is_over(task, &other.spec.task.restart)
    });
    Err(match failed {
        Some(task) => format!("{dependency}, but task {} failed", task.name()),
        None => dependency.to_string(),
    })
}

fn is_ready(service: &Service, task: &Task, condition: Condition) -> bool {
    let state = task.status.state;
    match condition {
        Condition::Started => {
            let has_container = state == TaskState::Starting && task.status.container.is_some();
            has_container || matches!(state, TaskState::Running | TaskState::Complete)
        }
        Condition::Healthy => task.is_healthy() && task.is_member(),
        Condition::Completed => {
            // The history may contain an equal task of an earlier run, while the latest run has not ended.
            let is_latest = task.is_member() || task.spec_version == service.spec_version;
            state == TaskState::Complete && is_latest && !service.is_outdated(task)
        }
    }
}

#[cfg(test)]
mod tests;
