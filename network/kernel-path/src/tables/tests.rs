use std::net::SocketAddrV4;

use super::*;
use crate::host::Way;
use crate::links::LinkAddress;
use crate::{Container, Peer, Published};

const HOST: Ipv4Addr = Ipv4Addr::new(192, 168, 0, 1);
const SECOND_ADDRESS: Ipv4Addr = Ipv4Addr::new(192, 168, 0, 11);
const PEER: Ipv4Addr = Ipv4Addr::new(192, 168, 0, 2);
const SERVICE: Ipv4Addr = Ipv4Addr::new(10, 0, 0, 9);
const LOCAL: Ipv4Addr = Ipv4Addr::new(10, 0, 0, 2);
const REMOTE: Ipv4Addr = Ipv4Addr::new(10, 0, 0, 3);
const WITHOUT_VETH: Ipv4Addr = Ipv4Addr::new(10, 0, 0, 4);
const OTHER_NETWORK: Ipv4Addr = Ipv4Addr::new(10, 0, 1, 2);

fn host() -> Host {
    let address = |ip| LinkAddress {
        device: 2,
        ip,
        prefix_len: 24,
    };
    Host {
        addresses: vec![address(HOST), address(SECOND_ADDRESS)],
        uplinks: [(2, 1460)].into(),
        ways: [(
            PEER,
            Way {
                source: HOST,
                device: 2,
                mss: 1460,
            },
        )]
        .into(),
        veths: [(LOCAL, 10), (OTHER_NETWORK, 11)].into(),
        ..Host::default()
    }
}

fn plan(fronts: Vec<Front>) -> Plan {
    let container = |address, host| Container {
        address,
        host,
        open: vec![80],
    };
    Plan {
        key: Some(Key([7; 16])),
        peers: vec![Peer { address: PEER }],
        networks: [0, 1]
            .map(|third| Network {
                base: Ipv4Addr::new(10, 0, third, 0),
                prefix_len: 24,
            })
            .into(),
        containers: vec![
            container(LOCAL, None),
            container(REMOTE, Some(PEER)),
            container(WITHOUT_VETH, None),
            container(OTHER_NETWORK, None),
        ],
        published: vec![Published {
            task_port: 20000,
            address: SocketAddrV4::new(LOCAL, 80),
        }],
        fronts,
        fenced: Vec::new(),
    }
}

fn service(port: u16, targets: &[Ipv4Addr], turns: &[u16]) -> Front {
    Front {
        address: FrontAddress::Service {
            ip: SERVICE,
            open: vec![port],
        },
        targets: targets
            .iter()
            .map(|&ip| Target {
                id: ip.to_string(),
                place: Place::Container(ip),
            })
            .collect(),
        turns: turns.to_vec(),
    }
}

fn published(ip: Option<Ipv4Addr>, turns: &[u16]) -> Front {
    Front {
        address: FrontAddress::Published { ip, port: 80 },
        targets: vec![Target {
            id: "web".to_owned(),
            place: Place::Published {
                host: None,
                task_port: 20000,
            },
        }],
        turns: turns.to_vec(),
    }
}

fn tables(fronts: Vec<Front>) -> Tables {
    Tables::new(&plan(fronts), &host(), &[PEER].into())
}

#[track_caller]
fn check(tables: &Tables, obstacle: Obstacle) {
    assert_eq!(tables.carriages, [Carriage::Stack(obstacle)]);
    assert!(tables.fronts.is_empty() && tables.turns.is_empty());
}

#[test]
fn a_schedule_is_the_round_and_then_each_target_with_a_turn() {
    let tables = tables(vec![service(
        80,
        &[LOCAL, WITHOUT_VETH, REMOTE],
        &[2, 0, 2],
    )]);
    assert_eq!(tables.carriages, [Carriage::Kernel]);
    let front = tables.fronts[&Address::new(SERVICE, 80)];
    assert_eq!((front.turns, front.targets, front.has_remote), (3, 2, 1));
    let order: Vec<Ipv4Addr> = tables
        .turns
        .values()
        .map(|turn| turn.address.ip.into())
        .collect();
    assert_eq!(order, [REMOTE, LOCAL, REMOTE, LOCAL, REMOTE]);
    assert_eq!(tables.labels.len(), 3);
}

#[test]
fn one_unreachable_target_leaves_the_front_to_the_stack() {
    let with = |ip| vec![service(80, &[LOCAL, ip], &[0, 1])];
    check(&tables(with(WITHOUT_VETH)), Obstacle::NoVeth(WITHOUT_VETH));
    check(
        &tables(with(OTHER_NETWORK)),
        Obstacle::Unknown("10.0.1.2".to_owned()),
    );
    check(
        &Tables::new(&plan(with(REMOTE)), &host(), &[].into()),
        Obstacle::Unanswered(PEER),
    );
    let keyless = Plan {
        key: None,
        ..plan(with(REMOTE))
    };
    check(
        &Tables::new(&keyless, &host(), &[PEER].into()),
        Obstacle::NoKey,
    );
    check(&tables(vec![service(80, &[LOCAL], &[])]), Obstacle::NoTurns);
    check(
        &tables(vec![service(80, &[LOCAL], &[1])]),
        Obstacle::Unknown("number 1".to_owned()),
    );
    check(
        &tables(vec![published(Some(PEER), &[0])]),
        Obstacle::NoUplink,
    );
    let long = service(80, &[LOCAL], &vec![0; layout::MAX_TURNS]);
    check(
        &tables(vec![long]),
        Obstacle::TooLarge("65536 turns of all rotations".to_owned()),
    );
}

#[test]
fn other_turns_keep_the_cursor_and_the_targets_but_not_the_schedule() {
    let [before, after] =
        [[0, 1], [1, 0]].map(|turns| tables(vec![service(80, &[LOCAL, REMOTE], &turns)]));
    assert_eq!(
        (&before.cursors, &before.labels),
        (&after.cursors, &after.labels)
    );
    assert!(
        before
            .turns
            .keys()
            .all(|key| !after.turns.contains_key(key))
    );
}

#[test]
fn a_general_front_never_takes_the_connections_of_a_specific_one() {
    let ports = tables(vec![published(None, &[0]), published(Some(HOST), &[])]);
    assert_eq!(
        ports.fronts.keys().collect::<Vec<_>>(),
        [&Address::new(SECOND_ADDRESS, 80)]
    );
    let services = tables(vec![service(80, &[LOCAL], &[]), service(0, &[LOCAL], &[0])]);
    assert_eq!(services.fronts[&Address::new(SERVICE, 80)].turns, 0);
    assert_eq!(services.fronts[&Address::new(SERVICE, 0)].turns, 1);
}
