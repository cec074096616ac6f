use std::time::Duration;

use super::*;
use crate::backup_schedule::{self, Settings};
use crate::command::Command;
use crate::model::{
    BackupSchedule, GoodBackup, LastBackup, NodeState, Operation, OperationAction, OperationId,
    OperationKind, ReportedVolume, Role, TaskState, Volume, VolumeList,
};
use crate::operations::Plan;
use crate::testing::{World, ingress, node_id, spec, volume};

/// One node runs `db`, with the volume `data`.
fn database() -> World {
    let (mut world, mut db) = (World::new(1), spec("db", 1));
    db.task.containers[0].mounts = vec![volume("data")];
    world.create(1, db);
    has(&mut world, &[]);
    world.settle();
    world.run_all();
    has(&mut world, &["data"]);
    world
}

fn has(world: &mut World, names: &[&str]) {
    let copy = |name: &&str| ReportedVolume {
        name: (*name).to_owned(),
        identity: "a".to_owned(),
        ..ReportedVolume::default()
    };
    let list = VolumeList {
        volumes: names.iter().map(copy).collect(),
        ..VolumeList::default()
    };
    world.ok(crate::volumes::report(&world.state, &node_id(1), &list).unwrap());
}

fn edit_volume(world: &mut World, edit: impl FnOnce(&mut Volume)) {
    let mut data = world.state.volume("data").unwrap().clone();
    edit(&mut data);
    world.state = world.state.clone().with_volumes(vec![data]);
}

/// Ends the tasks that were told to stop.
fn stop(world: &mut World) {
    world.settle();
    let stopping = world
        .state
        .tasks()
        .filter(|it| it.is_live() && it.desired > TaskState::Running);
    for id in Vec::from_iter(stopping.map(|it| it.id.clone())) {
        world.report(&id, TaskState::Shutdown);
    }
    world.settle();
}

/// Compares the beginnings of the warnings and problems after some seconds. Those that are posted begin with their kind.
#[track_caller]
fn check(world: &World, seconds: u64, expected: &[&str]) {
    let now = world.now.after(Duration::from_secs(seconds));
    let line = |it: Finding| match it.level {
        _ if it.posted_from.is_some_and(|from| from <= now) => {
            Some(format!("{}: {}", it.kind, it.text))
        }
        FindingLevel::Ok | FindingLevel::Unclear => None,
        level => Some(format!("{level:?}: {}", it.text)),
    };
    let lines = Vec::from_iter(all(&world.state, now).into_iter().filter_map(line));
    let agree = lines.iter().zip(expected).all(|(a, b)| a.starts_with(b));
    assert!(agree && lines.len() == expected.len(), "{lines:#?}");
}

#[test]
fn a_service_whose_volume_was_deleted_is_down_after_a_minute() {
    let mut world = database();
    check(&world, 9999, &[]);
    world.report(&world.members()[0].id, TaskState::Failed);
    has(&mut world, &[]);
    world.settle();
    let missing = "volume-missing: volume data on n1 no longer exists";
    check(
        &world,
        50,
        &["Warning: no task runs for service db: no-node", missing],
    );
    check(
        &world,
        60,
        &["service-down: no task runs for service db", missing],
    );
}

#[test]
fn a_service_on_a_lost_node_is_down_after_a_minute() {
    let mut world = database();
    world.pass(Duration::from_secs(9999));
    world.node_is(1, NodeState::Down);
    check(&world, 50, &["node-lost"]);
    check(&world, 60, &["node-lost", "service-down"]);
}

#[test]
fn a_lost_manager_is_demoted_before_its_removal() {
    let mut world = database();
    world.node_is(1, NodeState::Down);
    let mut node = world.state.nodes().next().unwrap().clone();
    for (role, is_demoted) in [(Role::Worker, false), (Role::Manager, true)] {
        node.spec.role = role;
        let remedy = nodes::absent(&node).unwrap().remedy;
        assert!(
            remedy.ends_with(&format!("`swarmlet node rm {}`", node.id)),
            "{remedy}"
        );
        assert_eq!(
            remedy.contains(&format!("`swarmlet node demote {}`", node.id)),
            is_demoted
        );
    }
}

#[test]
fn the_stop_of_an_update_is_no_finding_until_it_lasts() {
    let mut world = database();
    world.pass(Duration::from_secs(9999));
    world.update(1, |it| {
        it.task.containers[0].mounts[0].target = "/new".to_owned()
    });
    world.settle();
    let new = world
        .state
        .tasks()
        .max_by_key(|it| it.created_at)
        .unwrap()
        .id
        .clone();
    world.report(&new, TaskState::Ready);
    stop(&mut world);
    check(&world, 590, &[]);
    check(
        &world,
        600,
        &["service-down: no task runs for service db: updating"],
    );
}

#[test]
fn the_stop_of_a_backup_is_no_finding() {
    let mut world = database();
    let plan = Plan {
        kind: OperationKind::Backup,
        volumes: vec!["data".to_owned()],
        source: Some(node_id(1)),
        target: None,
    };
    let operation = plan.operation(OperationId::from_random(1), Operation::MAX_STOP);
    world.ok(Command::BeginOperation(Box::new(operation.clone())));
    world.ok(Command::StepOperation(
        operation.step(OperationAction::Hold),
    ));
    stop(&mut world);
    check(&world, 3000, &[]);
    check(&world, 4000, &["service-down"]);
    world.pass(Duration::from_secs(3000));
    world.ok(Command::StepOperation(
        operation.step(OperationAction::Succeed),
    ));
    check(&world, 0, &["Warning: no task runs"]);
    world.settle();
    check(&world, 100, &[]);
}

#[test]
fn closed_ports_are_found_once_for_each_service() {
    let (mut world, mut web) = (World::new(1), spec("web", 2));
    web.ports = Vec::from_iter([80, 82, 90, 91, 92, 93, 94].map(|port| ingress(port, port)));
    world.create(1, web);
    world.settle();
    for task in world.members() {
        world.probe(&task.id, &[80, 90, 91, 92, 93, 94]);
    }
    check(&world, 0, &[]);
    check(
        &world,
        999,
        &["Warning: 2 tasks of service web: nothing listens on 80"],
    );
    world.probe(&world.members()[0].id, &[80, 82, 90, 91, 92, 93, 94]);
    let (one, range) = (
        "Problem: 1 task ",
        "Problem: 1 task of service web: nothing listens on 90-94",
    );
    check(&world, 10, &[one, one, range]);
    check(&world, 60, &["Problem: 2 tasks", one, range]);
    check(
        &world,
        300,
        &[
            "Problem",
            "Problem",
            range,
            "service-degraded: web: not-listening",
        ],
    );
    world.node_is(1, NodeState::Down);
    check(&world, 10, &["node-lost"]);
}

#[test]
fn a_volume_in_doubt_and_a_backup_that_has_shrunk_are_posted() {
    let mut world = database();
    edit_volume(&mut world, |it| {
        it.identity = Some(Volume::LOST.to_owned());
        it.last_backup = Some(LastBackup {
            bytes: 20,
            shrunk_from: Some(4000),
            ..LastBackup::default()
        });
    });
    let shrunk = "backup-shrunk: the last backup of volume data has shrunk from 4000 to 20 bytes";
    check(&world, 0, &["volume-in-doubt: volume data on n1", shrunk]);
}

#[test]
fn a_database_file_is_posted_while_its_volume_is_backed_up_live() {
    let mut world = database();
    edit_volume(&mut world, |volume| {
        volume.last_backup = Some(LastBackup {
            database_files: Some("notes.db".to_owned()),
            ..LastBackup::default()
        });
    });
    for (value, expected) in [
        (
            "live",
            &["backup-database: the live backup of volume data"][..],
        ),
        ("files", &[]),
    ] {
        world.update(1, |spec| {
            spec.labels
                .extend([("swarmlet.backup.data".to_owned(), value.to_owned())])
        });
        world.settle();
        check(&world, 0, expected);
    }
}

#[test]
fn backups_that_hang_fail_or_leave_a_volume_out_are_found() {
    let mut world = database();
    let settings = Settings {
        destination: "s3://shop".parse().ok(),
        interval: Some(Duration::from_secs(60)),
        ..Settings::default()
    };
    let mut schedule = backup_schedule::configured(None, &settings, world.now).unwrap();
    let mut edit = |world: &mut World, edit: fn(&mut BackupSchedule, Timestamp)| {
        edit(&mut schedule, world.now);
        world.ok(backup_schedule::command(
            &world.state,
            Some(schedule.clone()),
        ));
    };
    edit(&mut world, BackupSchedule::begin);
    check(&world, 0, &["Warning: the backup key has never been shown"]);
    world.ok(Command::ShowBackupKey);
    check(&world, 0, &[]);
    let id = crate::testing::service_id(1);
    world.state.service_mut(&id).unwrap().has_default_backups = false;
    check(
        &world,
        0,
        &["Warning: these volumes are in use, but not backed up: data"],
    );
    world.update(1, |it| {
        it.labels
            .extend([("swarmlet.backup.data".to_owned(), "files".to_owned())])
    });
    check(&world, 110, &[]);
    check(
        &world,
        121,
        &["backup-overdue: backups are overdue: s3://shop has no complete backup set"],
    );
    edit(&mut world, |it, now| it.fail(now, "denied", now));
    check(&world, 0, &["Warning: 1 attempt failed"]);
    edit(&mut world, |it, at| {
        it.succeed(GoodBackup {
            set: at,
            at,
            bytes: 1,
            volumes: 1,
        })
    });
    check(&world, 110, &[]);
    // The managers were off, and catch up.
    world.pass(Duration::from_secs(7200));
    edit(&mut world, BackupSchedule::begin);
    check(
        &world,
        30,
        &["Warning: backups are overdue: the last complete backup set in s3://shop is 2 hours old"],
    );
}
