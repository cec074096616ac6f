use super::*;
use crate::losses::{Request, assess};
use crate::model::{
    Availability, ContainerStatus, LeftCopy, Mount, NodeState, PortMode, UpdateOrder, VolumeFiles,
    VolumeList,
};
use crate::testing::{World, ingress, node_id, observed, service_id, spec, volume};

const PGDATA: &str = "/var/lib/postgresql/data";
const PG_VOLUME: &str = "app.1.var.lib.postgresql.data";

/// Reports a task whose image declares `path`.
fn report(world: &mut World, task: &Task, state: TaskState, path: &str, changed: &[&str]) {
    let mut status = Box::new(observed(task, state));
    status.container = Some(ContainerStatus {
        image_volumes: vec![path.to_owned()],
        volume_files: Some(VolumeFiles {
            changed: changed.iter().map(|&path| path.to_owned()).collect(),
            ..VolumeFiles::default()
        }),
        ..ContainerStatus::default()
    });
    world.pass(Duration::from_secs(1));
    world.ok(Command::ReportTask {
        by: task.node.clone(),
        id: task.id.clone(),
        status,
    });
}

/// `app` has changed `path`. Its node also has the most other tasks, so that nothing else makes the scheduler choose it.
fn running(path: &str, edit: impl FnOnce(&mut ServiceSpec)) -> (World, Task) {
    let (mut world, mut app) = (World::new(3), spec("app", 1));
    edit(&mut app);
    world.create(1, app);
    world.settle();
    let task = world.members().remove(0);
    let mut other = spec("other", 2);
    let here = format!("node.id=={}", task.node.as_ref().unwrap());
    other.task.placement.constraints = vec![here.parse().unwrap()];
    world.create(2, other);
    world.settle();
    world.run_all();
    report(&mut world, &task, TaskState::Running, path, &[path]);
    (world, task)
}

fn service(world: &World) -> &Service {
    world.state.service(&service_id(1)).unwrap()
}

fn newest(world: &World) -> Task {
    let tasks = world.state.tasks_of(&service(world).id);
    tasks.max_by_key(|task| task.created_at).unwrap().clone()
}

fn number(task: &Task) -> u8 {
    (1..=3)
        .find(|&number| task.node == Some(node_id(number)))
        .unwrap()
}

fn force(world: &mut World) -> Task {
    world.update(1, |spec| spec.task.force_update += 1);
    world.settle();
    newest(world)
}

fn routed(spec: &mut ServiceSpec) {
    spec.ports = vec![ingress(80, 80)];
    spec.ports[0].options.route = Some(crate::model::PortRoute {
        path: "/".to_owned(),
        ..Default::default()
    });
}

fn leave_copy(world: &mut World, node: u8, name: &str, stack: &str) {
    let copy = ReportedVolume {
        name: name.to_owned(),
        identity: "1".to_owned(),
        left: Some(LeftCopy {
            at: world.now,
            stack: stack.to_owned(),
        }),
        ..ReportedVolume::default()
    };
    let list = VolumeList {
        volumes: vec![copy],
        ..VolumeList::default()
    };
    world.ok(crate::volumes::report(&world.state, &node_id(node), &list).unwrap());
}

fn do_chores(world: &mut World) -> usize {
    let commands = advance(&world.state, world.now);
    world.propose(commands).len()
}

#[test]
fn a_successor_gets_the_node_with_the_data() {
    let (mut world, old) = running("/data", |_| {});
    assert_eq!(force(&mut world).node, old.node);

    let (mut world, old) = running("/data", |_| {});
    report(&mut world, &old, TaskState::Failed, "/data", &["/data"]);
    for _ in 0..2 {
        world.settle();
        world.pass(Duration::from_secs(30));
    }
    let next = newest(&world);
    assert!(
        next.id != old.id && next.node == old.node,
        "{:?}",
        world.lines()
    );
}

#[test]
fn a_successor_waits_for_the_place_of_its_predecessor() {
    let edits: [fn(&mut ServiceSpec); 3] = [
        |spec| spec.task.placement.max_replicas = 1,
        |spec| spec.task.resources.reservations.nano_cpus = 3_000_000_000,
        |spec| {
            spec.ports = vec![ingress(80, 80)];
            spec.ports[0].mode = PortMode::Host;
        },
    ];
    for edit in edits {
        let (mut world, old) = running("/data", edit);
        assert_eq!(force(&mut world).node, None);
        assert!(!world.state.task(&old.id).unwrap().is_member());
        report(&mut world, &old, TaskState::Shutdown, "/data", &["/data"]);
        world.settle();
        assert_eq!(newest(&world).node, old.node);
    }
}

#[test]
fn the_data_ties_no_task_and_is_outdated_once_another_node_has_newer_data() {
    let (mut world, first) = running("/data", |_| {});
    world.availability(number(&first), Availability::Drain);
    world.settle();
    let second = newest(&world);
    assert!(second.node.is_some() && second.node != first.node);
    report(&mut world, &first, TaskState::Shutdown, "/data", &["/data"]);
    // Redis may write its first file only when it stops.
    report(&mut world, &second, TaskState::Running, "/data", &[]);
    for other in 1..=3 {
        let is_first = other == number(&first);
        world.availability(
            other,
            if is_first {
                Availability::Active
            } else {
                Availability::Pause
            },
        );
    }
    world.node_is(number(&second), NodeState::Down);
    world.settle();
    let third = newest(&world);
    assert_eq!(third.node, first.node);
    assert_eq!(
        succession(&world.state, &third),
        Some(Succession::StartsFresh)
    );
}

#[test]
fn the_default_order_is_stop_first_while_tasks_have_such_data() {
    let (mut world, old) = running("/data", routed);
    assert_eq!(service(&world).update_order(), UpdateOrder::StopFirst);
    let next = force(&mut world);
    assert_eq!(next.desired, TaskState::Ready);
    report(&mut world, &old, TaskState::Shutdown, "/data", &["/data"]);
    assert_eq!(service(&world).update_order(), UpdateOrder::StopFirst);
    world.settle();
    report(&mut world, &next, TaskState::Running, "/data", &[]);
    assert_eq!(service(&world).update_order(), UpdateOrder::StartFirst);
}

#[test]
fn a_change_that_is_reported_during_the_update_still_passes_on() {
    for (order, expected) in [
        (None, Some(Succession::AwaitsData)),
        (Some(UpdateOrder::StartFirst), None),
    ] {
        let (mut world, old) = running("/data", |spec| {
            routed(spec);
            spec.update.order = order;
        });
        report(&mut world, &old, TaskState::Running, "/data", &[]);
        let next = force(&mut world);
        assert_eq!((next.desired, &next.node), (TaskState::Running, &old.node));
        assert_eq!(succession(&world.state, &next), expected);
        world.report(&next.id, TaskState::Ready);
        report(&mut world, &old, TaskState::Running, "/data", &["/data"]);
        world.settle();
        assert_eq!(
            world.state.task(&old.id).unwrap().is_member(),
            expected.is_none()
        );
    }
}

#[test]
fn named_volumes_and_host_paths_are_no_slot_data() {
    let at = |target: &str, mount: Mount| Mount {
        target: target.to_owned(),
        ..mount
    };
    for (mount, expected) in [
        (at("/data/db", volume("")), true),
        (at("/data/db/below", volume("data")), true),
        (at("/data/db/", volume("data")), false),
        (at("/data", volume("data")), false),
    ] {
        let (world, _) = running("/data/db", |spec| {
            spec.task.containers[0].mounts = vec![mount]
        });
        assert_eq!(service(&world).has_slot_data, expected);
    }
}

#[test]
fn a_copy_attracts_its_slot_and_expires_after_a_week() {
    let mut world = World::new(3);
    for node in [3, 2] {
        leave_copy(&mut world, node, "app.1.data", "");
        world.pass(Duration::from_secs(60));
    }
    world.create(1, spec("app", 1));
    world.settle();
    assert_eq!(number(&newest(&world)), 2);
    world.pass(KEPT_FOR - Duration::from_secs(121));
    assert_eq!(do_chores(&mut world), 0);
    world.pass(Duration::from_secs(3600));
    world.node_is(3, NodeState::Down);
    assert_eq!([do_chores(&mut world), do_chores(&mut world)], [1, 0]);
    assert_eq!(
        world
            .state
            .node_volumes(&node_id(2))
            .unwrap()
            .removals
            .len(),
        1
    );
}

#[test]
fn only_a_database_that_has_written_gets_a_named_volume() {
    for (image, path, is_changed, expected) in [
        ("postgres:17", PGDATA, true, Some(PG_VOLUME)),
        ("own", "/var/lib/mysql", true, Some("app.1.var.lib.mysql")),
        ("mongo", "/data/db", true, Some("app.1.data.db")),
        ("postgres:17", PGDATA, false, None),
        ("redis:7", "/data", true, None),
        ("valkey/valkey", "/data", true, None),
        ("own", "/data", true, None),
    ] {
        let (mut world, task) = running(path, |spec| {
            spec.task.containers[0].image = image.to_owned()
        });
        if !is_changed {
            report(&mut world, &task, TaskState::Running, path, &[]);
        }
        do_chores(&mut world);
        assert_eq!(
            newest(&world).volumes().pop().as_deref(),
            expected,
            "{image}"
        );
    }
}

#[test]
fn the_volume_of_a_database_replaces_no_task_and_ties_all_later_ones() {
    let (mut world, task) = running(PGDATA, |_| {});
    let file = service(&world).spec.clone();
    assert_eq!([do_chores(&mut world), do_chores(&mut world)], [1, 0]);
    assert!(service(&world).has_tasks_of(&file), "its deployment fails");
    world.update(1, |spec| *spec = file.clone());
    world.settle();
    assert_eq!(newest(&world).id, task.id);
    assert_eq!(
        Some(&world.state.volume(PG_VOLUME).unwrap().node),
        task.node.as_ref()
    );

    leave_copy(&mut world, number(&task), PG_VOLUME, "");
    world.pass(KEPT_FOR * 2);
    assert_eq!(do_chores(&mut world), 0);
    world.node_is(number(&task), NodeState::Down);
    world.settle();
    let waiting = newest(&world);
    assert!(waiting.status.error.unwrap().contains(PG_VOLUME));

    let mut again = file;
    crate::defaults::choose(&world.state, None, &mut again);
    assert_eq!(
        again.task.containers[0].mounts,
        service(&world).spec.task.containers[0].mounts
    );
}

#[test]
fn other_storage_for_such_a_database_needs_the_users_consent() {
    let (mut world, _) = running(PGDATA, |_| {});
    do_chores(&mut world);
    for (target, source, allows_data_loss, expected) in [
        (PGDATA, "data", false, false),
        ("/var/lib/postgresql", "data", false, false),
        (PGDATA, "data", true, true),
        (PGDATA, "", false, true),
        ("/logs", "data", false, true),
        (
            PGDATA,
            "app.{{.Task.Slot}}.var.lib.postgresql.data",
            false,
            true,
        ),
    ] {
        let mut spec = service(&world).spec.clone();
        let target = target.to_owned();
        spec.task.containers[0].mounts = vec![Mount {
            target,
            ..volume(source)
        }];
        let request = Request::PutService {
            spec: &spec,
            new_files: &[],
            allows_data_loss,
        };
        assert_eq!(assess(&world.state, request).is_ok(), expected, "{source}");
    }
}

#[test]
fn a_database_that_returns_from_other_storage_gets_its_volume_again() {
    let (mut world, _) = running(PGDATA, |_| {});
    let mut file = service(&world).spec.clone();
    do_chores(&mut world);
    let named = service(&world).spec.task.containers[0].mounts.clone();
    world.update(1, |spec| {
        spec.task.containers[0].mounts[0].source = "data".to_owned()
    });
    crate::defaults::choose(&world.state, Some(service(&world)), &mut file);
    assert_eq!(file.task.containers[0].mounts, named);
}
