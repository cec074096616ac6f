use std::sync::Arc;

use swarmlet_kernel_path::Key;
use swarmlet_network::table::{Range, Service, Task};

use super::super::tables::{Networks, Ports};
use super::*;

pub(in crate::kernel_path) const PORT_80: FrontAddress =
    FrontAddress::Published { ip: None, port: 80 };

const RANGE: Range = Range {
    base: Ipv4Addr::new(10, 208, 0, 0),
    prefix: 24,
};

/// The tasks `a1 b2 -c3`: the letter is the node, and `-` drains a task. This is node a, and node x has no relay.
fn tasks(words: &str) -> impl Iterator<Item = Task> {
    words.split_whitespace().map(|word| {
        let id = word.trim_start_matches('-');
        Task {
            id: id.to_owned(),
            node: id[..1].to_owned(),
            address: [10, 208, 0, id[1..].parse().unwrap()].into(),
            listening: vec![8080],
            state: if id == word {
                TaskState::Ready
            } else {
                TaskState::Draining
            },
            identity: None,
            version: 0,
        }
    })
}

fn port(words: &str) -> Port {
    let task_port = |task: &Task| 20_000 + u16::from(task.address.octets()[3]);
    let endpoint = |task: Task| Endpoint {
        address: (task.address, 8080).into(),
        weight: 1,
        local: task.node == "a",
        proxy_protocol: None,
        state: match task.state {
            TaskState::Ready => EndpointState::Ready,
            _ => EndpointState::Draining,
        },
        host: Some(task.node).filter(|node| node != "a"),
        id: task.id,
        is_private: false,
        version: 0,
    };
    let listener = serde_json::json!({"port": 80, "service": "web", "endpoints": []});
    Port {
        listener: Listener {
            endpoints: tasks(words).map(endpoint).collect(),
            ..serde_json::from_value(listener).unwrap()
        },
        task_ports: tasks(words).map(|task| task_port(&task)).collect(),
    }
}

fn network(words: &str) -> table::Network {
    table::Network {
        name: "back".to_owned(),
        is_internal: false,
        range: RANGE,
        bridge: Some("swl-back".to_owned()),
        services: vec![Service {
            name: "web".to_owned(),
            stack: String::new(),
            aliases: Vec::new(),
            address: Some([10, 208, 0, 100].into()),
            policy: Policy::RoundRobin,
            prefer_local: false,
            outlier_detection: false,
            ports: vec![8080],
            uses_starting: false,
            has_private_names: false,
            primary: None,
            weights: [].into(),
            tasks: tasks(words).collect(),
        }],
    }
}

/// The tables for these tasks. `None` means that the port or the network has not chosen the kernel path.
pub(in crate::kernel_path) fn tables(
    version: u64,
    published: Option<&str>,
    inside: Option<&str>,
) -> Tables {
    let peer = |node: &str, last: u8| table::Peer {
        node: node.to_owned(),
        address: ([192, 168, 0, last], 2374).into(),
    };
    let table = Table {
        version,
        node: "a".to_owned(),
        peers: vec![peer("b", 2), peer("c", 3)],
        networks: vec![network(inside.unwrap_or("a1"))],
        ..Table::default()
    };
    let ports = Ports {
        version,
        key: Some(Key([7; 16])),
        chosen: Vec::from_iter(published.map(port)),
        compared: BTreeSet::new(),
    };
    let mut tables = Tables {
        ports: Some(Arc::new(ports)),
        listening: None,
        networks: Some(Arc::new(Networks {
            automatic: BTreeSet::new(),
            table: Arc::new(table),
            chosen: inside.map(|_| RANGE).into_iter().collect(),
        })),
    };
    listen(&mut tables, &["0.0.0.0:80", "[::]:80"], &[]);
    tables
}

fn listen(tables: &mut Tables, bound: &[&str], ejected: &[&str]) {
    let listening = Listening {
        bound: bound.iter().map(|it| it.parse().unwrap()).collect(),
        ejected: ejected.iter().map(|&id| id.to_owned()).collect(),
    };
    tables.listening = Some(Arc::new([(80.into(), listening)].into()));
}

fn ports(tables: &mut Tables) -> &mut Ports {
    Arc::make_mut(tables.ports.as_mut().unwrap())
}

fn back(tables: &mut Tables) -> &mut table::Network {
    &mut Arc::make_mut(&mut Arc::make_mut(tables.networks.as_mut().unwrap()).table).networks[0]
}

/// The turns of each front as the ids of their targets, and the reason of the first listener without turns.
#[track_caller]
fn check(tables: &Tables, rounds: &[&str], hold: Option<Hold>) {
    let planned = plan(tables, &[]);
    let round = |front: &Front| {
        let ids = front
            .turns
            .iter()
            .map(|&turn| &*front.targets[usize::from(turn)].id);
        ids.collect::<Vec<_>>().join(" ")
    };
    assert_eq!(
        planned.plan.fronts.iter().map(round).collect::<Vec<_>>(),
        rounds
    );
    assert_eq!(planned.listeners.iter().find_map(|it| it.hold), hold);
}

#[test]
fn draining_tasks_have_no_turn_and_stay_reachable() {
    let words = Some("a1 -a2 b3 -x4");
    let tables = tables(7, words, words);
    check(&tables, &["a1 b3", "a1 b3"], None);
    let plan = plan(&tables, &["172.17.0.0/16".parse().unwrap()]).plan;
    let b = Ipv4Addr::new(192, 168, 0, 2);
    assert_eq!(plan.fronts[0].address, PORT_80);
    let place = Place::Published {
        host: Some(b),
        task_port: 20_003,
    };
    assert_eq!(plan.fronts[0].targets[2].place, place);
    let published = plan
        .published
        .iter()
        .map(|it| format!("{} {}", it.task_port, it.address));
    assert_eq!(
        published.collect::<Vec<_>>(),
        ["20001 10.208.0.1:8080", "20002 10.208.0.2:8080"]
    );
    let hosts: Vec<_> = plan.containers.iter().map(|it| it.host).collect();
    assert_eq!(hosts, [None, None, Some(b)]);
    assert_eq!((plan.peers.len(), plan.networks.len()), (2, 2));
}

#[test]
fn what_has_not_chosen_the_kernel_is_not_in_the_plan() {
    let plan = plan(&tables(7, None, None), &[]).plan;
    assert_eq!(
        (plan.fronts, plan.containers, plan.published),
        Default::default()
    );
}

#[test]
fn a_port_is_taken_only_where_the_balancer_listens() {
    let mut tables = tables(7, Some("a1 b2 c3"), None);
    listen(&mut tables, &["0.0.0.0:80"], &["b2"]);
    check(&tables, &["a1 c3"], None);
    listen(&mut tables, &["127.0.0.1:80", "192.168.0.1:80"], &[]);
    let ip = Some([192, 168, 0, 1].into());
    let fronts = plan(&tables, &[])
        .plan
        .fronts
        .into_iter()
        .map(|it| it.address);
    assert_eq!(
        fronts.collect::<Vec<_>>(),
        [FrontAddress::Published { ip, port: 80 }]
    );
    listen(&mut tables, &["127.0.0.1:80", "[::]:80"], &[]);
    check(&tables, &[], Some(Hold::NoAddress));
    listen(&mut tables, &[], &[]);
    check(&tables, &[], Some(Hold::Unbound));
    assert_eq!(
        plan(&tables, &[]).plan.published.len(),
        1,
        "other hosts still send"
    );
}

#[test]
fn a_primary_has_no_connection_in_the_kernel() {
    let mut tables = tables(7, Some("a1"), None);
    assert_eq!(plan(&tables, &[]).plan.fenced, []);
    ports(&mut tables).chosen[0].listener.follows_primary = true;
    check(&tables, &[""], Some(Hold::Primary));
    let plan = plan(&tables, &[]).plan;
    assert_eq!(plan.fenced, [plan.fronts[0].address.clone()]);
}

#[test]
fn what_the_program_cannot_do_has_no_turns() {
    let held = |change: fn(&mut Tables), hold| {
        let mut tables = tables(7, Some("a1 b2"), None);
        change(&mut tables);
        check(&tables, &[""], Some(hold));
    };
    held(
        |it| ports(it).chosen[0].listener.policy = Policy::LeastConn,
        Hold::Policy,
    );
    held(
        |it| ports(it).chosen[0].listener.prefer_local = true,
        Hold::PreferLocal,
    );
    held(
        |it| ports(it).compared = ["b2".to_owned()].into(),
        Hold::Release,
    );
    held(|it| ports(it).chosen[0] = port("a1 x2"), Hold::OutOfReach);
    held(|it| it.networks = None, Hold::Starting);
    let with_header = |it: &mut Tables| {
        let endpoint = &mut ports(it).chosen[0].listener.endpoints[1];
        endpoint.proxy_protocol = Some(swarmlet_lb::proxy::Version::V2);
    };
    held(with_header, Hold::Protocol);
    check(
        &tables(7, None, Some("a1 x2")),
        &[""],
        Some(Hold::OutOfReach),
    );
}

#[test]
fn each_port_of_a_service_has_the_tasks_that_the_relay_would_choose() {
    let mut tables = tables(7, None, Some("a1 b2 c3"));
    let service = &mut back(&mut tables).services[0];
    service.ports = vec![8080, 9090, 9091];
    service.tasks[1].listening.push(9090);
    service.tasks[2].state = TaskState::Starting;
    // Clients of the last port wait for a successor, which only the relay can do.
    check(&tables, &["a1 b2", "b2", ""], None);
    back(&mut tables).bridge = None;
    check(&tables, &[], None);
}

#[test]
fn auto_takes_only_services_of_this_host_and_names_no_other() {
    let automatic = |published, words| {
        let mut tables = tables(1, published, Some(words));
        let networks = Arc::make_mut(tables.networks.as_mut().unwrap());
        networks.automatic = std::mem::take(&mut networks.chosen);
        tables
    };
    let local = automatic(None, "a1 a2");
    // The second front is for the ports that no task has listed.
    check(&local, &["a1 a2", "a1 a2"], None);
    let mut closed = automatic(None, "a1");
    back(&mut closed).services[0].ports.push(9090);
    check(&closed, &["a1", "a1", "a1"], None);
    assert!(local.is_wanted() && plan(&local, &[]).plan.peers.is_empty());
    assert!(!automatic(None, "a1 b2").is_wanted());

    // A port has made the other hosts peers.
    let mut mixed = automatic(Some("b9"), "a1");
    back(&mut mixed).services.extend(network("a2 b3").services);
    check(&mixed, &["b9", "a1", "a1", ""], Some(Hold::OtherHost));
    assert!(
        plan(&mixed, &[])
            .plan
            .containers
            .iter()
            .all(|it| it.host.is_none())
    );
}
