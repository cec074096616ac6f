use proptest::prelude::*;
use swarmlet_bpf::Range;

use super::*;
use crate::example;
use crate::table::{Network, Peer, Published, Table, TaskState};

/// Reads `TASK@ADDRESS:PORT`.
fn end(text: &str) -> End {
    let (task, address) = text.split_once('@').unwrap();
    End {
        task: task.to_owned(),
        address: address.parse().unwrap(),
    }
}

#[test]
fn outgoing_connections() {
    let index = Index::new(example::table("a"));
    let check = |source: &str, destination: &str, expected: Result<Target, Denied>| {
        let found = outgoing(
            &index,
            source.parse().unwrap(),
            destination.parse().unwrap(),
        );
        let expected = expected.map(|target| (end("web1@10.208.0.20:999"), target));
        assert_eq!(found, expected, "{source} to {destination}");
    };
    let web = "10.208.0.20:999";
    let service = "10.208.0.10:5432";
    check(web, service, Ok(Target::Service(service.parse().unwrap())));
    check(web, "10.208.0.1:53", Ok(Target::Resolver));
    let remote = Target::Task {
        node: "b".to_owned(),
        end: end("db2@10.208.0.32:5432"),
    };
    check(web, "10.208.0.32:5432", Ok(remote));

    for (source, destination, why) in [
        ("10.209.0.20:999", service, Denied::OtherNetwork),
        // A task of another node, a bridge, a service, an unused address, an outsider, the host.
        ("10.208.0.32:999", service, Denied::Source),
        ("10.208.0.2:999", service, Denied::Source),
        ("10.208.0.11:999", service, Denied::Source),
        ("10.208.0.77:999", service, Denied::Source),
        ("192.0.2.1:999", service, Denied::Source),
        ("127.0.0.1:999", service, Denied::Source),
        // An own task, a bridge, an unused address, another port of the resolver, an outsider.
        (web, "10.208.0.31:5432", Denied::Destination),
        (web, "10.208.0.2:22", Denied::Destination),
        (web, "10.208.0.77:5432", Denied::Destination),
        (web, "10.208.0.1:22", Denied::Destination),
        (web, "192.0.2.1:80", Denied::Destination),
    ] {
        check(source, destination, Err(why));
    }
}

#[test]
fn incoming_connections() {
    let index = Index::new(example::table("b"));
    let check = |peer: &str, source: &str, destination: &str, expected: Result<(), Denied>| {
        let found = incoming(&index, peer, &end(source), &end(destination));
        assert_eq!(found, expected, "{peer}: {source} to {destination}");
    };
    let (web, db) = ("web1@10.208.0.20:999", "db2@10.208.0.32:5432");
    check("a", web, db, Ok(()));
    for (peer, source, destination, why) in [
        // Nodes that name a task of another node.
        ("c", web, db, Denied::Source),
        ("b", web, db, Denied::Source),
        // Addresses that belong to another task by now.
        ("a", "gone@10.208.0.20:999", db, Denied::Source),
        ("a", web, "gone@10.208.0.32:5432", Denied::Destination),
        // A task of another node, a service, this host itself, and something outside.
        ("a", web, "db1@10.208.0.31:5432", Denied::Destination),
        ("a", web, "db@10.208.0.10:5432", Denied::Destination),
        ("a", web, "@10.208.0.2:22", Denied::Destination),
        ("a", web, "@127.0.0.1:22", Denied::Destination),
        ("a", "other1@10.209.0.20:999", db, Denied::OtherNetwork),
        ("a", "@10.208.0.2:999", db, Denied::Source),
        ("a", "@192.0.2.1:999", db, Denied::Source),
    ] {
        check(peer, source, destination, Err(why));
    }
}

#[test]
fn connections_to_published_ports() {
    let address = "172.17.0.2:80".parse().unwrap();
    let mut table = example::table("b");
    table.published = vec![Published {
        is_udp: false,
        primary: None,
        task_port: 20_000,
        task: "web2".to_owned(),
        address,
    }];
    table.peers = vec![Peer {
        node: "a".to_owned(),
        address: "10.0.0.1:2374".parse().unwrap(),
    }];
    let index = Index::new(table);
    let check = |peer: &str, task: &str, task_port: u16, expected: Result<SocketAddr, Denied>| {
        let found = published(&index, peer, task, task_port);
        assert_eq!(found, expected, "{peer}: {task}:{task_port}");
    };
    check("a", "web2", 20_000, Ok(address));
    // A node that is not in the cluster, and this node itself.
    check("c", "web2", 20_000, Err(Denied::Source));
    check("b", "web2", 20_000, Err(Denied::Source));
    // A port of an earlier task, a port that is not published, the container's own port.
    check("a", "gone", 20_000, Err(Denied::Destination));
    check("a", "web2", 20_001, Err(Denied::Destination));
    check("a", "web2", 80, Err(Denied::Destination));
    check("a", "db2", 5432, Err(Denied::Destination));
}

#[test]
fn refused_connections() {
    let index = Index::new(example::table("a"));
    let check = |source: &str, destination: &str, expected| {
        let found = is_refused(
            &index,
            source.parse().unwrap(),
            destination.parse().unwrap(),
        );
        assert_eq!(found, expected, "{source} to {destination}");
    };
    for (destination, is_refused) in [
        ("10.208.0.10:5432", false),
        ("10.208.0.10:5433", true),
        ("10.208.0.32:5432", false),
        ("10.208.0.32:5433", true),
        ("10.208.0.1:53", false),
        ("10.208.0.1:54", true),
        ("10.208.0.77:80", true),
        // The bridge and a neighbour refuse by themselves; an outsider is not this host's.
        ("10.208.0.2:22", false),
        ("10.208.0.31:5433", false),
        ("192.0.2.1:80", false),
    ] {
        check("10.208.0.20", destination, is_refused);
    }
    check("10.209.0.20", "10.208.0.10:5432", true);
    check("10.209.0.20", "10.208.0.31:5432", false);
}

/// What an address belongs to: a task on one of the nodes, or a service.
#[derive(Debug, Clone)]
enum Role {
    Unused,
    Service,
    Task(usize),
}

const NODES: [&str; 3] = ["a", "b", "c"];

fn role() -> impl Strategy<Value = Role> {
    prop_oneof![
        1 => Just(Role::Unused),
        1 => Just(Role::Service),
        4 => (0..3_usize).prop_map(Role::Task),
    ]
}

/// The first address that a role is given to: those before belong to resolver and bridge.
const FIRST: u8 = 3;

/// A table of two networks in which each address has the role given.
fn table(networks: &[Vec<Role>]) -> Table {
    let mut table = example::table("a");
    let pattern = table.networks.remove(0);
    let network = |second: u8, roles: &[Role]| Network {
        range: Range {
            base: [10, second, 0, 0].into(),
            prefix: 24,
        },
        services: (FIRST..)
            .zip(roles)
            .filter_map(|(last, role)| {
                let mut service = pattern.services[0].clone();
                let mut task = service.tasks.remove(0);
                service.tasks.clear();
                let address = [10, second, 0, last].into();
                match role {
                    Role::Unused => return None,
                    Role::Service => service.address = Some(address),
                    Role::Task(node) => {
                        service.address = None;
                        task.id = format!("t{last}");
                        NODES[*node].clone_into(&mut task.node);
                        task.address = address;
                        task.state = TaskState::Ready;
                        service.tasks.push(task);
                    }
                }
                Some(service)
            })
            .collect(),
        ..pattern.clone()
    };
    table.networks = (0..)
        .zip(networks)
        .map(|(second, roles)| network(second, roles))
        .collect();
    table
}

/// The rule of `incoming` in the plainest form: a search through all lists.
fn may_enter(table: &Table, peer: &str, source: &End, destination: &End) -> bool {
    table.networks.iter().any(|network| {
        let is_task = |end: &End, node: &str| {
            let mut tasks = network.services.iter().flat_map(|service| &service.tasks);
            tasks.any(|task| {
                task.node == node && task.address == *end.address.ip() && task.id == end.task
            })
        };
        is_task(destination, &table.node) && is_task(source, peer)
    })
}

/// An end with the right task most of the time: others would hardly ever be allowed.
fn any_end() -> impl Strategy<Value = End> {
    (0..2_u8, 0..9_u8, 0..40_u8).prop_map(|(second, last, other)| End {
        task: format!("t{}", if other < 9 { other } else { last }),
        address: SocketAddrV4::new([10, second, 0, last].into(), 80),
    })
}

proptest! {
    #[test]
    fn incoming_follows_the_plain_rule(
        networks in prop::collection::vec(prop::collection::vec(role(), 6), 2),
        peer in 0..3_usize,
        ends in prop::collection::vec((any_end(), any_end()), 50),
    ) {
        let table = table(&networks);
        let index = Index::new(table.clone());
        for (source, destination) in ends {
            let allowed = may_enter(&table, NODES[peer], &source, &destination);
            let found = incoming(&index, NODES[peer], &source, &destination);
            prop_assert_eq!(found.is_ok(), allowed, "{:?} {:?} {:?}", found, source, destination);
        }
    }

    /// What one relay asks for, the other accepts, if both have the same table.
    #[test]
    fn both_relays_agree(
        networks in prop::collection::vec(prop::collection::vec(role(), 6), 2),
        pairs in prop::collection::vec((any_end(), any_end()), 50),
    ) {
        let mut table = table(&networks);
        let here = Index::new(table.clone());
        for (source, destination) in pairs {
            let judged = outgoing(&here, source.address, destination.address);
            let Ok((client, Target::Task { node, end })) = judged else {
                continue;
            };
            table.node.clone_from(&node);
            let there = Index::new(table.clone());
            prop_assert_eq!(incoming(&there, "a", &client, &end), Ok(()));
        }
    }
}
