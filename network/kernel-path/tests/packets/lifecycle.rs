//! Restarts of the daemon, other users of tc, and removal.

use std::fs;

use swarmlet_kernel_path::KernelPath;

use crate::network::{A1, A2, A3, B1, CLIENT, HOST1, X1};
use crate::sockets::{shares, wait_for};
use crate::world::{CLOSED, OPEN, STACK, WAYS, Way, in_world};

#[test]
fn connections_and_retries_work_without_the_daemon() {
    in_world(|world| {
        world.serve_both(&[A2, B1]);
        let connections = WAYS.map(|way| [way.connect(), way.connect()]);
        world.host1.stop_daemon();
        world.host2.stop_daemon();
        assert!(HOST1.inside(|| KernelPath::is_installed(&world.host1.pins)));
        assert_eq!(Way::Published.tally(4), shares(&[(A2, 2), (B1, 2)]));
        world.stop_listening(A2, OPEN);
        assert_eq!(Way::Service.tally(4), shares(&[(B1, 4)]));

        world.host1.start_daemon();
        world.host2.start_daemon();
        assert_eq!(Way::Service.connect().server, B1.name);
        world.serve_both(&[A2, B1]);
        for (way, connections) in WAYS.into_iter().zip(connections) {
            wait_for([1, 1], || {
                [A2, B1].map(|to| world.host1.target(way, to).active)
            });
            connections
                .into_iter()
                .for_each(|connection| connection.transfer());
        }
    });
}

#[test]
fn restarts_under_load_fail_no_connection() {
    in_world(|world| {
        world.serve_both(&[A2, B1]);
        let way = Way::Published;
        let mut tally = way.client().under_load(way.address(), || {
            for host in [&world.host1, &world.host2].repeat(2) {
                host.stop_daemon();
                host.start_daemon();
                world.serve_both(&[A2, B1]);
            }
        });
        // A new daemon may leave fronts to the stack until its probes are answered.
        tally.remove(STACK);
        assert!(tally.keys().eq([A2.name, B1.name]), "{tally:?}");
    });
}

#[test]
fn a_deleted_attachment_is_restored() {
    in_world(|world| {
        world.serve_both(&[A2]);
        HOST1.run("tc qdisc delete dev eth0 clsact");
        HOST1.run("tc qdisc delete dev task-a1 clsact");
        for device in ["eth0", A1.name] {
            wait_for(1, || programs(device));
        }
        for way in WAYS {
            assert_eq!(way.connect().server, A2.name);
        }
    });
}

/// How many BPF programs are at the ingress of a device of the first host.
fn programs(device: &str) -> usize {
    let filters = HOST1.run(&format!("tc filter show dev {device} ingress"));
    let is_program = |line: &&str| line.contains(" bpf ") && line.contains(" handle ");
    filters.lines().filter(is_program).count()
}

/// Checks that a filter after the program sees packets, before and after the removal.
fn check_other_filter(qdisc: &str) {
    in_world(|world| {
        let remove = || {
            HOST1
                .inside(|| KernelPath::remove(&world.host1.pins))
                .unwrap()
        };
        world.host1.stop_daemon();
        remove();
        if HOST1.run("tc qdisc show dev eth0").contains("clsact") {
            HOST1.run("tc qdisc delete dev eth0 clsact");
        }
        HOST1.run(&format!("tc qdisc add dev eth0 {qdisc}"));
        HOST1.run(&format!(
            "tc filter add dev eth0 ingress priority 65000 protocol ip \
             u32 match ip dport {CLOSED} 0xffff action mirred egress mirror dev lo"
        ));
        let check = || {
            let sent = || {
                let statistics = HOST1.run("tc -s filter show dev eth0 ingress");
                let (_, rest) = statistics.split_once("Sent ").expect("the filter is gone");
                rest.split(' ').next().unwrap().parse::<u64>().unwrap()
            };
            let before = sent();
            assert_eq!(CLIENT.connect(HOST1.port(CLOSED)).server, STACK);
            assert!(sent() > before);
        };
        world.host1.start_daemon();
        world.serve_both(&[A2]);
        assert_eq!(Way::Published.connect().server, A2.name);
        check();
        world.host1.stop_daemon();
        remove();
        check();
    });
}

#[test]
fn other_filters_of_a_clsact_qdisc_keep_working() {
    check_other_filter("clsact");
}

#[test]
fn other_filters_of_an_ingress_qdisc_keep_working() {
    check_other_filter("ingress");
}

#[test]
fn remove_leaves_nothing() {
    in_world(|world| {
        let devices = ["eth0", A1.name, A2.name, A3.name, X1.name];
        world.serve_both(&[A2]);
        world.host1.stop_daemon();
        world.host1.start_daemon();
        world.serve_both(&[B1]);
        assert_eq!(devices.map(programs), [1; 5]);

        world.host1.stop_daemon();
        let pins = &world.host1.pins;
        for _ in 0..2 {
            HOST1.inside(|| KernelPath::remove(pins)).unwrap();
        }
        assert!(!HOST1.inside(|| KernelPath::is_installed(pins)));
        assert_eq!(devices.map(programs), [0; 5]);
        let files = fs::read_dir(pins)
            .unwrap()
            .map(|entry| entry.unwrap().path());
        // The kernel itself puts maps.debug and progs.debug there.
        let mut left = files.filter(|file| file.extension().is_none_or(|suffix| suffix != "debug"));
        assert_eq!(left.next(), None);
        for way in WAYS {
            assert_eq!(way.connect().server, STACK);
        }
    });
}

#[test]
fn a_plan_for_one_host_has_no_uplink_and_its_connections_survive_larger_maps() {
    in_world(|world| {
        world.host1.stop_daemon();
        HOST1
            .inside(|| KernelPath::remove(&world.host1.pins))
            .unwrap();
        world
            .host1
            .start_with(swarmlet_kernel_path::Capacity::Small);
        let mut local = crate::world::plan(HOST1, [Way::Service.front(&[A2])]);
        (local.peers, local.published) = Default::default();
        world.host1.apply(local.clone());
        let connection = Way::Service.connect();
        assert_eq!((connection.server.as_str(), programs("eth0")), (A2.name, 0));

        world.serve_both(&[A2, B1]);
        connection.ping();
        assert_eq!(world.host1.target(Way::Service, A2).active, 1);
        assert_eq!(Way::Published.tally(2).len(), 2);

        world.host1.apply(local);
        wait_for(0, || programs("eth0"));
        connection.transfer();
    });
}
