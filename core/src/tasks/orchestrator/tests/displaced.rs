//! Tasks of nodes that are lost, drained or removed.

use super::*;

#[test]
fn tasks_of_a_lost_node_are_replaced_and_its_return_stops_the_old_ones() {
    let mut world = running(2, 2);
    let lost = world.members().remove(0);
    let number = number_of(&world, lost.node.as_ref());
    world.node_is(number, NodeState::Unknown);
    world.settle();
    assert_eq!(world.members().len(), 2, "unknown replaces nothing");
    world.node_is(number, NodeState::Down);
    world.settle();
    assert_eq!(world.members().len(), 3);
    world.run_all();
    world.settle();
    let old = world.state.task(&lost.id).unwrap();
    assert_eq!(
        (old.desired, old.status.state),
        (TaskState::Shutdown, TaskState::Orphaned)
    );
    let survivors: Vec<NodeId> = world.members().into_iter().filter_map(|t| t.node).collect();
    assert!(!survivors.contains(&node_id(number)));
    assert_eq!(survivors.len(), 2);
}

#[test]
fn a_replacement_is_withdrawn_when_the_node_is_back_before_it_runs() {
    let mut world = running(2, 2);
    let lost = world.members().remove(0);
    let number = number_of(&world, lost.node.as_ref());
    world.node_is(number, NodeState::Down);
    world.settle();
    world.node_is(number, NodeState::Ready);
    stop_all(&mut world);
    assert!(world.state.task(&lost.id).unwrap().is_member());
    assert_eq!(world.members().len(), 2);
}

#[test]
fn a_replacement_that_keeps_failing_backs_off() {
    let mut world = running(2, 2);
    let lost = world.members().remove(0);
    let number = number_of(&world, lost.node.as_ref());
    world.node_is(number, NodeState::Down);
    for failures in 0..4 {
        world.settle();
        let replacement = world
            .members()
            .into_iter()
            .find(|task| task.slot == lost.slot && task.id != lost.id)
            .unwrap();
        assert_eq!(replacement.restart.failures, failures);
        world.now = replacement.restart.not_before.max(world.now);
        world.settle();
        world.report(&replacement.id, TaskState::Failed);
    }
}

#[test]
fn a_replacement_that_is_lost_is_replaced_in_turn() {
    let mut world = running(3, 1);
    let first = world.members().remove(0);
    world.node_is(number_of(&world, first.node.as_ref()), NodeState::Down);
    world.settle();
    let second = world
        .members()
        .into_iter()
        .find(|t| t.id != first.id)
        .unwrap();
    world.node_is(number_of(&world, second.node.as_ref()), NodeState::Down);
    // One of the two is given up before the slot gets another task.
    let commands = reconcile(&world.state, world.now, 1);
    assert_eq!(commands.len(), 1, "{commands:?}");
    assert!(matches!(commands[0].command, Command::SetDesired { .. }));
    world.settle();
    let third = world
        .members()
        .into_iter()
        .find(|t| t.id != first.id)
        .unwrap();
    assert_ne!(third.id, second.id);
    world.run_all();
    world.settle();
    assert_eq!(world.members().len(), 1);
    assert_eq!(world.members()[0].id, third.id);
}

#[test]
fn a_drained_node_is_emptied_without_a_gap() {
    let mut world = running(2, 2);
    world.availability(1, Availability::Drain);
    world.settle();
    let draining = |world: &World| world.state.tasks().filter(|t| t.draining.is_some()).count();
    assert_eq!(world.members().len(), 3);
    assert_eq!(
        draining(&world),
        0,
        "the old task serves until the new one does"
    );
    world.run_all();
    world.settle();
    assert_eq!(draining(&world), 1);
    stop_all(&mut world);
    assert_eq!(world.spread(), [0, 2]);
}

#[test]
fn tasks_of_a_removed_node_are_replaced_at_once() {
    let mut world = running(2, 2);
    world.ok(Command::RemoveNode { id: node_id(1) });
    let cause = "its node was removed from the cluster";
    let is_lost = |task: &Task| task.status.message == cause;
    assert!(world.state.tasks().any(is_lost));
    world.settle();
    assert_eq!(world.spread(), [2]);
    assert!(
        world
            .members()
            .iter()
            .all(|task| task.restart.failures == 0)
    );
}

#[test]
fn a_task_that_had_to_stop_on_a_lost_node_says_why_it_ended() {
    let mut world = World::new(1);
    world.create(1, spec("ng", 1));
    world.settle();
    let id = world.members().remove(0).id;
    world.scale(1, 0);
    world.settle();
    world.node_is(1, NodeState::Down);
    let decisions = reconcile(&world.state, world.now, 1);
    world.propose(decisions);
    let task = world.state.task(&id).unwrap();
    let cause = "its node was down when the task had to stop";
    assert_eq!(task.status.message, cause);
}

#[test]
fn an_update_gives_up_a_replacement_that_does_not_run_yet() {
    for runs in [false, true] {
        let mut world = running(2, 1);
        let lost = world.members().remove(0);
        world.node_is(number_of(&world, lost.node.as_ref()), NodeState::Down);
        world.settle();
        let is_other = |task: &Task| task.id != lost.id;
        let replacement = world.members().into_iter().find(is_other).unwrap();
        if runs {
            world.run_all();
        }
        world.update(1, |spec| spec.task.force_update += 1);
        world.settle();
        let replacement = world.state.task(&replacement.id).unwrap();
        assert_eq!(replacement.desired == TaskState::Running, runs);
        let service = world.state.service(&service_id(1)).unwrap();
        let is_new = |task: &Task| task.spec_version == service.spec_version;
        assert!(world.members().iter().any(is_new));
    }
}

/// A service with one task, whose data every node reaches.
fn with_shared_data(nodes: u8) -> World {
    let mut db = spec("db", 1);
    let mut data = volume("data");
    data.options.volume.driver.name = "nfs".to_owned();
    db.task.containers[0].mounts = vec![data];
    db.ports = vec![ingress(5432, 5432)];
    let mut world = World::new(nodes);
    world.create(1, db);
    world.settle();
    world.run_all();
    world
}

#[test]
fn data_that_all_nodes_reach_has_one_writer_at_a_time() {
    let mut world = with_shared_data(2);
    let old = world.members().remove(0);
    world.availability(number_of(&world, old.node.as_ref()), Availability::Drain);
    world.settle();
    let is_other = |task: &Task| task.id != old.id;
    let new = world.members().into_iter().find(is_other).unwrap();
    let desired = |world: &World, id| world.state.task(id).unwrap().desired;
    // The old task serves until the image is on the other node.
    assert!(world.state.task(&old.id).unwrap().is_member());
    assert_eq!(desired(&world, &new.id), TaskState::Ready);
    world.report(&new.id, TaskState::Ready);
    world.settle();
    assert!(!world.state.task(&old.id).unwrap().is_member());
    assert_eq!(desired(&world, &new.id), TaskState::Ready);
    stop_all(&mut world);
    assert_eq!(desired(&world, &new.id), TaskState::Running);
}

#[test]
fn a_lost_node_delays_no_writer() {
    let mut world = with_shared_data(2);
    let old = world.members().remove(0);
    world.node_is(number_of(&world, old.node.as_ref()), NodeState::Down);
    world.settle();
    let is_other = |task: &Task| task.id != old.id;
    let new = world.members().into_iter().find(is_other).unwrap();
    // The node may still return and keep its task.
    assert_eq!(new.desired, TaskState::Ready);
    world.report(&new.id, TaskState::Ready);
    world.settle();
    let state = |task: &Task| world.state.task(&task.id).unwrap();
    assert_eq!(state(&old).status.state, TaskState::Orphaned);
    assert_eq!(state(&new).desired, TaskState::Running);
}

#[test]
fn a_task_stays_with_the_directory_that_it_writes_to() {
    let mut db = spec("db", 1);
    let mut data = volume("/srv/db");
    data.kind = MountKind::Bind;
    db.task.containers[0].mounts = vec![data];
    let mut world = World::new(5);
    world.create(1, db);
    world.settle();
    world.run_all();
    let first = world.members().remove(0).node;
    for _ in 0..3 {
        world.update(1, |spec| spec.task.force_update += 1);
        world.settle();
        let new = world
            .members()
            .into_iter()
            .find(|task| task.desired == TaskState::Ready);
        world.report(&new.unwrap().id, TaskState::Ready);
        stop_all(&mut world);
        world.run_all();
        world.settle();
        assert_eq!(world.members()[0].node, first);
    }
    world.node_is(number_of(&world, first.as_ref()), NodeState::Down);
    world.settle();
    assert!(world.members().iter().any(|task| task.node != first));
}

#[test]
fn a_node_that_returns_during_an_update_gets_no_second_writer() {
    let mut world = World::new(1);
    let mut db = spec("db", 2);
    db.task.containers[0].mounts = vec![volume("data-{{.Task.Slot}}")];
    world.create(1, db);
    world.settle();
    world.run_all();
    world.pass(Duration::from_secs(3600));
    // The update keeps the task of the other slot until this one has proved itself.
    world.report(&world.members()[0].id, TaskState::Failed);
    world.settle();
    world.run_all();
    world.update(1, |spec| spec.task.force_update += 1);
    for availability in [Availability::Drain, Availability::Active] {
        world.availability(1, availability);
        world.settle();
    }
    let mut writers = world.members();
    writers.retain(|task| task.desired == TaskState::Running);
    assert_eq!(writers.len(), 2, "{:#?}", world.lines());
    assert_ne!(writers[0].slot, writers[1].slot);
}
