use std::sync::Arc;

use swarmlet_core::endpoints;
use swarmlet_core::model::{LbPolicy, NodeId, TaskId, Version};

use super::*;

const SUBNET: &str = "10.208.0.0/20";

fn node(number: u128) -> NodeId {
    NodeId::from_random(number)
}

fn network() -> NetworkId {
    NetworkId::from_random(9)
}

fn address(last: u8) -> Ipv4Addr {
    [10, 208, 0, last].into()
}

/// A task of the node 1 or 2. Its number is the end of its address.
fn task(number: u8, on: u128, state: NetworkTaskState, listening: &[u16]) -> NetworkTask {
    NetworkTask {
        id: TaskId::from_random(number.into()),
        node: node(on),
        address: address(number),
        listening: listening.to_vec(),
        state,
        identity: None,
        version: 0,
    }
}

fn own(number: u8, serving: bool, listening: &[u16]) -> (TaskId, OwnTask) {
    let task = OwnTask {
        has_role: false,
        primary_claim: None,
        networks: vec![TaskNetwork {
            id: network(),
            name: "default".to_owned(),
            subnet: SUBNET.parse().unwrap(),
            internal: false,
            mtu: None,
            address: address(number),
        }],
        listening: listening.to_vec(),
        serving,
        name_servers: Vec::new(),
    };
    (TaskId::from_random(number.into()), task)
}

/// What node 1 knows: the service `db` with these tasks, and its own containers.
fn networks(tasks: Vec<NetworkTask>, own: Vec<(TaskId, OwnTask)>) -> NodeNetworks {
    let service = NetworkService {
        id: ServiceId::from_random(5),
        name: "db".to_owned(),
        stack: String::new(),
        aliases: vec!["database".to_owned()],
        address: Some(address(200)),
        policy: LbPolicy::LeastConn,
        prefer_local: true,
        outlier_detection: false,
        has_private_names: false,
        expects_endpoint: None,
        primary: None,
        tasks,
    };
    let relay = |number, address: &str| endpoints::Relay {
        node: node(number),
        address: address.parse().unwrap(),
    };
    let table = endpoints::Table {
        https: endpoints::Https::default(),
        version: Version(7),
        listeners: Vec::new(),
        splits: Vec::new(),
        zones: endpoints::Zones::default(),
        kernel_key: None,
        metrics_readers: None,
        balancing_nodes: Vec::new(),
        task_port_clients: swarmlet_core::task_ports::TaskPortClients::default(),
        relays: vec![relay(1, "10.0.0.1:2374"), relay(2, "10.0.0.2:2374")],
        networks: vec![NetworkTable {
            id: network(),
            name: "default".to_owned(),
            internal: false,
            forward: Forward::Proxy,
            subnet: SUBNET.parse().unwrap(),
            services: vec![service],
        }],
    };
    NodeNetworks {
        credentials: None,
        node: node(1),
        table: Some(Arc::new(table)),
        own: own.into_iter().collect(),
    }
}

/// The ends of the addresses of all tasks, with their states.
fn states(table: &Table) -> Vec<(u8, TaskState)> {
    let services = table.networks[0].services.iter();
    let tasks = services.flat_map(|service| &service.tasks);
    tasks
        .map(|task| (task.address.octets()[3], task.state))
        .collect()
}

#[test]
fn tables_are_translated() {
    let tasks = vec![
        task(20, 1, NetworkTaskState::Ready, &[1]),
        task(21, 2, NetworkTaskState::Ready, &[5432]),
        task(22, 2, NetworkTaskState::Draining, &[99]),
    ];
    let networks = networks(tasks, vec![own(20, true, &[5433])]);
    let table = Translator::default().table(&networks, 3, Instant::now());
    assert_eq!((table.version, table.certificate), (7, 3));
    assert_eq!(table.node, node(1).to_string());
    assert_eq!(table.peers.len(), 1);
    assert_eq!(table.peers[0].address.to_string(), "10.0.0.2:2374");
    let translated = &table.networks[0];
    let range = Range {
        base: address(0),
        prefix: 20,
    };
    assert_eq!(translated.range, range);
    assert_eq!(translated.bridge, Some(interface(&network())));
    let service = &translated.services[0];
    assert_eq!(
        (&*service.name, service.address),
        ("db", Some(address(200)))
    );
    assert_eq!(service.policy, Policy::LeastConn);
    // The own task's ports are those that the agent sees. Nobody is sent to a draining task.
    assert_eq!(service.ports, [5432, 5433]);
    assert_eq!(service.tasks[0].listening, [5433]);
}

#[test]
fn own_containers_are_more_recent_than_the_table() {
    #[track_caller]
    fn check(
        listed: Option<NetworkTaskState>,
        own: Option<(TaskId, OwnTask)>,
        expected: &[TaskState],
    ) {
        let listed = listed.map(|state| task(20, 1, state, &[80]));
        let networks = networks(listed.into_iter().collect(), own.into_iter().collect());
        let table = Translator::default().table(&networks, 0, Instant::now());
        let expected: Vec<_> = expected.iter().map(|&state| (20, state)).collect();
        assert_eq!(states(&table), expected);
    }
    let serving = || Some(own(20, true, &[80]));
    let ended = || Some(own(20, false, &[80]));
    let ready = Some(NetworkTaskState::Ready);
    check(ready, serving(), &[TaskState::Ready]);
    check(ready, ended(), &[TaskState::Starting]);
    check(ready, None, &[]);
    check(Some(NetworkTaskState::Placed), None, &[TaskState::Placed]);
    check(
        Some(NetworkTaskState::Draining),
        serving(),
        &[TaskState::Draining],
    );
    check(None, serving(), &[TaskState::Starting]);
}

#[test]
fn containers_are_connected_before_the_first_table() {
    let mut networks = networks(Vec::new(), vec![own(20, false, &[])]);
    networks.table = None;
    let table = Translator::default().table(&networks, 0, Instant::now());
    assert_eq!(table.networks.len(), 1);
    assert_eq!(states(&table), [(20, TaskState::Starting)]);
    let wanted = wanted(&networks);
    assert_eq!(wanted.own, BTreeSet::from([address(20)]));
    assert_eq!(wanted.bridges.len(), 1);
    assert_eq!(wanted.bridges[0].address, address(2));
}

#[test]
fn ports_stay_open_for_a_successor() {
    let mut translator = Translator::default();
    let start = Instant::now();
    let mut check = |after: u64, tasks: Vec<NetworkTask>, expected: &[u16]| {
        let now = start + Duration::from_secs(after);
        let table = translator.table(&networks(tasks, Vec::new()), 0, now);
        assert_eq!(table.networks[0].services[0].ports, expected, "{after} s");
        translator
            .next_change()
            .map(|at| at.duration_since(start).as_secs())
    };
    let old = |state| task(21, 2, state, &[80]);
    let new = |state, listening: &[u16]| task(22, 2, state, listening);
    use NetworkTaskState::{Draining, Placed, Ready, Starting};
    // A task that is not ready opens no port.
    assert_eq!(check(0, vec![old(Starting)], &[]), None);
    assert_eq!(check(1, vec![old(Ready)], &[80]), None);
    assert_eq!(
        check(10, vec![old(Draining), new(Placed, &[])], &[80]),
        Some(70)
    );
    assert_eq!(check(20, vec![new(Ready, &[])], &[80]), Some(70));
    assert_eq!(check(21, vec![new(Ready, &[81])], &[80, 81]), Some(70));
    assert_eq!(check(70, vec![new(Ready, &[81])], &[81]), None);
    // Without a successor, there is nothing to wait for.
    assert_eq!(check(71, vec![new(Draining, &[81])], &[]), None);
}

#[test]
fn starting_tasks_serve_while_no_client_waits_for_a_healthy_one() {
    let mut translator = Translator::default();
    let start = Instant::now();
    let mut check = |after: u64, tasks: Vec<NetworkTask>, expected: (bool, &[u16])| {
        let now = start + Duration::from_secs(after);
        let table = translator.table(&networks(tasks, Vec::new()), 0, now);
        let service = &table.networks[0].services[0];
        assert_eq!(
            (service.uses_starting, &service.ports[..]),
            expected,
            "{after} s"
        );
        let next = translator.next_change();
        next.map(|at| at.duration_since(start).as_secs())
    };
    let starting = |listening: &[u16]| NetworkTask {
        identity: Some(endpoints::TaskIdentity {
            slot: 1,
            host_names: Vec::new(),
            awaits_health: true,
        }),
        ..task(22, 2, NetworkTaskState::Starting, listening)
    };
    let ready = || task(21, 2, NetworkTaskState::Ready, &[80]);
    assert_eq!(check(0, vec![starting(&[80])], (true, &[80])), None);
    // It has never served, so no client waits for its successor.
    assert_eq!(check(1, vec![starting(&[])], (true, &[])), None);
    assert_eq!(
        check(2, vec![ready(), starting(&[81])], (false, &[80])),
        None
    );
    assert_eq!(check(10, vec![starting(&[81])], (false, &[80])), Some(40));
    assert_eq!(
        check(40, vec![starting(&[81])], (true, &[80, 81])),
        Some(70)
    );
    assert_eq!(check(70, vec![starting(&[81])], (true, &[81])), None);
}

#[test]
fn the_managers_say_whether_a_successor_comes() {
    let starting = task(22, 2, NetworkTaskState::Starting, &[]);
    for (expects, tasks, expected) in [(true, vec![], vec![80]), (false, vec![starting], vec![])] {
        let (mut translator, now) = (Translator::default(), Instant::now());
        let serving = vec![task(21, 2, NetworkTaskState::Ready, &[80])];
        translator.table(&networks(serving, Vec::new()), 0, now);
        let mut after = networks(tasks, Vec::new());
        let table = Arc::make_mut(after.table.as_mut().unwrap());
        table.networks[0].services[0].expects_endpoint = Some(expects);
        let table = translator.table(&after, 0, now);
        assert_eq!(table.networks[0].services[0].ports, expected);
    }
}

#[test]
fn only_chosen_name_servers_are_listed() {
    let (id, mut chosen) = own(20, true, &[]);
    let server = IpAddr::from([192, 0, 2, 1]);
    chosen.name_servers = vec![server];
    let networks = networks(Vec::new(), vec![(id.clone(), chosen), own(21, true, &[])]);
    let table = Translator::default().table(&networks, 0, Instant::now());
    let expected = (id.to_string(), vec![server]);
    assert_eq!(table.name_servers, BTreeMap::from([expected]));
}

#[test]
fn a_primary_needs_the_table_and_the_newest_claim_of_its_node() {
    use PrimaryClaim::{Fails, Passes, Unanswered};
    use PrimaryRoute::{Serving, Unconfirmed, Vacant};
    let (id, name) = (TaskId::from_random, |number| {
        TaskId::from_random(number).to_string()
    });
    let both = &[80, 81][..];
    for (route, claim, expected, ports) in [
        (
            Serving(id(20)),
            Some(Passes),
            Primary::Serving(name(20)),
            &[80][..],
        ),
        (
            Serving(id(21)),
            Some(Passes),
            Primary::Serving(name(21)),
            &[81],
        ),
        (
            Serving(id(20)),
            Some(Unanswered),
            Primary::Unconfirmed(name(20)),
            both,
        ),
        (
            Unconfirmed(id(20)),
            Some(Passes),
            Primary::Unconfirmed(name(20)),
            both,
        ),
        (Serving(id(20)), Some(Fails), Primary::Vacant, both),
        (Serving(id(20)), None, Primary::Vacant, both),
        (Vacant, Some(Passes), Primary::Vacant, both),
    ] {
        let mut own = own(20, false, &[80]);
        own.1.primary_claim = claim;
        let starting = |number, node| task(number, node, NetworkTaskState::Starting, &[81]);
        let mut networks = networks(vec![starting(20, 1), starting(21, 2)], vec![own]);
        Arc::make_mut(networks.table.as_mut().unwrap()).networks[0].services[0].primary =
            Some(route);
        let table = Translator::default().table(&networks, 0, Instant::now());
        let service = &table.networks[0].services[0];
        assert_eq!(
            (&service.primary, &service.ports[..]),
            (&Some(expected), ports)
        );
    }
}
