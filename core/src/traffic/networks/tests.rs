//! Networks from their creation to the addresses in them.

mod serving;

use std::net::Ipv4Addr;
use std::time::Duration;

use super::ensure_default;
use crate::command::Command;
use crate::endpoints::{NetworkTaskState, derive};
use crate::model::{
    Attachment, ContainerStatus, EndpointMode, NetworkId, NetworkSpec, NodeState, ServiceSpec,
    Task, TaskState,
};
use crate::testing::{World, ingress, node_id, observed, service_id, spec};

/// What to do if a network is full.
const LARGER: &str = "create a larger network, and move services to it with `swarmlet service update --network-add \
                      NEW --network-rm small SERVICE`";

/// A cluster whose nodes have a container network.
fn world(nodes: u8) -> World {
    let mut world = World::new(nodes);
    for number in 1..=nodes {
        let id = node_id(number);
        let mut description = Box::new(world.state.node(&id).unwrap().description.clone());
        description.relay_port = 2374;
        world.ok(Command::DescribeNode { id, description });
    }
    world
}

fn create_default(world: &mut World) {
    let command = ensure_default(&world.state, 1).unwrap();
    world.ok(command);
    assert_eq!(ensure_default(&world.state, 2), None);
}

fn network(name: &str, subnet: Option<&str>) -> Command {
    Command::CreateNetwork {
        id: NetworkId::from_random(name.bytes().map(u128::from).sum()),
        spec: NetworkSpec {
            name: name.to_owned(),
            subnet: subnet.map(|text| text.parse().unwrap()),
            ..NetworkSpec::default()
        },
    }
}

fn on(networks: &[&str], name: &str, replicas: u32) -> ServiceSpec {
    let mut spec = spec(name, replicas);
    let attachment = |network: &&str| Attachment {
        network: (*network).to_owned(),
        aliases: Vec::new(),
    };
    spec.task.networks = networks.iter().map(attachment).collect();
    spec
}

fn create(number: u8, spec: ServiceSpec) -> Command {
    Command::CreateService {
        id: service_id(number),
        spec: Box::new(spec),
    }
}

fn place(world: &mut World) -> Vec<Task> {
    world.settle();
    // Longer than any back-off.
    world.pass(Duration::from_secs(600));
    world.settle();
    world.members()
}

fn addresses(tasks: &[Task]) -> Vec<String> {
    let networks = tasks.iter().flat_map(|task| &task.networks);
    networks.map(|place| place.address.to_string()).collect()
}

#[test]
fn services_and_tasks_get_addresses_of_the_default_network() {
    let mut world = world(2);
    world.ok(create(1, spec("early", 0)));
    create_default(&mut world);
    let address = |world: &World, number| {
        let service = world.state.service(&service_id(number)).unwrap();
        service.addresses[0].address
    };
    assert_eq!(address(&world, 1), Ipv4Addr::new(10, 208, 0, 3));
    world.ok(create(2, spec("db", 2)));
    assert_eq!(address(&world, 2), Ipv4Addr::new(10, 208, 0, 4));
    assert_eq!(addresses(&place(&mut world)), ["10.208.0.5", "10.208.0.6"]);
}

#[test]
fn a_node_without_a_container_network_runs_only_services_that_name_none() {
    let mut world = World::new(1);
    assert_eq!(ensure_default(&world.state, 1), None);
    world.ok(network("back", None));
    world.ok(create(1, spec("any", 1)));
    world.ok(create(2, on(&["back"], "db", 1)));
    let tasks = place(&mut world);
    let refused = tasks.iter().find(|task| task.service_name == "db").unwrap();
    assert_eq!(
        refused.status.error.as_deref(),
        Some("no suitable node (container network unavailable on 1 node)")
    );
    let placed = tasks
        .iter()
        .find(|task| task.service_name == "any")
        .unwrap();
    assert_eq!(
        (placed.status.state, addresses(&tasks).len()),
        (TaskState::Assigned, 0)
    );
}

#[test]
fn a_new_alias_replaces_no_task() {
    let mut world = world(1);
    world.ok(network("back", None));
    world.ok(create(1, on(&["back"], "db", 1)));
    place(&mut world);
    let alias = |world: &mut World, alias: &str| {
        world.update(1, |spec| {
            spec.task.networks[0].aliases = vec![alias.to_owned()];
        });
        let service = world.state.service(&service_id(1)).unwrap();
        assert_eq!(
            derive(&world.state).networks[0].services[0].aliases,
            [alias]
        );
        let outdated = world.members().iter().any(|task| service.is_outdated(task));
        (service.update_status.is_some(), outdated)
    };
    assert_eq!(alias(&mut world, "sql"), (false, false));
    // A later update that is taken back compares the tasks themselves.
    for image in ["v2", "whoami"] {
        world.update(1, |spec| spec.task.containers[0].image = image.to_owned());
    }
    assert_eq!(alias(&mut world, "postgres"), (true, false));
}

#[test]
fn a_freed_address_is_reused_last() {
    let mut world = world(1);
    world.ok(network("small", Some("10.5.0.0/28")));
    world.ok(create(1, on(&["small"], "db", 1)));
    let first = place(&mut world);
    assert_eq!(addresses(&first), ["10.5.0.4"]);
    let mut given = Vec::new();
    for _ in 0..12 {
        let task = world.members().remove(0);
        world.report(&task.id, TaskState::Failed);
        let successors = place(&mut world);
        given.push(addresses(&successors).remove(0));
    }
    // 10.5.0.3 belongs to the service.
    let expected = [5, 6, 7, 8, 9, 10, 11, 12, 13, 14, 4, 5];
    assert_eq!(given, expected.map(|last| format!("10.5.0.{last}")));
}

#[test]
fn a_full_network_refuses_services() {
    let mut world = world(1);
    world.ok(network("small", Some("10.5.0.0/28")));
    for number in 1..=12 {
        world.ok(create(number, on(&["small"], &format!("s{number}"), 0)));
    }
    assert_eq!(
        world.refusal(create(13, on(&["small"], "s13", 0))),
        format!("all 12 addresses of network small (10.5.0.0/28) are in use: {LARGER}")
    );
}

#[test]
fn a_task_without_a_free_address_says_which_network_is_full() {
    let mut world = world(2);
    world.ok(network("small", Some("10.5.0.0/28")));
    world.ok(create(1, on(&["small"], "db", 7)));
    world.ok(create(2, on(&["small"], "web", 7)));
    let pending = |world: &mut World| {
        let tasks = place(world).into_iter();
        let reasons = tasks.filter(|task| task.node.is_none());
        reasons
            .map(|task| task.status.error.unwrap_or_default())
            .collect::<Vec<_>>()
    };
    // Two of the twelve addresses belong to the services.
    let reason = format!(
        "no suitable node (no free network address on 2 nodes): all 12 addresses of network small (10.5.0.0/28) are in \
         use: {LARGER}"
    );
    assert_eq!(pending(&mut world), vec![reason; 4]);
    world.scale(1, 3);
    world.settle();
    let tasks: Vec<Task> = world.state.tasks().cloned().collect();
    for task in tasks
        .iter()
        .filter(|task| task.desired > TaskState::Running)
    {
        world.report(&task.id, TaskState::Shutdown);
    }
    assert_eq!(pending(&mut world), [""; 0]);
}

#[test]
fn an_update_in_a_full_network_frees_an_address_first() {
    let mut world = world(2);
    world.ok(network("small", Some("10.5.0.0/28")));
    world.ok(network("other", Some("10.6.0.0/28")));
    world.ok(create(1, on(&["small"], "db", 10)));
    world.ok(create(2, on(&["other"], "web", 1)));
    place(&mut world);
    world.run_all();
    // The service takes the last address. Its old task has none there, so the end of that task would only interrupt
    // the service.
    assert!(!stops_first(&mut world, 2, "small"));
    assert!(stops_first(&mut world, 1, "small"));
}

/// Updates a service, moves it to a network, and returns whether one of its tasks stops before a new one runs.
fn stops_first(world: &mut World, number: u8, network: &str) -> bool {
    world.update(number, |spec| {
        spec.task.networks = on(&[network], "", 1).task.networks.clone();
        spec.task.force_update += 1;
    });
    world.settle();
    let id = service_id(number);
    let mut tasks = world.state.tasks_of(&id);
    tasks.any(|task| task.desired > TaskState::Running)
}

#[test]
fn an_update_to_another_network_frees_the_resources_of_its_node_first() {
    let mut world = world(1);
    world.ok(network("front", None));
    world.ok(network("back", None));
    let mut db = on(&["front"], "db", 1);
    db.task.resources.reservations.nano_cpus = 3_000_000_000;
    world.ok(create(1, db));
    place(&mut world);
    world.run_all();
    assert!(stops_first(&mut world, 1, "back"));
}

/// A company's own routes may cover the whole pool.
#[test]
fn without_a_free_subnet_only_services_that_name_a_network_are_refused() {
    let mut world = world(1);
    let id = node_id(1);
    let mut description = Box::new(world.state.node(&id).unwrap().description.clone());
    description.routes = vec!["10.0.0.0/8".parse().unwrap()];
    world.ok(Command::DescribeNode { id, description });
    assert_eq!(ensure_default(&world.state, 1), None);
    world.ok(create(1, spec("web", 1)));
    let tasks = place(&mut world);
    assert_eq!(tasks[0].status.state, TaskState::Assigned);
    assert_eq!(addresses(&tasks), [""; 0]);
    assert_eq!(
        world.refusal(create(2, on(&["back"], "db", 1))),
        "network back not found: create it with `swarmlet network create back`"
    );
    assert_eq!(
        world.refusal(network("back", None)),
        "no free subnet in the address pool 10.208.0.0/12: pass --subnet; to use another pool, run `swarmlet \
         cluster update --default-addr-pool CIDR`"
    );
    world.ok(network("back", Some("192.168.5.0/24")));
    world.ok(create(2, on(&["back"], "db", 1)));
}

#[test]
fn subnets_overlap_neither_networks_nor_hosts() {
    let mut world = world(1);
    let id = node_id(1);
    let mut description = Box::new(world.state.node(&id).unwrap().description.clone());
    description.routes = vec!["10.208.0.0/20".parse().unwrap()];
    world.ok(Command::DescribeNode { id, description });
    world.ok(network("one", None));
    world.ok(network("two", None));
    let subnets = world
        .state
        .networks()
        .map(|network| network.subnet.to_string());
    let mut subnets: Vec<String> = subnets.collect();
    subnets.sort();
    assert_eq!(subnets, ["10.208.16.0/20", "10.208.32.0/20"]);
    let texts = [
        (
            "10.208.17.0/24",
            "subnet 10.208.17.0/24 overlaps network one (10.208.16.0/20): choose another one with --subnet",
        ),
        (
            "10.208.1.0/24",
            "subnet 10.208.1.0/24 overlaps the route 10.208.0.0/20 of n1: choose another one with --subnet",
        ),
        (
            "10.0.0.0/16",
            "subnet 10.0.0.0/16 overlaps the address 10.0.0.1 of n1: choose another one with --subnet",
        ),
    ];
    for (subnet, text) in texts {
        assert_eq!(world.refusal(network("three", Some(subnet))), text);
    }
}

#[test]
fn a_network_in_use_stays() {
    let mut world = world(1);
    create_default(&mut world);
    world.ok(network("back", None));
    assert_eq!(
        world.refusal(create(1, on(&["front"], "web", 1))),
        "network front not found: create it with `swarmlet network create front`"
    );
    world.ok(create(1, on(&["back"], "db", 1)));
    let id = |world: &World, name| world.state.network_named(name).unwrap().id.clone();
    let back = id(&world, "back");
    let refusal = world.refusal(Command::RemoveNetwork { id: back.clone() });
    assert!(
        refusal.starts_with("network back is in use by service db: "),
        "{refusal}"
    );
    let default = id(&world, "default");
    assert_eq!(
        world.refusal(Command::RemoveNetwork { id: default }),
        "network default cannot be removed: services without --network use it"
    );
    world.ok(Command::RemoveService { id: service_id(1) });
    world.ok(Command::RemoveNetwork { id: back });
    assert!(world.state.network_named("back").is_none());
}

#[test]
fn ports_of_internal_networks_cannot_be_published() {
    let mut world = world(1);
    let Command::CreateNetwork { id, mut spec } = network("inner", None) else {
        unreachable!("the function returns this command");
    };
    spec.internal = true;
    world.ok(Command::CreateNetwork { id, spec });
    world.ok(network("outer", None));
    let published = |networks: &[&str]| {
        let mut spec = on(networks, "web", 1);
        spec.ports = vec![ingress(80, 80)];
        create(1, spec)
    };
    let refusal = world.refusal(published(&["inner"]));
    assert!(
        refusal.contains("all of its networks are internal"),
        "{refusal}"
    );
    world.ok(published(&["inner", "outer"]));
}

#[test]
fn the_table_lists_a_task_from_its_placement_on() {
    let mut world = world(1);
    create_default(&mut world);
    let mut dnsrr = spec("db", 1);
    dnsrr.lb.endpoint_mode = Some(EndpointMode::Dnsrr);
    world.ok(create(1, dnsrr));
    let task = place(&mut world).remove(0);
    let listed = |world: &World| {
        let table = derive(&world.state);
        assert_eq!(table.relays[0].address.to_string(), "10.0.0.1:2374");
        let service = table.networks[0].services[0].clone();
        assert_eq!(service.address, None);
        let task = service.tasks[0].clone();
        (task.state, task.listening)
    };
    assert_eq!(listed(&world), (NetworkTaskState::Placed, Vec::new()));
    world.report(&task.id, TaskState::Starting);
    assert_eq!(listed(&world), (NetworkTaskState::Starting, Vec::new()));
    let mut status = observed(&task, TaskState::Running);
    status.container = Some(ContainerStatus {
        listening: vec![5432],
        ..ContainerStatus::default()
    });
    world.ok(Command::ReportTask {
        id: task.id.clone(),
        by: task.node.clone(),
        status: Box::new(status),
    });
    assert_eq!(listed(&world), (NetworkTaskState::Ready, vec![5432]));
    // No other node serves it.
    world.node_is(1, NodeState::Unknown);
    assert_eq!(listed(&world).0, NetworkTaskState::Ready);
    world.node_is(1, NodeState::Down);
    assert_eq!(listed(&world).0, NetworkTaskState::Starting);
    world.node_is(1, NodeState::Ready);
    world.ok(Command::DrainTask { id: task.id });
    assert_eq!(listed(&world).0, NetworkTaskState::Draining);
}

#[test]
fn the_hosts_network_needs_no_address() {
    // The node has no container network.
    let mut world = World::new(1);
    world.ok(create(1, on(&["host"], "exporter", 1)));
    let tasks = place(&mut world);
    assert!(tasks[0].node.is_some() && tasks[0].networks.is_empty());
    let service = world.state.service(&service_id(1)).unwrap();
    assert!(service.addresses.is_empty());
}

#[test]
fn a_task_has_addresses_only_where_there_is_a_container_network() {
    let mut world = world(1);
    create_default(&mut world);
    let id = node_id(1);
    let mut description = Box::new(world.state.node(&id).unwrap().description.clone());
    description.relay_port = 0;
    world.ok(Command::DescribeNode { id, description });
    world.ok(create(1, spec("web", 1)));
    let tasks = place(&mut world);
    assert_eq!(tasks[0].status.state, TaskState::Assigned);
    assert!(tasks[0].networks.is_empty());
}

#[test]
fn a_service_is_listed_in_its_networks_until_it_is_removed() {
    let mut world = world(1);
    world.ok(network("front", None));
    world.ok(network("back", None));
    world.ok(create(1, on(&["back"], "db", 0)));
    let listed = |world: &World| -> Vec<String> {
        let networks = derive(&world.state).networks.into_iter();
        let with_services = networks.filter(|network| !network.services.is_empty());
        with_services.map(|network| network.name).collect()
    };
    assert_eq!(listed(&world), ["back"]);
    world.ok(Command::RemoveService { id: service_id(1) });
    assert_eq!(listed(&world), [""; 0]);
}

#[test]
fn a_network_stays_until_its_last_task_has_ended() {
    let mut world = world(1);
    world.ok(network("front", None));
    world.ok(network("back", None));
    world.ok(create(1, on(&["back"], "db", 1)));
    let task = place(&mut world).remove(0);
    world.update(1, |spec| {
        spec.task.networks = on(&["front"], "", 1).task.networks.clone();
    });
    let id = world.state.network_named("back").unwrap().id.clone();
    assert_eq!(
        world.refusal(Command::RemoveNetwork { id: id.clone() }),
        "tasks of service db are still leaving network back: try again in a few seconds"
    );
    world.report(&task.id, TaskState::Failed);
    world.ok(create(2, on(&["front"], "web", 1)));
    place(&mut world);
    world.ok(Command::RemoveNetwork { id });
}
