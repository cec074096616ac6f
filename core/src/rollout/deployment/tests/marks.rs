//! Marks for backups in deployments and rollbacks.

use super::*;
use crate::edit::Direction;
use crate::model::{BACKUP_LABEL, FailureAction, LOAD_LABEL};
use crate::testing::volume;

const DUMP: &[&str] = &["dump:save", "load"];

/// A service with the volume `data`, its mark, and its load command.
fn db(image: &str, mark: &[&str]) -> ServiceSpec {
    let mut spec = service("db", image);
    spec.task.containers[0].mounts = vec![volume("data")];
    for (prefix, value) in [BACKUP_LABEL, LOAD_LABEL].iter().zip(mark) {
        spec.labels
            .insert(format!("{prefix}data"), (*value).to_owned());
    }
    spec
}

#[test]
fn marks_survive_every_kind_of_rollback() {
    let ways: [fn(&mut Shop, &[&str]); 5] = [
        |shop, mark| {
            let backup = shop.world.state.clone();
            shop.deploy(&[db("v2", mark)]);
            shop.restore(&backup);
        },
        |shop, mark| {
            shop.deploy(&[db("v2", mark)]);
            shop.roll_back(None).unwrap();
        },
        |shop, mark| {
            shop.rolls_back = true;
            shop.deploy(&[db("broken", mark)]);
        },
        |shop, mark| {
            let mut spec = db("broken", mark);
            spec.update.failure_action = Some(FailureAction::Rollback);
            shop.deploy(&[spec]);
        },
        |shop, mark| {
            shop.deploy(&[db("v2", mark)]);
            let db = shop.named("db");
            shop.world.ok(Command::RollbackService {
                id: db.id,
                expected: db.version,
                message: String::new(),
            });
        },
    ];
    for (number, way) in ways.iter().enumerate() {
        for (first, mark, expected) in [
            (db("v1", &[]), DUMP, DUMP),
            (db("v1", DUMP), &["files"][..], &["files"][..]),
            (db("v1", DUMP), &[][..], DUMP),
            (service("db", "v1"), DUMP, &[][..]),
        ] {
            let mut shop = Shop::new();
            shop.deploy(&[first]);
            way(&mut shop, mark);
            let spec = shop.named("db").spec;
            assert_eq!(spec.task.containers[0].image, "v1", "way {number}");
            assert_eq!(spec.labels, db("v1", expected).labels, "way {number}");
        }
    }
}

#[test]
fn the_mark_of_a_service_that_a_rollback_removes_stays_with_the_volume() {
    let mut shop = Shop::new();
    shop.deploy(&[db("v1", &[])]);
    let renamed = ServiceSpec {
        name: "postgres".to_owned(),
        ..db("v2", DUMP)
    };
    shop.deploy(&[renamed]);
    shop.roll_back(None).unwrap();
    assert_eq!(shop.named("db").spec.labels, db("v1", DUMP).labels);
}

#[test]
fn a_deployment_removes_a_mark_with_a_warning() {
    let (marked, plain) = (db("v1", DUMP), db("v1", &[]));
    let said = |new: &ServiceSpec| warnings(Direction::Forward, &[&marked], &[new]).concat();
    assert!(said(&plain).contains("of volume data, so the default applies"));
    assert!(said(&service("db", "v1")).contains("stops the scheduled backups of volume data"));
    assert_eq!(said(&db("v2", &["files"])), "");
    let mut shop = Shop::new();
    shop.deploy(&[marked]);
    shop.deploy(&[plain]);
    assert!(!shop.named("db").spec.marks("data"));
}

#[test]
fn an_unchanged_deployment_begins_the_default_backups_of_an_earlier_service() {
    let mut shop = Shop::new();
    shop.deploy(&[db("v1", &[])]);
    let (deployed, tasks) = (shop.named("db"), shop.world.members());
    let earlier = shop.world.state.service_mut(&deployed.id).unwrap();
    earlier.has_default_backups = false;
    shop.deploy(&[db("v1", &[])]);
    assert_eq!((shop.named("db"), shop.world.members()), (deployed, tasks));
}
