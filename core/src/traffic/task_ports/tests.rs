use super::*;
use crate::command::Command;
use crate::model::{
    Closed, Impairment, NodeDescription, PortSpec, Problem, ProblemKind, Protocol, ServiceSpec,
};
use crate::testing::{World, ingress, node, node_id, spec};
use crate::{diagnosis, endpoints, findings};

const NOW: Timestamp = Timestamp(1_000_000_000);

fn address(text: &str) -> IpAddr {
    text.parse().unwrap()
}

fn table(is_enforced: bool, networks: &[&str]) -> TaskPortClients {
    TaskPortClients {
        nodes: [
            (node_id(1), address("10.0.0.1")),
            (node_id(2), address("fd00::2")),
        ]
        .into(),
        networks: networks.iter().map(|text| text.parse().unwrap()).collect(),
        is_enforced,
    }
}

fn admitted(
    sources: &Sources,
    clients: Option<&TaskPortClients>,
    now: Timestamp,
) -> Option<String> {
    let admitted = sources.admitted(clients, address("10.0.0.1"), now)?;
    Some(Vec::from_iter(admitted.addresses.iter().map(ToString::to_string)).join(" "))
}

#[test]
fn a_source_counts_while_its_node_is_a_member_and_shows_its_certificate() {
    let (mut sources, clients) = (Sources::default(), table(true, &[]));
    let (clients, nat) = (Some(&clients), address("203.0.113.2"));
    assert!(sources.is_unconfirmed(clients, nat, NOW));
    assert!(!sources.is_unconfirmed(clients, address("fd00::2"), NOW));
    sources.confirm(&node_id(2), nat, NOW);
    sources.confirm(&node_id(9), address("203.0.113.9"), NOW);
    assert_eq!(
        admitted(&sources, clients, NOW).unwrap(),
        "10.0.0.1 203.0.113.2 fd00::2"
    );
    assert!(!sources.is_unconfirmed(clients, nat, NOW));
    // The host of a removed node may join again, as another node.
    assert!(sources.is_unconfirmed(clients, address("203.0.113.9"), NOW));
    assert!(sources.is_unconfirmed(clients, nat, NOW.after(SOURCE_IS_FRESH)));
    let later = NOW.after(SOURCE_LASTS);
    assert_eq!(
        admitted(&sources, clients, later).unwrap(),
        "10.0.0.1 203.0.113.2 fd00::2"
    );
    sources.confirm(&node_id(2), address("203.0.113.3"), later);
    assert_eq!(
        admitted(&sources, clients, later).unwrap(),
        "10.0.0.1 203.0.113.3 fd00::2"
    );
    sources.follow(clients.unwrap(), later);
    for number in 0..=u8::MAX {
        let later = later.after(Duration::from_secs(1 + u64::from(number)));
        sources.confirm(&node_id(2), [192, 0, 2, number].into(), later);
    }
    assert_eq!(sources.confirmed.len(), MAX_SOURCES_PER_NODE);
    assert!(
        sources
            .confirmed
            .contains_key(&(node_id(2), address("192.0.2.255")))
    );
}

#[test]
fn only_an_unfinished_upgrade_or_the_setting_leaves_task_ports_open() {
    for (was_enforced, clients, is_closed) in [
        (false, None, true),
        (false, Some(table(false, &[])), false),
        (true, Some(table(false, &[])), true),
        (true, Some(table(true, &["10.0.0.0/8", "::/0"])), true),
        (true, Some(table(true, &["0.0.0.0/0"])), false),
    ] {
        let sources = Sources {
            was_enforced,
            ..Sources::default()
        };
        assert_eq!(
            admitted(&sources, clients.as_ref(), NOW).is_some(),
            is_closed,
            "{clients:?}"
        );
    }
    assert_eq!(
        Sources::default().admitted(None, address("127.0.0.2"), NOW),
        None
    );
}

/// Two nodes with relays, of which the first one is edited.
fn cluster(edit: fn(&mut NodeDescription), problem: Option<(u8, ProblemKind)>) -> World {
    let mut world = World::new(2);
    for number in [1, 2] {
        let mut description = Box::new(node(number).description);
        description.relay_port = 2374;
        if number == 1 {
            edit(&mut description);
        }
        world.ok(Command::DescribeNode {
            id: node_id(number),
            description,
        });
    }
    if let Some((number, kind)) = problem {
        let problems = vec![Problem {
            since: world.now,
            kind,
        }];
        world.ok(Command::ReportProblems {
            id: node_id(number),
            problems,
        });
    }
    let datagrams = PortSpec {
        protocol: Protocol::Udp,
        ..ingress(90, 90)
    };
    let mut web = ServiceSpec {
        ports: vec![ingress(80, 80), datagrams],
        ..spec("web", 1)
    };
    web.task.placement.constraints = vec![format!("node.id=={}", node_id(1)).parse().unwrap()];
    world.create(1, web);
    world.settle();
    world.run_all();
    world
}

/// Whether TCP and UDP use the relay, and the kinds of the findings about task ports.
fn ways(world: &World) -> (Vec<bool>, Vec<String>) {
    let listeners = endpoints::derive(&world.state).listeners;
    let found = findings::all(&world.state, world.now).into_iter();
    (
        listeners
            .iter()
            .map(|listener| listener.endpoints[0].is_private)
            .collect(),
        found
            .filter(|finding| finding.check == "task ports")
            .map(|finding| finding.kind)
            .collect(),
    )
}

#[test]
fn tcp_to_a_public_address_uses_the_relay_while_that_works() {
    let public: fn(&mut NodeDescription) = |node| node.address = address("203.0.113.1");
    assert_eq!(ways(&cluster(|_| {}, None)), (vec![false, false], vec![]));
    assert_eq!(ways(&cluster(public, None)), (vec![true, false], vec![]));
    let closed = ProblemKind::Closed {
        to: diagnosis::place(&node(1)),
        ports: vec![(2374, 2374)],
        found: Closed::Dropped,
        instead: None,
    };
    assert_eq!(
        ways(&cluster(public, Some((2, closed)))),
        (vec![false, false], vec!["unencrypted".to_owned()])
    );
}

#[test]
fn a_node_without_a_filter_binds_no_tcp_task_port() {
    let impairment = Impairment {
        duty: Impairment::PACKET_FILTER.to_owned(),
        failure: "cannot set rules".to_owned(),
        reason: String::new(),
        remedy: String::new(),
    };
    let world = cluster(|_| {}, Some((1, ProblemKind::Impaired(impairment))));
    assert_eq!(world.members()[0].relayed_targets, [80]);
    assert_eq!(ways(&world).0, [true, false]);
}

#[test]
fn a_node_of_the_last_release_delays_the_filter() {
    let world = cluster(|node| node.schema = 6, None);
    assert!(
        !clients(&world.state).is_enforced && clients(&cluster(|_| {}, None).state).is_enforced
    );
    assert_eq!(ways(&world).1, ["task-ports-open"]);
}
