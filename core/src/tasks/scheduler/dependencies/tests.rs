use super::*;
use crate::model::{ContainerStatus, NodeState, RestartCondition, ServiceMode, ServiceSpec};
use crate::testing::{World, node_id, service_id, spec};

/// `web` depends on `db`.
fn world(condition: Condition) -> World {
    let mut world = World::new(2);
    let mut db = spec("db", 1);
    if condition == Condition::Completed {
        db.task.restart.condition = Some(RestartCondition::None);
    }
    world.create(1, db);
    world.create(2, dependent(condition));
    world.settle();
    world
}

fn dependent(condition: Condition) -> ServiceSpec {
    ServiceSpec {
        depends_on: vec![Dependency {
            service: "db".to_owned(),
            condition,
        }],
        ..spec("web", 2)
    }
}

/// The tasks of `web`: their states, and why they are pending.
fn web(world: &World) -> Vec<(TaskState, Option<String>)> {
    let id = service_id(2);
    let tasks = world.state.tasks_of(&id);
    tasks
        .map(|task| (task.status.state, task.status.error.clone()))
        .collect()
}

fn finish(world: &mut World, service: u8, state: TaskState) {
    let service = service_id(service);
    let tasks = world.state.tasks_of(&service);
    let ids: Vec<_> = tasks.map(|task| task.id.clone()).collect();
    for id in ids {
        world.report(&id, state);
    }
    world.settle();
}

#[test]
fn first_tasks_wait_for_the_condition_and_say_so() {
    for (condition, state, text) in [
        (Condition::Started, TaskState::Running, "start"),
        (Condition::Healthy, TaskState::Running, "be healthy"),
        (Condition::Completed, TaskState::Complete, "complete"),
    ] {
        let mut world = world(condition);
        let reason = Some(format!("service db must {text} first"));
        let waits = (TaskState::Pending, reason);
        assert_eq!(web(&world), [waits.clone(), waits]);
        finish(&mut world, 1, state);
        let placed = (TaskState::Assigned, None);
        assert_eq!(web(&world), [placed.clone(), placed]);
    }
}

#[test]
fn a_failed_dependency_is_named() {
    let mut world = world(Condition::Completed);
    finish(&mut world, 1, TaskState::Failed);
    let reason = "service db must complete first, but task db.1 failed".to_owned();
    assert_eq!(web(&world)[0], (TaskState::Pending, Some(reason)));
}

#[test]
fn replacements_do_not_wait_but_updates_do() {
    let mut world = world(Condition::Healthy);
    world.run_all();
    world.settle();
    world.run_all();
    finish(&mut world, 1, TaskState::Failed);
    let running = |world: &World, image: &str| {
        let service = service_id(2);
        let tasks = world.state.tasks_of(&service);
        let tasks = tasks.filter(|task| task.status.state == TaskState::Running);
        tasks
            .filter(|task| task.spec.containers[0].image == image)
            .count()
    };
    let image = |world: &World| {
        let service = world.state.service(&service_id(2)).unwrap();
        service.spec.task.containers[0].image.clone()
    };
    let old = image(&world);
    world.update(2, |spec| spec.task.containers[0].image = "v2".to_owned());
    world.settle();
    assert_eq!((running(&world, &old), running(&world, "v2")), (2, 0));
    assert!(world.state.service(&service_id(2)).unwrap().waiting);

    // A lost node's tasks are replaced although the database is still down.
    world.node_is(1, NodeState::Down);
    world.settle();
    world.run_all();
    let service = service_id(2);
    let tasks = world.state.tasks_of(&service);
    let tasks = tasks.filter(|task| task.status.state == TaskState::Running);
    let there = tasks.filter(|task| task.node == Some(node_id(2))).count();
    assert_eq!(there, 2, "{:?}", web(&world));
}

#[test]
fn a_rollback_and_a_changed_number_of_tasks_do_not_wait() {
    let mut world = world(Condition::Healthy);
    world.run_all();
    world.settle();
    world.run_all();
    world.scale(2, 3);
    assert!(!world.state.service(&service_id(2)).unwrap().waiting);
}

#[test]
fn a_task_has_started_once_it_has_a_container() {
    let mut world = world(Condition::Started);
    finish(&mut world, 1, TaskState::Starting);
    assert_eq!(web(&world)[0].0, TaskState::Pending);
    let task = world.state.tasks_of(&service_id(1)).next().unwrap();
    let (id, by, mut status) = (task.id.clone(), task.node.clone(), task.status.clone());
    status.container = Some(ContainerStatus::default());
    let status = Box::new(status);
    world.ok(Command::ReportTask { id, by, status });
    world.settle();
    assert_eq!(web(&world)[0].0, TaskState::Assigned);
}

#[test]
fn each_run_of_a_job_waits() {
    let mut world = World::new(1);
    world.create(1, spec("db", 1));
    world.create(
        2,
        ServiceSpec {
            mode: ServiceMode::ReplicatedJob {
                total_completions: 1,
                max_concurrent: 1,
            },
            ..dependent(Condition::Healthy)
        },
    );
    world.settle();
    world.run_all();
    world.settle();
    finish(&mut world, 2, TaskState::Complete);
    finish(&mut world, 1, TaskState::Failed);
    world.update(2, |spec| spec.task.force_update += 1);
    world.settle();
    let reason = Some("service db must be healthy first".to_owned());
    assert!(web(&world).contains(&(TaskState::Pending, reason)));
}

#[test]
fn an_earlier_run_of_a_job_has_not_failed() {
    let mut world = World::new(1);
    let mode = ServiceMode::ReplicatedJob {
        total_completions: 1,
        max_concurrent: 1,
    };
    let mut db = ServiceSpec {
        mode,
        ..spec("db", 1)
    };
    db.task.restart.condition = Some(RestartCondition::None);
    world.create(1, db);
    world.settle();
    finish(&mut world, 1, TaskState::Complete);
    let condition = Condition::Completed;
    let dependency = dependent(condition).depends_on.remove(0);
    assert_eq!(check(&world.state, &dependency), Ok(()));
    world.update(1, |spec| spec.task.force_update += 1);
    let expected = "service db must complete first".to_owned();
    assert_eq!(check(&world.state, &dependency), Err(expected));
}
