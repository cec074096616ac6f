//! Predicts what users notice of a reboot.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use super::{hostname, is_single_node, replicas};
use crate::model::{Availability, Node, NodeId, Role, Service, Task};
use crate::scheduler::could_take;
use crate::state::State;

/// One line of the plan.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Impact {
    /// All replicas of a service go down with a host, or several do.
    Pause {
        /// The name of the service.
        service: String,
        /// The host name.
        host: String,
        /// How many replicas continue on other hosts.
        remaining: usize,
        /// The volumes that tie the replicas to the host, each with a host that could take it.
        moves: Vec<(String, String)>,
    },
    /// The task of this service stops before its replacement starts.
    Restart(String),
    /// The primary of this service hands over.
    Switchover(String),
    /// The cluster has only so many managers, and loses its quorum with one of them.
    NoQuorum(usize),
}

impl fmt::Display for Impact {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Pause {
                service,
                host,
                remaining,
                moves,
            } => {
                match remaining {
                    0 => write!(f, "{service} pauses while {host} is down")?,
                    _ => write!(
                        f,
                        "{service} may pause while {host} is down, with only {remaining} of its replicas left"
                    )?,
                }
                if moves.is_empty() {
                    return f.write_str(": no other host can run its tasks");
                }
                let moves: Vec<_> = moves
                    .iter()
                    .map(|(volume, to)| format!("`swarmlet volume move {volume} {to}`"))
                    .collect();
                write!(
                    f,
                    ": to avoid this, reboot {host} separately, and before that run {}",
                    moves.join("; then run ")
                )
            }
            Self::Restart(service) => write!(
                f,
                "{service} pauses while its task moves, because it must not run twice"
            ),
            Self::Switchover(service) => {
                write!(f, "{service} pauses briefly when its primary hands over")
            }
            Self::NoQuorum(managers) => {
                let managers = if *managers == 1 {
                    "one manager"
                } else {
                    "two managers"
                };
                write!(
                    f,
                    "Changes to the cluster pause while a manager is down, because it has only {managers}"
                )
            }
        }
    }
}

/// The effects of rebooting these nodes one after the other, the worst first.
#[must_use]
pub fn impacts(state: &State, nodes: &[&Node]) -> BTreeSet<Impact> {
    let mut impacts = BTreeSet::new();
    let managers = state
        .nodes()
        .filter(|node| node.spec.role == Role::Manager)
        .count();
    for node in nodes {
        let all = replicas::services(state).flat_map(|service| located_tasks(state, service));
        let own = all.filter(|task| location(state, task) == Some(&node.id));
        let immovable = replicas::immovable_among(state, node, own);
        impacts.extend(
            replicas::services(state)
                .filter_map(|service| of_service(state, node, service, &immovable)),
        );
        if node.spec.role == Role::Manager && managers <= 2 {
            impacts.insert(Impact::NoQuorum(managers));
        }
    }
    impacts
}

fn of_service(
    state: &State,
    node: &Node,
    service: &Service,
    immovable: &[&Task],
) -> Option<Impact> {
    let name = service.spec.name.clone();
    let tasks = located_tasks(state, service);
    let own = || {
        tasks
            .iter()
            .filter(|task| location(state, task) == Some(&node.id))
    };
    own().next()?;
    if service.spec.has_standbys() && !is_single_node(state) {
        return own()
            .any(|task| service.primary.task.as_ref() == Some(&task.id))
            .then_some(Impact::Switchover(name));
    }
    let lost: Vec<_> = immovable
        .iter()
        .filter(|task| task.service == service.id)
        .collect();
    let remaining = tasks.len() - lost.len();
    if remaining > 0 && lost.len() < 2 {
        let stops_first = service.has_one_writer() || service.spec.has_primary();
        return (stops_first && own().count() == tasks.len()).then_some(Impact::Restart(name));
    }
    let moves: BTreeSet<_> = lost
        .iter()
        .filter_map(|task| volume_move(state, node, task))
        .collect();
    Some(Impact::Pause {
        service: name,
        host: hostname(node),
        remaining,
        moves: moves.into_iter().collect(),
    })
}

/// One task for each replica. A backup or an update may have stopped it, and it then runs again before the drain.
fn located_tasks<'a>(state: &'a State, service: &Service) -> Vec<&'a Task> {
    let tasks = state
        .tasks_of(&service.id)
        .filter(|task| task.is_live() && location(state, task).is_some());
    let mut tasks: Vec<_> = tasks.collect();
    tasks.sort_by_key(|task| (task.is_member(), task.status.state));
    let by_slot: BTreeMap<_, _> = tasks.into_iter().map(|task| (task.slot, task)).collect();
    by_slot.into_values().collect()
}

fn location<'a>(state: &'a State, task: &'a Task) -> Option<&'a NodeId> {
    task.node
        .as_ref()
        .or_else(|| Some(&replicas::tied_volumes(state, task).next()?.node))
        .or_else(|| Some(&crate::host_paths::node_of(state, task)?.id))
}

/// A move takes the other volumes of the task along.
fn volume_move(state: &State, node: &Node, task: &Task) -> Option<(String, String)> {
    if crate::host_paths::node_of(state, task).is_some() {
        return None;
    }
    let volumes: Vec<_> = replicas::tied_volumes(state, task)
        .map(|volume| volume.name.clone())
        .collect();
    let targets = state.nodes().filter(|other| {
        other.id != node.id
            && other.is_ready()
            && other.spec.availability == Availability::Active
            && could_take(state, other, &volumes).is_ok()
    });
    let target = targets.min_by_key(|other| {
        (
            state.load(&other.id).of_service(&task.service),
            hostname(other),
        )
    })?;
    Some((volumes.first()?.clone(), hostname(target)))
}
