//! Decides whether a task's private ports get no task port.

use std::collections::BTreeSet;

use super::guards::{is_guarded, names};
use super::is_in_force;
use crate::model::{Node, NodeState, PortMode, PortSpec, Protocol, RouteOption, RuntimeKind};
use crate::state::State;

/// Balancers of earlier schemas connect only to task ports.
pub const SCHEMA: u32 = 2;

/// Agents of earlier schemas do not know [`Task::relayed_targets`](crate::model::Task::relayed_targets).
const RELAYED_SCHEMA: u32 = 5;

/// Agents of earlier schemas do not filter their task ports, and do not show their certificates to those that do.
pub const FILTER_SCHEMA: u32 = 7;

/// Why a target behind TLS or an inherited guard still gets a task port.
#[derive(Debug, Clone, Copy)]
pub(crate) enum RelayObstacle<'a> {
    /// A process binds its port itself.
    ProcessRuntime,
    OlderVersion,
    NoRelay(&'a Node),
    /// This node cannot connect to the relay of the task's node.
    ClosedFor(&'a Node),
}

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

/// The [`protected_targets`] that get no task port, if a task starts on this node now. On a node that cannot filter its
/// task ports, these are all TCP targets.
pub(crate) fn relayed_targets(state: &State, node: &Node, ports: &[PortSpec]) -> Vec<u16> {
    let mut targets = protected_targets(ports, |port| inherits_guard(state, port));
    if node.lacks_packet_filter() && is_in_force(state, FILTER_SCHEMA) {
        let is_relayed =
            |port: &&PortSpec| port.protocol == Protocol::Tcp && port.mode == PortMode::Ingress;
        targets.extend(ports.iter().filter(is_relayed).map(|port| port.target));
    }
    if targets.is_empty() || relay_obstacle(state, node).is_some() {
        return Vec::new();
    }
    Vec::from_iter(targets)
}

/// The TCP targets that are not private, and that outside clients reach only through TLS or a guard.
pub(crate) fn protected_targets(
    ports: &[PortSpec],
    inherits_guard: impl Fn(&PortSpec) -> bool,
) -> BTreeSet<u16> {
    let is_private = |port: &PortSpec| port.address.is_some() || port.options.is_guarded();
    // An option of one service must not open the guard of another.
    let is_protected = |port: &PortSpec| {
        (port.options.terminated_tls().is_some() && !port.options.has(RouteOption::TASK_PORT))
            || inherits_guard(port)
    };
    let (mut protected, mut open) = (BTreeSet::new(), BTreeSet::new());
    for port in ports
        .iter()
        .filter(|port| port.protocol == Protocol::Tcp && !is_private(port))
    {
        if port.mode == PortMode::Ingress && is_protected(port) {
            protected.insert(port.target);
        } else {
            open.insert(port.target);
        }
    }
    &protected - &open
}

/// Whether each name of the port has a guard by some route.
pub(crate) fn inherits_guard(state: &State, port: &PortSpec) -> bool {
    if !port.options.reads_http() {
        return false;
    }
    let services = state
        .services()
        .filter(|service| !service.removing || service.is_retained);
    let all = services.flat_map(|service| &service.spec.ports);
    let routes = Vec::from_iter(all.filter(|route| route.has_number_of(port)));
    names(port).into_iter().all(|name| {
        let mut guards = RouteOption::GUARDS.into_iter();
        guards.any(|guard| is_guarded(&routes.iter().copied(), port, name, guard))
    })
}

/// Other absent nodes than rebooting ones do not count: one that is just joining has not reported its relay yet.
pub(crate) fn relay_obstacle<'a>(state: &'a State, home: &'a Node) -> Option<RelayObstacle<'a>> {
    let nodes = || {
        state.nodes().filter(|node| {
            node.is_ready() || node.rebooting_since().is_some() || node.id == home.id
        })
    };
    if home.description.runtime != RuntimeKind::Docker {
        return Some(RelayObstacle::ProcessRuntime);
    }
    if !is_in_force(state, RELAYED_SCHEMA)
        || nodes().any(|node| node.description.schema < RELAYED_SCHEMA)
    {
        return Some(RelayObstacle::OlderVersion);
    }
    if let Some(node) = nodes().find(|node| node.description.relay_port == 0) {
        return Some(RelayObstacle::NoRelay(node));
    }
    let is_closed = |from: &Node, to: &Node| {
        let mut problems = from.problems.iter();
        problems.any(|problem| {
            problem
                .kind
                .is_closed_port(&to.id, to.description.relay_port)
        })
    };
    let others = || nodes().filter(|node| node.id != home.id);
    // A node that has just returned has not been probed yet. A port that is closed among all others is closed there too.
    let is_closed_everywhere = others().count() > 1
        && others().all(|from| others().all(|to| from.id == to.id || is_closed(from, to)));
    others()
        .find(|from| is_closed_everywhere || is_closed(from, home))
        .map(RelayObstacle::ClosedFor)
}
