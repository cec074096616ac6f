//! When a task in a network gets clients, and when it drains.

use std::time::Duration;

use super::{create, create_default, place, world};
use crate::command::Command;
use crate::endpoints::{Endpoint, EndpointState, derive, is_routable};
use crate::model::{
    ContainerStatus, EndpointMode, PortSpec, Protocol, ServiceSpec, Task, TaskState, UpdateOrder,
};
use crate::testing::{World, ingress, node_id, observed, service_id, spec};

fn run(world: &mut World, task: &Task, listening: &[u16]) {
    run_with(world, task, listening, &[]);
}

fn run_with(world: &mut World, task: &Task, listening: &[u16], unbound: &[u16]) {
    let mut status = observed(task, TaskState::Running);
    status.at = world.now;
    status.container = Some(ContainerStatus {
        listening: listening.to_vec(),
        unbound: unbound.to_vec(),
        ..ContainerStatus::default()
    });
    world.ok(Command::ReportTask {
        id: task.id.clone(),
        by: task.node.clone(),
        status: Box::new(status),
    });
    world.settle();
}

/// Without a health check, a program that still starts must not replace one that serves.
#[test]
fn a_new_task_serves_once_it_listens() {
    let check = |listening: &[u16], after: Duration, expected: (usize, usize)| {
        let mut world = world(1);
        create_default(&mut world);
        let mut web = spec("web", 2);
        web.ports = vec![ingress(80, 8000)];
        web.update.order = Some(UpdateOrder::StartFirst);
        web.update.monitor = Some(Duration::ZERO);
        world.ok(create(1, web));
        for task in place(&mut world) {
            run(&mut world, &task, &[8000, 40_000]);
        }
        world.update(1, |spec| spec.task.force_update += 1);
        world.settle();
        let mut members = world.members().into_iter();
        let new = members.find(|task| task.status.state < TaskState::Running);
        run(&mut world, &new.unwrap(), listening);
        world.pass(after);
        world.settle();
        let draining = world.state.tasks().filter(|task| task.draining.is_some());
        let table = derive(&world.state);
        let endpoints = table.listeners[0].endpoints.iter();
        let ready = endpoints.filter(|endpoint| endpoint.state == EndpointState::Ready);
        assert_eq!(
            (ready.count(), draining.count()),
            expected,
            "{listening:?} {after:?}"
        );
    };
    let moment = Duration::from_millis(1);
    check(&[], moment, (2, 0));
    check(&[9000], moment, (2, 0));
    check(&[8000], moment, (2, 1));
    // The new version may listen on nothing.
    check(&[], Duration::from_secs(60), (1, 1));
}

#[test]
fn a_new_task_gets_datagrams_once_it_has_bound_its_port() {
    let mut world = world(1);
    create_default(&mut world);
    let mut dns = spec("dns", 2);
    dns.ports = vec![PortSpec {
        protocol: Protocol::Udp,
        ..ingress(53, 5353)
    }];
    dns.update.order = Some(UpdateOrder::StartFirst);
    dns.update.monitor = Some(Duration::ZERO);
    world.ok(create(1, dns));
    for task in place(&mut world) {
        run(&mut world, &task, &[]);
    }
    world.update(1, |spec| spec.task.force_update += 1);
    world.settle();
    let mut members = world.members().into_iter();
    let new = members.find(|task| task.status.state < TaskState::Running);
    let new = new.unwrap();
    for (unbound, expected) in [(&[5353][..], 0), (&[], 1)] {
        run_with(&mut world, &new, &[], unbound);
        world.pass(Duration::from_millis(1));
        world.settle();
        let table = derive(&world.state);
        let is_new_and_ready = |endpoint: &&Endpoint| {
            endpoint.task == new.id && endpoint.state == EndpointState::Ready
        };
        let ready = table.listeners[0].endpoints.iter().filter(is_new_and_ready);
        let draining = world.state.tasks().filter(|task| task.draining.is_some());
        assert_eq!((ready.count(), draining.count()), (expected, expected));
    }
}

/// Whether the first task of a service must drain before it stops. `listening` has the port of each task.
fn drains(listening: &[Option<u16>], edit: impl FnOnce(&mut ServiceSpec), stops: bool) -> bool {
    let mut world = world(1);
    create_default(&mut world);
    let mut db = spec("db", u32::try_from(listening.len()).unwrap());
    edit(&mut db);
    world.ok(create(1, db));
    let mut tasks = place(&mut world);
    tasks.sort_by_key(|task| task.slot);
    for (task, port) in tasks.iter().zip(listening) {
        let mut status = observed(task, TaskState::Running);
        status.container = Some(ContainerStatus {
            listening: port.iter().copied().collect(),
            ..ContainerStatus::default()
        });
        world.ok(Command::ReportTask {
            id: task.id.clone(),
            by: task.node.clone(),
            status: Box::new(status),
        });
    }
    if stops {
        world.ok(Command::DrainTask {
            id: tasks[1].id.clone(),
        });
    }
    is_routable(&world.state, world.state.task(&tasks[0].id).unwrap())
}

#[test]
fn a_task_drains_if_containers_reach_it_through_its_service() {
    let port = Some(5432);
    assert!(drains(&[port, port], |_| {}, false));
    assert!(drains(&[port], |_| {}, false), "it is the only one");
    assert!(drains(&[port, port], |_| {}, true), "the other one stops");
    assert!(!drains(&[None, port], |_| {}, false));
    assert!(drains(&[port, None], |_| {}, false), "the other one starts");
    let to_tasks = |spec: &mut ServiceSpec| spec.lb.endpoint_mode = Some(EndpointMode::Dnsrr);
    assert!(!drains(&[port, port], to_tasks, false));
}

#[test]
fn containers_wait_for_a_restart_and_a_removed_task_drains_by_a_later_table() {
    let mut world = world(1);
    create_default(&mut world);
    world.ok(create(1, spec("db", 1)));
    let expects = |world: &World| derive(&world.state).networks[0].services[0].expects_endpoint;
    let first = place(&mut world).remove(0);
    assert_eq!(expects(&world), Some(false));
    world.run_all();
    world.report(&first.id, TaskState::Failed);
    assert_eq!(expects(&world), Some(true), "the table lists no task");

    let task = place(&mut world).remove(0);
    world.run_all();
    world.ok(Command::RemoveService { id: service_id(1) });
    let removal = world.state.version();
    world.ok(Command::DrainTask { id: task.id });
    for (version, expected) in [(removal, 0), (world.state.version(), 1)] {
        let mut acks = crate::drain::Acks::default();
        let active = Default::default();
        acks.hear(&node_id(1), crate::drain::NodeAck { version, active });
        let stopped = crate::drain::advance(&world.state, &acks, world.now);
        assert_eq!(stopped.len(), expected);
    }
}

#[test]
fn reports_choose_among_tasks_and_close_no_port() {
    const DATA: [u16; 5] = [31_000, 31_001, 31_002, 31_003, 31_004];
    let mut world = world(2);
    create_default(&mut world);
    let mut ftp = spec("ftp", 2);
    ftp.ports = Vec::from_iter(
        [21, 80]
            .into_iter()
            .chain(DATA)
            .map(|port| ingress(port, port)),
    );
    world.create(1, ftp);
    world.settle();
    let tasks = world.members();
    // For the ports 21, 80 and 31000: the ready tasks, `?` if it opens on request, and `w` if clients wait.
    let mut check = |closed: [&[u16]; 2], expected: &str| {
        for (task, closed) in tasks.iter().zip(closed) {
            world.probe(&task.id, &[closed, &DATA].concat());
        }
        let table = derive(&world.state);
        let shown = table.listeners[..3].iter().map(|listener| {
            let endpoints = listener.endpoints.iter();
            let ready = endpoints.filter(|one| one.state == EndpointState::Ready);
            let request = if listener.opens_on_request { "?" } else { "" };
            let wait = if listener.expects_endpoint { "w" } else { "" };
            format!("{}{request}{wait}", ready.count())
        });
        assert_eq!(Vec::from_iter(shown).join(" "), expected, "{closed:?}");
    };
    check([&[21, 80], &[21, 80]], "0 0 0");
    check([&[80], &[21, 80]], "1w 1? 1?");
    check([&[80], &[80]], "2w 2? 2?");
    check([&[], &[80]], "2w 1w 2?");
    check([&[], &[]], "2w 2w 2?");
}

#[test]
fn clients_wait_for_a_single_port_that_has_closed_before() {
    let mut world = world(1);
    let mut db = spec("db", 1);
    db.ports = vec![ingress(5432, 5432)];
    world.create(1, db);
    world.settle();
    let task = world.members().remove(0);
    let mut status = observed(&task, TaskState::Running);
    let mut container = ContainerStatus::default().with_closed(&[]);
    container.probed.as_mut().unwrap().intermittent.push(5432);
    status.container = Some(container);
    let (id, by, status) = (task.id, task.node, Box::new(status));
    world.ok(Command::ReportTask { id, by, status });
    let listener = derive(&world.state).listeners.remove(0);
    assert!(listener.opens_on_request && listener.expects_endpoint);
}
