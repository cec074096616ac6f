//! Updates that meet failures and pauses.

use super::*;

#[test]
fn an_update_is_complete_when_its_task_has_done_its_work() {
    let mut ng = spec("ng", 1);
    ng.task.restart.condition = Some(RestartCondition::OnFailure);
    ng.update.order = Some(UpdateOrder::StartFirst);
    let mut world = begin(1, ng);
    world.run_all();
    world.settle();
    let new = world.members().remove(0);
    world.report(&new.id, TaskState::Complete);
    world.pass(Duration::from_secs(5));
    stop_all(&mut world);
    let service = world.state.service(&service_id(1)).unwrap();
    let status = service.update_status.as_ref().unwrap();
    assert_eq!(status.state, UpdateState::Completed, "{:?}", world.lines());
}

/// A service runs on so many nodes, and an update of it begins.
fn begin(nodes: u8, spec: ServiceSpec) -> World {
    let mut world = World::new(nodes);
    world.create(1, spec);
    world.settle();
    world.run_all();
    world.update(1, |spec| spec.task.force_update += 1);
    world.settle();
    world
}

/// The service `ng` has one task. The update continues after failures.
fn updating(edit: impl FnOnce(&mut ServiceSpec)) -> World {
    let mut ng = spec("ng", 1);
    ng.update.failure_action = Some(FailureAction::Continue);
    edit(&mut ng);
    begin(1, ng)
}

fn pause_update(world: &mut World) {
    world.ok(Command::SetUpdateStatus {
        id: service_id(1),
        expected: world.state.service(&service_id(1)).unwrap().version,
        state: UpdateState::Paused,
        message: String::new(),
    });
}

/// The member whose task does not run yet.
fn starting(world: &World) -> Task {
    let mut members = world.members().into_iter();
    let new = members.find(|task| task.status.state != TaskState::Running);
    new.unwrap()
}

#[test]
fn a_new_task_that_the_policy_does_not_restart_is_not_tried_again() {
    let mut world = updating(|spec| {
        spec.update.order = Some(UpdateOrder::StartFirst);
        spec.task.restart.condition = Some(RestartCondition::None);
    });
    world.report(&starting(&world).id, TaskState::Failed);
    world.settle();
    let expected = ["ng.1 n1 running/failed", "ng.1 n1 running/running"];
    assert_eq!(world.lines(), expected);
}

#[test]
fn a_paused_update_keeps_a_new_task_that_has_proved_itself() {
    let mut world = updating(|spec| spec.update.order = Some(UpdateOrder::StartFirst));
    let new = starting(&world);
    world.report(&new.id, TaskState::Running);
    world.pass(Duration::from_secs(5));
    pause_update(&mut world);
    stop_all(&mut world);
    let members = world.members();
    assert_eq!(members.len(), 1);
    assert_eq!(members[0].id, new.id);
}

#[test]
fn a_paused_update_keeps_the_old_task_until_the_new_one_serves() {
    let mut world = updating(|spec| spec.update.order = Some(UpdateOrder::StartFirst));
    pause_update(&mut world);
    stop_all(&mut world);
    let members = world.members();
    assert_eq!(members.len(), 1);
    assert_eq!(members[0].status.state, TaskState::Running);
}

#[test]
fn a_new_task_that_failed_once_still_replaces_the_old_one() {
    let mut world = updating(|_| {});
    let mut members = world.members().into_iter();
    let old = members.find(|task| task.status.state == TaskState::Running);
    let old = old.unwrap();
    world.report(&starting(&world).id, TaskState::Failed);
    world.settle();
    world.report(&starting(&world).id, TaskState::Ready);
    world.settle();
    let old = world.state.task(&old.id).unwrap();
    assert_eq!(old.desired, TaskState::Shutdown);
}

#[test]
fn the_successor_of_a_failed_new_task_waits_for_the_old_one_as_well() {
    let mut world = updating(|_| {});
    let old = world
        .members()
        .into_iter()
        .find(|t| t.status.state == TaskState::Running);
    let old = old.unwrap();
    world.report(&starting(&world).id, TaskState::Ready);
    world.settle();
    world.report(&starting(&world).id, TaskState::Failed);
    world.settle();
    assert!(world.state.task(&old.id).unwrap().is_live());
    assert_eq!(starting(&world).desired, TaskState::Ready);
    world.report(&old.id, TaskState::Shutdown);
    world.settle();
    assert_eq!(starting(&world).desired, TaskState::Running);
}

#[test]
fn during_a_paused_update_an_old_task_starts_after_its_back_off() {
    let mut world = World::new(1);
    world.create(1, spec("ng", 1));
    for _ in 0..2 {
        world.settle();
        let task = world.members().remove(0);
        world.report(&task.id, TaskState::Failed);
    }
    world.settle();
    world.update(1, |spec| spec.task.force_update += 1);
    pause_update(&mut world);
    let waiting = world.members().remove(0);
    world.now = waiting.restart.not_before;
    world.settle();
    let now = world.state.task(&waiting.id).unwrap();
    assert_eq!(now.desired, TaskState::Running);
}

/// The update has these bounds, in percent.
fn updating_within(replicas: u32, (min, max): (u32, u32)) -> World {
    let mut ng = spec("ng", replicas);
    ng.update.min_healthy_percent = Some(min);
    ng.update.max_percent = Some(max);
    ng.update.failure_action = Some(FailureAction::Continue);
    begin(1, ng)
}

#[test]
fn an_update_starts_no_more_tasks_than_its_bounds_allow() {
    let expected = [
        "ng.1 n1 ready/assigned",
        "ng.1 n1 running/running",
        "ng.2 n1 running/running",
    ];
    assert_eq!(updating_within(2, (50, 100)).lines(), expected);
    let expected = ["ng.1 n1 running/assigned", "ng.1 n1 running/running"];
    assert_eq!(updating_within(1, (100, 200)).lines(), expected);
}

#[test]
fn an_update_with_bounds_waits_for_the_back_off_of_a_new_task() {
    let mut world = updating_within(1, (100, 200));
    for _ in 0..2 {
        world.report(&starting(&world).id, TaskState::Failed);
        world.settle();
    }
    let next = starting(&world);
    assert!(next.restart.not_before > world.now);
    assert_eq!(next.desired, TaskState::Ready);
    world.now = next.restart.not_before;
    world.settle();
    assert_eq!(starting(&world).desired, TaskState::Running);
}

#[test]
fn an_update_stops_no_more_tasks_than_its_bounds_allow() {
    let stopped = |replicas, bounds, state| {
        let mut world = updating_within(replicas, bounds);
        for task in world.members() {
            if task.status.state < state {
                world.report(&task.id, state);
            }
        }
        world.settle();
        let mut tasks = world.state.tasks();
        tasks
            .by_ref()
            .filter(|task| task.desired > TaskState::Running)
            .count()
    };
    // Two of three tasks must stay healthy.
    assert_eq!(stopped(3, (60, 100), TaskState::Ready), 1);
    // The new tasks have started, but are not healthy yet.
    assert_eq!(stopped(2, (50, 200), TaskState::Starting), 0);
}

#[test]
fn an_update_adds_no_more_tasks_at_once_than_its_bounds_allow() {
    let world = updating_within(4, (50, 125));
    let members = world.members().into_iter();
    let started = members.filter(|task| task.desired == TaskState::Running);
    assert_eq!(started.count(), 5);
}

fn update_state(world: &World) -> UpdateState {
    let service = world.state.service(&service_id(1)).unwrap();
    service.update_status.as_ref().unwrap().state
}

#[test]
fn an_update_fails_if_its_task_does_not_run_in_time() {
    let mut world = updating(|spec| {
        spec.update.failure_action = Some(FailureAction::Pause);
        spec.update.progress_deadline = Some(Duration::from_secs(60));
        spec.update.delay = Some(Duration::from_secs(3));
    });
    // This is no progress.
    world.pass(Duration::from_secs(10));
    world.report(&starting(&world).id, TaskState::Ready);
    stop_all(&mut world);
    let deadline = crate::next_deadline(&world.state, world.now).unwrap();
    // The delay, and the time for which the task is watched, come on top.
    assert_eq!(deadline.since(world.now), Duration::from_secs(58));
    world.pass(Duration::from_secs(57));
    world.settle();
    assert_eq!(update_state(&world), UpdateState::Updating);
    world.pass(Duration::from_secs(2));
    world.settle();
    assert_eq!(update_state(&world), UpdateState::Paused);
}

#[test]
fn tasks_on_an_unreachable_node_do_not_count_as_healthy() {
    let mut world = World::new(3);
    let mut ng = spec("ng", 6);
    ng.update.min_healthy_percent = Some(50);
    ng.update.max_percent = Some(100);
    world.create(1, ng);
    world.settle();
    world.run_all();
    world.node_is(3, NodeState::Unknown);
    world.update(1, |spec| spec.task.force_update += 1);
    world.settle();
    for task in world.members() {
        if task.status.state < TaskState::Ready {
            world.report(&task.id, TaskState::Ready);
        }
    }
    world.settle();
    // Four tasks are healthy, and three must be.
    let stopped = world.state.tasks().filter(|task| {
        let is_healthy = task.node != Some(node_id(3));
        task.desired > TaskState::Running && is_healthy
    });
    assert_eq!(stopped.count(), 1);
}

/// Whether an update that starts new tasks first must stop the old task first all the same.
fn is_stopped_first(nodes: u8, edit: impl FnOnce(&mut ServiceSpec)) -> bool {
    let mut ng = spec("ng", 1);
    ng.update.order = Some(UpdateOrder::StartFirst);
    edit(&mut ng);
    let world = begin(nodes, ng);
    let mut tasks = world.state.tasks();
    tasks.any(|task| task.desired > TaskState::Running)
}

#[test]
fn a_task_is_stopped_first_only_if_no_node_can_run_both() {
    let port = |spec: &mut ServiceSpec| {
        spec.ports = vec![PortSpec {
            mode: PortMode::Host,
            ..ingress(80, 80)
        }];
    };
    let alone = |spec: &mut ServiceSpec| spec.task.placement.max_replicas = 1;
    assert!(is_stopped_first(1, port));
    assert!(is_stopped_first(1, alone));
    assert!(!is_stopped_first(2, port));
    assert!(!is_stopped_first(2, alone));
    // There may be more room later.
    let large = |spec: &mut ServiceSpec| {
        spec.task.resources.reservations.nano_cpus = 3_000_000_000;
    };
    assert!(!is_stopped_first(1, large));
}

#[test]
fn a_task_says_why_it_was_created() {
    let mut world = running(1, 1);
    world.update(1, |spec| spec.task.force_update += 1);
    let decisions = reconcile(&world.state, world.now, 1);
    world.propose(decisions);
    let message = starting(&world).status.message;
    assert_eq!(message, "created by an update");
}

/// The slots with a task of the current version.
fn renewed(world: &World) -> Vec<u32> {
    let service = world.state.service(&service_id(1)).unwrap();
    let members = world.members().into_iter();
    let new = members.filter(|task| task.spec_version == service.spec_version);
    let mut slots: Vec<u32> = new.map(|task| task.slot).collect();
    slots.sort_unstable();
    slots
}

fn stopping(world: &World) -> usize {
    let stops = |task: &&Task| task.draining.is_some() || task.desired > TaskState::Running;
    world
        .state
        .tasks()
        .filter(stops)
        .filter(|task| task.is_live())
        .count()
}

#[test]
fn a_free_seat_goes_to_the_next_slot() {
    let mut world = World::new(1);
    let mut ng = spec("ng", 4);
    ng.update.order = Some(UpdateOrder::StartFirst);
    ng.update.parallelism = Some(2);
    world.create(1, ng);
    world.settle();
    world.run_all();
    world.update(1, |spec| spec.task.force_update += 1);
    world.settle();
    assert_eq!(renewed(&world), [1, 2]);
    world.report(&starting(&world).id, TaskState::Running);
    world.settle();
    assert_eq!(renewed(&world), [1, 2], "the version must prove itself");
    world.pass(Duration::from_secs(5));
    world.settle();
    assert_eq!(renewed(&world), [1, 2, 3]);
}

#[test]
#[should_panic(expected = "is stopped while 1 of 2 slots fail")]
fn stopping_a_healthy_task_while_another_slot_fails_breaks_an_invariant() {
    let mut world = running(1, 2);
    let tasks = world.members();
    world.pass(Duration::from_secs(5));
    world.report(&tasks[0].id, TaskState::Failed);
    world.update(1, |spec| spec.task.force_update += 1);
    world.settle();
    world.run_all();
    let next = reconcile(&world.state, world.now.after(Duration::from_secs(5)), 1);
    world.propose(next);
    let (id, desired) = (tasks[1].id.clone(), TaskState::Shutdown);
    world.ok(Command::SetDesired { id, desired });
}

#[test]
fn restarts_keep_the_old_version_once_every_manager_accepts_that() {
    for (schema, expected) in [(1, 1), (2, 0)] {
        let mut world = running(1, 1);
        std::sync::Arc::make_mut(world.state.cluster.as_mut().unwrap()).schema = schema;
        world.update(1, |spec| spec.task.force_update += 1);
        pause_update(&mut world);
        world.report(&world.members()[0].id, TaskState::Failed);
        world.settle();
        assert_eq!(world.members()[0].spec.force_update, expected);
    }
}

#[test]
fn slots_that_do_not_serve_are_replaced_first() {
    let mut world = World::new(1);
    world.create(1, spec("ng", 3));
    world.settle();
    for task in world.members().iter().filter(|task| task.slot < 3) {
        world.report(&task.id, TaskState::Running);
    }
    world.update(1, |spec| spec.task.force_update += 1);
    world.settle();
    assert_eq!(renewed(&world), [3]);
}

#[test]
fn slots_that_do_not_listen_yet_are_replaced_first() {
    let mut world = running(1, 2);
    let first = world.members().into_iter().find(|task| task.slot == 1);
    let first = first.unwrap();
    let mut status = crate::testing::observed(&first, TaskState::Running);
    status.container.get_or_insert_default().listening = vec![80];
    world.ok(Command::ReportTask {
        id: first.id,
        by: first.node,
        status: Box::new(status),
    });
    world.update(1, |spec| spec.task.force_update += 1);
    world.settle();
    assert_eq!(renewed(&world), [2]);
}

#[test]
fn the_successor_of_an_ended_task_occupies_a_seat() {
    let mut world = running(1, 2);
    let ended = world.members().into_iter().find(|task| task.slot == 2);
    world.report(&ended.unwrap().id, TaskState::Failed);
    world.update(1, |spec| spec.task.force_update += 1);
    let decisions = reconcile(&world.state, world.now, 1);
    world.propose(decisions);
    assert_eq!(renewed(&world), [2]);
}

#[test]
fn an_update_is_complete_once_its_last_task_has_run_for_long_enough() {
    let mut world = updating(|_| {});
    world.report(&starting(&world).id, TaskState::Ready);
    stop_all(&mut world);
    world.run_all();
    world.pass(Duration::from_millis(4_999));
    world.settle();
    assert_eq!(update_state(&world), UpdateState::Updating);
    world.pass(Duration::from_millis(1));
    world.settle();
    assert_eq!(update_state(&world), UpdateState::Completed);
}

#[test]
fn tasks_that_must_be_stopped_first_are_replaced_one_after_the_other() {
    let mut world = World::new(2);
    let mut ng = spec("ng", 2);
    ng.ports = vec![PortSpec {
        mode: PortMode::Host,
        ..ingress(80, 80)
    }];
    ng.update.order = Some(UpdateOrder::StartFirst);
    ng.update.parallelism = Some(0);
    world.create(1, ng);
    world.settle();
    world.run_all();
    world.update(1, |spec| spec.task.force_update += 1);
    for _ in 0..2 {
        world.settle();
        assert_eq!(stopping(&world), 1);
        stop_all(&mut world);
        assert_eq!(stopping(&world), 0, "its successor does not run yet");
        world.run_all();
    }
    world.settle();
    assert_eq!((renewed(&world).len(), stopping(&world)), (2, 0));
}

#[test]
fn a_paused_update_of_a_global_service_stays_paused() {
    let mut world = World::new(2);
    world.create(
        1,
        ServiceSpec {
            mode: ServiceMode::Global {},
            ..spec("ng", 1)
        },
    );
    world.settle();
    world.run_all();
    world.update(1, |spec| spec.task.force_update += 1);
    pause_update(&mut world);
    world.settle();
    assert_eq!(renewed(&world), [0; 0]);
}

#[test]
fn an_old_task_continues_while_the_new_one_cannot_replace_it() {
    // The new task fits on no node, not even without the old one.
    let mut world = running(1, 1);
    world.update(1, |spec| {
        spec.task.placement.constraints = vec!["node.labels.zone==x".parse().unwrap()];
    });
    world.settle();
    assert_eq!(stopping(&world), 0);
    // Its image cannot be pulled yet.
    let mut world = updating(|_| {});
    let new = starting(&world);
    world.hinders(&new.id);
    world.settle();
    assert_eq!(stopping(&world), 0);
}

#[test]
fn an_old_task_is_not_stopped_first_once_another_node_can_run_the_new_one() {
    let mut world = World::new(2);
    world.availability(2, Availability::Pause);
    let mut ng = spec("ng", 1);
    ng.task.placement.max_replicas = 1;
    ng.update.order = Some(UpdateOrder::StartFirst);
    world.create(1, ng);
    world.settle();
    world.run_all();
    world.update(1, |spec| spec.task.force_update += 1);
    world.propose(reconcile(&world.state, world.now, 1));
    world.propose(crate::scheduler::schedule(&world.state, world.now, 1));
    assert!(starting(&world).status.error.is_some());
    world.availability(2, Availability::Active);
    world.settle();
    assert_eq!((stopping(&world), world.spread()), (0, vec![1, 1]));
}
