//! An update stops no task whose successor is known not to start.

use std::sync::Arc;

use super::*;
use crate::model::{
    Digest, ImageContent, ImageVariant, Protocol, ReportedVolume, Volume, VolumeList,
};
use crate::plan::{self, Action};
use crate::verdict::{Aim, Goal, PATIENCE, judge};

const CORE: u64 = 1_000_000_000;

fn has(world: &mut World, number: u8, volumes: &[(&str, &str)]) {
    let reported = |&(name, identity): &(&str, &str)| ReportedVolume {
        name: name.to_owned(),
        identity: identity.to_owned(),
        ..ReportedVolume::default()
    };
    let list = VolumeList {
        volumes: volumes.iter().map(reported).collect(),
        ..VolumeList::default()
    };
    world.propose(crate::volumes::report(
        &world.state,
        &node_id(number),
        &list,
    ));
}

/// `db` runs on n1 with the volume `data`. It has a port of the node, so no successor fits next to it.
fn database(edit: impl FnOnce(&mut ServiceSpec)) -> World {
    let mut world = World::new(2);
    has(&mut world, 1, &[("data", "1")]);
    has(&mut world, 2, &[]);
    let mut db = spec("db", 1);
    db.task.containers[0].mounts = vec![volume("data")];
    db.ports = vec![host_port(5432)];
    edit(&mut db);
    world.create(1, db);
    world.settle();
    world.run_all();
    world
}

fn host_port(port: u16) -> PortSpec {
    PortSpec {
        mode: PortMode::Host,
        protocol: Protocol::Udp,
        ..ingress(port, port)
    }
}

fn doubt(world: &mut World) {
    let record = Arc::make_mut(world.state.volumes.get_mut("data").unwrap());
    record.identity = Some(Volume::LOST.to_owned());
}

fn next_image(spec: &mut ServiceSpec) {
    spec.task.containers[0].image = "db:2".to_owned();
}

fn running_members(world: &World) -> usize {
    let members = world.members().into_iter();
    members
        .filter(|task| task.status.state == TaskState::Running)
        .count()
}

/// Checks that an update leaves all tasks running, and names the reason when it fails.
#[track_caller]
fn check_spared(world: &mut World, reason: &str) {
    let before = running_members(world);
    world.settle();
    assert_eq!(running_members(world), before, "{:?}", world.lines());
    world.pass(Duration::from_secs(700));
    world.settle();
    assert_eq!(running_members(world), before, "{:?}", world.lines());
    let service = world.state.service(&service_id(1)).unwrap();
    let status = service.update_status.as_ref().unwrap();
    assert!(
        status.is_paused() && status.message.contains(reason),
        "{status:?}"
    );
}

type Fault = fn(&mut World);

/// What keeps a task on n1 from starting, with a part of the reason.
const FAULTS: [(Fault, &str); 6] = [
    (doubt, "volume data may be outdated on n1"),
    (|world| has(world, 1, &[]), "volume data no longer exists"),
    (
        |world| has(world, 1, &[("data", "2")]),
        "was removed and created again",
    ),
    (
        |world| Arc::make_mut(world.state.cluster.as_mut().unwrap()).incarnation += 1,
        "may have moved to n2",
    ),
    (
        |world| {
            let node = Arc::make_mut(world.state.nodes.get_mut(&node_id(1)).unwrap());
            node.description.engine_version.clear();
        },
        "container engine unavailable",
    ),
    (|world| world.node_is(1, NodeState::Unknown), "n1"),
];

/// The ways in which an update stops a task first.
const ORDERS: [fn(&mut ServiceSpec); 4] = [
    |_| {},
    |spec| spec.ports.clear(),
    |spec| spec.update.order = Some(UpdateOrder::StartFirst),
    |spec| (spec.update.min_healthy_percent, spec.update.max_percent) = (Some(0), Some(100)),
];

#[test]
fn a_task_stays_while_its_successor_cannot_be_placed() {
    for order in ORDERS {
        for (fault, reason) in FAULTS {
            let mut world = database(order);
            fault(&mut world);
            world.update(1, next_image);
            check_spared(&mut world, reason);
        }
    }
}

#[test]
fn a_task_stays_while_its_prepared_successor_cannot_start() {
    for (fault, reason) in FAULTS {
        let mut world = database(|spec| spec.ports.clear());
        world.update(1, next_image);
        world.settle();
        let new = world
            .members()
            .into_iter()
            .find(|it| it.desired == TaskState::Ready);
        world.report(&new.unwrap().id, TaskState::Ready);
        fault(&mut world);
        check_spared(&mut world, reason);
    }
}

#[test]
fn a_task_makes_room_once_its_successor_can_start() {
    for order in [ORDERS[0], ORDERS[2], ORDERS[3]] {
        let mut world = database(order);
        has(&mut world, 1, &[]);
        world.update(1, next_image);
        world.settle();
        has(&mut world, 1, &[("data", "1")]);
        world.settle();
        assert_eq!(running_members(&world), 0);
    }
}

#[test]
fn a_successor_that_finds_a_place_after_a_wait_is_prepared_first() {
    let mut world = database(|spec| spec.ports.clear());
    has(&mut world, 1, &[]);
    world.update(1, next_image);
    world.settle();
    has(&mut world, 1, &[("data", "1")]);
    world.settle();
    assert_eq!(
        world.lines(),
        ["db.1 n1 ready/assigned", "db.1 n1 running/running"]
    );
}

#[test]
fn a_rollback_spares_a_task_too() {
    let mut world = database(|_| {});
    world.update(1, next_image);
    stop_all(&mut world);
    world.run_all();
    world.pass(Duration::from_secs(60));
    world.settle();
    doubt(&mut world);
    world.ok(Command::RollbackService {
        id: service_id(1),
        expected: world.state.service(&service_id(1)).unwrap().version,
        message: String::new(),
    });
    check_spared(
        &mut world,
        "rollback paused due to no progress in 600 s: volume data may be",
    );
}

#[test]
fn a_task_stays_if_a_further_volume_is_not_to_be_had_on_its_node() {
    let mount = |spec: &mut ServiceSpec| {
        let mut other = volume("other");
        other.target = "/other".to_owned();
        spec.task.containers[0].mounts.push(other);
    };
    let mut world = database(|_| {});
    has(&mut world, 2, &[("other", "2")]);
    world.update(1, mount);
    check_spared(
        &mut world,
        "volume data is on n1, but volume other is on n2",
    );

    let mut world = database(|_| {});
    has(&mut world, 1, &[("data", "1"), ("other", "2")]);
    let name = "other".to_owned();
    world.ok(Command::RemoveVolume { name });
    world.update(1, mount);
    check_spared(&mut world, "volume other was removed from the cluster");
}

#[test]
fn a_task_stays_if_the_stored_image_of_its_successor_is_lost() {
    let mut world = database(|_| {});
    world.update(1, |spec| {
        let variant = ImageVariant {
            platform: crate::testing::node(1).description.platform,
            config: Digest([1; 32]),
            layers: Vec::new(),
        };
        spec.task.containers[0].stored_image = Some(ImageContent {
            variants: vec![variant],
        });
    });
    check_spared(&mut world, "no available node has blob");
}

/// Begins an update of `db` while an older task waits for its room.
fn update_beside_a_rival(has_volume: bool) -> World {
    let mut world = database(|spec| {
        spec.task.resources.reservations.nano_cpus = 3 * CORE;
        spec.task.containers[0].mounts.retain(|_| has_volume);
        spec.task.placement.constraints = vec!["node.hostname==n1".parse().unwrap()];
    });
    world.availability(2, Availability::Pause);
    let mut rival = spec("rival", 1);
    rival.task.resources.reservations.nano_cpus = 2 * CORE;
    world.create(2, rival);
    world.settle();
    world.pass(Duration::from_secs(1));
    world.update(1, next_image);
    world
}

#[test]
fn a_task_stays_if_an_earlier_task_would_get_its_place() {
    check_spared(&mut update_beside_a_rival(false), "insufficient resources");
}

#[test]
fn a_successor_with_data_on_the_node_goes_before_an_earlier_task() {
    let mut world = update_beside_a_rival(true);
    stop_all(&mut world);
    world.run_all();
    let mut placed = world.members();
    placed.retain(|task| task.node.is_some());
    let images = Vec::from_iter(placed.iter().map(|task| &task.spec.containers[0].image));
    assert_eq!(images, ["db:2"], "{:?}", world.lines());
}

#[test]
fn two_slots_do_not_count_on_the_same_room() {
    let mut world = World::new(1);
    let mut ng = spec("ng", 2);
    ng.task.resources.reservations.nano_cpus = 3 * CORE / 2;
    ng.update.parallelism = Some(2);
    world.create(1, ng);
    world.settle();
    world.run_all();
    world.update(1, |spec| {
        spec.task.resources.reservations.nano_cpus = 5 * CORE / 2
    });
    stop_all(&mut world);
    world.run_all();
    world.settle();
    assert_eq!(running_members(&world), 2, "{:?}", world.lines());
}

fn exclude_all(spec: &mut ServiceSpec) {
    spec.task.placement.constraints = vec!["node.labels.typo==1".parse().unwrap()];
}

#[test]
fn a_global_service_keeps_its_tasks_if_no_node_suits_the_new_version() {
    let mut world = database(|spec| spec.mode = ServiceMode::Global {});
    world.update(1, exclude_all);
    check_spared(
        &mut world,
        "scheduling constraints not satisfied on 2 nodes",
    );
    world.label(2, "typo", "1");
    world.settle();
    assert_eq!(world.spread(), [0, 1]);
}

#[test]
fn a_plan_says_that_the_old_task_stays() {
    let check = |world: &World, edit: fn(&mut ServiceSpec), expected: &str| {
        let service = world.state.service(&service_id(1)).unwrap();
        let mut spec = Box::new(service.spec.clone());
        edit(&mut spec);
        let (id, version) = (service.id.clone(), service.version);
        let change = plan::Change::UpdateService {
            id,
            expected: version,
            spec,
        };
        let steps = plan::plan(&world.state, &[change], world.now, 7)
            .unwrap()
            .steps;
        let reason = steps[1].reason.as_deref().unwrap();
        assert_eq!(steps[1].action, Action::Wait);
        assert!(
            reason.starts_with(&format!("the old task keeps running: {expected}")),
            "{reason}"
        );
    };
    for action in [FailureAction::Pause, FailureAction::Rollback] {
        let mut world = database(|spec| spec.update.failure_action = Some(action));
        doubt(&mut world);
        check(&world, next_image, "volume data may be outdated");
    }
    let world = database(|spec| spec.mode = ServiceMode::Global {});
    check(
        &world,
        exclude_all,
        "no suitable node (scheduling constraints",
    );
}

#[test]
fn a_rollback_is_advised_only_if_its_task_could_start() {
    let check = |fault: Fault, edit: fn(&mut ServiceSpec), expected: &str| {
        let mut world = database(|_| {});
        fault(&mut world);
        let goal = Goal {
            aim: Aim::Update,
            since: world.now,
            earlier_update: None,
            patience: PATIENCE,
        };
        let old = world.members()[0].id.clone();
        world.update(1, edit);
        world.report(&old, TaskState::Failed);
        world.settle();
        let report = judge(
            &world.state,
            &service_id(1),
            &goal,
            world.now.after(PATIENCE),
        );
        let reason = &report.failure().unwrap().reason;
        assert!(
            reason.contains(&format!("to recover it, {expected}")),
            "{reason}"
        );
    };
    check(doubt, next_image, "fix the cause");
    check(
        |_| {},
        exclude_all,
        "run `swarmlet service rollback --check-version ",
    );
}
