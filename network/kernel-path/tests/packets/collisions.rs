//! Connections that would have the same addresses and ports in a container.

use crate::network::{A1, A2, B1, B2, CLIENT, HOST1, HOST2};
use crate::sockets::{Connection, wait_for};
use crate::world::{OPEN, PUBLISHED, Way, in_world, plan, published};

/// Checks that the server tells two connections of one client port apart, and that one outlives the other.
#[track_caller]
fn check_pair(first: Connection, second: Connection) {
    assert_eq!(first.local(), second.local());
    assert_eq!(first.server, second.server);
    assert_eq!(first.seen_as, first.local());
    assert_eq!(second.seen_as.ip(), second.local().ip());
    assert_ne!(second.seen_as, first.seen_as);
    first.ping();
    second.ping();
    first.finish();
    second.ping();
}

#[test]
fn one_client_port_reaches_a_container_through_two_fronts() {
    in_world(|world| {
        for (target, port) in [(A2, 5000), (B1, 5001)] {
            world.serve([81, 82].map(|port| published(HOST1, port, &[target])));
            let connect = |front| CLIENT.connect_from(CLIENT.port(port), HOST1.port(front));
            check_pair(connect(81), connect(82));
        }
    });
}

#[test]
fn one_client_port_reaches_a_container_through_two_hosts() {
    in_world(|world| {
        world.serve_both(&[B1]);
        let front = published(HOST2, PUBLISHED, &[B1]);
        world.host2.apply(plan(HOST2, [front]));
        world.wait_until_carried();
        for (hosts, port) in [([HOST1, HOST2], 5000), ([HOST2, HOST1], 5001)] {
            let [first, second] =
                hosts.map(|host| CLIENT.connect_from(CLIENT.port(port), host.port(PUBLISHED)));
            check_pair(first, second);
        }
    });
}

#[test]
fn a_direct_connection_follows_one_to_the_service() {
    in_world(|world| {
        for (target, port) in [(A2, 5000), (B1, 5001)] {
            world.serve_both(&[target]);
            let connect = |to| A1.connect_from(A1.port(port), to);
            check_pair(connect(Way::Service.address()), connect(target.port(OPEN)));
        }
    });
}

#[test]
fn a_direct_connection_follows_a_closed_one_to_the_service() {
    in_world(|world| {
        for (target, port) in [(A2, 5000), (B1, 5001)] {
            world.serve_both(&[target]);
            let connect = |to| A1.connect_from(A1.port(port), to);
            connect(Way::Service.address()).finish();
            connect(target.port(OPEN)).ping();
        }
    });
}

#[test]
fn a_connection_to_the_service_follows_a_direct_one() {
    in_world(|world| {
        for (target, port) in [(A2, 5000), (B1, 5001)] {
            world.serve_both(&[target]);
            let connect = |to| A1.connect_from(A1.port(port), to);
            check_pair(connect(target.port(OPEN)), connect(Way::Service.address()));
        }
    });
}

#[test]
fn a_connection_that_is_older_than_the_plan_keeps_its_port() {
    in_world(|world| {
        let older = A1.connect_from(A1.port(5000), A2.port(OPEN));
        world.serve_both(&[A2]);
        check_pair(
            older,
            A1.connect_from(A1.port(5000), Way::Service.address()),
        );
    });
}

#[test]
fn a_connection_of_the_relay_keeps_its_port() {
    in_world(|world| {
        world.serve_both(&[B1]);
        // The relay connects with the address of the client.
        let relayed = HOST2.connect_from(A1.port(5000), B1.port(OPEN));
        check_pair(
            relayed,
            A1.connect_from(A1.port(5000), Way::Service.address()),
        );
    });
}

#[test]
fn the_relay_can_use_the_port_of_a_closed_connection() {
    in_world(|world| {
        world.serve_both(&[B2]);
        A1.connect_from(A1.port(5000), Way::Service.address())
            .finish();
        wait_for(0, || world.host2.report().totals.active);
        HOST2.connect_from(A1.port(5000), B2.port(OPEN)).ping();
    });
}

#[test]
fn a_container_reaches_itself_through_its_service() {
    in_world(|world| {
        world.serve_both(&[A1]);
        let [first, second] = [Way::Service.connect(), Way::Service.connect()];
        assert_eq!([&first.server, &second.server], [A1.name; 2]);
        first.transfer();
        second.ping();
    });
}
