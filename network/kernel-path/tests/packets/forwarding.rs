//! Connections arrive intact, and only those that the plan names are taken.

use std::net::{Ipv4Addr, SocketAddrV4};

use swarmlet_kernel_path::FrontAddress;

use crate::network::{A1, A2, B1, CLIENT, CONTAINERS, HOST1, HOST2, HOSTS, OUTER, ROUTER, X1, X2};
use crate::sockets::wait_for;
use crate::world::{
    CLOSED, OPEN, PUBLISHED, SERVICE, STACK, WAYS, Way, World, entry, in_world, plan, published,
};

/// Transfers data on the four ways, and directly to a container of the other host.
fn check_transfers(world: &World) {
    for target in [A2, B1] {
        world.serve_both(&[target]);
        for way in WAYS {
            let connection = way.connect();
            assert_eq!(connection.server, target.name, "{way:?}");
            assert_eq!(connection.seen_as, connection.local(), "{way:?}");
            connection.transfer();
        }
    }
    let direct = A1.connect(B1.port(OPEN));
    assert_eq!((&*direct.server, direct.seen_as), (B1.name, direct.local()));
    direct.transfer();
}

#[test]
fn data_and_the_clients_address_arrive() {
    in_world(|world| check_transfers(world));
}

#[test]
fn data_arrives_with_all_offloads() {
    in_world(|world| {
        for machine in OUTER {
            machine.offload("tx on tso on gro on");
        }
        check_transfers(world);
    });
}

#[test]
fn data_arrives_without_offloads() {
    in_world(|world| {
        for machine in OUTER.iter().chain(&CONTAINERS) {
            machine.offload("tx off rx off tso off gso off gro off");
        }
        check_transfers(world);
    });
}

#[test]
fn data_arrives_if_uplinks_merge_segments() {
    in_world(|world| {
        for host in HOSTS {
            host.run("ethtool -K eth0 gro on");
        }
        check_transfers(world);
    });
}

#[test]
fn data_arrives_over_uplinks_with_a_small_mtu() {
    in_world(|world| {
        HOST1.set_mtu(1400);
        HOST2.set_mtu(1400);
        check_transfers(world);
    });
}

#[test]
fn data_arrives_if_only_one_uplink_has_a_small_mtu() {
    in_world(|world| {
        HOST2.set_mtu(1400);
        ROUTER.filter("output", "ip protocol icmp drop");
        check_transfers(world);
    });
}

#[test]
fn data_arrives_over_uplinks_with_jumbo_frames() {
    in_world(|world| {
        for machine in OUTER {
            machine.set_mtu(9001);
        }
        check_transfers(world);
    });
}

#[test]
fn containers_learn_a_small_mtu_towards_the_client() {
    in_world(|world| {
        ROUTER.ip("route add 10.99.3.2 dev client mtu lock 1200");
        check_transfers(world);
    });
}

#[test]
fn both_ends_learn_a_small_mtu_between_the_hosts() {
    in_world(|world| {
        ROUTER.ip("route add 10.99.2.2 dev host2 mtu lock 1200");
        world.serve_both(&[B1]);
        for way in WAYS {
            way.connect().transfer();
        }
        ROUTER.ip("route add 10.99.1.2 dev host1 mtu lock 1100");
        for way in WAYS {
            way.connect().transfer();
        }
    });
}

#[test]
fn containers_reach_only_open_ports_in_their_network() {
    in_world(|world| {
        world.serve_both(&[B1]);
        assert_eq!(B1.connect(A1.port(OPEN)).server, A1.name);
        assert_eq!(X1.connect(X2.port(OPEN)).server, X2.name);
        // The relay decides about all others.
        let service = |port| SocketAddrV4::new(SERVICE, port);
        assert_eq!(A1.connect(B1.port(CLOSED)).server, STACK);
        assert_eq!(A1.connect(service(CLOSED)).server, STACK);
        assert_eq!(A1.connect(X2.port(OPEN)).server, STACK);
        assert_eq!(X1.connect(service(OPEN)).server, STACK);
    });
}

#[test]
fn port_0_opens_all_ports() {
    in_world(|world| {
        let mut front = Way::Service.front(&[B1]);
        front.address = FrontAddress::Service {
            ip: SERVICE,
            open: vec![0],
        };
        let mut plans = [plan(HOST1, [front]), plan(HOST2, [])];
        for plan in &mut plans {
            entry(plan, B1).open = vec![0];
        }
        let [first, second] = plans;
        world.host1.apply(first);
        world.host2.apply(second);
        world.wait_until_carried();
        for address in [SERVICE, B1.address] {
            let connection = A1.connect(SocketAddrV4::new(address, CLOSED));
            assert_eq!(connection.server, B1.name);
        }
    });
}

#[test]
fn a_published_port_is_on_the_named_address_or_on_all() {
    in_world(|world| {
        let second = SocketAddrV4::new(Ipv4Addr::new(10, 99, 1, 3), PUBLISHED);
        world.serve_both(&[A2]);
        HOST1.ip("address add 10.99.1.3/24 dev eth0");
        wait_for(A2.name.to_owned(), || CLIENT.connect(second).server);

        let mut front = published(HOST1, PUBLISHED, &[B1]);
        front.address = FrontAddress::Published {
            ip: Some(*second.ip()),
            port: PUBLISHED,
        };
        world.serve([front]);
        assert_eq!(CLIENT.connect(second).server, B1.name);
        assert_eq!(Way::Published.connect().server, STACK);
    });
}

#[test]
fn connections_that_the_host_only_routes_are_left_alone() {
    in_world(|world| {
        world.listen(A1, "routed", PUBLISHED);
        world.listen(CLIENT, "outside", PUBLISHED);
        world.serve_both(&[A2]);
        ROUTER.ip(&format!("route add {} via {}", A1.address, HOST1.address));
        assert_eq!(CLIENT.connect(A1.port(PUBLISHED)).server, "routed");
        let masqueraded = A1.connect(CLIENT.port(PUBLISHED));
        assert_eq!(masqueraded.server, "outside");
        assert_eq!(*masqueraded.seen_as.ip(), HOST1.address);
    });
}

#[test]
fn hosts_and_their_containers_reach_published_ports() {
    in_world(|world| {
        world.serve_both(&[B1]);
        for client in [HOST1, HOST2, A1, B1, X2] {
            let connection = client.connect(HOST1.port(PUBLISHED));
            let is_local = client == HOST1 || client == A1;
            let expected = if is_local { STACK } else { B1.name };
            assert_eq!(connection.server, expected, "{}", client.name);
            connection.ping();
        }
    });
}
