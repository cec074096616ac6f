use std::time::Duration;

use super::*;
use crate::model::{NodeState, TaskState, UpdateOrder};
use crate::testing::{World, ingress, spec};

#[test]
fn only_time_that_changes_something_is_named() {
    let mut world = World::new(2);
    let mut ng = spec("ng", 1);
    ng.ports = vec![ingress(80, 80)];
    ng.lb.drain_timeout = Some(Duration::from_secs(20));
    world.create(1, ng);
    world.settle();
    world.run_all();
    let start = world.now;
    let next = |world: &World| {
        next_deadline(&world.state, world.now).map(|deadline| deadline.since(start).as_secs())
    };
    assert_eq!(next(&world), None);
    world.scale(1, 0);
    world.settle();
    assert_eq!(next(&world), Some(6), "acknowledgements are waited for");
    world.pass(Duration::from_secs(6));
    assert_eq!(next(&world), Some(20), "then connections");
    world.pass(Duration::from_secs(2));
    world.node_is(2, NodeState::Unknown);
    assert_eq!(
        next(&world),
        Some(11),
        "a node goes down 3 s after it became unknown"
    );
    world.pass(Duration::from_secs(60));
    assert_eq!(next(&world), None, "the past is no deadline");
}

#[test]
fn a_back_off_counts_until_its_task_is_withdrawn() {
    let mut world = World::new(1);
    world.create(1, spec("ng", 1));
    for _ in 0..2 {
        world.settle();
        let task = world.members().remove(0);
        world.report(&task.id, TaskState::Failed);
    }
    world.settle();
    let start = world.members()[0].restart.not_before;
    assert_eq!(next_deadline(&world.state, world.now), Some(start));
    world.scale(1, 0);
    assert_eq!(next_deadline(&world.state, world.now), Some(start));
    let commands = crate::orchestrator::reconcile(&world.state, world.now, 7);
    world.propose(commands);
    assert_eq!(next_deadline(&world.state, world.now), None);
}

#[test]
fn an_update_goes_on_once_its_new_task_was_watched_for_long_enough() {
    let mut world = World::new(1);
    let mut ng = spec("ng", 1);
    ng.update.order = Some(UpdateOrder::StartFirst);
    ng.update.monitor = Some(Duration::from_secs(5));
    ng.update.progress_deadline = Some(Duration::ZERO);
    world.create(1, ng);
    world.settle();
    world.run_all();
    let next = |world: &World| {
        next_deadline(&world.state, world.now).map(|deadline| deadline.since(world.now))
    };
    // The old task matters until it has run for the monitor time, and the new one does not before it runs.
    world.pass(Duration::from_secs(3));
    world.update(1, |spec| spec.task.force_update += 1);
    assert_eq!(next(&world), Some(Duration::from_secs(2)));
    world.pass(Duration::from_secs(2));
    world.settle();
    assert_eq!(next(&world), None);
    world.run_all();
    assert_eq!(next(&world), Some(Duration::from_secs(5)));
}
