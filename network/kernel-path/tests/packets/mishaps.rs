//! Unusual packets, and machines that forget or vanish.

use std::io::ErrorKind;
use std::net::SocketAddrV4;
use std::thread;
use std::time::Duration;

use swarmlet_kernel_path::Plan;

use crate::network::{A2, B1, CLIENT, HOST1, HOST2, HOSTS, Machine, NOWHERE, ROUTER};
use crate::sockets::{shares, wait_for};
use crate::wire::{ACK, Capture, SYN, Segment, Sender};
use crate::world::{OPEN, STACK, WAYS, Way, in_world, plan};

/// How many packets the machine has put together from fragments.
fn reassembled(machine: Machine) -> u64 {
    let counters = machine.run("nstat --ignore --noupdate --zeros IpReasmOKs");
    let mut words = counters
        .split_whitespace()
        .skip_while(|&word| word != "IpReasmOKs");
    words.nth(1).unwrap().parse().unwrap()
}

#[test]
fn fragments_follow_their_connection() {
    in_world(|world| {
        for sender in [CLIENT, B1] {
            sender.set("ip_no_pmtu_disc", "1");
        }
        // Only new sockets get the setting.
        world.stop_listening(B1, OPEN);
        world.listen(B1, B1.name, OPEN);
        ROUTER.ip("route add 10.99.1.2 dev host1 mtu lock 700");
        for target in [A2, B1] {
            world.serve_both(&[target]);
            Way::Published.connect().transfer();
            assert!(reassembled(target) > 1000, "{}", target.name);
            wait_for(0, || world.host1.report().totals.active);
        }
        assert!(reassembled(CLIENT) > 1000);
    });
}

#[test]
fn a_syn_that_would_expire_on_its_way_goes_to_the_stack() {
    in_world(|world| {
        // The router takes one hop.
        for (ttl, target, server) in [
            (2, A2, STACK),
            (3, A2, A2.name),
            (3, B1, STACK),
            (5, B1, B1.name),
        ] {
            CLIENT.set("ip_default_ttl", &ttl.to_string());
            world.serve_both(&[target]);
            assert_eq!(Way::Published.connect().server, server, "TTL {ttl}");
        }
    });
}

#[test]
fn an_mss_at_an_odd_position_is_clamped() {
    in_world(|world| {
        HOST1.set_mtu(1400);
        world.serve_both(&[A2]);
        let [mut wire, mut arrivals] = [ROUTER, A2].map(Capture::on);
        let syn = Segment {
            options: vec![3, 3, 7, 2, 4, 5, 180, 1],
            ..Segment::syn(SocketAddrV4::new(NOWHERE, 5000), Way::Published.address())
        };
        Sender::on(CLIENT).send(&syn);
        assert_eq!(arrivals.find(|_| true).options, [3, 3, 7, 2, 4, 5, 80, 1]);
        // The container answers only if the checksum is correct.
        let answer = wire.find(|seen| seen.to == syn.from && seen.flags == SYN | ACK);
        assert_eq!(answer.options[..4], [2, 4, 5, 80]);
    });
}

#[test]
fn an_icmp_error_for_a_syn_causes_a_retry() {
    in_world(|world| {
        world.serve_both(&[B1, A2]);
        // Probes still pass.
        let rule = "tcp dport 2373 tcp sport != 1024 reject with icmp type host-unreachable";
        ROUTER.filter("forward", rule);
        let mut wire = Capture::on(ROUTER);
        assert_eq!(Way::Published.tally(2), shares(&[(A2, 2)]));
        assert_eq!(world.host1.target(Way::Published, B1).failed, 1);
        let is_of_client = |seen: &Segment| seen.flags == SYN && *seen.from.ip() == CLIENT.address;
        assert_eq!(wire.drain().into_iter().filter(is_of_client).count(), 2);
    });
}

#[test]
fn a_light_target_takes_over_from_a_heavy_one() {
    in_world(|world| {
        let way = Way::Service;
        world.stop_listening(A2, OPEN);
        let turns = [vec![0; 200], vec![1]].concat();
        world.serve([way.weighted(&[A2, B1], &turns)]);
        assert_eq!(way.tally(10), shares(&[(B1, 10)]));
    });
}

#[test]
fn a_client_that_has_forgotten_a_connection_can_use_its_port_again() {
    in_world(|world| {
        world.serve_both(&[B1]);
        for way in WAYS {
            let client = way.client();
            let connect = || client.connect_from(client.port(5000), way.address());
            let forgotten = connect();
            client.filter("output", "ip protocol tcp drop");
            forgotten.reset();
            client.filter("output", "");
            let connection = connect();
            connection.ping();
            let report = world.host1.target(way, B1);
            assert_eq!((report.connected, report.active), (2, 1), "{way:?}");
        }
    });
}

#[test]
fn connections_to_a_lost_host_are_reset() {
    in_world(|world| {
        world.serve_both(&[B1]);
        let connections = WAYS.map(Way::connect);
        ROUTER.filter("forward", &format!("ip daddr {} drop", HOST2.address));
        world.host1.apply(Plan::default());
        assert_eq!(world.host1.report().removed.len(), 2);
        wait_for(0, || world.host1.report().totals.active);
        for connection in connections {
            // The client only waits.
            wait_for(Some(ErrorKind::ConnectionReset), || connection.error());
        }
    });
}

#[test]
fn only_the_connections_of_a_fenced_front_are_reset() {
    in_world(|world| {
        for (target, [fenced, other]) in [(B1, WAYS), (A2, [Way::Service, Way::Published])] {
            world.serve_both(&[target]);
            let (lost, kept) = (fenced.connect(), other.connect());
            world.host1.apply(Plan {
                fenced: vec![fenced.front(&[]).address],
                ..plan(HOST1, WAYS.map(|way| way.front(&[])))
            });
            wait_for(Some(ErrorKind::ConnectionReset), || lost.error());
            wait_for(u64::from(target == B1), || {
                world.host2.report().totals.active
            });
            kept.ping();
        }
    });
}

#[test]
fn idle_connections_outlast_empty_plans_behind_firewalls() {
    in_world(|world| {
        for host in HOSTS {
            host.filter("input", "tcp dport 2373 drop");
        }
        world.serve_both(&[B1]);
        let connections = WAYS.map(Way::connect);
        world.host1.apply(Plan::default());
        world.host2.apply(Plan::default());
        // Longer than a former peer may be silent.
        thread::sleep(Duration::from_secs(5));
        assert_eq!(world.host1.report().totals.active, 2);
        for connection in connections {
            connection.ping();
        }
    });
}

#[test]
fn the_syn_of_a_mac_reaches_another_host() {
    in_world(|world| {
        world.serve_both(&[B1]);
        let [mut wire, mut arrivals] = [ROUTER, B1].map(Capture::on);
        let (mss, scale, times) = ([2, 4, 5, 0], [3, 3, 6], [8, 10, 1, 0, 1, 7, 0, 0, 0, 0]);
        let syn = Segment {
            options: [&mss[..], &[1], &scale, &[1, 1], &times, &[4, 2, 0, 0]].concat(),
            ..Segment::syn(SocketAddrV4::new(NOWHERE, 5000), Way::Published.address())
        };
        Sender::on(CLIENT).send(&syn);
        let packed = [&mss[..], &scale, &times, &[4, 2, 0]].concat();
        assert_eq!(arrivals.find(|seen| seen.from == syn.from).options, packed);
        wire.find(|seen| seen.to == syn.from && seen.flags == SYN | ACK);
    });
}

#[test]
fn a_keepalive_passes_the_whole_way_of_an_idle_connection() {
    in_world(|world| {
        world.serve_both(&[B1]);
        let connections = WAYS.map(Way::connect);
        // After the delayed ACKs.
        thread::sleep(Duration::from_millis(500));
        let captures = [B1; 2].map(Capture::on);
        world
            .host1
            .call(|path| path.as_mut().unwrap().set_keepalive(Duration::ZERO));
        for (connection, mut arrivals) in connections.into_iter().zip(captures) {
            wait_for(true, || {
                arrivals
                    .drain()
                    .iter()
                    .any(|seen| seen.from == connection.seen_as)
            });
            connection.transfer();
        }
    });
}

#[test]
fn a_firewall_in_front_of_the_proxy_is_reported() {
    in_world(|world| {
        let trusts_peer = format!("ip saddr {} accept; tcp dport 80 reject", HOST2.address);
        for (rules, expected) in [
            ("iifname eth0 tcp dport 80 drop", vec![80]),
            (
                "ct state invalid drop; tcp dport 80 ct state new accept; drop",
                vec![],
            ),
            (&trusts_peer, vec![80]),
            ("tcp dport 81 drop", vec![]),
        ] {
            HOST1.filter("input", rules);
            world.serve([]);
            world.serve_both(&[A2]);
            assert_eq!(world.host1.report().firewalled, expected, "{rules}");
            assert_eq!(Way::Published.connect().server, A2.name);
        }
    });
}
