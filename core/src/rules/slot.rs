//! Checks whether a slot accepts another task.

use super::{format_1, is_in_force};
use crate::command::NewTask;
use crate::model::{Service, Task, TaskState, Version};
use crate::state::State;

/// Whether a task may be added to its slot. The slot must have no live member except those that the proposer saw
/// and wants to replace. Two leaders that make the same decision therefore create one task, not two. If the tasks
/// of a slot are bound to a node, all of them are bound to the same one. A slot whose job has completed accepts no
/// further task, and a job with triggers accepts only tasks of its active run.
pub(crate) fn is_open(state: &State, service: &Service, task: &NewTask) -> bool {
    if state.is_format_1() {
        return format_1::is_open(state, service, task);
    }
    if service.spec.is_triggered()
        && service.runs.active().map(|run| run.version) != Some(task.spec_version)
    {
        return false;
    }
    let others = || state.tasks_in(&service.id, task.slot);
    if others().any(|other| other.home != task.home || has_completed(service, other)) {
        return false;
    }
    let mut members = others().filter(|other| other.is_member() && other.is_live());
    if service.undecided_release().is_some() {
        // Each of the two versions may have a task and its replacement.
        return members.all(|member| task.replaces.contains(&member.id)) && task.replaces.len() < 4;
    }
    match (members.next(), members.next()) {
        (None, _) => true,
        (Some(member), None) => task.replaces.contains(&member.id),
        (Some(_), Some(_)) => false,
    }
}

/// Whether a new task may have an earlier version than its service.
pub(crate) fn accepts_earlier(state: &State, service: &Service) -> bool {
    service.is_held() && !service.spec.mode.is_job() && is_in_force(state, 2)
}

/// The task from which a new task of an earlier version takes its specification.
pub(crate) fn model<'a>(state: &'a State, service: &Service, version: Version) -> Option<&'a Task> {
    if !accepts_earlier(state, service) {
        return None;
    }
    let mut tasks = state.tasks_of(&service.id);
    tasks.find(|task| task.spec_version == version && is_model(task))
}

/// Whether a task can be copied. The secrets and configs of other tasks may have been removed.
pub(crate) fn is_model(task: &Task) -> bool {
    task.is_member() && task.needs_files()
}

/// Whether a task has completed the current run of its job.
pub(crate) fn has_completed(service: &Service, task: &Task) -> bool {
    service.spec.mode.is_job()
        && task.status.state == TaskState::Complete
        && task.spec_version == service.spec_version
}
