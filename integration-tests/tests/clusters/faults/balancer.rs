//! A balancer dies or hangs under load: no client is refused, and the next balancer accepts connections.

use std::{
    path::Path,
    time::{Duration, Instant},
};

use swarmlet_integration_tests::{
    Load, Signal, alone,
    measured::{at_most, within},
    wait_until,
};

use super::probe::{load, no_errors, nothing_restarted};
use crate::cluster::{Cluster, LATER, SOON, at};

/// Each host's balancer dies twice.
const ROUNDS: usize = 6;

/// Clients that ask one after the other.
const CLIENTS: usize = 4;

#[test]
fn a_killed_balancer_refuses_no_client_and_accepts_within_500_ms() {
    alone();
    let cluster = Cluster::serving(3, 6).unwrap();
    let names = cluster.all_answer(80).unwrap();
    let before = cluster.started().unwrap();
    let running = load(&cluster, 80, CLIENTS).unwrap();
    for round in 0..ROUNDS {
        let host = &cluster.hosts[round % 3];
        let (balancer, daemon) = (host.balancer().unwrap(), host.daemon().unwrap());
        host.signal(balancer, Signal::KILL).unwrap();
        let killed = Instant::now();
        // A connection that begins now waits in the socket's queue for the next balancer.
        let report = cluster.ask(host, 80, 1).unwrap();
        let took = killed.elapsed();
        assert_eq!(report.failed(), 0, "{}", report.to_json());
        within(
            "answers again after its balancer was killed",
            took,
            Duration::from_millis(500),
        );
        wait_until(SOON, "another balancer", || {
            Ok((host.balancer()? != balancer).then_some(()))
        })
        .unwrap();
        assert_eq!(host.daemon().unwrap(), daemon, "the daemon was replaced");
    }
    let report = running.stop().unwrap();
    let refused = report.errors.get("connect refused").copied();
    at_most("connections refused", refused.unwrap_or_default(), 0);
    // A client has one connection at a time.
    no_errors("balancers killed", &report, (CLIENTS * ROUNDS) as u64);
    for host in cluster.hosts.iter() {
        cluster.answers(host, 80, &names).unwrap();
    }
    nothing_restarted(&cluster, &before);
}

#[test]
fn a_balancer_that_hangs_is_replaced_and_keeps_its_connections() {
    let cluster = Cluster::serving(1, 3).unwrap();
    let host = &cluster.hosts[1];
    cluster.all_answer(80).unwrap();
    let kept = Load {
        concurrency: CLIENTS,
        requests: None,
        pause: Duration::from_millis(100),
        timeout: LATER * 2,
        kept: true,
        ..Load::new(at(host, 80), 0)
    };
    let running = kept.start(cluster.hosts.client()).unwrap();
    wait_until(SOON, "connections", || {
        Ok((running.begun() > 5 * CLIENTS as u64).then_some(()))
    })
    .unwrap();
    let hanging = host.balancer().unwrap();
    host.signal(hanging, Signal::STOP).unwrap();
    // It does not take the next table.
    let scaled = ["service", "scale", "--detach", "ng=4"];
    cluster.swarmlet(&scaled).unwrap();
    wait_until(LATER, "another balancer", || {
        Ok((host.balancer()? != hanging).then_some(()))
    })
    .unwrap();
    let report = cluster.ask(host, 80, 100).unwrap();
    no_errors("while a balancer hangs", &report, 0);

    host.signal(hanging, Signal::CONT).unwrap();
    let begun = running.begun();
    wait_until(SOON, "requests over the connections of before", || {
        Ok((running.begun() > begun + 5 * CLIENTS as u64).then_some(()))
    })
    .unwrap();
    no_errors(
        "connections of a balancer that hung",
        &running.stop().unwrap(),
        0,
    );
    // It ends with its last connection.
    let process = format!("/proc/{}", hanging.as_raw_nonzero());
    wait_until(SOON, "the end of the old balancer", || {
        Ok((!Path::new(&process).exists()).then_some(()))
    })
    .unwrap();
}
