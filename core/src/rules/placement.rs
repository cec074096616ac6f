//! Checks whether a node can hold a task.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use super::{format_1, volume};
use crate::model::{
    Attachment, Availability, Node, NodeState, Resources, Service, ServiceMode, Task,
};
use crate::state::{Load, State, host_ports};

/// Why a node cannot hold a task.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Obstacle {
    /// The task belongs to another node.
    NotHome,
    /// The node is not ready, or it is paused or drained.
    NotAvailable,
    /// The task names networks of the cluster, and the node has no container network.
    NoNetwork,
    /// Another node has the data of a volume.
    Volume,
    /// Another node has the files of a host path.
    HostPath,
    /// The reservations do not fit.
    Resources,
    /// A port of the task is already in use.
    HostPort,
    /// The node already has as many tasks of the service as the service allows.
    MaxReplicas,
}

impl fmt::Display for Obstacle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::NotHome => "meant for another node",
            Self::NotAvailable => "not available for new tasks",
            Self::NoNetwork => "container network unavailable",
            Self::Volume => "volume on another node",
            Self::HostPath => "host path on another node",
            Self::Resources => "insufficient resources",
            Self::HostPort => "host-mode port already in use",
            // This is Docker's exact text, including its grammar, because scripts search for it.
            Self::MaxReplicas => "max replicas per node limit exceed",
        })
    }
}

/// Checks whether a node can hold a task that was just placed on it.
pub(crate) fn check(state: &State, node: &Node, task: &Task) -> Result<(), Obstacle> {
    if !(node.is_ready()
        && (is_exempt_from_drain(state, node, task)
            || may_restart_before_reboot(state, node, task)))
    {
        takes(node, task)?;
    }
    if state.is_format_1() && !format_1::suits(node, task) {
        return Err(Obstacle::NotAvailable);
    }
    if !volume::may_run_on(state, &node.id, task) {
        return Err(Obstacle::Volume);
    }
    if super::host_paths::elsewhere(state, &node.id, task).is_some() {
        return Err(Obstacle::HostPath);
    }
    let load = state.load(&node.id);
    fits(node, &load, load.of_service(&task.service), task)
}

/// Whether a task may run on a drained node, because it was the primary there and no other member took over.
pub(crate) fn is_exempt_from_drain(state: &State, node: &Node, task: &Task) -> bool {
    let exemption = || {
        state
            .service(&task.service)?
            .primary
            .drain_exemption(task.slot)
    };
    node.spec.availability == Availability::Drain && exemption() == Some(&node.id)
}

/// Whether a node that `swarmlet reboot` has drained may start a replica that no other node can run. The reboot may wait for
/// the health of that replica's clients.
pub(crate) fn may_restart_before_reboot(state: &State, node: &Node, task: &Task) -> bool {
    let is_replica = |service: &Service| {
        matches!(service.spec.mode, ServiceMode::Replicated { .. }) && !service.spec.has_standbys()
    };
    node.is_drained_for_reboot()
        && super::is_in_force(state, super::RESTARTS_BEFORE_REBOOT)
        && state.service(&task.service).is_some_and(is_replica)
}

/// Checks what does not depend on the node's other tasks.
pub(crate) fn takes(node: &Node, task: &Task) -> Result<(), Obstacle> {
    if task.home.as_ref().is_some_and(|home| *home != node.id) {
        return Err(Obstacle::NotHome);
    }
    let admits = match task.home {
        Some(_) => node.admits_global_tasks(),
        None => node.spec.availability == Availability::Active,
    };
    if node.status.state != NodeState::Ready || !admits {
        return Err(Obstacle::NotAvailable);
    }
    let mut networks = task.spec.networks.iter();
    if node.description.relay_port == 0 && networks.any(Attachment::is_in_cluster) {
        return Err(Obstacle::NoNetwork);
    }
    Ok(())
}

/// Checks what depends on the node's other tasks; `of_service` is the number of live tasks of the service on the
/// node.
pub(crate) fn fits(
    node: &Node,
    load: &Load,
    of_service: usize,
    task: &Task,
) -> Result<(), Obstacle> {
    if !has_room(node, load, task) {
        return Err(Obstacle::Resources);
    }
    if host_ports(task).any(|port| load.has_port(port)) {
        return Err(Obstacle::HostPort);
    }
    let most = task.spec.placement.max_replicas as usize;
    if most != 0 && of_service >= most {
        return Err(Obstacle::MaxReplicas);
    }
    Ok(())
}

fn has_room(node: &Node, load: &Load, task: &Task) -> bool {
    let capacity = &node.description.resources;
    let wanted = task.spec.reservations();
    // A task that reserves nothing also fits an overbooked node (the node's capacity may have shrunk since).
    let fits = |wanted: u64, reserved: u128, capacity: u64| {
        wanted == 0 || reserved + u128::from(wanted) <= u128::from(capacity)
    };
    let of = |resources: &Resources, kind| resources.generic.get(kind).copied().unwrap_or(0);
    fits(wanted.nano_cpus, load.nano_cpus(), capacity.nano_cpus)
        && fits(
            wanted.memory_bytes,
            load.memory_bytes(),
            capacity.memory_bytes,
        )
        && wanted
            .generic
            .iter()
            .all(|(kind, &amount)| fits(amount, load.generic(kind), of(capacity, kind)))
}

/// Chooses the named generic resources that a task gets on its node: the first ones that no other live task has.
pub(crate) fn generic_names(
    state: &State,
    node: &Node,
    task: &Task,
) -> BTreeMap<String, Vec<String>> {
    let mut own = BTreeMap::new();
    for (kind, &amount) in &task.spec.resources.reservations.generic {
        let Some(names) = node.description.generic_names.get(kind) else {
            continue;
        };
        let taken: BTreeSet<&String> = state
            .tasks_on(&node.id)
            .filter(|other| other.is_live())
            .filter_map(|other| other.generic_names.get(kind))
            .flatten()
            .collect();
        let free = names.iter().filter(|name| !taken.contains(name)).cloned();
        let amount = usize::try_from(amount).unwrap_or(usize::MAX);
        own.insert(kind.clone(), free.take(amount).collect());
    }
    own
}
