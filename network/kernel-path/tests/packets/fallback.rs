//! What the program cannot carry reaches the stack, and a connection stays on its path.

use std::io;
use std::os::fd::AsRawFd;

use socket2::{Domain, Socket, Type};
use swarmlet_kernel_path::{Carriage, Key, Obstacle, Plan};

use crate::network::{A1, A2, A3, B1, CLIENT, HOST1, HOST2, ROUTER};
use crate::retries::connect_with_lost_answer;
use crate::sockets::{Connection, shares, wait_for};
use crate::wire::{Capture, Segment, Sender};
use crate::world::{OPEN, STACK, WAYS, Way, World, in_world, plan, published};

/// Checks that the router's rule moves only fronts with remote targets to the stack, and only while it exists.
fn check_obstacle(world: &World, rule: &str) {
    let [first, second] = WAYS.map(|way| way.front(&[A2, B1]));
    world.serve([first, second, published(HOST1, 81, &[A2])]);

    ROUTER.filter("forward", rule);
    let unanswered = Carriage::Stack(Obstacle::Unanswered(HOST2.address));
    let expected = vec![unanswered.clone(), unanswered, Carriage::Kernel];
    wait_for(expected, || world.host1.carriages());
    assert_eq!(world.host1.report().peers[0].answers, Some(false));
    let connections = WAYS.map(Way::connect);
    assert_eq!(A1.connect(B1.port(OPEN)).server, STACK);
    assert_eq!(CLIENT.connect(HOST1.port(81)).server, A2.name);

    ROUTER.filter("forward", "");
    world.wait_until_carried();
    for (way, earlier) in WAYS.into_iter().zip(connections) {
        assert_eq!(way.tally(4), shares(&[(A2, 2), (B1, 2)]));
        assert_eq!(earlier.server, STACK);
        earlier.ping();
    }
}

#[test]
fn a_closed_port_is_noticed() {
    in_world(|world| check_obstacle(world, "tcp dport 2373 drop"));
}

#[test]
fn a_stripped_option_is_noticed() {
    in_world(|world| check_obstacle(world, "reset tcp option 253 reset tcp option 254"));
}

#[test]
fn a_peer_without_the_program_does_not_answer() {
    in_world(|world| {
        world.host1.apply(plan(HOST1, [Way::Service.front(&[B1])]));
        wait_for(Some(false), || world.host1.report().peers[0].answers);
        assert_eq!(Way::Service.connect().server, STACK);
    });
}

#[test]
fn without_a_key_only_local_targets_are_carried() {
    in_world(|world| {
        let fronts = [Way::Published.front(&[A2]), Way::Service.front(&[A2, B1])];
        let mut keyless = plan(HOST1, fronts);
        keyless.key = None;
        world.host1.apply(keyless);
        let expected = vec![Carriage::Kernel, Carriage::Stack(Obstacle::NoKey)];
        wait_for(expected, || world.host1.carriages());
        assert_eq!(Way::Published.connect().server, A2.name);
        assert_eq!(Way::Service.connect().server, STACK);
    });
}

#[test]
fn a_change_of_the_key_costs_no_connection() {
    in_world(|world| {
        world.serve_both(&[B1]);
        let earlier = Way::Published.connect();
        let rekeyed = |mut plan: Plan| {
            plan.key = Some(Key([7; 16]));
            plan
        };
        world.host2.apply(rekeyed(plan(HOST2, [])));
        for way in WAYS {
            assert_eq!(way.connect().server, STACK);
        }
        assert_eq!(A1.connect(B1.port(OPEN)).server, STACK);
        let fronts = WAYS.map(|way| way.front(&[B1]));
        world.host1.apply(rekeyed(plan(HOST1, fronts)));
        wait_for(B1.name.to_owned(), || Way::Service.connect().server);
        earlier.ping();
    });
}

#[test]
fn a_front_is_carried_while_its_containers_have_veths() {
    in_world(|world| {
        world.serve([Way::Service.front(&[A2, A3])]);
        A3.unplug();
        let expected = vec![Carriage::Stack(Obstacle::NoVeth(A3.address))];
        wait_for(expected, || world.host1.carriages());
        assert_eq!(Way::Service.connect().server, STACK);
        A3.plug();
        world.wait_until_carried();
        assert_eq!(Way::Service.tally(4), shares(&[(A2, 2), (A3, 2)]));
    });
}

/// The request for a cookie of TCP Fast Open adds 4 bytes to the usual 20. So does Multipath TCP, which some systems disable.
fn socket_with_long_syn() -> io::Result<Socket> {
    let socket = Socket::new(Domain::IPV4, Type::STREAM, None)?;
    let (on, option) = (1_i32, libc::TCP_FASTOPEN_CONNECT);
    // SAFETY: The socket is open, and the pointer leads to the four bytes of `on`.
    let result = unsafe {
        libc::setsockopt(
            socket.as_raw_fd(),
            libc::IPPROTO_TCP,
            option,
            (&raw const on).cast(),
            4,
        )
    };
    if result == 0 {
        Ok(socket)
    } else {
        Err(io::Error::last_os_error())
    }
}

#[test]
fn a_syn_without_room_for_the_option_goes_to_the_stack() {
    in_world(|world| {
        world.serve_both(&[B1]);
        for way in WAYS {
            let socket = way.client().inside(socket_with_long_syn).unwrap();
            let connection = Connection::open(socket, way.address()).unwrap();
            assert_eq!(connection.server, STACK, "{way:?}");
            connection.ping();
            assert_eq!(way.connect().server, B1.name, "{way:?}");
        }
        assert_eq!(world.host1.report().totals.full_syn, 2);
    });
}

#[test]
fn connections_stay_on_their_path_when_the_plan_changes() {
    in_world(|world| {
        let open = || {
            [
                Way::Published.connect(),
                Way::Service.connect(),
                A1.connect(B1.port(OPEN)),
            ]
        };
        let of_stack = open();
        world.serve_both(&[B1]);
        let of_kernel = open();
        for connection in &of_stack {
            assert_eq!(connection.server, STACK);
            connection.ping();
        }
        world.serve([]);
        assert_eq!(Way::Published.connect().server, STACK);
        for connection in of_kernel {
            assert_eq!(connection.server, B1.name);
            connection.transfer();
        }
    });
}

#[test]
fn a_handshake_stays_on_its_path_when_the_plan_changes() {
    in_world(|world| {
        world.serve([]);
        let of_stack = connect_with_lost_answer(|| world.serve_both(&[A2]));
        assert_eq!(of_stack.server, STACK);
        let of_kernel = connect_with_lost_answer(|| world.serve([]));
        assert_eq!(of_kernel.server, A2.name);
        of_stack.ping();
        of_kernel.ping();
    });
}

#[test]
fn a_client_with_an_address_of_a_container_network_is_left_to_the_stack() {
    in_world(|world| {
        world.serve_both(&[A2, B1]);
        let mut stack = Capture::on(HOST1);
        for client in [A1.port(5000), B1.port(5000)] {
            let syn = Segment::syn(client, Way::Published.address());
            Sender::on(CLIENT).send(&syn);
            stack.find(|seen| *seen == syn);
        }
        assert_eq!(world.host1.report().totals.opened, 0);
    });
}
