//! Private ports: ingress ports that are published only on a loopback address, such as `127.0.0.1:5432:5432`, or
//! only with a [guard](crate::guards).
//!
//! A task port answers [all nodes](crate::task_ports), and a firewall cannot tell another node's balancer from that
//! node's containers, because both have the node's address. A private port therefore has no task port:
//!
//! ```text
//! client on a host ─▶ 127.0.0.1 ─▶ balancer ─┬▶ container on this node
//!                                            └▶ relay ══ TLS ══▶ relay ─▶ container
//! ```
//!
//! 1. `apply` sets [`Task::private_ports`] when it gives the task a node (`rules/private_ports.rs`).
//! 2. The agent reserves a number as for any task port, but the engine does not bind it. Relays name the port by it.
//! 3. The routing table marks the endpoint. Balancers reach it only through their relays, for TCP and for UDP.
//!
//! A target behind TLS, or behind the guard of another route, takes the same way ([`Task::relayed_targets`]). But such a
//! service may have run without relays before, so it loses its task port only if every ready node reaches the relay of
//! the task's node. Nothing is refused, and only a change of the service's own ports replaces its tasks.
//!
//! # Failures
//!
//! | event | effect |
//! |---|---|
//! | a task was placed before every node was upgraded | it keeps its task port until it is replaced; `doctor` names it |
//! | a user adds or removes the loopback address | the tasks are replaced: see [`replace_tasks`] |
//! | a node has no relay, or the relay port is closed | the port stays private, and serves only clients on the task's own host; see `endpoints/missing_relay.rs` |
//! | that is so when a task behind TLS starts | the task gets a task port; `doctor` names it, and the cause |
//! | a node of an earlier version comes back | its balancer finds the task port closed, and tries its relay for TCP |
//! | the runtime is `process` | the task listens on its node's address; `doctor` names it |

use std::collections::BTreeSet;

use crate::model::{Node, PortMode, PortSpec, Protocol, Service, ServiceSpec, Task};
use crate::rules::private_ports::{Routes, are_closed, protected_targets, relayed_targets};
use crate::state::State;

pub use crate::rules::private_ports::SCHEMA;

/// Makes a change of a service replace its tasks if a port becomes private or public. To `apply`, the address of an
/// ingress port concerns only the balancers, but a container keeps its task ports for life.
pub fn replace_tasks(state: &State, service: &Service, spec: &mut ServiceSpec) {
    let kinds = |ports: &[PortSpec]| (targets(ports), protected_targets(ports, |_| false));
    let wanted = kinds(&spec.ports);
    if wanted == kinds(&service.spec.ports) && service.spec.makes(&spec.task, &spec.ports) {
        return;
    }
    let would_differ = |ports: &[PortSpec], task: &Task| {
        let (private, protected) = kinds(&task.ports);
        // A task without a node has the earlier ports as well.
        let Some(node) = task.node.as_ref().and_then(|id| state.node(id)) else {
            return (private, protected) != wanted;
        };
        (private != wanted.0 && (task.private_ports || are_closed(state, node, ports)))
            || (protected != wanted.1
                && task.relayed_targets != relayed_targets(state, node, ports))
    };
    // After a failed update, a change may return to tasks of any earlier version.
    let stays_wrong = |spec: &ServiceSpec, task: &Task| {
        task.is_live()
            && spec.makes(&task.spec.with_sources_of(&spec.task), &task.ports)
            && would_differ(&spec.ports, task)
    };
    while state
        .tasks_of(&service.id)
        .any(|task| stays_wrong(spec, task))
    {
        spec.task.force_update = spec.task.force_update.wrapping_add(1);
    }
}

/// The task ports of a task on `node` that answer outside clients, although the service's ports are private.
#[must_use]
pub fn exposed(spec: &ServiceSpec, task: &Task, node: &Node) -> Vec<(Protocol, u16)> {
    open_task_ports(&targets(&spec.ports), task, node)
}

/// The targets that are not private, but whose task ports would bypass TLS or an inherited guard.
pub(crate) fn protected(routes: &Routes<'_>, spec: &ServiceSpec) -> BTreeSet<(Protocol, u16)> {
    let targets = protected_targets(&spec.ports, |port| routes.guard(port));
    targets
        .into_iter()
        .map(|target| (Protocol::Tcp, target))
        .collect()
}

/// The task ports for these targets that answer outside clients.
pub(crate) fn open_task_ports(
    targets: &BTreeSet<(Protocol, u16)>,
    task: &Task,
    node: &Node,
) -> Vec<(Protocol, u16)> {
    if !task.is_live() || node.description.address.is_loopback() {
        return Vec::new();
    }
    let ports = task.status.ports.iter();
    ports
        .filter(|port| port.mode == PortMode::Ingress)
        .filter(|port| targets.contains(&(port.protocol, port.target)))
        .filter(|port| !task.is_private(port.protocol, port.target))
        .map(|port| (port.protocol, port.host))
        .collect()
}

fn targets(ports: &[PortSpec]) -> BTreeSet<(Protocol, u16)> {
    let private = PortSpec::private(ports);
    private.map(|port| (port.protocol, port.target)).collect()
}

#[cfg(test)]
mod relay_tests;

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use super::*;
    use crate::command::Command;
    use crate::endpoints;
    use crate::model::{NodeDescription, NodeState, RuntimeKind};
    use crate::testing::{World, ingress, node, node_id, service_id, spec};

    fn local(published: u16, target: u16) -> PortSpec {
        PortSpec {
            address: Some(Ipv4Addr::LOCALHOST.into()),
            ..ingress(published, target)
        }
    }

    fn describe(world: &mut World, number: u8, edit: fn(&mut NodeDescription)) {
        let mut description = Box::new(node(number).description);
        edit(&mut description);
        let id = node_id(number);
        world.ok(Command::DescribeNode { id, description });
    }

    fn start(world: &mut World, ports: Vec<PortSpec>) {
        let db = spec("db", 1);
        world.create(1, ServiceSpec { ports, ..db });
        world.settle();
        world.run_all();
    }

    /// Whether the endpoint of each listener is private, and the number of exposed task ports.
    fn seen(world: &World) -> (Vec<bool>, usize) {
        let state = &world.state;
        let table = endpoints::derive(state);
        let private = table.listeners.iter().map(|it| it.endpoints[0].is_private);
        let task = world.members().remove(0);
        let node = state.node(task.node.as_ref().unwrap()).unwrap();
        let service = state.service(&service_id(1)).unwrap();
        (private.collect(), exposed(&service.spec, &task, node).len())
    }

    #[test]
    fn only_a_target_without_a_public_port_is_private() {
        let mut world = World::new(2);
        let ports = vec![local(1, 80), ingress(2, 80), local(3, 81), ingress(4, 82)];
        start(&mut world, ports);
        assert_eq!(seen(&world), (vec![false, false, true, false], 0));
    }

    #[test]
    fn a_task_keeps_its_task_port_if_an_old_node_needs_it() {
        for (state, expected) in [
            (NodeState::Ready, (vec![false], 1)),
            (NodeState::Down, (vec![true], 0)),
        ] {
            let mut world = World::new(2);
            describe(&mut world, 2, |it| it.schema = 1);
            world.node_is(2, state);
            start(&mut world, vec![local(1, 80)]);
            assert_eq!(seen(&world), expected);
            // The upgrade changes no task.
            let before = world.members();
            describe(&mut world, 2, |_| {});
            world.settle();
            assert_eq!((seen(&world), world.members()), (expected, before));
        }
    }

    #[test]
    fn a_process_is_exposed_unless_its_node_is_on_loopback() {
        let mut world = World::new(1);
        describe(&mut world, 1, |it| it.runtime = RuntimeKind::Process);
        start(&mut world, vec![local(1, 80)]);
        assert_eq!(seen(&world), (vec![false], 1));
        describe(&mut world, 1, |it| it.address = Ipv4Addr::LOCALHOST.into());
        assert_eq!(seen(&world), (vec![false], 0));
    }

    #[test]
    fn only_a_change_of_privacy_replaces_tasks() {
        for (before, after, expected) in [
            (ingress(1, 80), local(1, 80), 1),
            (local(1, 80), ingress(1, 80), 1),
            (local(1, 80), local(1, 80), 0),
            // The new port replaces them anyway.
            (ingress(1, 80), local(2, 80), 0),
        ] {
            let mut world = World::new(1);
            start(&mut world, vec![before]);
            let service = world.state.service(&service_id(1)).unwrap();
            let mut spec = service.spec.clone();
            spec.ports = vec![after];
            let mut deployed = spec.clone();
            replace_tasks(&world.state, service, &mut spec);
            crate::deployment::continue_service(&world.state, service, &mut deployed);
            assert_eq!(spec.task.force_update, expected, "{:?}", spec.ports);
            assert_eq!(deployed, spec);
        }
    }
}
