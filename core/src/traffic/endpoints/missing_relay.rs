//! Decides whether a node fails its health page because it cannot use the relay.

use std::collections::BTreeMap;

use super::{Endpoint, EndpointState, Relay, Table};
use crate::model::{NodeId, NodeProblem};

/// Why an external load balancer should avoid a node that lacks the relay: one line for each public port that needs it.
///
/// Closed relay ports count only against a node that finds more of them than any other node does, and at least two.
/// Otherwise the firewall of one host, or one for all, would take all other hosts out together.
#[must_use]
pub fn unserved_without_relay(
    table: &Table,
    node: &NodeId,
    problems: &[NodeProblem],
) -> Vec<String> {
    let mut closed: BTreeMap<&NodeId, usize> = BTreeMap::new();
    for found in problems {
        let is_closed = |relay: &Relay| {
            found
                .problem
                .kind
                .is_closed_port(&relay.node, relay.address.port())
        };
        *closed.entry(&found.at.node).or_default() +=
            usize::from(table.relays.iter().any(is_closed));
    }
    let cause = if table.relays.iter().all(|relay| relay.node != *node) {
        "this node has no container network"
    } else if closed.remove(node) > closed.into_values().chain([1]).max() {
        "this node cannot reach the relay ports of other nodes"
    } else {
        return Vec::new();
    };
    let needs_relay = |endpoint: &Endpoint| {
        endpoint.is_private && endpoint.node != *node && endpoint.state == EndpointState::Ready
    };
    let public = table
        .listeners
        .iter()
        .filter(|listener| listener.listen.ip.is_none());
    let relayed = public.filter(|listener| listener.endpoints.iter().any(needs_relay));
    let mut lines = Vec::from_iter(relayed.map(|listener| {
        format!(
            "port {}: tasks of service {} are reachable only through the relay, but {cause}",
            listener.listen.port, listener.service_name
        )
    }));
    lines.dedup();
    lines
}
