use std::time::Duration;

use crate::command::Command;
use crate::endpoints::{EndpointState, derive};
use crate::model::{NodeState, RestartCondition, ServiceSpec, Task, TaskState};
use crate::testing::{World, ingress, node_id, service_id, spec};

/// A service with one task that has a node, but does not run yet.
fn placed(nodes: u8, edit: impl FnOnce(&mut ServiceSpec)) -> World {
    let mut world = World::new(nodes);
    let mut ng = spec("ng", 1);
    ng.ports = vec![ingress(80, 80)];
    edit(&mut ng);
    world.create(1, ng);
    world.settle();
    world
}

fn serving(nodes: u8, edit: impl FnOnce(&mut ServiceSpec)) -> (World, Task) {
    let mut world = placed(nodes, edit);
    world.run_all();
    let task = world.members().remove(0);
    (world, task)
}

/// What happens to a new client.
fn client(world: &World) -> &'static str {
    let table = derive(&world.state);
    let Some(listener) = table.listeners.first() else {
        return "refused";
    };
    let mut endpoints = listener.endpoints.iter();
    let is_served = endpoints.any(|one| one.state == EndpointState::Ready);
    match (is_served, listener.expects_endpoint) {
        (true, true) => "served",
        (true, false) => "served, but refused if the task has just ended",
        (false, true) => "waits",
        (false, false) => "refused",
    }
}

#[test]
fn nobody_waits_for_the_first_task() {
    let mut world = placed(1, |_| {});
    assert_eq!(client(&world), "refused");
    let first = world.members().remove(0);
    world.report(&first.id, TaskState::Rejected);
    world.settle();
    assert_eq!(client(&world), "refused");
}

#[test]
fn clients_wait_in_every_step_of_an_update() {
    let (mut world, old) = serving(1, |_| {});
    assert_eq!(client(&world), "served");
    world.update(1, |ng| ng.ports[0].target = 81);
    assert_eq!(client(&world), "served");
    world.settle();
    let mut members = world.members().into_iter();
    let new = members.find(|task| task.id != old.id).unwrap();
    world.report(&new.id, TaskState::Ready);
    world.settle();
    assert!(world.state.task(&old.id).unwrap().draining.is_some());
    assert_eq!(client(&world), "waits");
    let (id, desired) = (old.id.clone(), TaskState::Shutdown);
    world.ok(Command::SetDesired { id, desired });
    assert_eq!(client(&world), "waits");
    world.report(&old.id, TaskState::Shutdown);
    world.settle();
    assert_eq!(client(&world), "waits");
    world.run_all();
    assert_eq!(client(&world), "served");
}

#[test]
fn clients_wait_for_a_restart_until_the_task_keeps_failing() {
    let (mut world, _) = serving(1, |_| {});
    for expected in ["waits", "waits", "waits", "refused", "refused"] {
        let task = world.members().remove(0);
        world.report(&task.id, TaskState::Failed);
        assert_eq!(client(&world), expected, "before the successor exists");
        world.settle();
        assert_eq!(client(&world), expected);
        world.pass(Duration::from_secs(20));
        world.settle();
        world.run_all();
        assert_eq!(client(&world), "served");
    }
}

#[test]
fn nobody_waits_for_a_restart_that_comes_late_or_never() {
    let edits: [fn(&mut ServiceSpec); 2] = [
        |ng| ng.task.restart.condition = Some(RestartCondition::None),
        |ng| ng.task.restart.delay = Some(Duration::from_secs(30)),
    ];
    for edit in edits {
        let (mut world, task) = serving(1, edit);
        world.report(&task.id, TaskState::Failed);
        assert_eq!(client(&world), "refused");
        world.settle();
        assert_eq!(client(&world), "refused");
    }
}

#[test]
fn clients_wait_for_the_task_of_a_lost_node_if_another_node_can_run_it() {
    for (nodes, expected) in [(2, "waits"), (1, "refused")] {
        let (mut world, task) = serving(nodes, |_| {});
        let own = (1..=nodes).find(|&number| Some(node_id(number)) == task.node);
        world.node_is(own.unwrap(), NodeState::Down);
        assert_eq!(client(&world), "waits");
        world.settle();
        assert_eq!(client(&world), expected);
    }
}

#[test]
fn waiting_ends_with_the_replicas_or_the_service() {
    let ends: [fn(&mut World); 2] = [
        |world| world.scale(1, 0),
        |world| world.ok(Command::RemoveService { id: service_id(1) }),
    ];
    for end in ends {
        let (mut world, task) = serving(1, |_| {});
        world.report(&task.id, TaskState::Failed);
        world.settle();
        assert_eq!(client(&world), "waits");
        end(&mut world);
        world.settle();
        assert_eq!(client(&world), "refused");
    }
}
