//! The real deciders bring a service into each condition.

use std::time::Duration;

use super::*;
use crate::command::Command;
use crate::model::{
    Condition, ContainerStatus, Dependency, FailureAction, OperationAction, OperationId,
    OperationKind, RestartCondition, ServiceMode, ServiceSpec, TaskStatus,
};
use crate::operations::Plan;
use crate::testing::{World, ingress, node_id, observed, service_id, spec, volume};

/// Compares `COUNTS WORD: DETAIL`. An expectation that ends with `…` is only the start.
#[track_caller]
fn check(world: &World, expected: &str) {
    let state = &world.state;
    let found = with_operations(
        state.service(&service_id(1)).unwrap(),
        state.tasks(),
        state.nodes(),
        state.operations(),
        world.now,
    );
    assert_eq!(found.advice.is_some(), found.word.is_problem());
    let detail = found
        .detail
        .map_or(String::new(), |text| format!(": {text}"));
    let found = format!("{} {}{detail}", found.counts, found.word);
    match expected.strip_suffix('…') {
        Some(start) => assert!(found.starts_with(start), "{found}"),
        None => assert_eq!(found, expected),
    }
}

fn created(replicas: u32, edit: impl FnOnce(&mut ServiceSpec)) -> World {
    let mut world = World::new(2);
    let mut web = spec("web", replicas);
    edit(&mut web);
    world.create(1, web);
    world.settle();
    world
}

fn running(replicas: u32, edit: impl FnOnce(&mut ServiceSpec)) -> World {
    let mut world = created(replicas, edit);
    world.run_all();
    world
}

/// Reports the newest task.
fn report(world: &mut World, state: TaskState, edit: impl FnOnce(&mut TaskStatus)) {
    let members = world.members().into_iter();
    let task = members
        .max_by_key(|task| (task.created_at, task.slot))
        .unwrap();
    let mut status = observed(&task, state);
    edit(&mut status);
    world.ok(Command::ReportTask {
        id: task.id,
        by: task.node,
        status: Box::new(status),
    });
}

fn end(world: &mut World, state: TaskState) {
    world.pass(Duration::from_secs(1));
    let error = (state != TaskState::Complete).then(|| "boom".to_owned());
    report(world, state, |status| status.error = error);
    world.settle();
}

/// Lets the pause before a restart pass, and starts the task.
fn restart(world: &mut World) {
    world.pass(Duration::from_secs(20));
    world.settle();
    world.run_all();
}

fn update(world: &mut World) {
    world.pass(Duration::from_secs(1));
    world.update(1, |spec| spec.task.force_update += 1);
    world.settle();
}

#[test]
fn a_service_starts_runs_stops_and_is_removed() {
    let mut world = created(2, |_| {});
    check(&world, "0/2 starting");
    world.hinders(&world.members()[0].id);
    check(&world, "0/2 starting: web.…");
    world.run_all();
    check(&world, "2/2 running");
    world.scale(1, 0);
    world.settle();
    check(&world, "0/0 stopped");
    world.ok(Command::RemoveService { id: service_id(1) });
    check(&world, "0/0 removing");
}

#[test]
fn what_runs_once_has_completed_or_failed() {
    let job = ServiceMode::ReplicatedJob {
        max_concurrent: 0,
        total_completions: 1,
    };
    let once = ServiceMode::Replicated { replicas: 1 };
    for (mode, state, expected) in [
        (once, TaskState::Complete, "0/1 (1/1 completed) completed"),
        (once, TaskState::Failed, "0/1 failed: web.1: boom"),
        (job, TaskState::Complete, "0/1 (1/1 completed) completed"),
        (
            job,
            TaskState::Failed,
            "0/1 (0/1 completed) failed: web.1: boom",
        ),
    ] {
        let mut world = running(1, |spec| {
            spec.mode = mode;
            spec.task.restart.condition = Some(RestartCondition::None);
        });
        end(&mut world, state);
        check(&world, expected);
    }
}

#[test]
fn jobs_count_their_current_run() {
    let mut world = running(0, |spec| spec.mode = ServiceMode::GlobalJob {});
    check(&world, "2/2 (0/2 completed) running");
    end(&mut world, TaskState::Complete);
    check(&world, "1/1 (1/2 completed) running");
    end(&mut world, TaskState::Complete);
    check(&world, "0/0 (2/2 completed) completed");
    update(&mut world);
    check(&world, "0/2 (0/2 completed) starting");

    let mode = ServiceMode::ReplicatedJob {
        max_concurrent: 2,
        total_completions: 3,
    };
    let mut world = running(0, |spec| spec.mode = mode);
    end(&mut world, TaskState::Complete);
    check(&world, "1/2 (1/3 completed) starting");
    world.run_all();
    end(&mut world, TaskState::Complete);
    check(&world, "1/2 (2/3 completed) running");
}

#[test]
fn a_crash_loop_lasts_until_a_task_is_stable() {
    let mut world = running(1, |_| {});
    end(&mut world, TaskState::Failed);
    check(&world, "0/1 restarting: web.1 exited: boom");
    restart(&mut world);
    check(&world, "1/1 running: web.1 failed in the last minute: boom");
    end(&mut world, TaskState::Complete);
    check(
        &world,
        "0/1 crash-loop: web.1 exited 2 times in a row: exit code 0",
    );
    restart(&mut world);
    check(&world, "1/1 crash-loop…");
    // A deployment succeeds at this time.
    world.pass(Duration::from_secs(15));
    check(&world, "1/1 running…");
    end(&mut world, TaskState::Failed);
    restart(&mut world);
    world.pass(Duration::from_secs(15));
    check(&world, "1/1 crash-loop…");
    world.pass(Duration::from_secs(60));
    check(&world, "1/1 running");
}

#[test]
fn rejected_and_unhealthy_tasks_say_why() {
    let mut world = created(1, |_| {});
    for _ in 0..2 {
        world.pass(Duration::from_secs(20));
        world.settle();
        end(&mut world, TaskState::Rejected);
        check(&world, "0/1 rejected: web.1: boom");
    }
    restart(&mut world);
    check(&world, "1/1 running…");
    report(&mut world, TaskState::Running, |status| {
        status.error = Some("status 503".to_owned());
        status.container = Some(ContainerStatus {
            ejected: true,
            ..ContainerStatus::default()
        });
    });
    check(&world, "1/1 unhealthy: web.1: status 503");
}

#[test]
fn a_task_must_listen_on_one_of_its_ports() {
    for (closed, expected) in [
        (
            &[80, 81][..],
            "1/1 not-listening: web.1: nothing listens on 80-81",
        ),
        (&[81], "1/1 running"),
    ] {
        let mut world = running(1, |spec| {
            spec.ports = vec![ingress(80, 80), ingress(81, 81)]
        });
        report(&mut world, TaskState::Running, |status| {
            status.container = Some(ContainerStatus::default().with_closed(closed));
        });
        check(&world, "1/1 running");
        world.pass(Duration::from_secs(10));
        check(&world, expected);
    }
}

#[test]
fn tasks_on_a_lost_node_do_not_run() {
    let mut world = running(2, |_| {});
    world.node_is(2, NodeState::Unknown);
    check(&world, "1/2 node-lost: web.…");
    world.node_is(2, NodeState::Down);
    check(&world, "1/2 node-lost: web.…");
    world.settle();
    world.run_all();
    world.settle();
    check(&world, "2/2 running");

    let mut world = running(0, |spec| spec.mode = ServiceMode::Global {});
    world.node_is(2, NodeState::Unknown);
    check(&world, "1/2 node-lost: web.…");
}

#[test]
fn pending_tasks_lack_a_node_or_a_dependency() {
    let nowhere = |spec: &mut ServiceSpec| {
        spec.task.placement.constraints = vec!["node.labels.a==b".parse().unwrap()];
    };
    check(
        &created(1, nowhere),
        "0/1 no-node: web.1: no suitable node…",
    );
    let global = created(1, |spec| {
        nowhere(spec);
        spec.mode = ServiceMode::Global {};
    });
    check(&global, "0/0 no-node: no node can run its tasks");
    let dependant = created(1, |spec| {
        spec.depends_on = vec![Dependency {
            service: "db".to_owned(),
            condition: Condition::Healthy,
        }];
    });
    check(
        &dependant,
        "0/1 waiting: service db must be healthy first, but it does not exist",
    );
}

#[test]
fn a_failed_update_stays_visible() {
    let failed = |action| {
        let mut world = running(2, |spec| spec.update.failure_action = Some(action));
        world.pass(Duration::from_secs(100));
        world.settle();
        update(&mut world);
        check(&world, "2/2 updating: 0 of 2 replaced");
        end(&mut world, TaskState::Rejected);
        world
    };
    check(
        &failed(FailureAction::Pause),
        "2/2 update-paused: update paused…",
    );
    let expected = "2/2 rejected: web.…";
    check(&failed(FailureAction::Continue), expected);
    let mut world = failed(FailureAction::Rollback);
    world.pass(Duration::from_secs(100));
    world.settle();
    check(
        &world,
        "2/2 rolled-back: rollback completed; web.1 of the new version failed: boom",
    );
}

#[test]
fn advice_follows_the_cause() {
    let world = running(1, |_| {});
    let service = world.state.service(&service_id(1)).unwrap();
    for (word, detail, expected) in [
        (Word::CrashLoop, "exit (1)", Some("service logs web")),
        (
            Word::CrashLoop,
            "exit (137): out of memory",
            Some("memory limit"),
        ),
        (Word::NoNode, "no suitable node", Some("node inspect")),
        (Word::NoNode, "run `swarmlet volume move data NODE`", None),
    ] {
        match (advice(word, service, &[], detail), expected) {
            (Some(text), Some(part)) => assert!(text.contains(part), "{text}"),
            (text, _) => assert_eq!(text.as_deref(), expected),
        }
    }
}

/// Returns the number of the node that has the volume.
fn with_volume(replicas: u32) -> (World, u8) {
    let world = running(replicas, |spec| {
        spec.task.containers[0].mounts = vec![volume("data")]
    });
    let home = 1 + u8::from(world.state.volume("data").unwrap().node != node_id(1));
    (world, home)
}

fn begin(world: &mut World, kind: OperationKind, target: Option<u8>) -> Operation {
    let plan = Plan {
        kind,
        volumes: vec!["data".to_owned()],
        source: world.state.volume("data").map(|volume| volume.node.clone()),
        target: target.map(node_id),
    };
    let operation = plan.operation(OperationId::from_random(1), Operation::MAX_STOP);
    world.ok(Command::BeginOperation(Box::new(operation.clone())));
    operation
}

#[test]
fn tasks_that_wait_for_an_operation_are_not_in_trouble() {
    for (kind, before, held) in [
        (
            OperationKind::Backup,
            "2/2 running",
            "0/2 backing-up: the backup of…",
        ),
        (
            OperationKind::Move,
            "2/2 moving…",
            "0/2 moving: the move of…",
        ),
        (
            OperationKind::Restore,
            "2/2 restoring…",
            "0/2 restoring: the restore of volume data is in progress",
        ),
    ] {
        let (mut world, home) = with_volume(2);
        let (tasks, target) = (
            world.members(),
            (kind != OperationKind::Backup).then_some(3 - home),
        );
        let operation = begin(&mut world, kind, target);
        check(&world, before);
        world.ok(Command::StepOperation(
            operation.step(OperationAction::Hold),
        ));
        world.settle();
        check(&world, held);
        for task in tasks {
            world.report(&task.id, TaskState::Shutdown);
        }
        world.settle();
        check(&world, held);
        if let Some(target) = target {
            world.ok(Command::StepOperation(
                operation.step(OperationAction::Install),
            ));
            world.node_is(target, NodeState::Down);
            check(&world, "0/2 no-node…");
        }
    }
}

#[test]
fn only_a_restore_hides_the_failure_that_it_may_repair() {
    for (kind, expected) in [
        (OperationKind::Restore, "1/1 restoring…"),
        (OperationKind::Move, "1/1 update-paused…"),
    ] {
        let (mut world, home) = with_volume(1);
        world.pass(Duration::from_secs(100));
        world.settle();
        update(&mut world);
        end(&mut world, TaskState::Rejected);
        begin(&mut world, kind, Some(3 - home));
        check(&world, expected);
    }
}

#[test]
fn tasks_that_keep_running_on_a_drained_node_do_not_lack_a_node() {
    let (mut world, home) = with_volume(2);
    let first = world.members().remove(0);
    world.availability(home, Availability::Drain);
    world.settle();
    check(&world, "2/2 node-drained: web.1 still runs on n…");
    world.report(&first.id, TaskState::Failed);
    world.settle();
    let state = &world.state;
    let found = of(
        state.service(&first.service).unwrap(),
        state.tasks(),
        state.nodes(),
        world.now,
    );
    assert_eq!(found.word, Word::NoNode);
}
