use super::*;
use crate::command::Command;
use crate::invariants;
use crate::model::{
    Cluster, Content, FileId, FileKind, FileReference, FileSpec, ManagerInfo, NetworkId,
    NetworkSpec, NodeState, Role, ServiceMode, ServiceSpec, StackChange, TaskId, TaskState,
    Timestamp,
};
use crate::random::Random;
use crate::state::State;
use crate::testing::{World, ingress, node, node_id, service_id, spec, volume};

fn put_secret(world: &mut World, number: u8, name: &str, content: &str) {
    world.ok(Command::CreateFile {
        id: FileId::from_random(number.into()),
        kind: FileKind::Secret,
        spec: FileSpec {
            name: name.to_owned(),
            content: Content(content.as_bytes().to_vec()),
            ..FileSpec::default()
        },
        replace: true,
    });
}

fn with_secret(name: &str) -> ServiceSpec {
    let mut spec = spec(name, 1);
    spec.task.containers[0].secrets = vec![FileReference::new("key")];
    spec.normalize();
    spec
}

fn publishing(name: &str, port: u16) -> ServiceSpec {
    ServiceSpec {
        ports: vec![ingress(port, 80)],
        ..spec(name, 1)
    }
}

/// Service 1 has a secret, 2 a port, and 3 a volume.
fn world() -> World {
    let mut world = World::new(3);
    put_secret(&mut world, 1, "key", "one");
    world.create(1, with_secret("api"));
    world.create(2, publishing("web", 80));
    let mut db = spec("db", 1);
    db.task.containers[0].mounts = vec![volume("data")];
    world.create(3, db);
    world.settle();
    world.run_all();
    world
}

fn remove(world: &mut World, number: u8) {
    let id = service_id(number);
    world.ok(Command::RemoveService { id: id.clone() });
    let tasks = world.state.tasks_of(&id).map(|task| task.id.clone());
    for task in tasks.collect::<Vec<_>>() {
        world.ok(Command::SetDesired {
            id: task.clone(),
            desired: TaskState::Remove,
        });
        world.report(&task, TaskState::Shutdown);
        world.ok(Command::DeleteTask { id: task });
    }
    world.ok(Command::DeleteService { id });
}

fn planned(world: &World, backup: &State) -> Result<Plan, RestoreError> {
    plan(
        &world.state,
        backup,
        &Default::default(),
        &mut Random::new(1),
    )
}

/// Restores, and checks that a second restore has nothing to do.
#[track_caller]
fn check(world: &mut World, backup: &State, expected: &[&str]) {
    let plan = planned(world, backup).unwrap();
    assert_eq!(plan.changes, expected);
    let nodes: Vec<_> = world.state.nodes().cloned().collect();
    for command in plan.commands {
        world.ok(command);
    }
    assert!(world.state.nodes().eq(&nodes));
    let again = planned(world, backup).unwrap();
    assert_eq!((again.changes.len(), again.commands.len()), (0, 0));
}

fn live(world: &World, number: u8) -> Vec<TaskId> {
    let tasks = world.state.tasks();
    let tasks = tasks.filter(|task| task.service == service_id(number) && task.is_live());
    tasks.map(|task| task.id.clone()).collect()
}

#[test]
fn changed_objects_return_and_other_services_keep_their_tasks() {
    let mut world = world();
    let (backup, db) = (world.state.clone(), live(&world, 3));
    check(&mut world, &backup, &[]);
    remove(&mut world, 1);
    world.ok(Command::RemoveFile {
        id: FileId::from_random(1),
    });
    put_secret(&mut world, 2, "later", "two");
    world.update(2, |web| {
        web.task.containers[0].image = "other".to_owned();
        web.ports = vec![ingress(81, 80)];
    });
    // It has the port that `web` gets back.
    world.create(4, publishing("new", 80));
    world.scale(3, 2);
    world.ok(Command::AddNode {
        node: Box::new(node(4)),
    });
    let expected = [
        "create secret key",
        "create service api",
        "remove secret later",
        "remove service new",
        "update service db (no task is replaced)",
        "update service web (its tasks are replaced)",
    ];
    check(&mut world, &backup, &expected);
    world.settle();
    assert_eq!(live(&world, 3), db);
    let key = world.state.file_named(FileKind::Secret, "key").unwrap();
    assert_eq!(key.spec.content.0, b"one");
}

#[test]
fn the_plan_names_a_guard_that_ends() {
    let mut world = world();
    let backup = world.state.clone();
    world.update(2, |web| {
        let route = &mut web.ports[0].options.route;
        crate::model::RouteOption::ALLOW.set(route, "::1").unwrap();
    });
    let line = "update service web (no task is replaced); warning: port 80 of service web loses its guard allow";
    check(&mut world, &backup, &[line]);
}

#[test]
fn the_plan_names_a_route_that_relied_on_a_removed_guard() {
    let (mut api, mut site) = (publishing("api", 80), publishing("site", 80));
    api.ports[0].options.route.get_or_insert_default().path = "/api".to_owned();
    crate::model::RouteOption::ALLOW
        .set(&mut site.ports[0].options.route, "::1")
        .unwrap();
    let mut world = World::new(1);
    world.create(1, api);
    let backup = world.state.clone();
    world.create(2, site);
    let lines = changes::between(&world.state, &backup).concat();
    assert!(
        lines.contains("api is no longer protected by the option allow"),
        "{lines}"
    );
}

#[test]
fn a_secret_that_was_created_again_replaces_no_task() {
    let mut world = world();
    let backup = world.state.clone();
    remove(&mut world, 1);
    world.ok(Command::RemoveFile {
        id: FileId::from_random(1),
    });
    put_secret(&mut world, 2, "key", "one");
    world.create(5, with_secret("api"));
    check(&mut world, &backup, &[]);
    put_secret(&mut world, 3, "key", "rotated");
    check(&mut world, &backup, &["update secret key"]);
}

#[test]
fn a_service_with_another_mode_is_created_again() {
    let mut world = world();
    let backup = world.state.clone();
    remove(&mut world, 2);
    let mut global = publishing("web", 80);
    global.mode = ServiceMode::Global {};
    world.create(6, global);
    let expected = ["create service web", "remove service web"];
    check(&mut world, &backup, &expected);
}

#[test]
fn a_volume_keeps_its_present_place_and_a_forgotten_one_is_expected() {
    let mut world = world();
    let backup = world.state.clone();
    let first = backup.volume("data").unwrap().clone();
    let forget = || Command::RemoveVolume {
        name: "data".to_owned(),
    };
    remove(&mut world, 3);
    world.ok(forget());
    let expect = format!("expect volume data on {}", first.hostname);
    check(&mut world, &backup, &["create service db", &expect]);
    assert_eq!(world.state.volume("data").unwrap().node, first.node);

    world.ok(forget());
    let home = (1..=3).find(|&number| node_id(number) == first.node);
    world.node_is(home.unwrap(), NodeState::Down);
    world.settle();
    let moved = world.state.volume("data").unwrap().clone();
    assert_ne!(moved.node, first.node);
    check(&mut world, &backup, &[]);
    assert_eq!(world.state.volume("data"), Some(&moved));
}

#[test]
fn a_restore_has_all_its_effects_or_none() {
    let mut world = world();
    let backup = world.state.clone();
    remove(&mut world, 2);
    world.scale(3, 2);
    let mut commands = planned(&world, &backup).unwrap().commands;
    let last = commands.pop().unwrap();
    assert!(world.refusal(last.clone()).contains("deployment"));
    for command in commands {
        let Command::StageChange { change, .. } = &command else {
            panic!("{command:?}");
        };
        assert!(matches!(**change, StackChange::PutService { .. }));
        world.ok(command);
    }
    world.create(4, publishing("new", 80));
    assert!(world.refusal(last).contains("80"));
}

#[test]
fn a_network_returns_to_its_way_of_forwarding() {
    use crate::model::Forward;

    let mut world = world();
    let id = NetworkId::from_random(1);
    let network = |forward| Command::CreateNetwork {
        id: id.clone(),
        spec: NetworkSpec {
            name: "back".to_owned(),
            forward,
            ..NetworkSpec::default()
        },
    };
    world.ok(network(Forward::Proxy));
    let backup = world.state.clone();
    world.ok(Command::RemoveNetwork { id: id.clone() });
    world.ok(network(Forward::Kernel));
    check(
        &mut world,
        &backup,
        &["update network back (forward=proxy)"],
    );
    let restored = world.state.network(&id).unwrap();
    assert_eq!(restored.spec.forward, Forward::Proxy);
}

#[test]
fn what_cannot_return_is_refused() {
    let mut world = world();
    let network = |number: u8, internal| Command::CreateNetwork {
        id: NetworkId::from_random(number.into()),
        spec: NetworkSpec {
            name: "back".to_owned(),
            internal,
            ..NetworkSpec::default()
        },
    };
    world.ok(network(1, true));
    let backup = world.state.clone();
    let id = NetworkId::from_random(1);
    world.ok(Command::RemoveNetwork { id: id.clone() });
    check(&mut world, &backup, &["create network back"]);
    world.ok(Command::RemoveService { id: service_id(2) });
    let refused = planned(&world, &backup);
    assert_eq!(refused, Err(RestoreError::Removing("web".to_owned())));
    world.ok(Command::RemoveNetwork { id });
    world.ok(network(2, false));
    let refused = planned(&world, &backup);
    assert_eq!(refused, Err(RestoreError::OtherNetwork("back".to_owned())));

    let mut newer = backup.clone();
    std::sync::Arc::make_mut(newer.cluster.as_mut().unwrap()).schema = Cluster::SCHEMA + 1;
    let expected = RestoreError::Newer(Cluster::SCHEMA + 1);
    assert_eq!(planned(&world, &newer), Err(expected.clone()));
    let refused = on_new_host(&newer, node(9), None, world.now);
    assert_eq!(refused, Err(expected));
}

/// The world after a restore on node 9, with the volume `data` in the backup set.
fn on_node_9(world: &World) -> World {
    let mut host = node(9);
    host.spec.role = Role::Manager;
    host.manager = Some(ManagerInfo {
        raft_id: world.state.cluster().unwrap().next_raft_id,
        address: ([10, 0, 0, 9], 2377).into(),
    });
    let (now, names) = (Timestamp(5_000_000), ["data", "gone"].map(str::to_owned));
    let state = on_new_host(&world.state, host, Some(("s3://b/p", &names[..])), now).unwrap();
    invariants::check(&state).unwrap();
    World { state, now }
}

#[test]
fn a_new_host_is_the_only_manager_of_a_later_incarnation() {
    let old = world();
    let new = on_node_9(&old);
    let (before, after) = (old.state.cluster().unwrap(), new.state.cluster().unwrap());
    assert!(after.incarnation > before.incarnation);
    assert!(new.state.version() > old.state.version());
    assert_eq!((&after.id, &after.root_ca), (&before.id, &before.root_ca));
    let managers = new.state.nodes().filter(|node| node.manager.is_some());
    assert!(managers.map(|node| &node.id).eq([&node_id(9)]));
    assert!(new.state.services().eq(old.state.services()));
    assert_eq!(new.state.leader(), None);
}

#[test]
fn a_volume_returns_only_when_its_node_is_down_and_never_starts_empty() {
    let old = world();
    let home = old.state.volume("data").unwrap().node.clone();
    let number = (1..=3).find(|&number| node_id(number) == home).unwrap();
    let mut new = on_node_9(&old);
    assert_eq!(next_return(&new.state).next(), None, "it may still report");
    new.node_is(number, NodeState::Down);
    new.settle();
    let steps: Vec<_> = next_return(&new.state).collect();
    assert!(matches!(steps[..], [NextReturn::Restore(lost)] if lost.name == "data"));
    let mut tasks = new
        .state
        .tasks()
        .filter(|task| task.service == service_id(3));
    assert!(tasks.all(|task| task.node != Some(node_id(9))));
    drop(tasks);

    new.node_is(number, NodeState::Ready);
    assert!(next_return(&new.state).eq([NextReturn::End("data")]));
    for _ in 0..2 {
        let volume = "data".to_owned();
        new.ok(Command::EndReturn { volume });
        assert_eq!(new.state.cluster().unwrap().returning, None);
    }
}

#[test]
fn the_new_host_has_yet_to_report_its_volumes() {
    let mut old = world();
    let list = crate::model::VolumeList::default();
    let home = old.state.volume("data").unwrap().node.clone();
    let other = (1..=3).find(|&number| node_id(number) != home).unwrap();
    old.ok(crate::volumes::report(&old.state, &node_id(other), &list).unwrap());
    let mut new = on_node_9(&old);
    new.node_is(other, NodeState::Down);
    let reason = |world: &World| {
        crate::volumes::unconfirmed(&world.state, world.state.volume("data").unwrap())
    };
    assert!(reason(&new).unwrap().contains("moved to n9 after"));
    new.ok(crate::volumes::report(&new.state, &node_id(9), &list).unwrap());
    assert_eq!(reason(&new), None);
}

#[test]
fn a_repeated_restore_does_not_tie_a_given_up_volume_to_its_lost_host() {
    let old = world();
    let mut new = on_node_9(&old);
    let (name, id) = (
        "data".to_owned(),
        old.state.volume("data").unwrap().node.clone(),
    );
    new.ok(Command::RemoveNode { id });
    new.settle();
    new.ok(Command::RemoveVolume { name });
    assert_eq!(planned(&new, &old.state).unwrap().changes, [""; 0]);
}

#[test]
fn a_drill_has_no_way_to_its_origin() {
    let mut old = world();
    let (mut proxy, mut uploads) = (publishing("proxy", 443), volume("uploads"));
    proxy.task.networks = vec![crate::model::Attachment {
        network: "host".to_owned(),
        aliases: Vec::new(),
    }];
    (proxy.ports[0].mode, proxy.ports[0].target) = (crate::model::PortMode::Host, 443);
    uploads.options.volume.driver.name = "efs".to_owned();
    proxy.task.containers[0].mounts = vec![uploads];
    proxy.task.containers[0].settings.aws_role =
        Some("arn:aws:iam::123456789012:role/shop".to_owned());
    old.create(4, proxy);
    let mut nightly = spec("nightly", 1);
    nightly.mode = crate::model::ModeKind::ReplicatedJob.initial();
    nightly.triggers.schedule = Some("* * * * *".to_owned());
    nightly.normalize();
    old.create(5, nightly);
    let (mut media, mut bound) = (spec("media", 1), volume("bound"));
    bound.options.volume.driver.options = [("o".to_owned(), "bind".to_owned())].into();
    media.task.containers[0].mounts = vec![bound];
    old.create(6, media);
    old.settle();
    assert!(old.state.volume("bound").is_some());

    let mut new = on_node_9(&old);
    new.ok(Command::EndReturn {
        volume: "data".to_owned(),
    });
    let due = |world: &World| crate::triggers::advance(&world.state, Timestamp(9_000_000)).len();
    assert_eq!(due(&new), 1);
    let origin = old.state.cluster().unwrap().clone();
    let credentials = crate::drill::Credentials {
        root_ca: origin.root_ca,
        worker_secret: origin.worker_secret,
        manager_secret: origin.manager_secret,
        backup_key: crate::model::BackupKey {
            text: String::new(),
        },
    };
    new.state = crate::drill::begin(new.state, &node_id(9), credentials);
    invariants::check(&new.state).unwrap();
    assert_eq!((new.state.nodes().count(), due(&new)), (1, 0));
    assert_eq!(new.state.volume("bound"), None, "its task starts empty");

    new.node_is(9, NodeState::Ready);
    new.settle();
    let placed = new
        .state
        .tasks()
        .filter(|task| task.service == service_id(4) && task.is_live());
    let sent = &crate::assignment::for_node(&new.state, placed)[0];
    assert_eq!(
        (sent.spec.engine_network(), sent.ports[0].mode),
        (None, crate::model::PortMode::Ingress)
    );
    assert_eq!(sent.spec.aws_roles().count(), 0);
    assert!(
        sent.spec.containers[0].mounts[0]
            .options
            .volume
            .driver
            .is_plain()
    );
}
