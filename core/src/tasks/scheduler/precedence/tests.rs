use std::time::Duration;

use crate::command::Command;
use crate::model::{
    Condition, Dependency, OneOffCommand, Operation, OperationAction as Action, OperationId,
    PortMode, ServiceMode, ServiceSpec, Task, TaskState,
};
use crate::operations::{Plan, plan_backup, plan_move};
use crate::testing::{World, ingress, node, node_id, service_id, spec, volume};

const DB: u8 = 1;
const RIVAL: u8 = 2;

/// What a task needs that a node has only once.
type Need = fn(&mut ServiceSpec);

const HOST_PORT: Need = |spec| {
    spec.ports = vec![ingress(80, 80)];
    spec.ports[0].mode = PortMode::Host;
};
const PROCESSORS: Need = |spec| {
    spec.task.resources.reservations.nano_cpus = node(1).description.resources.nano_cpus;
};

fn needing(name: &str, needs: &[Need]) -> ServiceSpec {
    let mut spec = spec(name, 1);
    for need in needs {
        need(&mut spec);
    }
    spec
}

/// One node, on which `db` runs with the volume `data`. The task of `rival` waits for its place.
fn contested(of_db: &[Need], of_rival: &[Need]) -> World {
    let (mut world, mut db) = (World::new(1), needing("db", of_db));
    db.task.containers[0].mounts = vec![volume("data")];
    world.create(DB, db);
    run(&mut world, 10);
    world.create(RIVAL, needing("rival", of_rival));
    run(&mut world, 10);
    world
}

fn each_contest() -> [World; 2] {
    [HOST_PORT, PROCESSORS].map(|need| contested(&[need], &[need]))
}

/// The leader decides, and the agents obey. Tasks with the image `broken` fail at once.
fn run(world: &mut World, seconds: u32) {
    for _ in 0..seconds {
        world.settle();
        world.run_all();
        let tasks = world.state.tasks().filter(|it| it.is_live());
        for task in Vec::from_iter(tasks.filter(|it| it.node.is_some()).cloned()) {
            if task.desired > TaskState::Running {
                world.report(&task.id, TaskState::Shutdown);
            } else if task.status.state == TaskState::Running && image(&task) == "broken" {
                world.report(&task.id, TaskState::Failed);
            } else if task.desired == TaskState::Ready && task.status.state < TaskState::Ready {
                world.report(&task.id, TaskState::Ready);
            }
        }
        world.pass(Duration::from_secs(1));
    }
}

fn image(task: &Task) -> &str {
    &task.spec.containers[0].image
}

fn release(world: &mut World, image: &str) {
    world.update(DB, |db| db.task.containers[0].image = image.to_owned());
}

fn running(world: &World) -> Vec<&Task> {
    let tasks = world.state.tasks();
    Vec::from_iter(tasks.filter(|task| task.status.state == TaskState::Running))
}

#[track_caller]
fn assert_runs(world: &World, expected: &[(&str, &str)]) {
    let tasks = running(world).into_iter();
    let mut found = Vec::from_iter(tasks.map(|task| (task.service_name.as_str(), image(task))));
    found.sort_unstable();
    assert_eq!(found, expected, "{:#?}", world.lines());
}

/// Why a task of a service waits for a node.
fn reason(world: &World, service: u8) -> String {
    let mut tasks = world.state.unplaced_tasks();
    let task = tasks.find(|task| task.service == service_id(service));
    task.unwrap().status.error.clone().unwrap()
}

fn hold(world: &mut World, plan: Plan) -> Operation {
    let operation = plan.operation(OperationId::from_random(1), Operation::MAX_STOP);
    world.ok(Command::BeginOperation(Box::new(operation.clone())));
    step(world, &operation, Action::Hold);
    operation
}

fn step(world: &mut World, operation: &Operation, action: Action) {
    let mut step = operation.step(action);
    step.identities.insert("data".to_owned(), "new".to_owned());
    world.ok(Command::StepOperation(step));
    run(world, 4);
}

#[test]
fn a_task_keeps_its_place_while_it_restarts() {
    for mut world in each_contest() {
        // The first restart is immediate, and the later ones wait.
        for _ in 0..3 {
            let id = running(&world)[0].id.clone();
            world.report(&id, TaskState::Failed);
            for _ in 0..30 {
                if running(&world).is_empty() {
                    run(&mut world, 1);
                }
            }
            assert_runs(&world, &[("db", "whoami")]);
        }
    }
}

#[test]
fn a_rival_with_data_of_its_own_does_not_get_the_place() {
    let (mut world, mut rival) = (World::new(1), needing("rival", &[HOST_PORT]));
    rival.task.containers[0].mounts = vec![volume("other")];
    world.create(RIVAL, rival);
    run(&mut world, 10);
    world.scale(RIVAL, 0);
    let mut db = needing("db", &[HOST_PORT]);
    db.task.containers[0].mounts = vec![volume("data")];
    world.create(DB, db);
    run(&mut world, 10);
    world.scale(RIVAL, 1);
    run(&mut world, 10);
    let id = running(&world)[0].id.clone();
    world.report(&id, TaskState::Failed);
    run(&mut world, 30);
    assert_runs(&world, &[("db", "whoami")]);
}

#[test]
fn the_repair_of_a_failed_update_gets_the_place_without_a_back_off() {
    for seconds in 3..20 {
        for mut world in each_contest() {
            world.update(DB, |db| {
                db.task.restart.delay = Some(Duration::from_secs(30));
                db.task.containers[0].image = "broken".to_owned();
            });
            run(&mut world, seconds);
            release(&mut world, "repaired");
            run(&mut world, 5);
            assert_runs(&world, &[("db", "repaired")]);
        }
    }
}

#[test]
fn a_task_keeps_its_place_during_a_backup() {
    for mut world in each_contest() {
        let plan = plan_backup(&world.state, "data").unwrap();
        let backup = hold(&mut world, plan);
        assert_runs(&world, &[]);
        let reason = reason(&world, RIVAL);
        assert!(
            reason.ends_with("): the place on n1 is kept for db.1, which needs a volume there"),
            "{reason}"
        );
        step(&mut world, &backup, Action::Succeed);
        assert_runs(&world, &[("db", "whoami")]);
    }
}

#[test]
fn a_move_keeps_a_place_on_both_nodes_until_it_ends() {
    for (ends, host) in [
        (&[Action::Abort][..], 1),
        (&[Action::Install, Action::Succeed], 2),
    ] {
        let mut world = contested(&[HOST_PORT], &[HOST_PORT]);
        world.scale(RIVAL, 0);
        let (node, target) = (Box::new(node(2)), node(2));
        world.ok(Command::AddNode { node });
        let plan = plan_move(&world.state, "data", &target).unwrap().unwrap();
        let operation = hold(&mut world, plan);
        world.scale(RIVAL, 2);
        run(&mut world, 2);
        assert_runs(&world, &[]);
        for &action in ends {
            step(&mut world, &operation, action);
        }
        assert_runs(&world, &[("db", "whoami"), ("rival", "whoami")]);
        let mut tasks = running(&world).into_iter();
        let db = tasks.find(|task| task.service == service_id(DB)).unwrap();
        assert_eq!(db.node, Some(node_id(host)));
    }
}

#[test]
fn the_jobs_that_a_task_waits_for_borrow_its_place() {
    let repairs: [fn(&mut World); 2] = [
        |world| {
            world.update(DB, |db| db.pre_start = vec![OneOffCommand::default()]);
        },
        |world| {
            let mut job = needing("migrate", &[PROCESSORS]);
            job.mode = ServiceMode::ReplicatedJob {
                max_concurrent: 1,
                total_completions: 1,
            };
            world.create(3, job);
            let (service, condition) = ("migrate".to_owned(), Condition::Completed);
            world.update(DB, |db| {
                db.depends_on = vec![Dependency { service, condition }];
            });
        },
    ];
    for (repair, need) in repairs
        .into_iter()
        .flat_map(|it| [(it, HOST_PORT), (it, PROCESSORS)])
    {
        let mut world = contested(&[HOST_PORT, PROCESSORS], &[need]);
        world.update(DB, |db| {
            db.task.restart.delay = Some(Duration::from_secs(300));
            db.task.containers[0].image = "broken".to_owned();
        });
        run(&mut world, 15);
        repair(&mut world);
        release(&mut world, "repaired");
        run(&mut world, 5);
        let jobs = running(&world);
        assert!(
            jobs.len() == 1 && jobs[0].service != service_id(RIVAL),
            "{:#?}",
            world.lines()
        );
        let id = jobs[0].id.clone();
        world.report(&id, TaskState::Complete);
        run(&mut world, 5);
        assert_runs(&world, &[("db", "repaired")]);
    }
}

#[test]
fn no_place_is_kept_for_a_task_that_is_no_longer_wanted() {
    let ends: [fn(&mut World); 2] = [
        |world| world.scale(DB, 0),
        |world| world.ok(Command::RemoveService { id: service_id(DB) }),
    ];
    for end in ends {
        for mut world in each_contest() {
            release(&mut world, "broken");
            run(&mut world, 15);
            end(&mut world);
            run(&mut world, 3);
            assert_runs(&world, &[("rival", "whoami")]);
        }
    }
}

#[test]
fn a_task_that_waits_for_its_predecessor_says_so() {
    for mut world in each_contest() {
        release(&mut world, "next");
        world.settle();
        let reason = reason(&world, DB);
        assert!(
            reason.ends_with("): it starts once its predecessor has stopped"),
            "{reason}"
        );
    }
}

#[test]
fn a_place_that_an_update_gives_up_is_free_and_its_new_owner_is_named() {
    for need in [HOST_PORT, PROCESSORS] {
        let mut world = contested(&[need], &[need]);
        world.update(DB, |db| {
            db.ports.clear();
            db.task.resources.reservations.nano_cpus = 0;
        });
        run(&mut world, 20);
        assert_runs(&world, &[("db", "whoami"), ("rival", "whoami")]);
        world.update(DB, need);
        run(&mut world, 5);
        let reason = reason(&world, DB);
        assert!(reason.ends_with("): rival.1 has its place"), "{reason}");
    }
}
