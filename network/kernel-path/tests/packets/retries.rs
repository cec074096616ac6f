//! A SYN moves on to the next target if, and only if, its target fails.

use std::io::ErrorKind;
use std::net::SocketAddrV4;
use std::thread;

use swarmlet_kernel_path::PORT;

use crate::network::{A2, A3, B1, B2, CLIENT, CONTAINERS, HOST1, HOST2, NOWHERE, OUTER, ROUTER};
use crate::sockets::{Connection, shares, wait_for};
use crate::wire::{ACK, Capture, RST, SYN, Segment, Sender};
use crate::world::{OPEN, PUBLISHED, STACK, WAYS, Way, World, in_world};

/// Tries each pair of a refusing and a working target, on the same host and on different ones.
fn check_refusals(world: &mut World) {
    world.stop_listening(A2, OPEN);
    world.stop_listening(B1, OPEN);
    for (refusing, working) in [(A2, A3), (B1, B2), (A2, B2), (B1, A3)] {
        world.serve_both(&[refusing, working]);
        for way in WAYS {
            // An earlier pair may have ejected the target.
            wait_for(false, || world.host1.target(way, refusing).is_ejected);
            let before = world.host1.target(way, refusing).failed;
            let mut wire = Capture::on(ROUTER);
            for _ in 0..2 {
                let connection = way.connect();
                assert_eq!(connection.server, working.name, "{way:?}");
                assert_eq!(connection.seen_as, connection.local());
                connection.ping();
            }
            assert!(world.host1.target(way, refusing).failed > before, "{way:?}");
            // A client that repeats its SYN would hide a broken retry.
            let syns = wire.drain().into_iter().filter(|seen| seen.flags == SYN);
            let of_client = syns.filter(|syn| *syn.from.ip() == CLIENT.address);
            assert_eq!(of_client.count(), if way == Way::Published { 2 } else { 0 });
        }
    }
    assert!(world.host1.report().totals.retried >= 8);
}

#[test]
fn a_refused_syn_goes_to_the_next_target() {
    in_world(check_refusals);
}

#[test]
fn a_refused_syn_goes_to_the_next_target_without_offloads() {
    in_world(|world| {
        for machine in OUTER.iter().chain(&CONTAINERS) {
            machine.offload("tx off rx off");
        }
        check_refusals(world);
    });
}

#[test]
fn a_padded_rst_causes_a_retry() {
    in_world(|world| {
        world.serve_both(&[B1, A2]);
        ROUTER.filter("forward", "ip daddr 10.99.2.2 drop");
        let mut wire = Capture::on(ROUTER);
        let mut arrivals = Capture::on(A2);
        let sender = Sender::on(ROUTER);
        for port in [5000, 5001] {
            let client = SocketAddrV4::new(NOWHERE, port);
            sender.send(&Segment::syn(client, HOST1.port(PUBLISHED)));
        }
        let syn = wire.find(|seen| seen.to == HOST2.port(PORT) && seen.seq == 1_000_000);
        wire.answer_padded(&Segment {
            from: syn.to,
            to: syn.from,
            seq: 0,
            ack: syn.seq + 1,
            flags: RST | ACK,
            options: Vec::new(),
        });
        let arrived = [(); 2].map(|()| arrivals.find(|seen| seen.flags == SYN));
        assert_eq!(arrived[0].options, arrived[1].options);
        // The container answers only if the checksums are correct.
        wire.find(|seen| seen.to == arrived[1].from && seen.flags == SYN | ACK);
    });
}

#[test]
fn an_unanswered_syn_goes_to_the_next_target() {
    in_world(|world| {
        for (silent, working) in [(A2, B2), (B1, A3)] {
            silent.filter("input", "ip protocol tcp drop");
            world.serve_both(&[silent, working]);
            for way in WAYS {
                assert_eq!(way.tally(2), shares(&[(working, 2)]), "{way:?}");
                assert!(world.host1.target(way, silent).failed > 0, "{way:?}");
            }
        }
    });
}

#[test]
fn a_failed_target_is_skipped_and_later_used_again() {
    in_world(|world| {
        let way = Way::Service;
        world.serve([way.front(&[A2, B1])]);
        world.stop_listening(B1, OPEN);
        assert_eq!(way.tally(40), shares(&[(A2, 40)]));
        assert!((1..10).contains(&world.host1.target(way, B1).failed));
        wait_for(true, || {
            way.connect();
            world.host1.target(way, B1).is_ejected
        });
        world.listen(B1, B1.name, OPEN);
        wait_for(shares(&[(A2, 2), (B1, 2)]), || way.tally(4));
    });
}

#[test]
fn a_deleted_container_resets_its_connections_and_gets_no_new_ones() {
    in_world(|world| {
        for deleted in [A2, B1] {
            world.serve_both(&[deleted]);
            let connections = WAYS.map(Way::connect);
            world.serve_both(&[deleted, B2]);
            // Without a daemon, only the program can notice it.
            world.host1.stop_daemon();
            world.host2.stop_daemon();
            deleted.unplug();
            for (way, connection) in WAYS.into_iter().zip(connections) {
                assert_eq!(way.tally(4), shares(&[(B2, 4)]), "{way:?}");
                let error = connection.try_ping().unwrap_err();
                assert_eq!(error.kind(), ErrorKind::ConnectionReset, "{way:?}");
            }
            world.host1.start_daemon();
            world.host2.start_daemon();
            world.serve([]);
            wait_for(0, || world.host1.report().totals.active);
        }
    });
}

#[test]
fn the_stack_gets_a_connection_that_all_targets_refuse() {
    in_world(|world| {
        HOST1.set("conf/eth0/rp_filter", "1");
        for target in [A2, A3, B1, B2] {
            world.stop_listening(target, OPEN);
        }
        for targets in [&[A2][..], &[B1], &[A3, B2]] {
            world.serve_both(targets);
            for way in WAYS {
                let connection = way.connect();
                assert_eq!(connection.server, STACK, "{way:?}");
                assert_eq!(connection.seen_as, connection.local());
                connection.transfer();
            }
        }
        wait_for(0, || world.host1.report().totals.active);
    });
}

#[test]
fn a_server_that_is_killed_under_load_causes_no_refusal() {
    in_world(|world| {
        for (way, killed) in WAYS.into_iter().flat_map(|way| [(way, A2), (way, B1)]) {
            world.serve([way.front(&[killed, A3, B2])]);
            let mut tally = way.client().under_load(way.address(), || {
                let wait_for_more = |world: &World, target| {
                    let connected = || world.host1.target(way, target).connected;
                    let before = connected();
                    wait_for(true, || connected() > before + 50);
                };
                wait_for_more(world, killed);
                world.stop_listening(killed, OPEN);
                wait_for_more(world, B2);
            });
            // The server had accepted these, at most one of each client.
            assert!(tally.remove("ConnectionReset").unwrap_or(0) <= 4);
            let expected = shares(&[(killed, 0), (A3, 0), (B2, 0)]);
            assert!(tally.keys().eq(expected.keys()), "{way:?}: {tally:?}");
            world.listen(killed, killed.name, OPEN);
        }
    });
}

/// Opens a connection whose SYN-ACKs are lost until the client has repeated its SYN. `meanwhile` runs after the first.
pub(crate) fn connect_with_lost_answer(meanwhile: impl FnOnce()) -> Connection {
    CLIENT.filter("input", "ip protocol tcp drop");
    let mut answers = Capture::on(CLIENT);
    let mut wire = Capture::on(ROUTER);
    thread::scope(|scope| {
        let client = scope.spawn(|| Way::Published.connect());
        let answer = answers.find(|seen| seen.flags == SYN | ACK);
        meanwhile();
        wire.drain();
        wire.find(|seen| seen.from == answer.to && seen.flags == SYN);
        let next = answers.find(|seen| seen.flags == SYN | ACK);
        CLIENT.filter("input", "");
        let connection = client.join().unwrap();
        for other in answers.drain().into_iter().chain([next]) {
            let is_foreign = other.flags == SYN | ACK && other.seq != answer.seq;
            assert!(!is_foreign, "a second server has answered: {other:?}");
        }
        connection
    })
}

#[test]
fn a_repeated_syn_stays_with_a_target_that_has_answered() {
    in_world(|world| {
        world.serve_both(&[A2, B1]);
        let connections = [(); 2].map(|()| connect_with_lost_answer(|| {}));
        assert_ne!(connections[0].server, connections[1].server);
        connections.iter().for_each(Connection::ping);
        assert_eq!(world.host1.report().totals.retried, 0);
    });
}
