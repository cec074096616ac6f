//! Nodes that come, go and come back, and where others reach them.

use std::collections::BTreeSet;
use std::thread;

use crate::cluster::{Cluster, free_port, wait_until};

/// How many nodes are listed.
fn entries(cluster: &Cluster) -> usize {
    cluster.ok(0, &["node", "ls", "-q"]).stdout.lines().count()
}

/// Processes that run tasks of a node.
pub(super) fn tasks(cluster: &Cluster, node: usize) -> Vec<i32> {
    let mut found = cluster.processes(node);
    found.retain(|pid| {
        let line = std::fs::read(format!("/proc/{pid}/cmdline")).unwrap_or_default();
        line.split(|&byte| byte == 0).nth(1) == Some(b"shim")
    });
    found
}

#[test]
fn a_name_means_the_node_that_is_there_and_the_one_from_before_goes() {
    let cluster = Cluster::with_workers(1);
    cluster.ok(1, &["leave"]);
    cluster.join(1, "worker");
    cluster.ok(0, &["node", "update", "--label-add=disk=ssd", "host2"]);
    wait_until("the entry from before is gone", || {
        match entries(&cluster) {
            2 => Ok(()),
            entries => Err(format!("{entries} nodes")),
        }
    });
    let node = cluster.ok(0, &["node", "inspect", "host2"]).stdout;
    assert!(node.contains("ssd"), "{node}");
}

#[test]
fn a_node_that_is_removed_while_it_runs_finishes_and_stops_its_tasks() {
    let cluster = Cluster::with_workers(1);
    let port = free_port();
    let publish = format!("{port}:80");
    let line = [
        "service",
        "create",
        "--replicas=2",
        "-p",
        &publish,
        "whoami",
    ];
    cluster.ok(0, &line);
    let before = tasks(&cluster, 1);
    assert_eq!(before.len(), 1, "{before:?}");
    let answers: BTreeSet<String> = thread::scope(|scope| {
        let ask = || cluster.get(0, port, "/slow?ms=4000");
        let requests = [scope.spawn(ask), scope.spawn(ask)];
        thread::sleep(std::time::Duration::from_millis(500));
        cluster.ok(0, &["node", "rm", "--force", "host2"]);
        requests.map(|request| request.join().unwrap()).into()
    });
    assert_eq!(answers.len(), 2, "each task has answered: {answers:?}");
    wait_until("its tasks are stopped", || match tasks(&cluster, 1) {
        left if left.is_empty() => Ok(()),
        left => Err(format!("{left:?}")),
    });
    cluster.ok(1, &["leave", "--force"]);
    cluster.join(1, "worker");
    assert_eq!(entries(&cluster), 2);
}

#[test]
fn a_node_behind_nat_reaches_itself_at_its_own_address() {
    let cluster = Cluster::new(1);
    // Of documentation: no interface has it.
    let made = cluster.ok(0, &["init", "--advertise-addr=192.0.2.1"]);
    assert!(made.stderr.contains("not an address of this machine"));
    let port = free_port();
    let publish = format!("{port}:80");
    cluster.ok(0, &["service", "create", "-p", &publish, "whoami"]);
    cluster.ask(0, port).unwrap();
}

/// A machine never loses an address on loopback, so the manager returns with another port.
#[test]
fn a_manager_that_returns_with_another_address_tells_the_others() {
    let cluster = Cluster::new(3);
    cluster.init(0);
    for node in [1, 2] {
        cluster.join(node, "manager");
    }
    cluster.kill_daemon(2);
    let address = format!("{}:{}", Cluster::ip(2), free_port());
    let _daemon = cluster.start_daemon_with(2, &[("SWARMLET_LISTEN_ADDR", &address)]);
    wait_until("the others know the new address", || {
        let node = cluster.run(0, &["node", "inspect", "host3"]).stdout;
        let node: serde_json::Value = serde_json::from_str(&node).unwrap_or_default();
        match &node[0]["ManagerStatus"]["Addr"] {
            known if *known == address => Ok(()),
            known => Err(format!("{known} instead of {address}")),
        }
    });
}
