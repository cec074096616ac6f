//! Global services, and jobs.

use super::*;

#[test]
fn a_global_service_without_a_node_says_why() {
    let mut world = World::new(2);
    let mut all = spec("all", 1);
    all.mode = ServiceMode::Global {};
    world.create(1, all);
    let reason = |world: &World| {
        let service = world.state.service(&service_id(1)).unwrap();
        nowhere(&world.state, service)
    };
    assert_eq!(reason(&world), None);
    world.update(1, |spec| {
        spec.task.placement.constraints = vec!["node.labels.zone==x".parse().unwrap()];
    });
    let expected = "no suitable node (scheduling constraints not satisfied on 2 nodes)";
    assert_eq!(reason(&world).as_deref(), Some(expected));
    world.update(1, |spec| {
        spec.task.containers[0].image = "/bin/sh".to_owned()
    });
    let expected = "no suitable node (Docker needs an image, not a path on 2 nodes)";
    assert_eq!(reason(&world).as_deref(), Some(expected));
    world.availability(1, Availability::Pause);
    world.node_is(2, NodeState::Unknown);
    let expected = "no suitable node (2 nodes not available for new tasks)";
    assert_eq!(reason(&world).as_deref(), Some(expected));
}

/// A service with one running task on each node.
fn global(nodes: u8, mode: ServiceMode) -> World {
    let mut world = World::new(nodes);
    world.create(
        1,
        ServiceSpec {
            mode,
            ..spec("all", 1)
        },
    );
    world.settle();
    world.run_all();
    world
}

#[test]
fn a_node_that_is_active_again_keeps_its_slot() {
    let mut world = global(2, ServiceMode::Global {});
    let before = world.state.tasks_on(&node_id(1)).next().unwrap().slot;
    world.availability(1, Availability::Drain);
    world.settle();
    world.availability(1, Availability::Active);
    world.settle();
    let slots: Vec<u32> = world.state.tasks_on(&node_id(1)).map(|t| t.slot).collect();
    assert_eq!(slots, [before; 2]);
}

#[test]
fn a_node_has_one_task_of_a_global_service() {
    let mut world = global(2, ServiceMode::Global {});
    let task = world.members().remove(0);
    world.ok(Command::CreateTask {
        task: Box::new(NewTask {
            slot: 3,
            replaces: Vec::new(),
            ..successor(&world, &task)
        }),
    });
    stop_all(&mut world);
    assert_eq!(world.spread(), [1, 1]);
}

#[test]
fn a_global_job_forgets_what_a_removed_node_has_completed() {
    let mut world = global(2, ServiceMode::GlobalJob {});
    for task in world.members() {
        world.report(&task.id, TaskState::Complete);
    }
    world.availability(1, Availability::Drain);
    world.settle();
    assert_eq!(world.state.tasks().count(), 2);
    world.ok(Command::RemoveNode { id: node_id(1) });
    world.settle();
    assert_eq!(world.state.tasks().count(), 1);
}

/// A prepared task in the slot of another one, as a decision that is out of date could create it.
fn successor(world: &World, task: &Task) -> NewTask {
    NewTask {
        id: TaskId::from_random(1000),
        service: task.service.clone(),
        spec_version: world.state.service(&task.service).unwrap().spec_version,
        slot: task.slot,
        home: task.home.clone(),
        replaces: vec![task.id.clone()],
        desired: TaskState::Ready,
        message: String::new(),
        restart: RestartHistory::default(),
    }
}

/// A job with one running task.
fn job(nodes: u8) -> World {
    let mut world = World::new(nodes);
    let mut job = spec("migrate", 1);
    job.mode = ServiceMode::ReplicatedJob {
        total_completions: 1,
        max_concurrent: 1,
    };
    world.create(1, job);
    world.settle();
    world.run_all();
    world
}

#[test]
fn two_tasks_of_a_job_never_run_in_one_slot() {
    let mut world = job(1);
    let first = world.members().remove(0);
    world.update(1, |spec| spec.task.force_update += 1);
    world.ok(Command::CreateTask {
        task: Box::new(successor(&world, &first)),
    });
    for _ in 0..2 {
        world.settle();
        assert!(world.state.task(&first.id).unwrap().is_live());
        let next = world.members().remove(0);
        assert_eq!(next.desired, TaskState::Ready);
        world.report(&next.id, TaskState::Failed);
    }
    world.report(&first.id, TaskState::Shutdown);
    world.settle();
    world.now = world.members()[0].restart.not_before;
    world.settle();
    assert_eq!(world.members()[0].desired, TaskState::Running);
}

#[test]
fn a_job_on_a_drained_node_is_replaced_and_its_failures_still_count() {
    let mut world = job(2);
    let first = world.members().remove(0);
    world.report(&first.id, TaskState::Failed);
    world.settle();
    let second = world.members().remove(0);
    world.pass(Duration::from_secs(1));
    let number = number_of(&world, second.node.as_ref());
    world.availability(number, Availability::Drain);
    stop_all(&mut world);
    let third = world.members().remove(0);
    assert_ne!(third.id, second.id);
    assert_eq!(third.restart.failures, 1);
}

#[test]
fn a_job_that_fails_again_waits_for_its_back_off() {
    let mut world = job(1);
    for _ in 0..2 {
        world.run_all();
        let id = world.members()[0].id.clone();
        world.report(&id, TaskState::Failed);
        world.settle();
    }
    let next = world.members().remove(0);
    assert!(next.restart.not_before > world.now);
    assert_eq!(next.desired, TaskState::Ready);
    world.now = next.restart.not_before;
    world.settle();
    assert_eq!(world.members()[0].desired, TaskState::Running);
}

#[test]
fn a_completed_task_of_a_job_ends_the_others_of_its_slot() {
    let mut world = job(1);
    let first = world.members().remove(0);
    world.ok(Command::CreateTask {
        task: Box::new(successor(&world, &first)),
    });
    world.report(&first.id, TaskState::Complete);
    world.settle();
    assert_eq!(world.members(), []);
    assert!(world.state.task(&first.id).unwrap().is_member());
}

/// A job with two slots, of which one may run at a time.
fn one_at_a_time(condition: RestartCondition) -> World {
    let mut world = World::new(1);
    let mut job = spec("migrate", 1);
    job.mode = ServiceMode::ReplicatedJob {
        total_completions: 2,
        max_concurrent: 1,
    };
    job.task.restart.condition = Some(condition);
    world.create(1, job);
    world.settle();
    world.run_all();
    world
}

#[test]
fn a_slot_that_was_given_up_makes_room_for_the_next_one() {
    let mut world = one_at_a_time(RestartCondition::None);
    let first = world.members().remove(0);
    assert_eq!((world.members().len(), first.slot), (1, 1));
    world.report(&first.id, TaskState::Failed);
    world.settle();
    let next = world.members().remove(0);
    assert_eq!((next.slot, next.desired), (2, TaskState::Running));
}

#[test]
fn a_node_that_was_paused_during_an_update_catches_up() {
    let mut world = global(2, ServiceMode::Global {});
    world.availability(1, Availability::Pause);
    world.update(1, |spec| spec.task.force_update += 1);
    for _ in 0..5 {
        world.settle();
        for task in world.members() {
            if task.status.state < TaskState::Ready {
                world.report(&task.id, TaskState::Ready);
            }
        }
        stop_all(&mut world);
        world.run_all();
        world.pass(Duration::from_secs(10));
    }
    let tasks = |world: &World| world.state.tasks_on(&node_id(1)).count();
    assert_eq!(tasks(&world), 1);
    world.availability(1, Availability::Active);
    world.settle();
    assert_eq!(tasks(&world), 2);
}

#[test]
fn a_drained_node_keeps_only_what_its_job_has_completed() {
    let mut world = global(2, ServiceMode::GlobalJob {});
    let members = world.members();
    world.report(&members[0].id, TaskState::Complete);
    world.report(&members[1].id, TaskState::Failed);
    for number in 1..=2 {
        world.availability(number, Availability::Drain);
    }
    world.settle();
    let kept: Vec<TaskId> = world.state.tasks().map(|task| task.id.clone()).collect();
    assert_eq!(kept, [members[0].id.clone()]);
}

#[test]
fn another_run_of_a_job_says_why_the_first_one_ends() {
    let mut world = job(1);
    world.update(1, |spec| spec.task.force_update += 1);
    let decisions = reconcile(&world.state, world.now, 1);
    assert_eq!(decisions[0].reason.as_ref().unwrap().text, OUTDATED);
}

#[test]
fn work_that_was_completed_while_its_node_was_drained_is_not_repeated() {
    let mut world = job(2);
    let first = world.members().remove(0);
    world.availability(number_of(&world, first.node.as_ref()), Availability::Drain);
    world.settle();
    assert_eq!(world.members(), []);
    world.report(&first.id, TaskState::Complete);
    world.settle();
    assert_eq!(world.members(), []);
}

#[test]
fn a_failed_task_of_a_job_keeps_its_turn() {
    let mut world = one_at_a_time(RestartCondition::OnFailure);
    let first = world.members().remove(0);
    world.report(&first.id, TaskState::Failed);
    world.settle();
    let slots: Vec<u32> = world.members().iter().map(|task| task.slot).collect();
    assert_eq!(slots, [1]);
}
