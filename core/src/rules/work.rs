//! Work is a task that is meant to end. `core/src/data/operations/work/mod.rs` says how operations on volumes treat it.

use crate::model::{Condition, NodeState, Operation, RestartCondition, Service, Task};
use crate::state::State;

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
