//! Segments with false addresses harm no connection and reach no container.

use std::net::{Ipv4Addr, SocketAddrV4};

use crate::network::{A1, A2, A3, B1, HOST1, NOWHERE, ROUTER, STRANGER, X1};
use crate::sockets::{shares, wait_for};
use crate::wire::{ACK, Capture, FIN, RST, SYN, Segment, Sender};
use crate::world::{OPEN, WAYS, Way, in_world};

#[test]
fn a_container_cannot_use_the_address_of_another() {
    in_world(|world| {
        world.serve_both(&[B1]);
        let connection = Way::Service.connect();
        let mut arrivals = Capture::on(B1);
        for (liar, gateway) in [(A3, [10, 208, 0, 2]), (X1, [10, 208, 16, 2])] {
            let sender = Sender::on(liar);
            for to in [Way::Service.address(), B1.port(OPEN)] {
                sender.send_via(gateway.into(), &Segment::syn(A1.port(5000), to));
            }
            let mut within = Segment::syn(connection.local(), Way::Service.address());
            within.flags = ACK;
            sender.send_via(gateway.into(), &within);
            // This connection waits for the same neighbour, so the segments have left when it is open.
            liar.connect(SocketAddrV4::new(gateway.into(), OPEN));
        }
        connection.ping();
        assert_eq!(
            arrivals.drain().iter().find(|seen| seen.seq == 1_000_000),
            None
        );
    });
}

#[test]
fn the_uplink_does_not_lead_to_service_addresses() {
    in_world(|world| {
        world.serve_both(&[A2]);
        let connection = Way::Service.connect();
        let mut arrivals = Capture::on(A2);
        let mut stack = Capture::on(HOST1);
        let sender = Sender::on(ROUTER);
        for (from, flags) in [(A1.port(5000), SYN), (connection.local(), ACK)] {
            let mut segment = Segment::syn(from, Way::Service.address());
            segment.flags = flags;
            sender.send_via(HOST1.address, &segment);
            stack.find(|seen| *seen == segment);
        }
        assert_eq!(
            arrivals.drain().iter().find(|seen| seen.seq == 1_000_000),
            None
        );
    });
}

#[test]
fn blind_segments_do_not_end_a_connection() {
    in_world(|world| {
        let way = Way::Published;
        for target in [A2, B1] {
            world.serve([way.front(&[target])]);
            let mut wire = Capture::on(ROUTER);
            let connection = way.connect();
            let last = wire.find(|seen| seen.from == connection.local() && seen.flags == ACK);
            world.serve([way.weighted(&[A3, target], &[0])]);
            let sender = Sender::on(STRANGER);
            for flags in [RST, RST | ACK, FIN | ACK, SYN] {
                for distance in [1 << 29, 1 << 31, 7 << 29] {
                    sender.send(&Segment {
                        seq: last.seq.wrapping_add(distance),
                        ack: last.ack.wrapping_add(distance),
                        flags,
                        options: Vec::new(),
                        ..last
                    });
                }
                // A later segment must not be needed to repair the count.
                STRANGER.connect(way.address());
                assert_eq!(world.host1.target(way, target).active, 1, "flags {flags}");
                connection.ping();
            }
            connection.transfer();
        }
    });
}

#[test]
fn duplicated_syns_eject_no_target() {
    in_world(|world| {
        let way = Way::Published;
        world.serve([way.front(&[A2, B1])]);
        // Without a delay on the wire, an answer would always be faster than the duplicate.
        for target in [A2, B1] {
            target.filter("input", "ip saddr 10.77.0.0/16 drop");
        }
        let arrivals = [A2, B1].map(Capture::on);
        let sender = Sender::on(STRANGER);
        for port in [5000, 5001] {
            let syn = Segment::syn(SocketAddrV4::new(NOWHERE, port), way.address());
            (0..2).for_each(|_| sender.send(&syn));
        }
        for mut arrivals in arrivals {
            let [first, second] = [(); 2].map(|()| arrivals.find(|seen| seen.flags == SYN));
            assert_eq!(first.from, second.from);
        }
        assert_eq!(
            [A2, B1].map(|to| world.host1.target(way, to).failed),
            [0, 0]
        );
        assert_eq!(way.tally(4), shares(&[(A2, 2), (B1, 2)]));
    });
}

/// A target would drop them without an answer, and their repetition would eject it.
#[test]
fn syns_with_a_tcp_signature_go_to_the_stack() {
    in_world(|world| {
        world.serve([Way::Published.front(&[A2])]);
        let mut arrivals = Capture::on(A2);
        let sender = Sender::on(STRANGER);
        let (md5, ao) = ([1, 1, 19, 18], [1, 1, 29, 18]);
        let unknown = [1, 1, 254, 18];
        for (port, head) in [(5000, md5), (5001, ao), (5002, unknown)] {
            let from = SocketAddrV4::new(NOWHERE, port);
            let mut syn = Segment::syn(from, Way::Published.address());
            syn.options.extend(head.into_iter().chain([19; 16]));
            sender.send(&syn);
        }
        assert_eq!(arrivals.find(|seen| seen.flags == SYN).from.port(), 5002);
        assert_eq!(world.host1.report().totals.opened, 1);
    });
}

#[test]
fn only_a_client_that_sees_the_answer_completes_a_handshake() {
    in_world(|world| {
        world.serve_both(&[A2]);
        let [mut wire, mut stack, mut arrivals] = [ROUTER, HOST1, A2].map(Capture::on);
        let sender = Sender::on(ROUTER);
        let syn = Segment::syn(SocketAddrV4::new(NOWHERE, 5000), Way::Published.address());
        sender.send(&syn);
        let answer = wire.find(|seen| seen.to == syn.from);
        let ack = |distance| Segment {
            seq: syn.seq + 1,
            ack: answer.seq.wrapping_add(distance),
            flags: ACK,
            options: Vec::new(),
            ..syn
        };
        for guess in [0, 2, 1 << 31].map(ack) {
            sender.send(&guess);
            stack.find(|seen| *seen == guess);
        }
        sender.send(&ack(1));
        assert_eq!(arrivals.find(|seen| seen.flags == ACK).ack, ack(1).ack);
    });
}

#[test]
fn a_flood_of_handshakes_evicts_no_connection() {
    /// More than there are ports between two hosts.
    const FLOOD: u32 = 70_000;

    in_world(|world| {
        world.serve_both(&[B1]);
        let connections = WAYS.map(Way::connect);
        let sender = Sender::on(ROUTER);
        for number in 0..FLOOD {
            let address = Ipv4Addr::from_bits(NOWHERE.to_bits() + number % 1000);
            let from = SocketAddrV4::new(address, 5000 + (number / 1000) as u16);
            let syn = Segment::syn(from, Way::Published.address());
            sender.send(&syn);
            if number % 5000 == 0 {
                connections.iter().for_each(|connection| connection.ping());
            }
        }
        let totals = world.host1.report().totals;
        assert!(totals.opened > 4000, "{totals:?}");
        for (way, connection) in WAYS.into_iter().zip(connections) {
            connection.transfer();
            wait_for(B1.name.to_owned(), || way.connect().server);
        }
    });
}
