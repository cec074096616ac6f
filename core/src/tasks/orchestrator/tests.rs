mod counted_starts;
mod displaced;
mod modes;
mod restarts;
mod successors;
mod updates;

use std::time::Duration;

use super::*;
use crate::command::NewTask;
use crate::model::{
    Availability, FailureAction, MountKind, NodeId, PortMode, PortSpec, RegistryAuth,
    RestartCondition, RestartHistory, RestartPolicy, ServiceMode, ServiceSpec, Strategy, TaskId,
    UpdateOrder, UpdateState, Version,
};
use crate::testing::{World, ingress, node_id, service_id, spec, volume};

/// The service `ng` runs with `replicas` tasks on `nodes` nodes.
fn running(nodes: u8, replicas: u32) -> World {
    let mut world = World::new(nodes);
    let mut ng = spec("ng", replicas);
    ng.ports = vec![ingress(80, 80)];
    world.create(1, ng);
    world.settle();
    world.run_all();
    world
}

/// Stops all tasks that were told to stop. Drains end at once.
fn stop_all(world: &mut World) {
    world.settle();
    let draining: Vec<TaskId> = world
        .state
        .tasks()
        .filter(|task| task.draining.is_some() && task.desired <= TaskState::Running)
        .map(|task| task.id.clone())
        .collect();
    for id in draining {
        world.ok(Command::SetDesired {
            id,
            desired: TaskState::Shutdown,
        });
    }
    let stopping: Vec<TaskId> = world
        .state
        .tasks()
        .filter(|task| task.is_live() && task.desired > TaskState::Running)
        .map(|task| task.id.clone())
        .collect();
    for id in stopping {
        world.report(&id, TaskState::Shutdown);
    }
    world.settle();
}

fn number_of(world: &World, id: Option<&NodeId>) -> u8 {
    let nodes = world.state.nodes().count();
    (1..=u8::try_from(nodes).unwrap())
        .find(|&number| Some(&node_id(number)) == id)
        .unwrap()
}

#[test]
fn slots_are_filled_from_one() {
    let world = running(1, 3);
    let expected = [
        "ng.1 n1 running/running",
        "ng.2 n1 running/running",
        "ng.3 n1 running/running",
    ];
    assert_eq!(world.lines(), expected);
    assert!(reconcile(&world.state, world.now, 1).is_empty());
}

#[test]
fn scaling_down_drains_and_forgets() {
    let mut world = running(3, 10);
    world.scale(1, 3);
    world.settle();
    let drained = world.state.tasks().filter(|t| t.draining.is_some()).count();
    assert_eq!(drained, 7);
    stop_all(&mut world);
    assert_eq!(world.spread(), [1, 1, 1]);
    assert_eq!(
        world.state.tasks().count(),
        3,
        "slots that are gone keep no history"
    );
    world.scale(1, 0);
    stop_all(&mut world);
    assert_eq!(world.lines(), [""; 0]);
    world.scale(1, 10);
    world.settle();
    let mut slots: Vec<u32> = world.members().iter().map(|task| task.slot).collect();
    slots.sort_unstable();
    assert_eq!(slots, Vec::from_iter(1..=10));
}

#[test]
fn tasks_that_do_not_run_go_first() {
    let mut world = World::new(2);
    world.create(1, spec("ng", 4));
    world.settle();
    // Only the tasks in the two highest slots run.
    for task in world.members().iter().filter(|task| task.slot > 2) {
        world.report(&task.id, TaskState::Running);
    }
    world.scale(1, 2);
    stop_all(&mut world);
    let slots: Vec<u32> = world
        .state
        .tasks_of(&service_id(1))
        .map(|t| t.slot)
        .collect();
    assert_eq!(slots, [3, 4]);
}

#[test]
fn tasks_that_get_no_traffic_go_first() {
    for is_ejected in [true, false] {
        let mut ng = spec("ng", 3);
        ng.ports = vec![ingress(80, 80)];
        let mut world = World::new(1);
        world.create(1, ng);
        world.settle();
        world.run_all();
        let first = world
            .members()
            .into_iter()
            .find(|task| task.slot == 1)
            .unwrap();
        let mut status = crate::testing::observed(&first, TaskState::Running);
        let mut container = crate::model::ContainerStatus::default().with_closed(if is_ejected {
            &[]
        } else {
            &[80]
        });
        container.ejected = is_ejected;
        status.container = Some(container);
        world.ok(Command::ReportTask {
            id: first.id,
            by: first.node,
            status: Box::new(status),
        });
        world.pass(Duration::from_secs(60));
        world.scale(1, 1);
        world.settle();
        assert_eq!(
            Vec::from_iter(world.members().iter().map(|task| task.slot)),
            [2]
        );
    }
}

/// Tasks in slots 1, 2 and so on, on the given nodes.
fn placed(ng: ServiceSpec, on: &[u8]) -> World {
    let mut world = World::new(3);
    world.create(1, ng);
    for number in 1..=3 {
        world.availability(number, Availability::Pause);
    }
    for (replicas, &number) in (1..).zip(on) {
        world.availability(number, Availability::Active);
        world.scale(1, replicas);
        world.settle();
        world.availability(number, Availability::Pause);
    }
    world.run_all();
    world
}

#[test]
fn then_those_of_the_fullest_node() {
    let mut world = placed(spec("ng", 0), &[1, 1, 1, 2, 3]);
    assert_eq!(world.spread(), [3, 1, 1]);
    world.scale(1, 3);
    stop_all(&mut world);
    assert_eq!(world.spread(), [1, 1, 1]);
}

#[test]
fn among_equal_nodes_the_highest_slot_goes_first() {
    let mut world = placed(spec("ng", 0), &[1, 2, 2, 1]);
    world.scale(1, 3);
    stop_all(&mut world);
    let mut slots: Vec<u32> = world.members().iter().map(|task| task.slot).collect();
    slots.sort_unstable();
    assert_eq!(slots, [1, 2, 3]);
}

#[test]
fn binpack_empties_nodes_but_keeps_zones_even() {
    let mut ng = spec("ng", 0);
    ng.task.placement.strategy = Some(Strategy::Binpack);
    ng.task.placement.preferences = vec!["spread=node.labels.zone".parse().unwrap()];
    let mut world = placed(ng, &[1, 1, 1, 2, 3]);
    for (number, zone) in [(1, "a"), (2, "a"), (3, "b")] {
        world.label(number, "zone", zone);
    }
    assert_eq!(world.spread(), [3, 1, 1]);
    world.scale(1, 4);
    stop_all(&mut world);
    assert_eq!(world.spread(), [3, 0, 1]);
}

#[test]
fn a_removed_service_is_drained_and_deleted() {
    let mut world = running(2, 2);
    world.ok(Command::RemoveService { id: service_id(1) });
    world.settle();
    assert!(world.state.tasks().all(|task| task.draining.is_some()));
    stop_all(&mut world);
    assert_eq!(world.state.services().count(), 0);
    assert_eq!(world.state.tasks().count(), 0);
}

#[test]
fn a_service_with_tasks_on_a_lost_node_can_be_removed() {
    let mut world = running(1, 1);
    world.node_is(1, NodeState::Down);
    world.ok(Command::RemoveService { id: service_id(1) });
    world.settle();
    assert_eq!(world.state.services().count(), 0);
}

#[test]
fn repeated_commands_change_nothing() {
    let mut world = World::new(2);
    world.create(1, spec("ng", 4));
    let first = reconcile(&world.state, world.now, 1);
    // Another leader made the same decision with another seed, and both proposals were committed.
    let second = reconcile(&world.state, world.now, 2);
    world.propose(first.clone());
    let outcomes = world.propose([second, first].concat());
    assert!(outcomes.iter().all(Result::is_err));
    assert_eq!(world.members().len(), 4);
    let versions: Vec<Version> = world.members().iter().map(|t| t.version).collect();
    assert_eq!(
        versions,
        [world.state.service(&service_id(1)).unwrap().version; 4].map(|v| Version(v.0 + 1))
    );
}

#[test]
fn new_credentials_replace_no_task_that_has_its_image() {
    let mut world = running(1, 2);
    let before = world.members();
    let token = RegistryAuth("of today".to_owned());
    world.update(1, |spec| {
        spec.task.containers[0].registry_auth = Some(token.clone());
    });
    for _ in 0..10 {
        world.settle();
        world.run_all();
        world.pass(Duration::from_secs(10));
    }
    let ids = |tasks: &[Task]| -> Vec<_> { tasks.iter().map(|task| task.id.clone()).collect() };
    assert_eq!(ids(&world.members()), ids(&before));
    // The successor of one of these tasks gets the new credentials.
    world.report(&before[0].id, TaskState::Failed);
    world.pass(Duration::from_secs(10));
    world.settle();
    let members = world.members();
    let new = members.iter().find(|task| !ids(&before).contains(&task.id));
    let auth = &new.unwrap().spec.containers[0].registry_auth;
    assert_eq!(auth.as_ref(), Some(&token));
}

#[test]
fn one_pass_makes_a_bounded_number_of_tasks_and_the_next_ones_go_on() {
    let mut world = World::new(1);
    world.create(1, spec("ng", 12_000));
    let mut made = Vec::new();
    loop {
        let commands = reconcile(&world.state, world.now, 1);
        if commands.is_empty() {
            break;
        }
        made.push(commands.len());
        world.propose(commands);
    }
    assert_eq!(made, [10_000, 2_000]);
}

#[test]
fn a_new_task_names_only_live_tasks_that_it_replaces() {
    let mut world = running(1, 1);
    let task = world.members().remove(0);
    world.report(&task.id, TaskState::Failed);
    let commands = reconcile(&world.state, world.now, 1);
    let replaces = commands
        .iter()
        .find_map(|decision| match &decision.command {
            Command::CreateTask { task } => Some(task.replaces.as_slice()),
            _ => None,
        });
    assert_eq!(replaces, Some(&[][..]));
}
