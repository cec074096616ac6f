use super::*;
use crate::command::Command;
use crate::model::{
    Condition, Dependency, ModeKind, Notice, OperationId, OperationPhase, RestartCondition,
    ServiceSpec, TaskId, TaskState,
};
use crate::operations::tests::{with_volumes, world};
use crate::operations::{plan_backup, plan_move};
use crate::testing::{World, node_id, service_id, spec};

fn once(name: &str, mode: ModeKind) -> ServiceSpec {
    let mut spec = with_volumes(name, &["data"]);
    spec.mode = mode.initial();
    spec.task.restart.condition = Some(RestartCondition::None);
    spec.normalize();
    spec
}

fn tasks(world: &World, service: u8) -> Vec<Task> {
    world
        .state
        .tasks_of(&service_id(service))
        .cloned()
        .collect()
}

/// A backup that waits for service 2, with the task of that service.
fn waiting(mode: ModeKind) -> (World, Operation, TaskId) {
    let mut world = world(|_| {});
    world.create(2, once("work", mode));
    let mut web = spec("web", 0);
    web.depends_on = vec![Dependency {
        service: "work".to_owned(),
        condition: Condition::Completed,
    }];
    world.create(9, web);
    world.settle();
    world.run_all();
    let plan = plan_backup(&world.state, "data").unwrap();
    let operation = plan.operation(OperationId::from_random(1), Operation::MAX_STOP);
    world.ok(Command::BeginOperation(Box::new(operation.clone())));
    world.ok(Command::StepOperation(
        bar_work(&world.state, &operation).unwrap(),
    ));
    let task = tasks(&world, 2).remove(0).id;
    (world, operation, task)
}

fn take(world: &mut World, operation: &Operation, action: OperationAction) {
    world.ok(Command::StepOperation(operation.step(action)));
    world.settle();
}

fn awaited(world: &World, operation: &Operation) -> Option<(String, u64)> {
    let work = awaited_work(&world.state, operation, world.now, MAX_WAIT)?;
    Some((work.tasks, work.until.since(world.now).as_secs()))
}

#[test]
fn servers_run_during_the_wait_and_no_further_work_begins() {
    let (mut world, operation, task) = waiting(ModeKind::ReplicatedJob);
    world.create(3, once("next", ModeKind::ReplicatedJob));
    world.scale(1, 2);
    world.settle();
    assert!(
        tasks(&world, 1)
            .iter()
            .all(|it| it.is_member() && it.node.is_some())
    );
    let next = tasks(&world, 3).remove(0);
    assert_eq!(
        next.status.error.unwrap(),
        "waits for the backup of volume data"
    );
    world.refusal(Command::AssignTask {
        id: next.id,
        expected: next.version,
        node: node_id(1),
    });
    assert_eq!(
        awaited(&world, &operation),
        Some(("work.1".to_owned(), 1800))
    );
    world.report(&task, TaskState::Complete);
    assert_eq!(awaited(&world, &operation), None);
    take(&mut world, &operation, OperationAction::Abort);
    assert_eq!(tasks(&world, 3)[0].node, Some(node_id(1)));
}

#[test]
fn work_that_must_stop_fails_with_the_reason_and_is_not_repeated() {
    let reason = "stopped before its end, because the backup of volume data could wait no longer";
    for mode in [ModeKind::ReplicatedJob, ModeKind::Replicated] {
        for (reported, expected) in [
            (TaskState::Shutdown, (TaskState::Failed, Some(reason))),
            (TaskState::Complete, (TaskState::Complete, None)),
        ] {
            let (mut world, operation, task) = waiting(mode);
            let server = tasks(&world, 1).remove(0).id;
            take(&mut world, &operation, OperationAction::Hold);
            let sent = crate::assignment::for_node(&world.state, world.state.task(&task));
            assert_eq!(sent[0].desired, TaskState::Shutdown);
            world.report(&server, TaskState::Shutdown);
            world.settle();
            let phase = world.state.operation(&operation.id).unwrap().phase;
            assert_eq!(phase, OperationPhase::Stopping);
            world.report(&task, reported);
            world.settle();
            take(&mut world, &operation, OperationAction::Succeed);
            let [only] = &tasks(&world, 2)[..] else {
                panic!("{:?}", world.lines())
            };
            assert_eq!((only.status.state, only.status.error.as_deref()), expected);
        }
    }
}

#[test]
fn a_terminating_host_keeps_its_work_for_a_short_time() {
    for (left, expected) in [(None, 120), (Some(120), 30), (Some(60), 0)] {
        let (mut world, operation, _) = waiting(ModeKind::ReplicatedJob);
        let notice = Notice {
            deadline: left.map(|it| world.now.after(Duration::from_secs(it))),
            ..Notice::new(NoticeKind::Termination, "")
        };
        let node = world.state.node(&node_id(1)).unwrap();
        world.ok(crate::notices::announced(&world.state, node, Some(notice)).unwrap());
        world.settle();
        assert_eq!(awaited(&world, &operation).unwrap().1, expected);
    }
}

#[test]
fn a_volume_follows_a_new_constraint_that_no_task_has_reached() {
    let pin = |spec: &mut ServiceSpec, host: &str| {
        spec.task.placement.constraints = vec![format!("node.hostname=={host}").parse().unwrap()];
    };
    for replicas in 1..=4 {
        let mut world = world(|db| pin(db, "n1"));
        world.scale(1, replicas);
        world.settle();
        world.run_all();
        world.update(1, |db| pin(db, "n2"));
        for _ in 0..2 {
            let to = |node| {
                plan_move(
                    &world.state,
                    "data",
                    world.state.node(&node_id(node)).unwrap(),
                )
            };
            assert_eq!((to(2).is_ok(), to(3).is_ok()), (true, false));
            world.settle();
        }
        let plan = plan_move(&world.state, "data", world.state.node(&node_id(2)).unwrap());
        let operation = plan
            .unwrap()
            .unwrap()
            .operation(OperationId::from_random(1), Operation::MAX_STOP);
        world.ok(Command::BeginOperation(Box::new(operation.clone())));
        world.pass(MAX_WAIT);
        take(&mut world, &operation, OperationAction::Renew);
        let db = world.state.service(&service_id(1)).unwrap();
        assert!(db.is_updating(), "the update waits for a slow move");
    }
}
