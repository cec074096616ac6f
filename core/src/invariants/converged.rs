//! Checks that the cluster has reached the state that was asked for.

use std::collections::BTreeSet;

use super::{Violation, ensure};
use crate::model::{Service, Task, TaskState};
use crate::restart_policy::is_over;
use crate::rules;
use crate::scheduler::{is_displaced, wanted};
use crate::state::State;

/// Checks that the cluster runs what was asked for. This holds once faults and changes have stopped for a while:
///
/// - Each service has its number of tasks, or one per node.
/// - The tasks run, or have ended if the restart policy allows that.
/// - Jobs have completed, or were given up if the restart policy allows that.
/// - Nothing else is in progress.
///
/// # Errors
/// The first difference found.
pub fn check_converged(state: &State) -> Result<(), Violation> {
    for service in state.services() {
        if crate::removal::keeps_record(state, service) {
            continue;
        }
        ensure(!service.removing, || {
            format!("service {} is still being removed", service.spec.name)
        })?;
        ensure(!service.is_updating(), || {
            format!("service {} is still being updated", service.spec.name)
        })?;
        ensure(service.rebalance.is_none(), || {
            format!("service {} is still being rebalanced", service.spec.name)
        })?;
        if service.spec.is_triggered() {
            ensure(service.runs.active().is_none(), || {
                format!("a run of job {} has not ended", service.spec.name)
            })?;
        } else {
            tasks(state, service)?;
        }
    }
    for task in state.tasks() {
        ensure(!task.is_live() || task.is_member(), || {
            format!("task {} has not stopped yet", task.name())
        })?;
    }
    Ok(())
}

fn tasks(state: &State, service: &Service) -> Result<(), Violation> {
    let paused = service
        .update_status
        .as_ref()
        .is_some_and(|s| s.is_paused());
    let mut count = 0;
    let mut homes = BTreeSet::new();
    // A job's task that completed although it was told to stop is not created again.
    let counts = |task: &&Task| task.is_member() || rules::slot::has_completed(service, task);
    for task in state.tasks_of(&service.id).filter(counts) {
        ensure(paused || !service.is_outdated(task), || {
            format!("task {} is of an older version", task.name())
        })?;
        count += 1;
        ensure(is_as_wanted(state, service, task), || {
            format!(
                "task {} should run but is {} ({:?})",
                task.name(),
                task.status.state,
                task.status.error
            )
        })?;
        if let Some(home) = &task.home {
            ensure(homes.insert(home), || {
                format!("service {} has two tasks for {home}", service.spec.name)
            })?;
        }
    }
    let wanted = wanted(state, service);
    ensure(count == wanted, || {
        let name = &service.spec.name;
        format!("service {name} has {count} tasks instead of {wanted}")
    })
}

fn is_as_wanted(state: &State, service: &Service, task: &Task) -> bool {
    if task.is_live() {
        return task.status.state == TaskState::Running
            && !service.spec.mode.is_job()
            && !is_displaced(state, task);
    }
    is_over(task, &service.spec.task.restart)
}
