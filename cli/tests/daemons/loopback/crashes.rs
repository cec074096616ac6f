//! Daemons that are killed while their node joins, changes its role or leaves.

use std::thread;
use std::time::Duration;

use rustix::process::Signal;

use crate::cluster::{Cluster, free_port, wait_until};

/// When the daemon is killed, after the command has begun: in different steps of what it does.
const MOMENTS: [Duration; 3] = [
    Duration::from_millis(20),
    Duration::from_millis(80),
    Duration::from_millis(250),
];

/// The roles of a node as `node ls` shows them: its place among the managers, and whether it reports.
fn standing(cluster: &Cluster, host: &str) -> Result<(String, String), String> {
    let listed = cluster.run(0, &["node", "ls", "--format=json"]);
    let rows = listed
        .stdout
        .lines()
        .map(|line| serde_json::from_str::<serde_json::Value>(line).unwrap());
    let of_host: Vec<_> = rows.filter(|row| row["Hostname"] == host).collect();
    match of_host.as_slice() {
        [row] => Ok((
            row["ManagerStatus"].as_str().unwrap().to_owned(),
            row["Status"].as_str().unwrap().to_owned(),
        )),
        rows => Err(format!("{} entries of {host}: {listed:?}", rows.len())),
    }
}

fn wait_for(cluster: &Cluster, host: &str, manager: &str) {
    wait_until(&format!("{host} is {manager:?}"), || {
        match standing(cluster, host)? {
            (place, status) if place == manager && status == "Ready" => Ok(()),
            found => Err(format!("{found:?}")),
        }
    });
}

/// Runs a command on a node whose daemon is killed meanwhile.
fn run_and_kill(cluster: &Cluster, node: usize, args: &[&str], moment: Duration) {
    thread::scope(|scope| {
        let command = scope.spawn(|| cluster.run(node, args));
        wait_until("the daemon has started", || {
            match cluster.data(node).join("daemon.pid").exists() {
                true => Ok(()),
                false => Err("no daemon.pid".to_owned()),
            }
        });
        thread::sleep(moment);
        cluster.kill_if_there(node, "daemon.pid");
        command.join().unwrap()
    });
}

#[test]
fn a_daemon_killed_during_a_change_of_role_goes_on_with_it() {
    let cluster = Cluster::with_workers(1);
    for moment in MOMENTS {
        cluster.ok(0, &["node", "promote", "host2"]);
        thread::sleep(moment);
        cluster.kill(cluster.pid(1, "daemon.pid"));
        wait_for(&cluster, "host2", "Reachable");
        cluster.ok(0, &["node", "demote", "host2"]);
        thread::sleep(moment);
        cluster.kill(cluster.pid(1, "daemon.pid"));
        wait_for(&cluster, "host2", "");
        wait_until("the node knows that it is a worker", || {
            let info = cluster.run(1, &["info", "--format=json"]);
            match info.stdout.contains("\"worker\"") {
                true => Ok(()),
                false => Err(format!("{info:?}")),
            }
        });
    }
}

#[test]
fn a_daemon_killed_during_a_join_is_a_member_or_joins_again() {
    for (role, place) in [("worker", ""), ("manager", "Reachable")] {
        let cluster = Cluster::new(2);
        cluster.init(0);
        let token = cluster.ok(0, &["join-token", "-q", role]).stdout;
        let join = ["join", "--token", token.trim(), &cluster.address(0)];
        for moment in MOMENTS {
            run_and_kill(&cluster, 1, &join, moment);
            wait_until("it is a member", || {
                let info = cluster.run(1, &["info", "--format=json"]);
                if info.stdout.contains("\"active\"") {
                    return Ok(());
                }
                let joined = cluster.run(1, &join);
                Err(format!("{info:?}, {joined:?}"))
            });
            wait_for(&cluster, "host2", place);
            cluster.ok(1, &["leave", "--force"]);
        }
    }
}

#[test]
fn a_daemon_killed_while_its_node_leaves_goes_on_with_it() {
    for role in ["worker", "manager"] {
        let (cluster, port) = serving_everywhere(role);
        thread::scope(|scope| {
            // Its task ends after this, and the node leaves after its task.
            for _ in 0..2 {
                scope.spawn(|| cluster.get(0, port, "/slow?ms=4000"));
            }
            thread::sleep(Duration::from_millis(500));
            run_and_kill(&cluster, 1, &["leave"], Duration::from_secs(1));
        });
        nothing_is_left(&cluster);
    }
}

#[test]
fn a_daemon_killed_while_it_stops_the_balancer_goes_on_with_it() {
    for role in ["worker", "manager"] {
        let (cluster, _) = serving_everywhere(role);
        let balancer = cluster.pid(1, "lb.pid");
        // The daemon waits for a balancer that does not answer.
        cluster.signal(balancer, Signal::STOP);
        thread::scope(|scope| {
            scope.spawn(|| cluster.run(1, &["leave"]));
            wait_until("the agent has left", || {
                match cluster.data(1).join("agent").exists() {
                    true => Err("its files are there".to_owned()),
                    false => Ok(()),
                }
            });
            cluster.kill(cluster.pid(1, "daemon.pid"));
            cluster.signal(balancer, Signal::CONT);
        });
        nothing_is_left(&cluster);
    }
}

#[test]
fn a_node_that_has_stopped_everything_but_cannot_remove_its_files_leaves_at_the_next_start() {
    for role in ["worker", "manager"] {
        let (cluster, _) = serving_everywhere(role);
        // The first step of the removal renames the record to this path.
        let obstacle = cluster.data(1).join("node.json.removed");
        std::fs::create_dir(&obstacle).unwrap();
        let error = cluster.fails(1, 1, &["leave"]);
        assert!(error.contains("cannot remove"), "{error}");
        no_process_is_left(&cluster);

        std::fs::remove_dir(obstacle).unwrap();
        let _daemon = cluster.start_daemon(1);
        wait_until("the keys are gone", || {
            match cluster.data(1).join("certificates").exists() {
                true => Err("they are there".to_owned()),
                false => Ok(()),
            }
        });
        cluster.join(1, role);
        wait_for(
            &cluster,
            "host2",
            if role == "manager" { "Reachable" } else { "" },
        );
    }
}

/// Two nodes that each run a task, and its published port. The second node has this role.
fn serving_everywhere(role: &str) -> (Cluster, u16) {
    let cluster = Cluster::new(2);
    cluster.init(0);
    cluster.join(1, role);
    let port = free_port();
    let publish = format!("-p={port}:80");
    cluster.ok(
        0,
        &["service", "create", "--mode=global", &publish, "whoami"],
    );
    (cluster, port)
}

fn no_process_is_left(cluster: &Cluster) {
    wait_until("no process is left", || match cluster.processes(1) {
        left if left.is_empty() => Ok(()),
        left => Err(format!("{left:?}")),
    });
}

fn nothing_is_left(cluster: &Cluster) {
    no_process_is_left(cluster);
    let files = std::fs::read_dir(cluster.data(1)).into_iter().flatten();
    let left: Vec<_> = files.flatten().map(|file| file.file_name()).collect();
    assert!(!cluster.data(1).exists(), "the data directory has {left:?}");
}

#[test]
fn a_daemon_killed_while_it_removes_the_files_goes_on_with_it() {
    let cluster = Cluster::with_workers(1);
    let file = |name| cluster.data(1).join(name);
    // The daemon has renamed the record and removed one directory.
    std::fs::rename(file("node.json"), file("node.json.removed")).unwrap();
    swarmlet_removal::remove_tree(file("certificates")).unwrap();
    cluster.kill(cluster.pid(1, "daemon.pid"));
    wait_until("no file is left", || {
        match std::fs::read_dir(cluster.data(1)) {
            Err(_) => Ok(()),
            Ok(left) => Err(format!("{:?}", left.collect::<Vec<_>>())),
        }
    });
}
