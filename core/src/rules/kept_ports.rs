//! Which ports a new version must open. `tasks/orchestrator/kept_ports.rs` has the design.

use std::collections::BTreeSet;
use std::time::Duration;

use super::is_in_force;
use crate::model::{
    DeploymentState, NAMESPACE_LABEL, PortSpec, Protocol, Service, Task, Timestamp,
};
use crate::state::State;

/// The schema in which nodes report ports that come and go, and updates record their kept ports.
pub(crate) const SCHEMA: u32 = 4;

/// A younger task may still open a port, so it counts only if there is no older one.
const SETTLED: Duration = Duration::from_secs(60);

type Targets = BTreeSet<u16>;

/// The kept ports of an update that gives a service these ports.
pub(crate) fn for_update(
    state: &State,
    service: &Service,
    ports: &[PortSpec],
    now: Timestamp,
) -> Vec<u16> {
    if !is_in_force(state, SCHEMA) {
        return Vec::new();
    }
    let has_history = |task: &&Task| {
        let node = task.node.as_ref().and_then(|id| state.node(id));
        task.probed().is_some() && node.is_some_and(|node| node.description.schema >= SCHEMA)
    };
    let serving = state
        .tasks_of(&service.id)
        .filter(|task| task.is_member() && task.is_healthy());
    let mut tasks: Vec<&Task> = serving.filter(has_history).collect();
    let is_settled = |task: &&Task| now.since(task.status.at) >= SETTLED;
    if tasks.iter().any(is_settled) {
        tasks.retain(is_settled);
    }
    let mut owed = successors(&service.spec.ports, &recorded(service), ports);
    // A port may have looked steady when an earlier attempt began.
    for task in tasks
        .iter()
        .filter(|task| is_of_deployed_version(service, task))
    {
        owed = &owed - &successors(&task.ports, &intermittent(task), ports);
    }
    let steady = tasks.iter().map(|task| {
        let targets = &task.answering_targets().collect() - &intermittent(task);
        successors(&task.ports, &targets, ports)
    });
    let common = steady.reduce(|some, others| &some & &others);
    owed.extend(common.unwrap_or_default());
    owed.into_iter().collect()
}

/// The kept ports that no task has opened, as targets of these ports. The rollback of a failure asks for no others: the
/// version that it restores may never have had the ports of its successor, and must return anyway.
pub(crate) fn unopened(state: &State, service: &Service, ports: &[PortSpec]) -> Vec<u16> {
    let mut targets = recorded(service);
    for task in state.tasks_of(&service.id).filter(|task| task.is_member()) {
        if targets.is_empty() {
            break;
        }
        let answering = task.answering_targets().collect();
        targets = &targets - &successors(&task.ports, &answering, &service.spec.ports);
    }
    successors(&service.spec.ports, &targets, ports)
        .into_iter()
        .collect()
}

/// Whether the rollback of a service's stack undoes a deployment that has succeeded. It is then an update like any other.
pub(crate) fn undoes_success(state: &State, service: &Service) -> bool {
    let stack = service.spec.labels.get(NAMESPACE_LABEL);
    let history = stack.map(|stack| state.history(stack)).unwrap_or_default();
    let undone = history
        .iter()
        .rfind(|deployment| deployment.restores.is_none());
    undone.is_some_and(|deployment| {
        deployment.state != DeploymentState::Running && deployment.failure.is_none()
    })
}

fn recorded(service: &Service) -> Targets {
    let status = service.update_status.iter();
    status
        .flat_map(|status| &status.kept_ports)
        .copied()
        .collect()
}

fn intermittent(task: &Task) -> Targets {
    let probed = task.probed().into_iter();
    probed
        .flat_map(|probed| &probed.intermittent)
        .copied()
        .collect()
}

fn is_of_deployed_version(service: &Service, task: &Task) -> bool {
    let mut status = service.update_status.iter();
    let is_unfinished = status.any(|status| status.is_active() || status.is_paused());
    let previous = service.previous_spec.as_deref().filter(|_| is_unfinished);
    let deployed = previous.unwrap_or(&service.spec);
    deployed.makes(&task.spec.with_sources_of(&deployed.task), &task.ports)
}

/// The targets among `new` that take the place of these `targets` of `old`: they have the same number, or get the same
/// clients.
fn successors(old: &[PortSpec], targets: &Targets, new: &[PortSpec]) -> Targets {
    let is_tcp = |port: &&PortSpec| port.protocol == Protocol::Tcp;
    // Each task gets another number for a port of the host without one.
    let has_clients = |port: &&PortSpec| port.published != 0 && targets.contains(&port.target);
    let old: Vec<&PortSpec> = old.iter().filter(is_tcp).filter(has_clients).collect();
    let has_same_clients = |one: &PortSpec, other: &PortSpec| {
        one.has_number_of(other)
            && one.options.names() == other.options.names()
            && one.options.prefix() == other.options.prefix()
    };
    let follows = |port: &&PortSpec| {
        targets.contains(&port.target) || old.iter().any(|old| has_same_clients(old, port))
    };
    new.iter()
        .filter(is_tcp)
        .filter(follows)
        .map(|port| port.target)
        .collect()
}
