//! Which nodes run the tasks of a global service.

use super::filter::suits;
use crate::model::{Availability, Node, NodeState, Service};
use crate::schema;
use crate::state::State;

/// Number of tasks that a service should have.
pub(crate) fn wanted(state: &State, service: &Service) -> usize {
    match service.spec.mode.replicas() {
        Some(replicas) => replicas as usize,
        None => state.nodes().filter(|node| takes(node, service)).count(),
    }
}

/// Whether a node without a task of the service gets one.
pub(crate) fn takes(node: &Node, service: &Service) -> bool {
    node.admits_global_tasks()
        && node.status.state == NodeState::Ready
        && !schema::is_outdated(node)
        && suits(node, &service.spec.task)
}

/// Whether a node keeps its task of the service.
pub(crate) fn keeps(node: &Node, service: &Service) -> bool {
    node.spec.availability != Availability::Drain
        && node.status.state != NodeState::Down
        && suits(node, &service.spec.task)
}

/// Whether a node that is down keeps its task: its host answers, and no other node could serve instead.
pub(crate) fn keeps_last(state: &State, node: &Node, service: &Service) -> bool {
    node.host_answers()
        && !service.spec.mode.is_job()
        && node.spec.availability != Availability::Drain
        && suits(node, &service.spec.task)
        && wanted(state, service) == 0
}
