//! An operator mistypes a number, removes a node that runs, and clones a manager's host.

use std::time::{Duration, Instant};

use anyhow::ensure;
use swarmlet_integration_tests::{
    Host,
    measured::{at_most, within},
    resident_bytes, wait_until,
};

use super::{
    history::replicas_agree,
    probe::{load_at, no_errors},
};
use crate::cluster::{Cluster, LATER, at, check_refused};

#[test]
fn a_mistyped_number_a_forced_removal_and_a_cloned_manager_cost_no_request() {
    let cluster = Cluster::serving(3, 6).unwrap();
    cluster.all_answer(80).unwrap();
    let [first, second, third] = [0, 1, 2].map(|number| &cluster.hosts[number]);
    let running = load_at(&cluster, vec![at(first, 80), at(second, 80)], 2).unwrap();
    mistype_the_replicas(&cluster);
    remove_while_it_runs(&cluster, third);
    start_a_clone(&cluster, second, third);
    no_errors("three mistakes", &running.stop().unwrap(), 0);
}

fn mistype_the_replicas(cluster: &Cluster) {
    let heavy = format!("--env=HEAVY={}", "x".repeat(20_000));
    let service = ["--name=heavy", "--replicas=0", &heavy, "whoami"];
    cluster.create(&service).unwrap();
    let resident_mib = |host: &Host| resident_bytes(host.daemon().unwrap()).unwrap() >> 20;
    let before: Vec<_> = cluster.hosts.iter().map(resident_mib).collect();

    let asked = Instant::now();
    let refused = cluster.hosts[0].swarmlet(&["service", "scale", "heavy=100000"]);
    within(
        "100,000 replicas of 20 KB are refused after",
        asked.elapsed(),
        Duration::from_secs(1),
    );
    check_refused(&refused.unwrap(), 1, "100000 replicas are too many");
    replicas_agree(cluster).unwrap();
    for (host, before) in cluster.hosts.iter().zip(before) {
        let grown = resident_mib(host).saturating_sub(before);
        at_most("growth of a manager's memory, in MiB", grown, 50);
    }
}

fn remove_while_it_runs(cluster: &Cluster, host: &Host) {
    cluster.swarmlet(&["node", "demote", host.name()]).unwrap();
    assert!(!cluster.containers().unwrap()[host.name()].is_empty());
    // A manager can be removed once it has left the voters.
    wait_until(LATER, "the removal", || {
        let remove = ["node", "rm", "--force", host.name()];
        cluster.swarmlet(&remove).map(Some)
    })
    .unwrap();
    let removed = Instant::now();
    wait_until(LATER, "the end of the removed node's containers", || {
        let left = &cluster.containers()?[host.name()];
        ensure!(left.is_empty(), "{left:?}");
        Ok(Some(()))
    })
    .unwrap();
    within(
        "a node that was removed by force has stopped its containers after",
        removed.elapsed(),
        Duration::from_secs(30),
    );
    let left = host.swarmlet(&["leave", "--force"]).unwrap();
    left.success().unwrap();
}

fn start_a_clone(cluster: &Cluster, original: &Host, clone: &Host) {
    let [from, to] = [original, clone].map(|host| host.data_directory().display().to_string());
    let copy = format!("mkdir -p {to} && cd {from} && cp -a node.json certificates raft {to}");
    let copied = clone.run("sh", &["-c", &copy]).unwrap();
    copied.success().unwrap();

    let started = Instant::now();
    let refused = clone.swarmlet(&["daemon"]).unwrap();
    within(
        "the clone of a manager is refused after",
        started.elapsed(),
        Duration::from_secs(5),
    );
    assert_eq!(refused.code, Some(1), "{refused:?}");
    let both = format!(
        "runs at {}, and this host ({}) has a copy",
        at(original, 2377),
        clone.address()
    );
    assert!(refused.stderr.contains(&both), "{refused:?}");
    cluster.wait_for_write(original, "cloned=yes").unwrap();
}
