use super::live::{check_same_kind, plan_live_backup, plan_path_restore};
use super::tests::{settle, world};
use super::{plan_backup, running_user};
use crate::backup_schedule::{self, Settings, planned, recorded_backup};
use crate::command::Command;
use crate::model::{
    BackupMethod, BackupNote, LastBackup, NodeState, ServiceSpec, TaskState, Timestamp,
};
use crate::testing::{World, node_id};
use crate::volumes::is_mounted;
use crate::volumes::remedy;

fn mark(spec: &mut ServiceSpec) {
    spec.labels
        .insert("swarmlet.backup.data".to_owned(), "live".to_owned());
}

fn on_nfs(spec: &mut ServiceSpec) {
    let options = &mut spec.task.containers[0].mounts[0]
        .options
        .volume
        .driver
        .options;
    options.insert("type".to_owned(), "nfs".to_owned());
    mark(spec);
}

#[test]
fn only_a_shared_volume_needs_a_running_task() {
    for (mut world, is_shared) in [(world(mark), false), (world(on_nfs), true)] {
        assert_eq!(is_mounted(&world.state, "data"), is_shared);
        assert_eq!(plan_backup(&world.state, "data").is_err(), is_shared);
        assert_eq!(
            plan_live_backup(&world.state, "data").unwrap().id,
            node_id(1)
        );
        world.scale(1, 0);
        settle(&mut world);
        assert_eq!(planned(&world.state)["data"], BackupMethod::Live);
        let refusal = plan_live_backup(&world.state, "data")
            .err()
            .map(|refused| refused.0);
        let expected = "Docker mounts volume data only for a running task, but service db has 0 replicas: start it first";
        assert_eq!(refusal.as_deref(), is_shared.then_some(expected));
    }
}

#[test]
fn the_mark_of_a_shared_volume_survives_a_rollback() {
    let later = world(on_nfs).state.services().next().unwrap().spec.clone();
    later.validate().unwrap();
    let mut earlier = later.clone();
    earlier.labels.clear();
    earlier.keep_marks(&later);
    assert_eq!(earlier.labels, later.labels);
}

#[test]
fn a_database_is_neither_copied_live_nor_restored_in_parts() {
    let world = world(|spec| spec.task.containers[0].env = vec!["PGDATA=/data/17".to_owned()]);
    assert!(
        plan_live_backup(&world.state, "data")
            .unwrap_err()
            .0
            .contains("--dump postgres")
    );
    assert!(
        plan_path_restore(&world.state, "data")
            .unwrap_err()
            .0
            .contains("volume export data")
    );
}

#[test]
fn a_dump_names_the_service_that_keeps_exiting() {
    let mut world = world(|_| {});
    world.report(&world.members()[0].id, TaskState::Failed);
    world.settle();
    let expected =
        "a dump needs a running task, but service db keeps exiting: see `swarmlet service ps db`";
    assert_eq!(running_user(&world.state, "data").unwrap_err().0, expected);
}

#[test]
fn the_schedule_has_the_last_backup_of_a_shared_volume() {
    let mut world = world(on_nfs);
    let settings = Settings {
        destination: "/mnt".parse().ok(),
        ..Settings::default()
    };
    let schedule = backup_schedule::configured(None, &settings, Timestamp(1)).ok();
    world.ok(backup_schedule::command(&world.state, schedule));
    let note = |world: &mut World, at| {
        let backup = LastBackup {
            at: Timestamp(at),
            ..LastBackup::default()
        };
        world.ok(Command::NoteBackup(Box::new(BackupNote {
            volume: "data".to_owned(),
            data: Timestamp(0),
            backup,
        })));
        recorded_backup(&world.state, "data").unwrap().at.0
    };
    assert_eq!([5, 7, 6].map(|at| note(&mut world, at)), [5, 7, 7]);
}

#[test]
fn a_lost_volume_with_driver_options_is_removed_before_its_restore() {
    let mut world = world(|spec| {
        let driver = &mut spec.task.containers[0].mounts[0].options.volume.driver;
        let options = [("type", "none"), ("o", "bind"), ("device", "/srv/data")];
        driver.options = options.map(|(key, it)| (key.into(), it.into())).into();
    });
    world.ok(Command::NoteBackup(Box::new(BackupNote {
        volume: "data".to_owned(),
        data: world.state.volume("data").unwrap().data(),
        backup: LastBackup::default(),
    })));
    let restore = "wait until its service runs, and restore its backup";
    assert!(remedy(&world.state, "data", None).starts_with(restore));
    world.node_is(1, NodeState::Down);
    let advice = remedy(&world.state, "data", None);
    let expected = format!(
        "make sure that its new host has /srv/data, and run `swarmlet volume rm data`; then {restore}"
    );
    assert!(advice.starts_with(&expected), "{advice}");
}

#[test]
fn uploads_and_a_database_do_not_replace_each_other() {
    let world = world(|spec| {
        mark(spec);
        spec.task.containers[0].env = vec!["PGDATA=/wal".to_owned()];
    });
    for (name, from, is_accepted) in [
        ("data", "wal", false),
        ("wal", "data", false),
        ("wal", "wal", true),
        ("new", "wal", true),
    ] {
        assert_eq!(
            check_same_kind(&world.state, name, from).is_ok(),
            is_accepted,
            "{name} from {from}"
        );
    }
}

#[test]
fn the_state_says_whether_a_live_copy_is_older_than_a_dump() {
    let mut world = world(|spec| {
        mark(spec);
        spec.labels
            .insert("swarmlet.backup.wal".to_owned(), "postgres".to_owned());
    });
    let backups = [("data", 1), ("wal", 2), ("data", 3)];
    let verdicts = backups.map(|(name, at)| {
        world.ok(Command::NoteBackup(Box::new(BackupNote {
            volume: name.to_owned(),
            data: world.state.volume(name).unwrap().data(),
            backup: LastBackup {
                at: Timestamp(at),
                ..LastBackup::default()
            },
        })));
        backup_schedule::precedes_dump(&world.state, "data")
    });
    assert_eq!(verdicts, [false, true, false]);
}
