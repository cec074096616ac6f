//! Warns when a change lets another node take over a writer that its absent node would start without asking a manager.
//!
//! The node has stored that the task [may start alone](crate::local_start::may_start_alone), and cannot learn otherwise
//! before it has a session again.

use crate::local_start::is_constrained_to_node;
use crate::model::released_texts::{HAS_LEFT, TWO_WRITERS};
use crate::model::{Service, ServiceSpec, Task, TaskState};
use crate::rules::constraint::all_hold;
use crate::state::State;

/// The beginning of each warning.
pub const UNTIED_PREFIX: &str = TWO_WRITERS;

/// The warnings for a new specification of an existing service.
#[must_use]
pub fn of_spec(state: &State, spec: &ServiceSpec) -> Vec<String> {
    let Some(service) = state.service_named(&spec.name) else {
        return Vec::new();
    };
    let changed = Service {
        spec: spec.clone(),
        ..service.clone()
    };
    let tasks = state.tasks_of(&service.id);
    tasks
        .filter_map(|task| warning(state, state, &changed, task))
        .collect()
}

/// The warnings for a change of nodes or volumes.
#[must_use]
pub fn between(before: &State, after: &State) -> Vec<String> {
    let of_task = |task: &Task| warning(before, after, after.service(&task.service)?, task);
    before.tasks().filter_map(of_task).collect()
}

fn warning(before: &State, after: &State, changed: &Service, task: &Task) -> Option<String> {
    let node = before.node(task.node.as_ref()?)?;
    let is_abandoned =
        task.status.state == TaskState::Orphaned && node.status.since <= task.status.at;
    let may_restart =
        !node.is_ready() && node.status.message != HAS_LEFT && (task.is_live() || is_abandoned);
    let is_untied = may_restart
        && task.spec.writes_shared_data()
        && is_safe(before, before.service(&task.service)?, task)
        && !is_safe(after, changed, task);
    let host = &node.description.hostname;
    is_untied.then(|| {
        format!(
            "{UNTIED_PREFIX} on {}, because {host} is not ready, and starts task {} after a boot without waiting for \
             a manager: keep {host} off until it can reach a manager",
            task.shared_data_name(),
            task.name()
        )
    })
}

/// Whether the service allows several writers, or only the task's node can run its successor.
fn is_safe(state: &State, service: &Service, task: &Task) -> bool {
    let next = Task {
        spec: service.spec.task.clone(),
        ..task.clone()
    };
    let Some(node) = task.node.as_ref().and_then(|id| state.node(id)) else {
        return true;
    };
    let is_here = |name: &String| {
        state
            .volume(name)
            .is_some_and(|volume| volume.node == node.id && !volume.is_per_node)
    };
    let is_kept = (is_constrained_to_node(state, &next) && all_hold(node, &next.spec))
        || next.volumes().iter().any(is_here);
    !service.has_one_writer() || is_kept
}
