use super::*;
use crate::backup_schedule::{command, postgres, running};
use crate::command::Command;
use crate::findings;
use crate::model::{BackupNote, GoodBackup, LastBackup};
use crate::testing::{World, node, node_id};

const DAY: Duration = Duration::from_secs(24 * 3600);

fn edit(world: &mut World, edit: impl FnOnce(&mut BackupSchedule, Timestamp)) {
    let mut schedule = world.state.backup_schedule().unwrap().clone();
    edit(&mut schedule, world.now);
    world.ok(command(&world.state, Some(schedule)));
}

/// Makes a set after a day, and returns whether its dump is tested. The test fails with `failure`.
fn next_day(world: &mut World, failure: Option<&str>) -> bool {
    world.pass(DAY);
    world.ok(Command::NoteBackup(Box::new(BackupNote {
        volume: "data".to_owned(),
        data: world.state.volume("data").unwrap().data(),
        backup: LastBackup {
            at: world.now,
            is_dump: true,
            location: "s3://shop/data.backup".to_owned(),
            ..LastBackup::default()
        },
    })));
    let subject = due(&world.state, world.now).pop();
    if let Some(subject) = &subject {
        let step = failure.map_or(TestStep::Passed(world.now), TestStep::Failed);
        edit(world, |schedule, now| note(schedule, subject, step, now));
    }
    assert_eq!(due(&world.state, world.now), [], "a dump is tested once");
    subject.is_some()
}

fn kinds(world: &World) -> Vec<String> {
    let found = findings::all(&world.state, world.now).into_iter();
    let found = found.filter(|finding| finding.level == findings::FindingLevel::Problem);
    found.map(|finding| finding.kind).collect()
}

#[test]
fn the_first_dump_is_tested_then_one_each_week_and_after_a_new_image() {
    let mut world = running(vec![postgres()]);
    assert_eq!(due(&world.state, world.now), []);
    let days = Vec::from_iter((0..10).filter(|_| next_day(&mut world, None)));
    assert_eq!(days, [0, 7]);
    world.pass(Duration::from_secs(1));
    world.update(1, |spec| {
        spec.task.containers[0].image = "postgres:18".to_owned()
    });
    for _ in 0..8 {
        world.settle();
        let state = world.state.clone();
        for task in state.tasks().filter(|task| {
            task.node.is_some() && task.is_live() && task.status.state < task.desired
        }) {
            world.report(&task.id, task.desired.min(TaskState::Shutdown));
        }
        world.pass(Duration::from_secs(10));
    }
    assert_eq!(subjects(&world.state)[0].images, "postgres:18");
    assert_eq!(due(&world.state, world.now), [], "the old image made it");
    assert_eq!([(); 2].map(|()| next_day(&mut world, None)), [true, false]);
    edit(&mut world, |schedule, _| {
        schedule.skips_test_restores = true
    });
    assert!((0..8).all(|_| !next_day(&mut world, None)));
}

#[test]
fn a_failure_is_a_problem_and_keeps_the_last_dump_that_has_passed() {
    let mut world = running(vec![postgres()]);
    next_day(&mut world, None);
    let passed = world.now;
    world.pass(DAY * 7);
    for _ in 0..2 {
        assert!(next_day(&mut world, Some("no such extension")));
        assert_eq!(kinds(&world), ["backup-test-failed"]);
    }
    assert_eq!(
        Vec::from_iter(kept(world.state.backup_schedule().unwrap())),
        [("data", passed)]
    );
    assert!(next_day(&mut world, None) && kinds(&world).is_empty());
    assert_eq!(
        Vec::from_iter(kept(world.state.backup_schedule().unwrap())),
        [("data", world.now)]
    );
}

#[test]
fn a_test_needs_room_and_prefers_another_node() {
    let mut db = postgres();
    db.task.resources.reservations.memory_bytes =
        node(1).description.resources.memory_bytes / 4 * 3;
    let mut world = running(vec![db]);
    assert_eq!(nodes(&world.state, "data"), []);
    let mut small = running(vec![postgres()]);
    for world in [&mut world, &mut small] {
        world.ok(Command::AddNode {
            node: Box::new(node(2)),
        });
    }
    assert_eq!(nodes(&small.state, "data"), [node_id(2), node_id(1)]);
    assert_eq!(nodes(&world.state, "data"), [node_id(2)]);
    assert!(!must_yield(&world.state, "data", &node_id(2)));
    world.impair(2, Impairment::MEMORY);
    assert!(
        must_yield(&world.state, "data", &node_id(2)) && nodes(&world.state, "data").is_empty()
    );
}

#[test]
fn a_new_volume_gets_one_first_backup_between_two_sets() {
    let first = |world: &World| {
        Vec::from_iter(crate::first_backups::due(&world.state, world.now).into_keys())
    };
    let mut world = running(vec![postgres()]);
    assert!(first(&world).is_empty(), "the due set includes it");
    edit(&mut world, |schedule, at| {
        schedule.interval = DAY * 2;
        schedule.succeed(GoodBackup {
            set: at,
            at,
            bytes: 1,
            volumes: 0,
        });
    });
    assert_eq!(first(&world), ["data"]);
    world.update(1, |spec| {
        drop(
            spec.labels
                .insert("swarmlet.backup.data".to_owned(), "files".to_owned()),
        )
    });
    assert!(first(&world).is_empty(), "it would stop a task");
    world.update(1, |spec| spec.labels.clear());
    next_day(&mut world, None);
    assert!(first(&world).is_empty());
}
