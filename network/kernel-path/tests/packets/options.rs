//! An option that is forged, replayed or not allowed reaches no container.

use std::net::SocketAddrV4;

use swarmlet_kernel_path::{Network, PORT, Peer, Plan};

use crate::network::{A1, A3, B1, B2, CLIENT, HOST1, HOST2, NOWHERE, ROUTER, STRANGER, X1, X2};
use crate::sockets::wait_for;
use crate::wire::{Capture, SYN, Segment, Sender};
use crate::world::{CLOSED, OPEN, STACK, Way, World, entry, in_world, plan};

/// A signed SYN for `B1` that the second host has never seen.
fn intercept(world: &World) -> Segment {
    world.serve_both(&[B1]);
    let syn = Segment::syn(SocketAddrV4::new(NOWHERE, 5000), Way::Published.address());
    let rule = format!("ip saddr {} tcp sequence {} drop", HOST1.address, syn.seq);
    ROUTER.filter("forward", &rule);
    let mut wire = Capture::on(ROUTER);
    Sender::on(CLIENT).send(&syn);
    let signed = wire.find(|seen| seen.to == HOST2.port(PORT) && seen.seq == syn.seq);
    ROUTER.filter("forward", "");
    signed
}

/// Checks that the second host rejects the `count` SYNs that `send` causes, and accepts the genuine one.
#[track_caller]
fn check_rejected(world: &World, genuine: &Segment, count: u64, send: impl FnOnce()) {
    let mut arrivals = [B1, B2, X2].map(Capture::on);
    let before = world.host2.report().totals.rejected;
    send();
    wait_for(before + count, || world.host2.report().totals.rejected);
    assert_eq!(arrivals.each_mut().map(Capture::drain), [[], [], []]);
    Sender::on(ROUTER).send(genuine);
    assert_eq!(arrivals[0].find(|_| true).flags, SYN);
}

#[test]
fn every_bit_of_the_option_is_signed() {
    in_world(|world| {
        let genuine = intercept(world);
        let mut arrivals = [B1, B2, X2].map(Capture::on);
        let sender = Sender::on(ROUTER);
        for at in genuine.own_option() {
            for bit in 0..8 {
                let mut forged = genuine.clone();
                forged.options[at] ^= 1 << bit;
                sender.send(&forged);
            }
        }
        // A changed kind, length or version may count as no option at all.
        wait_for(true, || world.host2.report().totals.rejected >= 16 * 8);
        assert_eq!(arrivals.each_mut().map(Capture::drain), [[], [], []]);
        sender.send(&genuine);
        let arrived = arrivals[0].find(|_| true);
        assert_eq!((*arrived.from.ip(), arrived.to), (NOWHERE, B1.port(OPEN)));
        assert_eq!(arrived.options.iter().find(|&&byte| byte >= 253), None);
    });
}

#[test]
fn an_option_opens_no_other_connection() {
    in_world(|world| {
        let genuine = intercept(world);
        check_rejected(world, &genuine, 2, || {
            let sender = Sender::on(ROUTER);
            sender.send(&Segment {
                from: HOST1.port(genuine.from.port() ^ 1),
                ..genuine.clone()
            });
            sender.send(&Segment {
                seq: genuine.seq + 1,
                ..genuine.clone()
            });
        });
    });
}

#[test]
fn an_option_is_useless_to_a_stranger() {
    in_world(|world| {
        let genuine = intercept(world);
        // It is useless even to another host of the cluster.
        let mut with_stranger = plan(HOST2, []);
        let address = STRANGER.address;
        with_stranger.peers.push(Peer { address });
        let mut arrivals = Capture::on(B1);
        let replayed = Segment {
            from: STRANGER.port(genuine.from.port()),
            ..genuine.clone()
        };
        Sender::on(STRANGER).send(&replayed);
        wait_for(1, || world.host2.report().totals.rejected);
        assert_eq!(arrivals.drain(), []);
        world.host2.apply(with_stranger);
        check_rejected(world, &genuine, 1, || Sender::on(STRANGER).send(&replayed));
    });
}

#[test]
fn a_masqueraded_container_of_a_peer_cannot_sign() {
    in_world(|world| {
        // A container outside the plan has no program on its veth.
        X1.unplug();
        let genuine = intercept(world);
        world.host1.stop_daemon();
        X1.plug();
        let mut wire = Capture::on(ROUTER);
        check_rejected(world, &genuine, 1, || {
            Sender::on(X1).send(&Segment {
                from: X1.port(genuine.from.port() ^ 1),
                ..genuine.clone()
            });
            let masqueraded = wire.find(|seen| seen.seq == genuine.seq);
            assert_eq!(*masqueraded.from.ip(), HOST1.address);
        });
    });
}

/// Checks a connection that the first host signs, and that the plan of the second one does not allow.
#[track_caller]
fn check_not_allowed(world: &World, way: Way, change: impl FnOnce(&mut Plan)) {
    world.serve([]);
    world.serve([way.front(&[B1])]);
    wait_for(B1.name.to_owned(), || way.connect().server);
    wait_for(0, || world.host2.report().totals.active);
    let before = world.host2.report().totals.rejected;
    let mut changed = plan(HOST2, []);
    change(&mut changed);
    // After a failed probe, host1 would send nothing that host2 could reject.
    let _pause = world.host1.pause_daemon();
    let mut arrivals = Capture::on(B1);
    world.host2.apply(changed);
    assert_eq!(way.connect().server, STACK);
    assert!(world.host2.report().totals.rejected > before);
    assert_eq!(arrivals.drain().iter().find(|seen| seen.flags == SYN), None);
}

#[test]
fn the_targets_host_checks_its_own_plan() {
    in_world(|world| {
        let check = |way, change: fn(&mut Plan)| check_not_allowed(world, way, change);
        check(Way::Service, |plan| entry(plan, B1).open = vec![CLOSED]);
        check(Way::Published, |plan| plan.published.clear());
        check(Way::Published, |plan| {
            let base = [10, 99, 3, 0].into();
            let prefix_len = 24;
            plan.networks.push(Network { base, prefix_len });
        });
    });
}

#[test]
fn a_host_speaks_only_for_its_own_containers() {
    in_world(|world| {
        let check = |change: fn(&mut Plan)| check_not_allowed(world, Way::Service, change);
        check(|plan| plan.containers.retain(|other| other.address != A1.address));
        check(|plan| {
            let address = STRANGER.address;
            plan.peers.push(Peer { address });
            entry(plan, A1).host = Some(address);
        });
    });
}

#[test]
fn a_host_that_has_left_reaches_nothing_with_the_key() {
    in_world(|world| {
        check_not_allowed(world, Way::Published, |plan| {
            // Without any peer, host2 would take the program off its uplink, and count nothing.
            let address = STRANGER.address;
            plan.peers = vec![Peer { address }];
            plan.containers.retain(|container| container.host.is_none());
        });
    });
}

#[test]
fn a_host_cannot_join_two_networks() {
    in_world(|world| {
        let mut joined = plan(HOST1, []);
        joined.networks.truncate(1);
        joined.networks[0].prefix_len = 16;
        world.host1.apply(joined);
        world.host2.apply(plan(HOST2, []));
        world.wait_until_carried();
        let mut arrivals = Capture::on(X2);
        assert_eq!(A3.connect(X2.port(OPEN)).server, STACK);
        assert_eq!(world.host2.report().totals.rejected, 1);
        assert_eq!(arrivals.drain(), []);
    });
}
