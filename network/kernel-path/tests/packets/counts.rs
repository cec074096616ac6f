//! The counts on which drains and metrics rely.

use std::time::Duration;

use crate::network::{A2, A3, B1, HOST1, ROUTER};
use crate::sockets::{shares, wait_for};
use crate::wire::{ACK, Capture, SYN};
use crate::world::{Host, WAYS, Way, in_world, plan};

fn removed(host: &Host) -> Vec<(String, u64)> {
    let targets = host.report().removed.into_iter();
    targets
        .map(|(_, target)| (target.id, target.active))
        .collect()
}

#[test]
fn a_draining_target_keeps_its_connections_until_they_end() {
    in_world(|world| {
        for (way, target) in WAYS.into_iter().flat_map(|way| [(way, A2), (way, B1)]) {
            world.serve([way.front(&[target])]);
            let [finished, reset] = [way.connect(), way.connect()];
            world.serve([way.weighted(&[A3, target], &[0])]);
            let active = || world.host1.target(way, target).active;
            assert_eq!(active(), 2, "{way:?} to {}", target.name);
            assert_eq!(way.tally(3), shares(&[(A3, 3)]));
            finished.ping();
            finished.finish();
            wait_for(1, active);
            reset.reset();
            wait_for(0, active);
            wait_for(0, || world.host1.report().totals.active);
            wait_for(0, || world.host2.report().totals.active);
        }
    });
}

#[test]
fn a_removed_target_is_reported_until_its_connections_end() {
    in_world(|world| {
        let way = Way::Service;
        world.serve([way.front(&[B1])]);
        let connection = way.connect();
        let expected = [(B1.name.to_owned(), 1)];

        world.serve([way.front(&[A2])]);
        assert_eq!(removed(&world.host1), expected);
        assert_eq!(world.host1.target(way, A2).active, 0);

        world.host1.stop_daemon();
        world.host1.start_daemon();
        world.serve([]);
        assert_eq!(removed(&world.host1), expected);
        assert_eq!(world.host1.report().removed[0].0, way.front(&[]).address);

        connection.ping();
        connection.finish();
        wait_for(vec![], || removed(&world.host1));
    });
}

#[test]
fn a_connection_counts_from_its_syn() {
    in_world(|world| {
        let way = Way::Published;
        world.serve([way.front(&[B1])]);
        ROUTER.filter("forward", "ip daddr 10.99.3.2 drop");
        let mut wire = Capture::on(ROUTER);
        let client = way.client().port(5000);
        let _attempt = way.client().attempt(client, way.address());
        wire.find(|segment| segment.to == client && segment.flags == SYN | ACK);
        world.host1.apply(plan(HOST1, [way.weighted(&[B1], &[])]));
        let target = world.host1.target(way, B1);
        assert_eq!((target.active, target.busy), (1, 1));
    });
}

#[test]
fn a_connection_without_data_is_not_busy() {
    in_world(|world| {
        let way = Way::Published;
        world.serve([way.front(&[B1])]);
        let [used, _idle] = [way.connect(), way.connect()];
        let counts = || {
            let report = world.host1.report_with(Duration::from_secs(2));
            let target = &report.fronts[0].targets[0];
            (target.active, target.busy)
        };
        assert_eq!(world.host1.target(way, B1).busy, 2);
        wait_for((2, 0), counts);
        wait_for((2, 1), || {
            used.ping();
            counts()
        });
    });
}

#[test]
fn a_connection_is_busy_while_its_client_awaits_an_answer() {
    in_world(|world| {
        let way = Way::Published;
        world.serve([way.front(&[B1])]);
        let busy = || world.host1.report_with(Duration::ZERO).fronts[0].targets[0].busy;
        let connection = way.connect();
        connection.ping();
        wait_for(0, busy);
        ROUTER.filter("forward", "ip daddr 10.99.3.2 drop");
        connection.ask();
        wait_for(1, busy);
    });
}

#[test]
fn connections_and_their_bytes_are_counted() {
    in_world(|world| {
        for target in [A2, B1] {
            world.serve_both(&[target]);
            for way in WAYS {
                let [open, closed] = [way.connect(), way.connect()];
                let greetings = (open.greeting_len + closed.greeting_len) as u64;
                (0..10).for_each(|_| open.ping());
                (0..15).for_each(|_| closed.ping());
                closed.finish();
                let report = world.host1.target(way, target);
                assert_eq!((report.connected, report.failed), (2, 0), "{way:?}");
                // A segment that a slow machine repeats counts twice.
                assert!((100..=120).contains(&report.bytes_in), "{report:?}");
                let expected = 100 + greetings..=120 + 2 * greetings;
                assert!(expected.contains(&report.bytes_out), "{report:?}");
            }
        }
        assert_eq!(world.host1.report().totals.opened, 8);
    });
}

#[test]
fn reports_count_exactly_while_other_connections_come_and_go() {
    in_world(|world| {
        let way = Way::Published;
        world.serve([way.front(&[B1])]);
        let _held: Vec<_> = (0..200).map(|_| way.connect()).collect();
        world.serve([way.weighted(&[A2, B1], &[0])]);
        let tally = way.client().under_load(way.address(), || {
            wait_for(true, || {
                assert_eq!(world.host1.target(way, B1).active, 200);
                world.host1.target(way, A2).connected > 1000
            });
        });
        assert!(tally.keys().eq([A2.name]), "{tally:?}");
        wait_for(0, || world.host1.target(way, A2).active);
    });
}
