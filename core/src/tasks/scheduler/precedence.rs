//! Decides which of two waiting tasks gets a place that both could use.
//!
//! A task whose data is on a node can run nowhere else. If another task took its place while it restarts, it would wait
//! for ever. It therefore goes first, and its place stays reserved while it restarts. Otherwise the older task goes first.

use std::collections::BTreeMap;

use super::{admit, tied_volumes};
use crate::command::Command;
use crate::decision::Decision;
use crate::model::{Node, NodeId, ServiceId, Task, TaskState, Timestamp};
use crate::rules::placement;
use crate::state::{Load, State};

/// Tasks are placed in the ascending order of this key.
pub(super) fn turn<'a>(state: &State, task: &'a Task) -> (bool, Timestamp, &'a ServiceId) {
    let has_choice = node_of_data(state, task).is_none();
    (has_choice, task.created_at, &task.service)
}

/// The loads of the nodes to which restarting tasks return, with these tasks. Such a task is in its back-off, or one of
/// the `earlier` decisions creates it.
pub(super) fn reserved_loads<'a>(
    state: &'a State,
    earlier: &[Decision],
    now: Timestamp,
) -> BTreeMap<&'a NodeId, Load> {
    let backs_off =
        |task: &&Task| task.is_live() && task.is_member() && task.restart.not_before > now;
    let created = earlier
        .iter()
        .filter_map(|decision| restarted(state, decision));
    let restarting = state
        .unplaced_tasks()
        .filter(backs_off)
        .cloned()
        .chain(created);
    let mut loads = BTreeMap::new();
    for task in restarting.filter(|task| !has_successor(state, task)) {
        let node = node_of_data(state, &task);
        let Some(node) = node.filter(|node| admit(state, node, &task).is_ok()) else {
            continue;
        };
        let load: &mut Load = loads
            .entry(&node.id)
            .or_insert_with(|| state.load(&node.id).into_owned());
        if placement::fits(node, load, load.of_service(&task.service), &task).is_ok() {
            load.add(&task);
        }
    }
    loads
}

/// Whether an update has created a task that needs the place instead.
fn has_successor(state: &State, task: &Task) -> bool {
    let mut slot = state.tasks_in(&task.service, task.slot);
    slot.any(|other| other.is_live() && other.is_member() && other.spec_version > task.spec_version)
}

/// A stand-in for the task with which a decision replaces one that has ended.
fn restarted(state: &State, decision: &Decision) -> Option<Task> {
    let Command::CreateTask { task: new } = &decision.command else {
        return None;
    };
    let mut slot = state.tasks_in(&new.service, new.slot);
    let mut task = slot
        .find(|task| task.is_member() && !task.is_live())?
        .clone();
    (task.node, task.status.state) = (None, TaskState::Pending);
    Some(task)
}

fn node_of_data<'a>(state: &'a State, task: &Task) -> Option<&'a Node> {
    let volumes = tied_volumes(state, task);
    let volume = volumes.iter().find_map(|name| state.volume(name))?;
    state.node(&volume.node)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use crate::model::{PortMode, ServiceSpec, TaskState};
    use crate::testing::{World, ingress, service_id, spec, volume};

    fn with_host_port(name: &str, published: u16) -> ServiceSpec {
        let mut spec = spec(name, 1);
        spec.ports = vec![ingress(published, 80)];
        spec.ports[0].mode = PortMode::Host;
        spec
    }

    #[test]
    fn an_older_task_does_not_take_the_place_of_one_that_restarts_with_its_data() {
        let (mut world, mut db) = (World::new(1), with_host_port("db", 80));
        db.task.containers[0].mounts = vec![volume("data")];
        world.create(1, db);
        world.settle();
        world.create(2, with_host_port("web", 80));
        world.settle();
        // The first restart is immediate, and the later ones wait.
        for restart in 1..=3 {
            world.run_all();
            world.pass(Duration::from_secs(1));
            let mut placed = world.members();
            placed.retain(|task| task.node.is_some());
            world.report(&placed[0].id, TaskState::Failed);
            world.settle();
            world.pass(Duration::from_secs(30));
            world.settle();
            let mut placed = world.members();
            placed.retain(|task| task.node.is_some());
            let services = Vec::from_iter(placed.into_iter().map(|task| task.service));
            assert_eq!(services, [service_id(1)], "restart {restart}");
        }
    }

    #[test]
    fn an_update_does_not_wait_for_the_back_off_of_the_old_version() {
        let (mut world, mut db) = (World::new(1), with_host_port("db", 80));
        db.task.containers[0].mounts = vec![volume("data")];
        world.create(1, db);
        for _ in 0..2 {
            world.settle();
            world.report(&world.members()[0].id, TaskState::Rejected);
            world.settle();
            world.pass(Duration::from_secs(30));
        }
        world.settle();
        world.report(&world.members()[0].id, TaskState::Rejected);
        world.settle();
        world.update(1, |db| db.task.containers[0].image = "db:2".to_owned());
        world.settle();
        let mut placed = world.members();
        placed.retain(|task| task.node.is_some());
        let images = Vec::from_iter(placed.iter().map(|task| &task.spec.containers[0].image));
        assert_eq!(images, ["db:2"], "{:?}", world.lines());
    }
}
