//! Which replicas are healthy, and which of them cannot leave their node.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::host_paths;
use crate::model::{Node, NodeId, Service, ServiceId, Task, TaskState, Timestamp, Volume};
use crate::primary::{confirmed, node_of};
use crate::random::tie;
use crate::rules::{placement, work};
use crate::scheduler::{engine_answers, keeps, suits};
use crate::state::State;

/// A task whose slot keeps failing counts as healthy only after this time. Otherwise a run would wait for a crash loop.
const STABLE_AFTER: Duration = Duration::from_secs(30);

/// One slot of a service.
pub(super) struct Replica<'a> {
    pub(super) name: String,
    /// The task that serves, or has completed its work.
    pub(super) healthy: Option<&'a Task>,
    /// The node of its data or of its latest task; `None` if it was never placed.
    pub(super) node: Option<&'a NodeId>,
}

impl Replica<'_> {
    pub(super) fn is_down_outside(&self, node: &Node) -> bool {
        self.healthy.is_none() && self.node.is_some_and(|id| *id != node.id)
    }
}

/// The services that are meant to keep running.
pub(super) fn services(state: &State) -> impl Iterator<Item = &Service> {
    state
        .services()
        .filter(|service| !service.removing && !work::is_one_time(state, service))
}

pub(super) fn of<'a>(state: &'a State, service: &'a Service) -> Vec<Replica<'a>> {
    let members = state.tasks_of(&service.id).filter(|task| task.is_member());
    let slots: BTreeMap<u32, &Task> = members.map(|task| (task.slot, task)).collect();
    let replica = |(slot, member): (u32, &'a Task)| {
        let tasks = || state.tasks_in(&service.id, slot);
        let latest = tasks()
            .filter(|task| task.node.is_some())
            .max_by_key(|task| task.created_at);
        let of_data = tied_volumes(state, member)
            .next()
            .map(|volume| &volume.node)
            .or_else(|| Some(&host_paths::node_of(state, member)?.id));
        Replica {
            name: member.name(),
            healthy: tasks().find(|task| {
                let has_completed = task.is_member() && task.status.state == TaskState::Complete;
                has_completed || (serves(state, task) && !service.primary.is_copying(task))
            }),
            node: of_data.or_else(|| latest?.node.as_ref()),
        }
    };
    slots.into_iter().map(replica).collect()
}

pub(super) fn serves(state: &State, task: &Task) -> bool {
    task.is_member()
        && task.is_healthy()
        && node_of(state, task).is_some_and(|node| node.is_ready() && engine_answers(node))
}

pub(super) fn lacks_primary(state: &State, service: &Service) -> bool {
    service.spec.has_standbys() && confirmed(state, service).is_none()
}

/// The most replicas that a service can have now.
pub(super) fn wanted(state: &State, service: &Service) -> usize {
    let nodes = || state.nodes().filter(|node| keeps(node, service)).count();
    service
        .spec
        .mode
        .replicas()
        .map_or_else(nodes, |replicas| replicas as usize)
}

/// The number of healthy replicas of each service that has any.
pub(super) fn baseline(state: &State, now: Timestamp) -> BTreeMap<String, usize> {
    let is_stable = |task: &&Task| {
        task.is_live() && (task.restart.failures < 2 || task.status.at.after(STABLE_AFTER) <= now)
    };
    let counts = services(state)
        .filter(|service| !lacks_primary(state, service))
        .map(|service| {
            let healthy = of(state, service)
                .into_iter()
                .filter_map(|replica| replica.healthy);
            (service.spec.name.clone(), healthy.filter(is_stable).count())
        });
    counts.filter(|(_, count)| *count > 0).collect()
}

pub(super) fn listening_services(state: &State) -> BTreeSet<String> {
    let all_listen = |service: &&Service| {
        state
            .tasks_of(&service.id)
            .filter(|task| serves(state, task))
            .all(listens)
    };
    services(state)
        .filter(all_listen)
        .map(|service| service.spec.name.clone())
        .collect()
}

pub(super) fn listens(task: &Task) -> bool {
    task.listens() || task.answering_targets().next().is_some()
}

/// The services that are worth a rebalance. That of a broken service would fail.
pub(super) fn complete_services(state: &State) -> Vec<ServiceId> {
    let is_complete = |service: &&Service| {
        service.spec.mode.replicas() > Some(1)
            && !service.is_updating()
            && of(state, service)
                .iter()
                .all(|replica| replica.healthy.is_some())
    };
    services(state)
        .filter(is_complete)
        .map(|service| service.id.clone())
        .collect()
}

pub(super) fn processes(state: &State, node: &Node) -> BTreeSet<u64> {
    let running = state.tasks_on(&node.id).filter(|task| task.has_started());
    running.map(fingerprint).collect()
}

/// Changes when a node starts the task again.
pub(super) fn fingerprint(task: &Task) -> u64 {
    let pid = task
        .status
        .container
        .as_ref()
        .map_or(0, |container| container.pid);
    tie(
        0,
        format!("{} {pid} {}", task.id, task.status.restarts()).as_bytes(),
    )
}

pub(super) fn tied_volumes<'a>(
    state: &'a State,
    task: &Task,
) -> impl Iterator<Item = &'a Volume> + use<'a> {
    let volumes = task
        .volumes()
        .into_iter()
        .filter_map(|name| state.volume(&name));
    volumes.filter(|volume| !volume.is_per_node)
}

/// The serving tasks of a node for which no other node has a place.
pub(super) fn immovable<'a>(state: &'a State, node: &'a Node) -> Vec<&'a Task> {
    immovable_among(
        state,
        node,
        state.tasks_on(&node.id).filter(|task| serves(state, task)),
    )
}

pub(super) fn immovable_among<'a>(
    state: &State,
    node: &Node,
    tasks: impl Iterator<Item = &'a Task>,
) -> Vec<&'a Task> {
    let others = state.nodes().filter(|other| other.id != node.id);
    let mut others: Vec<_> = others
        .map(|other| (other, state.load(&other.id).into_owned()))
        .collect();
    let mut stays = |task: &Task| {
        let mut slot = state.tasks_in(&task.service, task.slot);
        if slot.any(|next| {
            next.is_member() && next.is_live() && next.node.is_some() && next.node != task.node
        }) {
            return false;
        }
        if tied_volumes(state, task).next().is_some() || host_paths::node_of(state, task).is_some()
        {
            return true;
        }
        let place = others.iter_mut().find(|(other, load)| {
            suits(other, &task.spec)
                && placement::takes(other, task).is_ok()
                && placement::fits(other, load, load.of_service(&task.service), task).is_ok()
        });
        let Some((_, load)) = place else { return true };
        load.add(task);
        false
    };
    tasks.filter(|task| stays(task)).collect()
}
