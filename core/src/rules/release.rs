//! When an update begins with a release, and where further tasks of the old version come from.

use crate::model::{ReleasePhase, Service, ServiceSpec, Task, TaskState, Version};
use crate::state::State;

/// The version of a running task that a release can be compared with, and can return to. Without one, nothing needs
/// protection, and the update replaces the tasks at once.
pub(crate) fn stable_version(state: &State, service: &Service) -> Option<Version> {
    let previous = service.previous_spec.as_deref()?;
    let is_stable = |task: &&Task| {
        task.is_member()
            && task.status.state == TaskState::Running
            && service.is_outdated(task)
            && previous.makes(&task.spec.with_sources_of(&previous.task), &task.ports)
    };
    let tasks = state.tasks_of(&service.id).filter(is_stable);
    tasks.map(|task| task.spec_version).max()
}

/// Whether a release has chosen the current specification, and its update only waits for the other tasks to stop. An update
/// that begins meanwhile needs that specification as its old version, or it would have no release.
pub(crate) fn has_settled(state: &State, service: &Service) -> bool {
    match service.release().map(|release| release.phase) {
        Some(ReleasePhase::Withdrawn) => true,
        Some(ReleasePhase::Promoted) => {
            let mut tasks = state.tasks_of(&service.id);
            service.is_updating()
                && service.spec.release.percent().is_some()
                && !tasks.any(|task| task.is_member() && service.is_outdated(task))
        }
        _ => false,
    }
}

/// The specification for a new task of an earlier version, if a release keeps that version.
pub(crate) fn stable_spec(service: &Service, version: Version) -> Option<&ServiceSpec> {
    let release = service.undecided_release()?;
    let previous = service.previous_spec.as_deref();
    previous.filter(|_| release.stable == version)
}

/// Whether the specification makes the tasks of the last completed deployment again.
pub(crate) fn has_returned(service: &Service) -> bool {
    let spec = &service.spec;
    let mut previous = service.previous_spec.iter();
    previous.any(|previous| previous.makes(&spec.task.with_sources_of(&previous.task), &spec.ports))
}
