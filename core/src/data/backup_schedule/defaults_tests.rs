use std::sync::Arc;

use super::*;
use crate::backup_schedule::{
    Settings, command, configured, left_out, planned, should_have_backup,
};
use crate::model::{HostPath, NodeState, ReportedVolume, ServiceSpec, TaskState, VolumeList};
use crate::testing::{World, node_id, service_id, spec, volume};

const PG: &str = "/var/lib/postgresql/data";
const SLOTS: &str = "data-{{.Task.Slot}}";

pub(crate) fn app(name: &str, image: &str, target: &str) -> ServiceSpec {
    let mut app = spec(name, 1);
    app.task.containers[0].image = image.to_owned();
    app.task.containers[0].mounts = vec![Mount {
        target: target.to_owned(),
        ..volume("data")
    }];
    app
}

pub(crate) fn postgres() -> ServiceSpec {
    app("db", "postgres:17", PG)
}

/// One node runs the services, and has reported their volumes. The cluster has a destination.
pub(crate) fn running(specs: Vec<ServiceSpec>) -> World {
    let mut world = World::new(1);
    for (spec, number) in specs.into_iter().zip(1..) {
        world.create(number, spec);
    }
    world.settle();
    world.run_all();
    let copies = world.state.volumes().map(|volume| ReportedVolume {
        name: volume.name.clone(),
        identity: "a".to_owned(),
        ..ReportedVolume::default()
    });
    let list = VolumeList {
        volumes: copies.collect(),
        ..VolumeList::default()
    };
    world.ok(crate::volumes::report(&world.state, &node_id(1), &list).unwrap());
    let settings = Settings {
        destination: "s3://shop".parse().ok(),
        ..Settings::default()
    };
    let schedule = configured(None, &settings, world.now).unwrap();
    world.ok(command(&world.state, Some(schedule)));
    world
}

fn edited(mut spec: ServiceSpec, edit: impl FnOnce(&mut ContainerSpec)) -> ServiceSpec {
    edit(&mut spec.task.containers[0]);
    spec
}

fn mark(spec: &mut ServiceSpec, source: &str, value: &str) {
    spec.labels
        .insert(format!("swarmlet.backup.{source}"), value.to_owned());
    spec.normalize();
}

/// The planned backups, and the unprotected data after a `!`.
fn seen(world: &World) -> String {
    let planned = planned(&world.state).into_iter();
    let planned = planned.map(|(name, method)| format!("{name}={method}"));
    let unprotected = unprotected(&world.state).into_iter();
    Vec::from_iter(planned.chain(unprotected.map(|data| format!("!{}", data.name)))).join(" ")
}

fn stop_surplus(world: &mut World) {
    world.settle();
    for task in world
        .state
        .clone()
        .tasks()
        .filter(|task| task.desired > TaskState::Running)
    {
        world.report(&task.id, TaskState::Shutdown);
    }
}

#[test]
fn each_kind_of_data_gets_a_safe_method_or_is_unprotected() {
    let with_env = |spec, entry: &str| edited(spec, |one| one.env.push(entry.to_owned()));
    let (files, mariadb) = (
        app("web", "shop", "/data"),
        app("db", "mariadb:11", "/var/lib/mysql"),
    );
    let reader = edited(files.clone(), |one| one.mounts[0].read_only = true);
    let in_folder = with_env(app("db", "postgres", "/srv"), "PGDATA=/srv/pg");
    let with_wal = edited(
        with_env(postgres(), "POSTGRES_INITDB_WALDIR=/wal/17"),
        |one| {
            one.mounts.push(Mount {
                target: "/wal".to_owned(),
                ..volume("wal")
            });
        },
    );
    let in_memory = edited(files.clone(), |one| {
        let options = &mut one.mounts[0].options.volume.driver.options;
        options.insert("type".to_owned(), "tmpfs".to_owned());
    });
    let named = |source: &str| {
        edited(files.clone(), |one| {
            one.mounts[0].source = source.to_owned()
        })
    };
    let global = ServiceSpec {
        mode: ServiceMode::Global {},
        ..files.clone()
    };
    let cases = [
        (vec![files.clone()], "data=live"),
        (vec![reader.clone()], "data=live"),
        (vec![named(SLOTS)], "data-1=live"),
        (vec![postgres()], "data=postgres"),
        (vec![app("db", "shop-db", PG)], "data=postgres"),
        (vec![postgres(), files.clone()], "data=postgres"),
        (vec![with_wal], "data=postgres"),
        (vec![in_folder.clone(), reader], "data=postgres"),
        (vec![in_folder, files.clone()], "!data"),
        (
            vec![edited(postgres(), |one| {
                one.mounts[0].options.volume.subpath = "pg".to_owned()
            })],
            "!data",
        ),
        (vec![with_env(postgres(), "POSTGRESQL_PASSWORD=a")], "!data"),
        (vec![mariadb.clone()], "data=mariadb"),
        (
            vec![with_env(
                with_env(mariadb.clone(), "MARIADB_USER=a"),
                "MARIADB_ROOT_PASSWORD_HASH=b",
            )],
            "data=mariadb !data",
        ),
        (
            vec![with_env(mariadb, "MARIADB_RANDOM_ROOT_PASSWORD=1")],
            "!data",
        ),
        (vec![app("db", "mysql:9", "/var/lib/mysql")], "!data"),
        (vec![app("db", "redis", "/data"), files.clone()], "!data"),
        (vec![global], "!data"),
        (
            vec![named("data-{{.Node.Hostname}}")],
            "!data-{{.Node.Hostname}}",
        ),
        (vec![named("data-{{.Task.ID}}")], ""),
        (vec![in_memory], ""),
    ];
    for (specs, expected) in cases {
        let source = specs[0].task.containers[0].mounts[0].source.clone();
        let mut world = running(specs.clone());
        assert_eq!(seen(&world), expected, "{specs:?}");
        assert_eq!(left_out(&world.state), [""; 0]);
        world.update(1, |spec| mark(spec, &source, "false"));
        assert_eq!(seen(&world), "", "{specs:?}");
    }
}

#[test]
fn a_volume_that_loses_its_mark_has_the_default_again() {
    let mut marked = postgres();
    mark(&mut marked, "data", "files");
    let mut world = running(vec![marked, app("tool", "pgbackrest", "/data")]);
    assert_eq!(seen(&world), "data=files");
    world.update(1, |spec| spec.labels.clear());
    assert_eq!(seen(&world), "data=postgres");
    assert!(should_have_backup(&world.state, "data") && !should_have_backup(&world.state, "other"));
    let dumped_by = crate::operations::running_user(&world.state, "data").unwrap();
    assert_eq!(dumped_by.service_name, "db");
}

#[test]
fn a_service_of_an_earlier_release_waits_for_its_next_update() {
    let mut world = running(vec![app("db", "redis", "/data")]);
    world
        .state
        .service_mut(&service_id(1))
        .unwrap()
        .has_default_backups = false;
    world.scale(1, 0);
    assert_eq!(
        (seen(&world).as_str(), left_out(&world.state)),
        ("", vec!["data"])
    );
    world.update(1, |spec| {
        drop(spec.labels.insert("a".to_owned(), "b".to_owned()))
    });
    assert_eq!(seen(&world), "!data");
}

#[test]
fn idle_volumes_are_copied_unless_they_are_left_on_a_lost_node() {
    let mut db = edited(postgres(), |one| one.mounts[0].source = SLOTS.to_owned());
    db.mode = ServiceMode::Replicated { replicas: 2 };
    let mut world = running(vec![db]);
    world.scale(1, 1);
    stop_surplus(&mut world);
    assert_eq!(seen(&world), "data-1=postgres data-2=files");
    world.node_is(1, NodeState::Down);
    assert_eq!(seen(&world), "data-1=postgres");
}

#[test]
fn a_live_copy_that_may_be_torn_is_stored_but_unprotected() {
    let found = Some("\"notes.db\"".to_owned());
    for (database_files, rewritten_files) in [(found.clone(), None), (None, found)] {
        let mut world = running(vec![app("web", "shop", "/data")]);
        Arc::make_mut(world.state.volumes.get_mut("data").unwrap()).last_backup =
            Some(LastBackup {
                database_files,
                rewritten_files,
                ..LastBackup::default()
            });
        assert_eq!(seen(&world), "data=live !data");
        let remedy = &unprotected(&world.state)[0].remedy;
        assert!(
            remedy.contains("--label-add swarmlet.backup.data=files web`"),
            "{remedy}"
        );
        world.update(1, |spec| mark(spec, "data", "live"));
        assert_eq!(seen(&world), "data=live");
    }
}

#[test]
fn a_host_path_is_unprotected_while_it_ties_its_task() {
    let mut world = running(vec![edited(app("web", "shop", "/data"), |one| {
        (one.mounts[0].kind, one.mounts[0].source) = (MountKind::Bind, "/srv/shop".to_owned());
    })]);
    assert_eq!(seen(&world), "");
    world.state.service_mut(&service_id(1)).unwrap().host_paths = vec![HostPath {
        service: "web".to_owned(),
        path: "/srv/shop".to_owned(),
        node: node_id(1),
        hostname: "n1".to_owned(),
        address: [10, 0, 0, 1].into(),
        released: None,
    }];
    for (replicas, expected) in [(2, ""), (0, "!/srv/shop"), (1, "!/srv/shop")] {
        world.scale(1, replicas);
        assert_eq!(seen(&world), expected);
    }
    world.update(1, |spec| mark(spec, "/srv/shop", "false"));
    assert_eq!(seen(&world), "");
}
