use std::time::Duration;

use super::*;
use crate::command::Command;
use crate::losses::{self, NodeAction, Request};
use crate::model::{
    ContainerStatus, Mount, MountKind, OneOffCommand, ServiceSpec, TaskState, VolumeFiles,
};
use crate::testing::{World, node, node_id, observed, service_id, spec, volume};
use crate::verdict::{Aim, Goal, PATIENCE, Verdict, judge};

const RELEASE: &str = "to start on another node without these files, run `swarmlet service update --force --allow-data-loss db`";

fn db(source: &str, replicas: u32) -> ServiceSpec {
    let mut db = spec("db", replicas);
    db.task.containers[0].mounts = vec![Mount {
        kind: MountKind::Bind,
        target: "/data/".to_owned(),
        ..volume(source)
    }];
    db
}

/// Tasks that have changed their files on node 1, before node 2 joins.
fn written(spec: ServiceSpec) -> World {
    let mut world = World::new(1);
    world.create(1, spec);
    play(&mut world);
    write(&mut world);
    world.ok(Command::AddNode {
        node: Box::new(node(2)),
    });
    world
}

fn report(world: &mut World, task: &Task, state: TaskState) {
    let mut status = Box::new(observed(task, state));
    status.container = Some(ContainerStatus {
        volume_files: Some(VolumeFiles {
            changed: vec!["/data".to_owned()],
            ..VolumeFiles::default()
        }),
        ..ContainerStatus::default()
    });
    let (id, by) = (task.id.clone(), task.node.clone());
    world.ok(Command::ReportTask { id, by, status });
}

fn write(world: &mut World) {
    for task in world.members() {
        report(world, &task, TaskState::Running);
    }
}

/// Lets the nodes do what they are told. New tasks write nothing, and old ones repeat what they have reported.
fn play(world: &mut World) {
    for _ in 0..8 {
        world.settle();
        for task in world.state.clone().tasks().filter(|task| task.is_live()) {
            let node = task.node.as_ref().and_then(|id| world.state.node(id));
            let state = task.desired.min(TaskState::Shutdown);
            if node.is_some_and(Node::is_ready) && task.status.state < state {
                if task.status.container.is_some() {
                    report(world, task, state);
                } else {
                    world.report(&task.id, state);
                }
            }
        }
        world.pass(Duration::from_secs(10));
    }
}

/// The hosts of the running tasks, and the reasons of the pending ones.
fn seen(world: &mut World) -> String {
    play(world);
    let show = |task: &Task| match &task.node {
        Some(id) => world.state.node(id).unwrap().description.hostname.clone(),
        None => task.status.error.clone().unwrap_or_default(),
    };
    let mut lines = Vec::from_iter(world.members().iter().map(show));
    lines.sort();
    lines.join(" | ")
}

/// `service update --allow-data-loss`. Returns the number of its losses.
fn allow(world: &mut World, edit: fn(&mut ServiceSpec)) -> usize {
    let service = world.state.service(&service_id(1)).unwrap();
    let mut spec = service.spec.clone();
    edit(&mut spec);
    let losses = losses::assess(&world.state, Request::ReleaseHostPaths(service, &spec));
    let commands = losses::release_host_paths(&world.state, service, &spec);
    world.update(1, edit);
    world.propose(commands);
    losses.unwrap().len()
}

fn force(spec: &mut ServiceSpec) {
    spec.task.force_update += 1;
}

fn exclude(spec: &mut ServiceSpec) {
    spec.task.placement.constraints = vec!["node.hostname!=n1".parse().unwrap()];
}

#[test]
fn a_writer_waits_for_its_node_until_it_is_released() {
    let check = |event: fn(&mut World), reason: &str| {
        let mut world = written(db("/srv/pg", 1));
        event(&mut world);
        let waits = seen(&mut world);
        let expected = format!("service db keeps files in /srv/pg on n1, {reason}");
        assert!(
            waits.contains(&expected) && waits.ends_with(RELEASE),
            "{waits}"
        );
        assert_eq!(allow(&mut world, force), 1);
        assert_eq!(seen(&mut world), "n2");
        write(&mut world);
        assert_eq!(allow(&mut world, force), 0, "the advice is safe to repeat");
        assert_eq!(seen(&mut world), "n2");
        world.availability(2, Availability::Drain);
        assert!(seen(&mut world).contains("/srv/pg on n2"));
    };
    check(
        |world| world.availability(1, Availability::Drain),
        "which is drained",
    );
    check(|world| world.node_is(1, NodeState::Down), "which is down");
    check(
        |world| world.ok(Command::RemoveNode { id: node_id(1) }),
        "which was removed",
    );
    check(
        |world| world.update(1, exclude),
        "so no other node can run the task",
    );
}

#[test]
fn a_late_or_unrelated_release_gives_up_nothing() {
    let mut world = written(db("/srv/pg", 1));
    assert_eq!(allow(&mut world, force), 0);
    assert_eq!(seen(&mut world), "n1");
    world.node_is(1, NodeState::Unknown);
    assert_eq!(allow(&mut world, force), 0);
    world.node_is(1, NodeState::Down);
    assert_eq!(
        allow(&mut world, |spec| spec.task.containers[0]
            .env
            .push("A=1".to_owned())),
        0
    );
    world.node_is(1, NodeState::Ready);
    assert_eq!(seen(&mut world), "n1");
    assert_eq!(allow(&mut world, exclude), 1);
    assert_eq!(seen(&mut world), "n2");
}

#[test]
fn the_tie_outlasts_tasks_and_the_service() {
    let events: [fn(&mut World); 5] = [
        |world| {
            for replicas in [0, 1, 3, 1] {
                world.scale(1, replicas);
                play(world);
            }
        },
        |world| {
            for _ in 0..8 {
                world.report(&world.members()[0].id, TaskState::Failed);
                play(world);
            }
        },
        |world| world.update(1, |spec| *spec = db("/srv/pg/data/", 1)),
        |world| {
            world.ok(Command::RemoveService { id: service_id(1) });
            world.create(2, db("/srv/pg", 1));
        },
        |world| {
            world.ok(Command::RemoveService { id: service_id(1) });
            play(world);
            world.create(2, db("/srv/pg", 1));
        },
    ];
    for event in events {
        let mut world = written(db("/srv/pg", 1));
        event(&mut world);
        assert_eq!(seen(&mut world), "n1");
        world.availability(1, Availability::Drain);
        assert!(seen(&mut world).starts_with("n1 | service db keeps"));
    }
}

#[test]
fn only_single_writers_of_data_are_tied() {
    for (source, replicas, expected) in [
        ("/var/log/db", 1, "n2"),
        ("/tmp/db", 1, "n2"),
        ("/etc/db", 1, "n2"),
        ("/srv/{{.Node.Hostname}}", 1, "n2"),
        ("/srv/uploads", 2, "n2 | n2"),
        ("/var/logs", 1, "n1 | service"),
        ("/srv/{{.Task.Slot}}", 2, "n1 | n1 | service"),
    ] {
        let mut world = written(db(source, replicas));
        world.availability(1, Availability::Drain);
        assert!(seen(&mut world).starts_with(expected), "{source}");
    }
}

#[test]
fn a_change_in_the_last_report_keeps_the_successor_from_starting() {
    let mut world = World::new(1);
    world.create(1, db("/srv/pg", 1));
    play(&mut world);
    let old = world.members().remove(0);
    world.ok(Command::AddNode {
        node: Box::new(node(2)),
    });
    world.availability(1, Availability::Drain);
    world.settle();
    let next = world.state.tasks_on(&node_id(2)).next().unwrap().id.clone();
    world.report(&next, TaskState::Ready);
    world.settle();
    report(&mut world, &old, TaskState::Shutdown);
    assert!(seen(&mut world).contains("service db keeps"));
    assert_eq!(world.state.task(&next).unwrap().desired, TaskState::Ready);
    world.availability(1, Availability::Active);
    assert_eq!(seen(&mut world), "n1");
    assert_eq!(world.members()[0].status.state, TaskState::Running);
}

#[test]
fn the_last_replica_is_tied_and_slots_are_not_rebalanced() {
    let mut world = written(db("/srv/uploads", 2));
    world.scale(1, 1);
    play(&mut world);
    assert!(node_of(&world.state, &world.members()[0]).is_some());
    let world = written(db("/srv/{{.Task.Slot}}", 2));
    assert!(crate::rebalance::start(&world.state, &service_id(1)).is_none());
}

#[test]
fn a_step_waits_as_well_and_the_same_host_may_join_again() {
    let mut world = written(db("/srv/pg", 1));
    world.ok(Command::RemoveNode { id: node_id(1) });
    world.update(1, |spec| spec.pre_start.push(OneOffCommand::default()));
    assert!(!seen(&mut world).contains("n2"));
    let mut again = node(3);
    again.description = node(1).description;
    world.ok(Command::AddNode {
        node: Box::new(again),
    });
    play(&mut world);
    assert_ne!(world.state.tasks_on(&node_id(3)).count(), 0);
}

#[test]
fn a_drain_names_the_release_even_without_tasks() {
    let mut world = written(db("/srv/pg", 1));
    for replicas in [1, 0] {
        world.scale(1, replicas);
        play(&mut world);
        let names = ["n1".to_owned()];
        let losses = losses::assess(
            &world.state,
            Request::ChangeNodes(&names, NodeAction::Drain),
        );
        assert_eq!(
            losses.unwrap()[0].text,
            format!(
                "service db keeps files in /srv/pg on n1, so it cannot run without that node: {RELEASE}"
            )
        );
    }
}

#[test]
fn a_volume_leaves_the_host_path_of_its_service_only_to_be_rescued() {
    let mut spec = db("/srv/pg", 1);
    spec.task.containers[0].mounts.push(Mount {
        target: "/files".to_owned(),
        ..volume("files")
    });
    let mut world = written(spec);
    let check = |world: &World| {
        let target = world.state.node(&node_id(2)).unwrap();
        let result = crate::scheduler::could_take(&world.state, target, &["files".to_owned()]);
        result.map_err(|(service, refusal)| format!("{service}: {refusal}"))
    };
    assert_eq!(check(&world).unwrap_err(), "db: host path on another node");
    world.availability(1, Availability::Drain);
    assert_eq!(check(&world), Ok(()));
}

#[test]
fn scaling_to_zero_ends_when_the_writer_has_stopped() {
    let mut world = written(db("/srv/pg", 1));
    world.update(1, |spec| spec.mode = spec.mode.scaled(0).unwrap());
    world.settle();
    let goal = Goal {
        aim: Aim::Tasks,
        since: world.now,
        earlier_update: None,
        patience: PATIENCE,
    };
    let verdict = |world: &World| judge(&world.state, &service_id(1), &goal, world.now).verdict;
    assert_eq!(verdict(&world), Verdict::Open);
    play(&mut world);
    assert_eq!(verdict(&world), Verdict::Converged);
}

#[test]
fn the_flag_also_releases_when_the_update_is_repeated_with_it() {
    let mut world = written(db("/srv/pg", 1));
    world.update(1, exclude);
    assert_eq!(allow(&mut world, exclude), 1);
    assert_eq!(seen(&mut world), "n2");
}
