use super::*;
use crate::command::Command;
use crate::model::{ContainerStatus, ProxyProtocol};
use crate::testing::{World, ingress, node_id, observed, service_id, spec};

/// One line per listener, such as `80 ng 10.0.0.1:20001 10.0.0.2:20002(draining)`.
fn lines(world: &World) -> Vec<String> {
    let table = derive(&world.state);
    assert_eq!(table.version, world.state.version());
    let lines = table.listeners.iter().map(|listener| {
        let mut line = format!("{} {}", listener.listen.port, listener.service_name);
        let mut endpoints: Vec<String> = listener
            .endpoints
            .iter()
            .map(|endpoint| {
                let draining = match endpoint.state {
                    EndpointState::Ready => "",
                    EndpointState::Draining => "(draining)",
                };
                format!(" {}{draining}", endpoint.address)
            })
            .collect();
        endpoints.sort();
        line.extend(endpoints);
        line
    });
    lines.collect()
}

fn placed() -> World {
    let mut world = World::new(1);
    let mut ng = spec("ng", 2);
    ng.ports = vec![ingress(8080, 81), ingress(80, 80)];
    world.create(1, ng);
    world.settle();
    world
}

#[test]
fn old_tasks_keep_serving_while_an_update_changes_the_target() {
    let mut world = placed();
    world.run_all();
    let before = lines(&world);
    world.update(1, |spec| spec.ports[0].target = 9000);
    assert_eq!(lines(&world), before);
    world.update(1, |spec| spec.ports = vec![ingress(7000, 9000)]);
    assert_eq!(lines(&world), [&before[0], "7000 ng", &before[1]]);
}

#[test]
fn a_route_never_leads_to_the_target_of_another_route() {
    let route = |path: &str, target| {
        let mut port = ingress(80, target);
        path.clone_into(&mut port.options.route.get_or_insert_default().path);
        port
    };
    let mut world = World::new(1);
    let mut ng = spec("ng", 1);
    ng.ports = vec![route("/a", 81), route("/b", 82)];
    world.create(1, ng);
    world.settle();
    world.run_all();
    world.update(1, |spec| {
        spec.ports = vec![route("/b", 92), route("/c", 93)]
    });
    let task = world.members().remove(0);
    let targets = [route("/b", 92), route("/c", 93)].map(|port| port_of(&task, &port).target);
    assert_eq!(targets, [82, 93]);
    // /a stays until a task of the new version is ready.
    let served = "80 ng 10.0.0.1:20001";
    assert_eq!(lines(&world), [served, served, "80 ng"]);
}

#[test]
fn endpoints_are_the_tasks_that_run() {
    let mut world = placed();
    assert_eq!(lines(&world), ["80 ng", "8080 ng"]);
    let first = world.members().into_iter().find(|t| t.slot == 1).unwrap();
    world.report(&first.id, TaskState::Starting);
    assert_eq!(lines(&world)[0], "80 ng", "it is not known to be healthy");
    world.run_all();
    let both = "10.0.0.1:20001 10.0.0.1:20002";
    assert_eq!(
        lines(&world),
        [format!("80 ng {both}"), format!("8080 ng {both}")]
    );
    world.report(&first.id, TaskState::Failed);
    assert_eq!(lines(&world)[0], "80 ng 10.0.0.1:20002");
}

#[test]
fn draining_ones_are_marked_and_stopping_ones_gone() {
    let mut world = placed();
    world.run_all();
    world.scale(1, 1);
    world.settle();
    assert_eq!(
        lines(&world)[0],
        "80 ng 10.0.0.1:20001 10.0.0.1:20002(draining)"
    );
    let draining = world
        .state
        .tasks()
        .find(|task| task.draining.is_some())
        .unwrap();
    let id = draining.id.clone();
    world.ok(Command::SetDesired {
        id,
        desired: TaskState::Shutdown,
    });
    assert_eq!(lines(&world)[0], "80 ng 10.0.0.1:20001");
}

#[test]
fn a_node_that_is_lost_has_none() {
    let mut world = placed();
    world.run_all();
    world.node_is(1, NodeState::Down);
    assert_eq!(lines(&world)[0], "80 ng");
}

fn running_on_two_nodes() -> World {
    let mut world = World::new(2);
    let mut ng = spec("ng", 2);
    ng.ports = vec![ingress(80, 80)];
    world.create(1, ng);
    world.settle();
    world.run_all();
    world
}

#[test]
fn a_task_on_a_silent_node_drains_before_it_stops() {
    let mut world = running_on_two_nodes();
    for (state, expected) in [(NodeState::Unknown, 2), (NodeState::Down, 1)] {
        world.node_is(2, state);
        let tasks = world.state.tasks();
        let draining = tasks.filter(|task| is_routable(&world.state, task));
        assert_eq!(draining.count(), expected, "{state:?}");
    }
}

#[test]
fn silent_nodes_serve_only_what_no_other_node_serves() {
    let mut world = running_on_two_nodes();
    let served = |world: &World| lines(world)[0].split(' ').skip(2).count();
    for (states, expected) in [
        ([NodeState::Ready, NodeState::Ready], 2),
        ([NodeState::Ready, NodeState::Unknown], 1),
        ([NodeState::Unknown, NodeState::Unknown], 2),
        ([NodeState::Unknown, NodeState::Down], 1),
        ([NodeState::Down, NodeState::Down], 0),
    ] {
        for (number, state) in (1..).zip(states) {
            world.node_is(number, state);
        }
        assert_eq!(served(&world), expected, "{states:?}");
    }
}

#[test]
fn a_removed_service_has_no_listener() {
    let mut world = placed();
    world.run_all();
    let task = world.members().remove(0);
    world.ok(Command::RemoveService { id: service_id(1) });
    assert_eq!(lines(&world), [""; 0]);
    assert!(
        is_routable(&world.state, &task),
        "its connections are still there"
    );
}

#[test]
fn a_task_whose_checks_fail_gets_no_new_connections() {
    let mut world = placed();
    let task = world.members().remove(0);
    let mut state_after = |ejected| {
        let mut status = observed(&task, TaskState::Running);
        status.container = Some(ContainerStatus {
            ejected,
            ..ContainerStatus::default()
        });
        world.ok(Command::ReportTask {
            id: task.id.clone(),
            by: Some(node_id(1)),
            status: Box::new(status),
        });
        derive(&world.state).listeners[0].endpoints[0].state
    };
    assert_eq!(state_after(false), EndpointState::Ready);
    assert_eq!(state_after(true), EndpointState::Draining);
    assert_eq!(state_after(false), EndpointState::Ready);
}

#[test]
fn the_way_on_the_own_node_is_the_containers_address() {
    let mut world = placed();
    let task = world.members().remove(0);
    let mut status = observed(&task, TaskState::Running);
    status.container = Some(ContainerStatus {
        address: Some([172, 17, 0, 2].into()),
        ..ContainerStatus::default()
    });
    world.ok(Command::ReportTask {
        id: task.id,
        by: Some(node_id(1)),
        status: Box::new(status),
    });
    let table = derive(&world.state);
    let local = |listener: usize| table.listeners[listener].endpoints[0].local.unwrap();
    assert_eq!(local(0).to_string(), "172.17.0.2:80");
    assert_eq!(local(1).to_string(), "172.17.0.2:81");
    assert_eq!(table.listeners[0].endpoints[0].weight, WEIGHT);
}

fn service(world: &World) -> Service {
    world.state.service(&service_id(1)).unwrap().clone()
}

/// During an update, some tasks expect a header and others do not.
#[test]
fn a_task_is_told_what_was_asked_for_when_it_was_made() {
    let mut world = placed();
    world.run_all();
    world.update(1, |ng| {
        assert_eq!(ng.ports[1].published, 80);
        ng.ports[1].proxy_protocol = Some(ProxyProtocol::V2);
    });
    let table = derive(&world.state);
    let mut endpoints = table.listeners.iter().flat_map(|one| &one.endpoints);
    assert!(
        endpoints.all(|one| one.proxy_protocol.is_none()),
        "all are old"
    );
    let service = service(&world);
    let old = world.members();
    assert!(old.iter().all(|task| service.is_outdated(task)));
    let mut new = old[0].clone();
    new.ports.clone_from(&service.spec.ports);
    let [other, changed] = &service.spec.ports[..] else {
        panic!("two ports");
    };
    assert_eq!(proxy_protocol(&new, changed), Some(ProxyProtocol::V2));
    assert_eq!(proxy_protocol(&new, other), None);
    assert_eq!(proxy_protocol(&old[0], changed), None);
    // The task does not know this port, but it has another one with the same target.
    let unknown = PortSpec {
        published: 90,
        proxy_protocol: None,
        ..changed.clone()
    };
    assert_eq!(proxy_protocol(&new, &unknown), Some(ProxyProtocol::V2));
    new.ports.push(unknown.clone());
    assert_eq!(proxy_protocol(&new, &unknown), None);
    assert_eq!(proxy_protocol(&new, changed), Some(ProxyProtocol::V2));
}

#[test]
fn what_is_believed_of_clients_replaces_no_task() {
    let mut world = placed();
    world.run_all();
    let trusted = "10.0.0.0/8".parse().unwrap();
    world.update(1, |ng| ng.ports[0].options.accept_proxy = vec![trusted]);
    let service = service(&world);
    assert!(!world.members().iter().any(|task| service.is_outdated(task)));
    assert_eq!(service.update_status, None);
    let table = derive(&world.state);
    assert_eq!(table.listeners[1].options.accept_proxy, [trusted]);
    assert_eq!(table.listeners[0].options.accept_proxy, []);
}

#[test]
fn each_port_has_an_address_of_its_own() {
    let mut world = placed();
    let task = world.members().remove(0);
    let mut status = observed(&task, TaskState::Running);
    let port = |host, target, protocol, mode| TaskPort {
        target,
        host,
        protocol,
        mode,
    };
    status.ports = vec![
        port(1, 80, Protocol::Udp, PortMode::Ingress),
        port(2, 80, Protocol::Tcp, PortMode::Host),
        port(3, 81, Protocol::Tcp, PortMode::Ingress),
        port(4, 80, Protocol::Tcp, PortMode::Ingress),
    ];
    world.ok(Command::ReportTask {
        id: task.id,
        by: Some(node_id(1)),
        status: Box::new(status),
    });
    assert_eq!(lines(&world), ["80 ng 10.0.0.1:4", "8080 ng 10.0.0.1:3"]);
}

#[test]
fn a_node_that_is_down_has_no_place_on_the_ring() {
    let mut world = World::new(4);
    world.node_is(2, NodeState::Down);
    let table = derive(&world.state);
    let starts = [1, 2, 3, 4].map(|number| table.ring_start(&node_id(number)));
    let mut ranks = Vec::from_iter(
        starts
            .iter()
            .flatten()
            .map(|start| (start.rank, start.nodes)),
    );
    ranks.sort_unstable();
    assert_eq!((starts[1], ranks), (None, vec![(0, 3), (1, 3), (2, 3)]));
}
