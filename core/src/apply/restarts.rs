//! Counts the restarts of a service's tasks, and their kills for memory.

use super::Change;
use crate::changed::Changed;
use crate::model::{
    ContainerStatus, Crash, RestartCondition, Service, ServiceRestarts, Task, TaskId, TaskState,
    TaskStatus,
};
use crate::rules::{COUNTED_RESTARTS, is_in_force, was_stable};
use crate::state::State;

/// Each list of services has the record. Beyond this length, it follows only the slots that it already has.
const MAX_CRASHES: usize = 300;

/// Records what a report has changed. The service keeps its version, so that a crash does not make a user's change stale.
pub(super) fn note(
    state: &mut State,
    change: Change,
    id: &TaskId,
    before: &TaskStatus,
) -> Option<Changed> {
    if !is_in_force(state, COUNTED_RESTARTS) {
        return None;
    }
    let task = state.task(id)?;
    let service = state.service(&task.service)?;
    let is_restarted = is_restarted(service, task);
    let restarts = u64::from(is_restarted) + u64::from(restarts_in_place(before, &task.status));
    let is_out_of_memory = task.status.state == TaskState::Failed
        && (task.status.error.as_ref())
            .is_some_and(|error| error.ends_with(ContainerStatus::OUT_OF_MEMORY));
    let last_kill = |status: &TaskStatus| status.container.as_ref()?.memory_kill;
    // A kill and the exit that it causes may come in two reports. An eviction has only the exit.
    let is_killed = match last_kill(&task.status) {
        None => is_out_of_memory,
        kill => kill != last_kill(before),
    };
    if restarts == 0 && !is_killed {
        return None;
    }
    let has_crashed = is_restarted
        && task.status.state == TaskState::Failed
        && was_stable(before, change.at)
        && !service.spec.mode.is_job()
        && !service.is_outdated(task);
    let crash = has_crashed.then_some(Crash {
        slot: task.slot,
        at: change.at,
        is_out_of_memory,
    });
    let service_id = service.id.clone();
    let service = state.service_mut(&service_id)?;
    let record = &mut service.restarts;
    record.total = record.total.saturating_add(restarts);
    record.memory_kills = record.memory_kills.saturating_add(is_killed.into());
    if record.spec_version != service.spec_version {
        record.spec_version = service.spec_version;
        record.crashes.clear();
    }
    if let Some(crash) = crash {
        remember(&mut record.crashes, crash);
    }
    Some(Changed::Service(service_id))
}

/// Whether a task has ended without a request, in a way for which its policy starts another one.
fn is_restarted(service: &Service, task: &Task) -> bool {
    let condition = task.spec.restart.condition();
    task.is_member()
        && match task.status.state {
            TaskState::Failed => condition != RestartCondition::None,
            TaskState::Complete => {
                condition == RestartCondition::Any && !service.spec.mode.is_job()
            }
            _ => false,
        }
}

fn restarts_in_place(before: &TaskStatus, after: &TaskStatus) -> u32 {
    let added = after.restarts().saturating_sub(before.restarts());
    // Between two containers, a running task reports no count, so the earlier restarts would count again.
    let has_count = (before.container.as_ref()).is_some_and(|container| !container.id.is_empty());
    if has_count { added } else { added.min(1) }
}

fn remember(crashes: &mut Vec<Crash>, new: Crash) {
    crashes.retain(|crash| new.at.since(crash.at) < ServiceRestarts::WINDOW);
    let is_of_slot = |crash: &Crash| crash.slot == new.slot;
    let known = crashes.iter().filter(|crash| is_of_slot(crash)).count();
    match crashes.iter().position(is_of_slot) {
        Some(oldest) if known >= ServiceRestarts::REPEATED => {
            crashes.remove(oldest);
        }
        None if crashes.len() >= MAX_CRASHES => return,
        _ => {}
    }
    crashes.push(new);
}
