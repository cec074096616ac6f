//! Decides which [host paths](crate::host_paths) an update with `--allow-data-loss` gives up.

use crate::command::Command;
use crate::host_paths::is_back_soon;
use crate::model::{Availability, HostPath, Node, Service, ServiceSpec, Task, TaskState};
use crate::rules::host_paths::{home, ties};
use crate::scheduler;
use crate::state::State;

/// The commands that follow an update to `spec` with `--allow-data-loss`.
#[must_use]
pub fn release_host_paths(state: &State, service: &Service, spec: &ServiceSpec) -> Vec<Command> {
    let command = |record: &HostPath| Command::ReleaseHostPath {
        id: service.id.clone(),
        path: Box::new(record.clone()),
    };
    given_up(state, service, spec).map(command).collect()
}

/// The records that such an update releases. The flag has other uses, so the update must be forced, change the placement,
/// or change nothing else.
pub(super) fn given_up<'a>(
    state: &'a State,
    service: &'a Service,
    spec: &'a ServiceSpec,
) -> impl Iterator<Item = &'a HostPath> {
    let (old, new) = (&service.spec.task, &spec.task);
    let is_asked = service.spec == *spec
        || old.force_update != new.force_update
        || old.placement.in_effect() != new.placement.in_effect();
    service.host_paths.iter().filter(move |record| {
        let is_stranded = |task: &Task| {
            let mut slot = state.tasks_in(&task.service, task.slot);
            task.status.state == TaskState::Pending
                && ties(state, task).contains(record)
                && scheduler::is_homeless(state, task)
                && !slot.any(|old| old.is_live() && scheduler::fits_in_place_of(state, task, old))
        };
        let is_in_the_way = |node: &Node| {
            !is_back_soon(node)
                && (!node.is_ready()
                    || node.spec.availability != Availability::Active
                    || !scheduler::suits(node, new)
                    || state.tasks_of(&service.id).any(is_stranded))
        };
        is_asked && record.released.is_none() && home(state, record).is_none_or(is_in_the_way)
    })
}
