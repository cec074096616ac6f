//! Tells whether a task would start once its predecessor has stopped, so that no task is stopped needlessly.
//!
//! The answers come from the filters that place tasks. A new filter therefore protects old tasks, too.
//!
//! | the successor | its predecessor may stop if |
//! |---|---|
//! | is prepared on a node | nothing [keeps it from starting](start_obstacle) there |
//! | has no node | it [needs the place](needs_place_of) of its predecessor, and would get it |

use std::collections::BTreeSet;

use super::addresses::{self, Addresses};
use super::volumes::Homes;
use super::{
    Displacement, accepts, dependencies, displacement, filter, full_disks, nodes_with_data,
    precedence, relocation, tied_volumes, writers,
};
use crate::images::copies_of;
use crate::model::{Node, NodeId, Task, TaskState};
use crate::rules::placement;
use crate::rules::private_ports::{are_closed, relayed_targets};
use crate::slot_data;
use crate::state::{Load, State};

/// What keeps a task from starting, other than the lack of a node. It may have come up after the task was placed.
pub(crate) fn start_obstacle(state: &State, task: &Task) -> Option<String> {
    let Some(node) = task.node.as_ref().and_then(|id| state.node(id)) else {
        return lost_blob(state, task).or_else(|| lost_chains(state, task));
    };
    let host = &node.description.hostname;
    if !node.is_ready() {
        return Some(format!("its node {host} is not ready"));
    }
    if let Err(refusal) = filter::by_nature(node, &task.spec) {
        return Some(format!("{refusal} on {host}"));
    }
    let (volumes, plain) = (tied_volumes(state, task), task.plain_volumes());
    Homes::default().find(state, &volumes, &plain).err()
}

/// Whether a pending task has no place now, and gets that of `old` once it has stopped. The old tasks of the slots in
/// `stopping` are about to stop as well.
pub(crate) fn needs_place_of(
    state: &State,
    task: &Task,
    old: &Task,
    stopping: &BTreeSet<u32>,
) -> bool {
    let Some(node) = old.node.as_ref().and_then(|id| state.node(id)) else {
        return false;
    };
    fits_in_place_of(state, task, old)
        && fits(node, &load_after(state, node, (task, old), stopping), task)
        && !is_held(state, task)
        && start_obstacle(state, task).is_none()
        // The reason in the task may be out of date. With a place, it pulls its image before the old task stops.
        && !has_place(state, task)
}

/// Whether a task could be placed on the node of another task if that one were gone.
pub(crate) fn fits_in_place_of(state: &State, task: &Task, old: &Task) -> bool {
    let Some(node) = old.node.as_ref().and_then(|id| state.node(id)) else {
        return false;
    };
    let mut load = state.load(&node.id).into_owned();
    load.remove(old);
    fits(node, &load, task)
        && accepts(state, node, task)
        && addresses::suffice_in_place_of(state, node, task, old)
}

/// The node on which a task of an update takes over the slot data of its predecessor, even if it must wait for that
/// task's place. `None` if it would not fit there.
pub(super) fn node_with_slot_data<'a>(state: &'a State, task: &Task) -> Option<&'a NodeId> {
    let service = state.service(&task.service);
    let service = service.filter(|service| service.has_slot_data && service.is_updating())?;
    let old = slot_data::predecessor(state, service, task).filter(|old| old.has_slot_data())?;
    let node = state.node(old.node.as_ref()?)?;
    let mut load = state.load(&node.id).into_owned();
    load.remove(old);
    let is_possible = filter::staying(state, node, task).is_ok()
        && fits(node, &load, task)
        && addresses::suffice_in_place_of(state, node, task, old);
    (is_possible && !service.is_outdated(task) && !service.states_overlap()).then_some(&node.id)
}

/// Why a pending member of a service with standbys waits, if that is only because its predecessor still runs.
pub(super) fn wait_of_member(state: &State, task: &Task) -> Option<String> {
    state
        .service(&task.service)
        .filter(|service| service.spec.has_standbys())?;
    let old = state
        .tasks_in(&task.service, task.slot)
        .find(|old| old.has_started())?;
    match displacement(state, old) {
        Some(Displacement::Drained(host)) if old.is_member() => Some(format!(
            "its node {host} is drained, but the member stops only while all others are healthy"
        )),
        None if fits_in_place_of(state, task, old) => {
            Some("starts once its predecessor has stopped".to_owned())
        }
        _ => None,
    }
}

/// Whether a node can take a task now.
pub(crate) fn has_place(state: &State, task: &Task) -> bool {
    let (volumes, plain) = (tied_volumes(state, task), task.plain_volumes());
    let home = Homes::default().find(state, &volumes, &plain);
    let mut share = None;
    nodes_with_data(state, task, &home, &plain).any(|node| {
        let addresses = || Addresses::default().share(state, &task.spec);
        filter::staying(state, node, task).is_ok()
            && fits(node, &state.load(&node.id), task)
            && !full_disks::is_skipped(state, node, task)
            && share.get_or_insert_with(addresses).check(node).is_ok()
    })
}

/// Whether a task waits for a move or a restore that brings its volumes to a node that can run it.
pub(crate) fn fits_after_hold(state: &State, task: &Task) -> bool {
    let target = state
        .hold_of(task)
        .and_then(|hold| state.node(hold.target.as_ref()?));
    target.is_some_and(|node| {
        filter::staying(state, node, task).is_ok() && fits(node, &state.load(&node.id), task)
    })
}

/// The load that a task finds on the node of its predecessor, after the tasks that the scheduler places before it.
fn load_after(
    state: &State,
    node: &Node,
    (task, old): (&Task, &Task),
    stopping: &BTreeSet<u32>,
) -> Load {
    let mut load = state.load(&node.id).into_owned();
    load.remove(old);
    let is_waiting = |it: &&Task| it.status.state == TaskState::Pending && it.is_member();
    // Two slots must not count on the same free room.
    let siblings = state.tasks_on(&node.id).filter(|other| {
        other.service == old.service
            && other.slot != old.slot
            && other.is_live()
            && (!other.is_member() || stopping.contains(&other.slot))
    });
    for sibling in siblings {
        let next = state.tasks_in(&old.service, sibling.slot).find(is_waiting);
        if let Some(next) = next.filter(|next| accepts(state, node, next)) {
            load.remove(sibling);
            load.add(next);
        }
    }
    let own_turn = precedence::turn(state, task);
    let is_earlier =
        |other: &&Task| other.service != task.service && precedence::turn(state, other) < own_turn;
    for rival in state.unplaced_tasks().filter(is_earlier).filter(is_waiting) {
        if fits(node, &load, rival) && accepts(state, node, rival) && !is_held(state, rival) {
            load.add(rival);
        }
    }
    load
}

fn fits(node: &Node, load: &Load, task: &Task) -> bool {
    placement::fits(node, load, load.of_service(&task.service), task).is_ok()
}

/// Whether a task waits for something other than a node.
fn is_held(state: &State, task: &Task) -> bool {
    relocation::held(state, task).is_some()
        || (dependencies::holds_back(state, &task.service).is_some()
            && dependencies::is_first(state, task))
        || writers::admit(state, vec![task], &mut Vec::new()).is_empty()
}

/// Names a part of a stored image or directory that no node can send. The node of a predecessor has the parts of that task.
fn lost_blob(state: &State, task: &Task) -> Option<String> {
    let slot = state.tasks_in(&task.service, task.slot);
    let placed = slot.filter(|other| other.is_live() && other.node.is_some());
    let present = Vec::from_iter(placed.flat_map(|other| other.spec.blobs()));
    let mut blobs = task.spec.blobs().into_iter();
    let lost =
        blobs.find(|it| !present.contains(it) && copies_of(state, [*it].into_iter()) == 0)?;
    Some(format!(
        "no available node has blob {} of its image or of a directory: see `swarmlet doctor`",
        lost.short()
    ))
}

/// A node checks its firewall when it prepares a task. For one that needs the place of its predecessor, that is too late.
pub(super) fn lost_chains(state: &State, task: &Task) -> Option<String> {
    let old = state
        .tasks_in(&task.service, task.slot)
        .find(|old| old.status.state == TaskState::Running)?;
    let node = state.node(old.node.as_ref()?)?;
    let needs_filter = || {
        let placed = Task {
            private_ports: are_closed(state, node, &task.ports),
            relayed_targets: relayed_targets(state, node, &task.ports),
            ..task.clone()
        };
        placed.has_task_ports()
    };
    let failure = if node.lacks_engine_chains() {
        "has lost Docker's firewall rules"
    } else if node.lacks_packet_filter() && needs_filter() {
        "cannot filter its task ports"
    } else {
        return None;
    };
    let host = &node.description.hostname;
    fits_in_place_of(state, task, old).then(|| format!("{host} {failure}: see `swarmlet doctor`"))
}

#[cfg(test)]
mod tests {
    use crate::command::Command;
    use crate::model::{Impairment, PortMode, ServiceMode, ServiceSpec};
    use crate::testing::{World, ingress, node_id, spec};

    #[test]
    fn a_task_keeps_its_place_until_the_engine_can_start_a_successor() {
        let edits: [fn(&mut ServiceSpec); 3] = [
            |web| web.task.placement.max_replicas = 1,
            |web| web.ports[0].mode = PortMode::Host,
            |web| (web.mode, web.ports[0].mode) = (ServiceMode::Global {}, PortMode::Host),
        ];
        for (number, edit) in edits.into_iter().enumerate() {
            let (mut world, mut web) = (World::new(1), spec("web", 1));
            web.ports = vec![ingress(80, 80)];
            edit(&mut web);
            world.create(1, web);
            world.settle();
            world.run_all();
            let old = world.members().remove(0);
            world.impair(1, Impairment::ENGINE_CHAINS);
            world.update(1, |web| {
                web.task.containers[0].image = "whoami:2".to_owned()
            });
            world.settle();
            assert!(
                world.members().contains(&old),
                "{number}: {:?}",
                world.lines()
            );
            let reasons = Vec::from_iter(
                world
                    .state
                    .tasks()
                    .filter_map(|task| task.status.error.as_deref()),
            );
            assert_eq!(
                reasons,
                ["n1 has lost Docker's firewall rules: see `swarmlet doctor`"]
            );

            let (id, problems) = (node_id(1), Vec::new());
            world.ok(Command::ReportProblems { id, problems });
            world.settle();
            assert!(
                !world.members().contains(&old),
                "{number}: {:?}",
                world.lines()
            );
        }
    }
}
