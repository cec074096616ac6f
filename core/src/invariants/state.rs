//! Rules about a single state.

use std::collections::{BTreeMap, BTreeSet};

use super::{Violation, ensure};
use crate::endpoints;
use crate::model::{Network, PortMode, Service, Task, TaskState};
use crate::state::{State, host_ports};

/// The maximum number of members per slot: a displaced or outdated task, and its replacement.
pub(super) const MEMBERS_PER_SLOT: usize = 2;

pub(super) fn cluster(state: &State) -> Result<(), Violation> {
    let empty = state.nodes().next().is_none() && state.services().next().is_none();
    let Some(cluster) = state.cluster() else {
        return ensure(empty, || "objects without a cluster".to_owned());
    };
    let mut raft_ids = BTreeSet::new();
    for node in state.nodes() {
        let Some(manager) = &node.manager else {
            continue;
        };
        ensure(!node.superseded, || {
            format!("node {} is a manager although it was superseded", node.id)
        })?;
        ensure(raft_ids.insert(manager.raft_id), || {
            format!("two managers have the number {}", manager.raft_id)
        })?;
        ensure(manager.raft_id < cluster.next_raft_id, || {
            format!("manager number {} will be assigned again", manager.raft_id)
        })?;
    }
    Ok(())
}

pub(super) fn networks(state: &State) -> Result<(), Violation> {
    let mut seen: Vec<&Network> = Vec::new();
    for network in state.networks() {
        let name = &network.spec.name;
        for other in &seen {
            ensure(other.spec.name != *name, || {
                format!("two networks named {name}")
            })?;
            ensure(!other.subnet.overlaps(&network.subnet), || {
                format!(
                    "the subnets of networks {name} and {} overlap",
                    other.spec.name
                )
            })?;
        }
        seen.push(network);
        let services = state.services().flat_map(|service| &service.addresses);
        let services = services
            .filter(|own| own.network == network.id)
            .map(|own| own.address);
        let tasks = state
            .tasks()
            .filter(|task| task.is_live())
            .flat_map(|task| &task.networks);
        let tasks = tasks
            .filter(|own| own.id == network.id)
            .map(|own| own.address);
        let mut used = BTreeSet::new();
        for address in services.chain(tasks) {
            ensure(used.insert(address), || {
                format!("{address} was given out twice in {name}")
            })?;
            ensure(network.assignable().contains(&address.to_bits()), || {
                format!("{address} is not an address for containers of network {name}")
            })?;
        }
    }
    Ok(())
}

pub(super) fn services(state: &State) -> Result<(), Violation> {
    let mut names = BTreeSet::new();
    let mut ports = Vec::new();
    let is_kept = |service: &&Service| !service.removing;
    for service in state.services().filter(is_kept) {
        let name = &service.spec.name;
        ensure(names.insert(name), || format!("two services named {name}"))?;
        ensure(service.spec_version <= service.version, || {
            format!("the specification of service {name} is newer than the service")
        })?;
        for port in &service.spec.ports {
            if port.mode != PortMode::Ingress {
                continue;
            }
            ensure(port.published != 0, || {
                format!("service {name} has an ingress port without a number")
            })?;
            // The routing table decides about the ports of a service behind a gate.
            if service.gate.is_some() {
                continue;
            }
            let other = ports
                .iter()
                .find_map(|&(known, name)| port.conflict(known).and(Some(name)));
            ports.push((port, name));
            ensure(other.is_none(), || {
                format!("services {other:?} and {name} publish {}", port.published)
            })?;
        }
    }
    let served = endpoints::served(state.services());
    for (position, (service, port)) in served.iter().enumerate() {
        let is_alone = served[..position]
            .iter()
            .all(|(_, other)| port.conflict(other).is_none());
        ensure(is_alone, || {
            format!(
                "port {} of {} has two listeners",
                port.published, service.spec.name
            )
        })?;
    }
    Ok(())
}

pub(super) fn tasks(state: &State) -> Result<(), Violation> {
    if let Some(text) = state.disagreement() {
        return Err(Violation(text));
    }
    for task in state.tasks() {
        let broken = |rule: &str| Err(Violation(format!("task {} {rule}", task.id)));
        let Some(service) = state.service(&task.service) else {
            return broken("has no service");
        };
        if task.home.is_some() != service.spec.mode.is_global() {
            return broken(
                "has a fixed node although its service is not global, or no fixed node \
                although it is",
            );
        }
        if task.home.is_some() && task.node.is_some() && task.node != task.home {
            return broken("is not on its fixed node");
        }
        if task.slot == 0 {
            return broken("has no slot");
        }
        let exists = |node| state.node(node).is_some();
        if task.is_live() && !task.node.as_ref().is_none_or(exists) {
            return broken("is live on a node that does not exist");
        }
        let rebalanced = state
            .service(&task.service)
            .is_some_and(|service| service.rebalance.is_some() || service.removing);
        if task.moving && task.is_live() && task.is_member() && !rebalanced {
            return broken("moves although its service is not being rebalanced");
        }
        let placed = task.status.state >= TaskState::Assigned && task.is_live();
        if placed != (task.node.is_some() && task.is_live()) {
            return broken("has a node but was not assigned, or was assigned but has no node");
        }
        if task.status.state == TaskState::Remove {
            return broken("has an observed state that is only valid as a desired state");
        }
    }
    Ok(())
}

/// A slot has at most two members, and therefore at most two endpoints. The second one only replaces the first,
/// whose node is down or drained (or was, until this moment).
pub(super) fn slots(state: &State) -> Result<(), Violation> {
    let mut homes = BTreeMap::new();
    for task in state.tasks() {
        let home = homes
            .entry((&task.service, task.slot))
            .or_insert(&task.home);
        ensure(**home == task.home, || {
            format!(
                "slot {} of service {} belongs to two nodes",
                task.slot, task.service
            )
        })?;
    }
    let mut slots: BTreeMap<_, usize> = BTreeMap::new();
    for task in state
        .tasks()
        .filter(|task| task.is_live() && task.is_member())
    {
        *slots.entry((&task.service, task.slot)).or_default() += 1;
    }
    for ((service, slot), count) in slots {
        // A release has these for each of its two versions, and the next update may inherit them: see `step::slots`.
        let was_updated = state
            .service(service)
            .is_some_and(|it| it.update_status.is_some());
        ensure(
            count <= MEMBERS_PER_SLOT * (1 + usize::from(was_updated)),
            || format!("slot {slot} of service {service} has {count} members"),
        )?;
    }
    for listener in endpoints::derive(state).listeners {
        for endpoint in listener.endpoints {
            let runs = |task: &Task| {
                task.status.state == TaskState::Running
                    || (listener.follows_primary && task.has_started())
            };
            ensure(state.task(&endpoint.task).is_some_and(runs), || {
                format!("the task of endpoint {} does not run", endpoint.task)
            })?;
        }
    }
    Ok(())
}

pub(super) fn nodes(state: &State) -> Result<(), Violation> {
    for node in state.nodes() {
        let mut ports = BTreeSet::new();
        let mut names = BTreeSet::new();
        for task in state.tasks_on(&node.id).filter(|task| task.is_live()) {
            for (kind, own) in &task.generic_names {
                for name in own {
                    ensure(names.insert((kind, name)), || {
                        format!("two tasks on node {} have {kind} {name}", node.id)
                    })?;
                }
            }
            for (port, protocol) in host_ports(task) {
                ensure(ports.insert((port, protocol)), || {
                    format!("two tasks on node {} have port {port}/{protocol}", node.id)
                })?;
            }
        }
    }
    Ok(())
}
