//! Decides whether a task's private ports get no task port.

use std::cell::LazyCell;
use std::collections::{BTreeMap, BTreeSet};

use super::guards::{is_guarded, names, wildcard_of};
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
    let routes = LazyCell::new(|| Routes::of(state));
    let mut targets = protected_targets(ports, |port| {
        port.options.reads_http() && routes.guard(port)
    });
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

/// The ports of all services, by each of their names.
pub(crate) struct Routes<'a>(BTreeMap<&'a str, Vec<&'a PortSpec>>);

impl<'a> Routes<'a> {
    pub(crate) fn of(state: &'a State) -> Self {
        let services = state
            .services()
            .filter(|service| !service.removing || service.is_retained);
        let ports = Vec::from_iter(services.flat_map(|service| &service.spec.ports));
        let mut named = BTreeMap::<_, Vec<_>>::new();
        // Without any guard, no name matters.
        if ports.iter().any(|port| {
            RouteOption::GUARDS
                .into_iter()
                .any(|guard| port.options.has(guard))
        }) {
            for port in ports {
                for name in names(port) {
                    named.entry(name).or_default().push(port);
                }
            }
        }
        Self(named)
    }

    /// Whether each name of the port has a guard by some route.
    pub(crate) fn guard(&self, port: &PortSpec) -> bool {
        let is_name_guarded = |name: &str| {
            let wildcard = wildcard_of(name);
            let keys = [Some(name), wildcard.as_deref(), Some("")]
                .into_iter()
                .flatten();
            let routes = keys.filter_map(|key| self.0.get(key)).flatten().copied();
            RouteOption::GUARDS
                .into_iter()
                .any(|guard| is_guarded(&routes, port, name, guard))
        };
        port.options.reads_http() && names(port).into_iter().all(is_name_guarded)
    }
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
