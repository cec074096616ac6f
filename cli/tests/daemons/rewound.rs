//! The manual's restore with `tar`: the state goes back, and every node follows.

use std::process::Command;

use crate::cluster::{Cluster, Daemon, free_port, wait_until};

fn tar(cluster: &Cluster, action: &str) {
    let data = cluster.data(0);
    let status = Command::new("tar")
        .current_dir(data.parent().unwrap())
        .args([action, "backup.tar", "--warning=none"])
        // The balancer continues, and may write to its log.
        .args(["--exclude=lb.log", "data"])
        .status();
    assert!(status.unwrap().success());
}

/// Replaces the directory of the stopped manager, and starts it.
fn restore(cluster: &Cluster) -> Daemon {
    swarmlet_removal::remove_tree(cluster.data(0)).unwrap();
    tar(cluster, "-xf");
    start(cluster)
}

fn start(cluster: &Cluster) -> Daemon {
    let daemon = cluster.start_daemon(0);
    wait_until("the manager answers", || {
        let listed = cluster.run(0, &["node", "ls"]);
        let answers = listed.code == Some(0);
        answers.then_some(()).ok_or_else(|| format!("{listed:?}"))
    });
    daemon
}

/// Creates a service on the worker, and returns its published port.
fn create(cluster: &Cluster, name: &str) -> u16 {
    let port = free_port();
    let publish = format!("--publish={port}:80");
    let options = ["--constraint=node.role==worker", "--update-monitor=1s"];
    let line = ["service", "create", "--name", name, &publish];
    cluster.ok(0, &[&line[..], &options, &["whoami"]].concat());
    port
}

#[track_caller]
fn all_route(cluster: &Cluster, open: u16, closed: u16) {
    for node in 0..cluster.len() {
        wait_until("the node serves the restored port", || {
            let name = cluster.ask(node, open)?;
            let answers = !name.is_empty();
            answers.then_some(()).ok_or(format!("node {node}"))
        });
        wait_until("the later port is free", || cluster.bind(node, closed));
    }
}

#[test]
fn all_nodes_route_by_a_state_that_was_restored_with_tar() {
    let cluster = Cluster::with_workers(1);
    let kept = create(&cluster, "kept");
    cluster.kill_daemon(0);
    tar(&cluster, "-cf");
    let daemon = start(&cluster);

    // The tables after the backup get versions that the restored state does not reach.
    for round in 0..40 {
        let label = format!("--label-add=round={round}");
        cluster.ok(0, &["node", "update", &label, "host2"]);
    }
    cluster.ok(0, &["service", "rm", "kept"]);
    let later = create(&cluster, "later");
    all_route(&cluster, later, kept);
    let balancer = cluster.pid(1, "lb.pid");
    drop(daemon);
    let daemon = restore(&cluster);
    all_route(&cluster, kept, later);

    // The backup is now from an earlier incarnation than the one that the worker knows.
    let address = cluster.address(0);
    let force = ["init", "--force-new-cluster", "--advertise-addr", &address];
    cluster.ok(0, &force);
    cluster.ok(0, &["service", "rm", "kept"]);
    let later = create(&cluster, "later");
    all_route(&cluster, later, kept);
    drop(daemon);
    let _daemon = restore(&cluster);
    cluster.ok(0, &force);
    all_route(&cluster, kept, later);

    // An update needs new tables on all nodes, and their acknowledgements.
    cluster.ok(0, &["service", "update", "--force", "kept"]);
    all_route(&cluster, kept, later);
    assert_eq!(cluster.pid(1, "lb.pid"), balancer);
}
