//! Work is a task that is meant to end. `core/src/data/operations/work/mod.rs` says how operations on volumes treat it.
//!
//! Work without restarts, or with a limited number of them, [counts its starts](counts_starts). Once its task is told to
//! run on a node, nothing but the restart policy repeats it:
//!
//! | its node | the task |
//! |---|---|
//! | is drained, or no longer meets a constraint | finishes there (`scheduler/displaced.rs`) |
//! | is down, and its host answers | is waited for, even if it was told to stop (`orchestrator/mod.rs`) |
//! | is down and unreachable, leaves, or is removed | fails: see [`as_failure`] |
//! | reboots, or its engine restarts | fails (`nodes/local_start.rs`) |

use super::is_in_force;
use crate::model::{
    Condition, NodeState, Operation, RestartCondition, Service, Task, TaskState, TaskStatus,
};
use crate::state::State;

/// The schema from which work counts its starts.
const COUNTED_STARTS: u32 = 7;

/// Whether the tasks of a service are meant to end: it is a job, or another service waits for its completion.
pub(crate) fn is_one_time(state: &State, service: &Service) -> bool {
    let others = state.present_and_held_specs();
    let mut awaited = others.flat_map(|other| &other.depends_on);
    service.spec.mode.is_job()
        || (service.spec.task.restart.condition() != RestartCondition::Any
            && awaited.any(|one| {
                one.condition == Condition::Completed && one.service == service.spec.name
            }))
}

pub(crate) fn is_work(state: &State, task: &Task) -> bool {
    let service = state.service(&task.service);
    service.is_some_and(|service| is_one_time(state, service))
}

/// Whether a task is work whose restart policy limits how often it starts. The operation of a loader decides that itself.
#[must_use]
pub fn counts_starts(state: &State, task: &Task) -> bool {
    let policy = &task.spec.restart;
    (policy.condition() == RestartCondition::None || policy.max_attempts() != 0)
        && is_in_force(state, COUNTED_STARTS)
        && !task.spec.is_loader()
        && is_work(state, task)
}

/// Whether such work was told to run on a node, and is still the task of its slot. Its node may have started it without a
/// report.
pub(crate) fn is_counted_start(state: &State, task: &Task) -> bool {
    task.node.is_some()
        && task.desired == TaskState::Running
        && task.is_member()
        && counts_starts(state, task)
}

/// The status to record for a counted start that ends without a result. Any other task would be replaced after such an
/// end, whatever its restart policy says.
pub(crate) fn as_failure(state: &State, task: &Task, status: &TaskStatus) -> Option<TaskStatus> {
    let what = match status.state {
        TaskState::Orphaned => "was lost or removed",
        TaskState::Shutdown => "stopped the task",
        _ => return None,
    };
    let node = task.node.as_ref().and_then(|id| state.node(id));
    let node = node.map_or("its node".to_owned(), |node| {
        format!("node {}", node.description.hostname)
    });
    (task.is_live() && is_counted_start(state, task)).then(|| TaskStatus {
        state: TaskState::Failed,
        message: "failed".to_owned(),
        error: Some(format!("{node} {what}, so the work may be incomplete")),
        ..status.clone()
    })
}

/// The work that has the volumes of an operation, and whose node can still report its end.
pub(crate) fn under_way<'a>(
    state: &'a State,
    operation: &'a Operation,
) -> impl Iterator<Item = &'a Task> {
    state.users_of(operation).filter(|task| {
        let node = task.node.as_ref().and_then(|id| state.node(id));
        task.is_member()
            && node.is_some_and(|node| node.status.state != NodeState::Down)
            && is_work(state, task)
    })
}

/// The operation that keeps a task from getting a node: it holds one of its volumes, or lets no further work begin.
pub(crate) fn barrier<'a>(state: &'a State, task: &Task) -> Option<&'a Operation> {
    let bars = |one: &&Operation| {
        one.bars_work && one.is_active() && one.touches(&task.volumes()) && is_work(state, task)
    };
    let hold = state.hold_of(task);
    hold.or_else(|| state.operations().find(bars))
}
