//! Decides whether a task's private ports get no task port.

use super::is_in_force;
use crate::model::{Node, NodeState, PortSpec, RuntimeKind};
use crate::state::State;

/// Balancers of earlier schemas connect only to task ports.
pub const SCHEMA: u32 = 2;

/// Whether a task with these ports has private ones without a task port, if it starts on this node now.
pub(crate) fn are_closed(state: &State, node: &Node, ports: &[PortSpec]) -> bool {
    let is_ready =
        |node: &Node| node.description.schema >= SCHEMA || node.status.state == NodeState::Down;
    // A process binds its port itself. Nodes on a loopback address have no relay, and no outside clients.
    PortSpec::private(ports).next().is_some()
        && node.description.runtime == RuntimeKind::Docker
        && !node.description.address.is_loopback()
        && is_in_force(state, SCHEMA)
        && state.nodes().all(is_ready)
}
