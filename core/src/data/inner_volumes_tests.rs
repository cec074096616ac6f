use super::*;
use crate::anonymous_data::{admit, hinders_copy, hinders_move};
use crate::command::Command;
use crate::model::{
    ContainerStatus, NodeState, NoticeKind, ServiceMode, ServiceSpec, TaskStatus, VolumeDriver,
};
use crate::operations::{plan_backup, plan_move, plan_restore};
use crate::testing::{World, node, node_id, service_id, spec, volume};

fn at(target: &str, mount: Mount) -> Mount {
    let target = target.to_owned();
    Mount { target, ..mount }
}

fn of_kind(kind: MountKind, source: &str) -> Mount {
    Mount {
        kind,
        ..volume(source)
    }
}

fn read_only() -> Mount {
    Mount {
        read_only: true,
        ..volume("data")
    }
}

fn nfs() -> Mount {
    let mut mount = volume("data");
    mount.options.volume.driver = VolumeDriver {
        name: String::new(),
        options: [("type".to_owned(), "nfs".to_owned())].into(),
    };
    mount
}

/// Starts a service whose image declares `/data/db`.
fn start(world: &mut World, number: u8, name: &str, mounts: &[Mount]) {
    let mut spec = spec(name, 1);
    spec.task.containers[0].mounts = mounts.to_vec();
    world.create(number, spec);
    world.settle();
    let service = service_id(number);
    let task = world.state.tasks_of(&service).next().unwrap().clone();
    let status = TaskStatus {
        container: Some(ContainerStatus {
            image_volumes: vec!["/data/db/".to_owned()],
            ..ContainerStatus::default()
        }),
        ..crate::testing::observed(&task, TaskState::Running)
    };
    world.ok(Command::ReportTask {
        by: task.node,
        id: task.id,
        status: Box::new(status),
    });
}

/// `db` runs on the first of two nodes.
fn world(mounts: &[Mount]) -> World {
    let mut world = World::new(1);
    start(&mut world, 1, "db", mounts);
    let node = Box::new(node(2));
    world.ok(Command::AddNode { node });
    world
}

fn downgrade(world: &mut World, number: u8) {
    let mut description = Box::new(node(number).description);
    description.schema = 3;
    let id = node_id(number);
    world.ok(Command::DescribeNode { id, description });
}

fn change(world: &World, edit: impl FnOnce(&mut ServiceSpec)) -> Result<(), String> {
    let service = world.state.service(&service_id(1)).unwrap();
    let mut spec = service.spec.clone();
    edit(&mut spec);
    admit(&world.state, service, &spec).map_err(|error| error.0)
}

fn force(spec: &mut ServiceSpec) {
    spec.task.force_update += 1;
}

/// What is refused or named, in this order: update, `doctor`, backup, restore, move.
fn refused(world: &World) -> [bool; 5] {
    let state = &world.state;
    let is_ours = |text: String| text.contains("VOLUME /data/db");
    let findings = crate::findings::all(state, world.now);
    let target = state.node(&node_id(2)).unwrap();
    let [backup, restore, moving] = [
        plan_backup(state, "data").err(),
        plan_restore(state, "data", None).err(),
        plan_move(state, "data", target).err(),
    ]
    .map(|error| error.is_some_and(|error| is_ours(error.to_string())));
    let is_named = findings.into_iter().any(|finding| is_ours(finding.text));
    let update = change(world, force).is_err_and(is_ours);
    [update, is_named, backup, restore, moving]
}

#[test]
fn the_nearest_mount_decides_where_the_data_is_kept() {
    let (inside, apart) = (Some(Keeping::Inside), Some(Keeping::Apart));
    let tmpfs = || of_kind(MountKind::Tmpfs, "");
    for (mounts, expected) in [
        (vec![volume("data")], inside),
        (vec![of_kind(MountKind::Bind, "/srv/db")], inside),
        (vec![tmpfs(), at("/data/a/", volume("data"))], inside),
        (vec![read_only()], apart),
        (vec![nfs()], apart),
        (vec![of_kind(MountKind::Bind, "/usr/local/db")], apart),
        (vec![of_kind(MountKind::Bind, "/var/run")], None),
        (vec![volume("")], None),
        (vec![at("/dat", volume("data"))], None),
        (vec![volume("data"), at("/data/a", tmpfs())], None),
        (vec![volume("data"), at("/data/a/b", volume(""))], None),
    ] {
        let found = InnerVolume::at(&mounts, "/data/a/b/");
        assert_eq!(found.map(|found| found.keeping), expected, "{mounts:?}");
    }
    assert_eq!(InnerVolume::at(&[volume("data")], "/data/../etc"), None);
}

#[test]
fn only_what_would_lose_data_is_refused() {
    let plain = world(&[volume("data")]);
    assert_eq!(refused(&plain), [false; 5]);
    assert_eq!(directories(&plain.state, "data"), ["db"]);
    assert_eq!(refused(&world(&[nfs()])), [true, true, false, false, false]);
    let reader = world(&[read_only()]);
    assert_eq!(refused(&reader), [false, false, true, true, true]);
}

#[test]
fn a_reader_with_the_image_of_the_writer_hinders_nothing() {
    let mut world = world(&[volume("data")]);
    start(&mut world, 2, "reader", &[read_only()]);
    assert_eq!(refused(&world), [false; 5]);
}

#[test]
fn a_node_of_the_last_release_keeps_its_task_and_gets_no_volume() {
    let mut target = world(&[volume("data")]);
    downgrade(&mut target, 2);
    assert_eq!(refused(&target), [false, false, false, false, true]);

    let mut world = world(&[volume("data")]);
    downgrade(&mut world, 1);
    assert_eq!(refused(&world), [true; 5]);
    assert_eq!(
        change(&world, force).unwrap_err(),
        "task db.1 stores the data of its image's VOLUME /data/db in an anonymous volume on n1, not in volume data, \
         and this change may lose it: upgrade swarmlet on n1 first, which replaces no task and keeps that data; \
         to accept that instead, pass --allow-data-loss"
    );
    let scaled = |replicas| {
        change(&world, |spec| {
            spec.mode = ServiceMode::Replicated { replicas };
        })
    };
    assert_eq!([0, 1, 2].map(|n| scaled(n).is_ok()), [false, true, true]);
    world.notice(1, Some(NoticeKind::Risk));
    assert_eq!(hinders_move(&world.state, "data"), None);
    world.node_is(1, NodeState::Down);
    assert_eq!(hinders_copy(&world.state, "data"), None);
}

#[test]
fn each_advice_ends_the_refusal() {
    let world = world(&[nfs()]);
    let error = change(&world, force).unwrap_err();
    for part in [
        "constraint node.hostname==n1;",
        "source=db-saved1,target=/data/db",
        " db-saved1 -`",
    ] {
        assert!(error.contains(part), "{error}");
    }
    let stop = |spec: &mut ServiceSpec| spec.mode = ServiceMode::Replicated { replicas: 0 };
    assert_eq!(change(&world, stop), Err(error));
    let pinned = |host: &str| {
        let constraint = format!("node.hostname=={host}").parse().unwrap();
        change(&world, |spec| {
            spec.task.placement.constraints = vec![constraint];
        })
    };
    assert_eq!(["n1", "n2"].map(|host| pinned(host).is_ok()), [true, false]);
    for mount in [volume("db-saved1"), of_kind(MountKind::Tmpfs, "")] {
        let add = |spec: &mut ServiceSpec| {
            spec.task.containers[0].mounts.push(at("/data/db", mount));
        };
        assert_eq!(change(&world, add), Ok(()));
    }
}

#[test]
fn a_drain_names_the_paths_that_are_kept_apart() {
    for (mounts, expected) in [
        (vec![], &[][..]),
        (vec![volume("data")], &[]),
        (vec![at("/data/db", volume("data"))], &[]),
        (vec![nfs()], &["/data/db"]),
    ] {
        let task = world(&mounts).members().remove(0);
        assert_eq!(paths_apart(&task, &node(1)), expected, "{mounts:?}");
    }
}
