//! Nodes whose files are damaged, gone or outdated.

use std::fs;
use std::process::Command;

use crate::cluster::{Cluster, children_of, free_port, wait_until};

const LEAVE: [&str; 3] = ["leave", "--force", "--if-broken"];

#[test]
fn leave_stops_an_earlier_node_and_spares_its_neighbour() {
    let (cluster, port) = (Cluster::with_workers(1), free_port());
    cluster.typed(&format!("service create --mode=global -p={port}:80 whoami"));
    let neighbour = cluster.processes(0);
    // The first time, the command stops them itself. The second time, a daemon without a node does, as under systemd.
    for has_daemon in [false, true] {
        cluster.prints("service ls", "2/2");
        let balancer = format!("balancer (pid {})", cluster.pid(1, "lb.pid"));
        cluster.kill_daemon(1);
        let tasks = children_of(&cluster.processes(1));
        swarmlet_removal::remove_tree(cluster.data(1)).unwrap();
        let refusal = cluster.fails(1, 1, &["init"]);
        assert!(
            refusal.contains(&balancer) && refusal.contains("task (pid"),
            "{refusal}"
        );
        let _daemon = has_daemon.then(|| cluster.start_daemon(1));
        if has_daemon {
            prints(&cluster, 1, &["info"], "inactive");
        }
        assert!(cluster.ok(1, &LEAVE).stderr.contains(&balancer));
        assert!(
            !tasks
                .iter()
                .any(|pid| fs::exists(format!("/proc/{pid}")).unwrap())
        );
        cluster.bind(1, port).unwrap();
        cluster.join(1, "worker");
        cluster.prints("node ps host2", "Running");
        assert!(cluster.fails(1, 1, &LEAVE).contains("nothing was changed"));
        assert_eq!(cluster.processes(0), neighbour);
    }
}

#[test]
fn doctor_repeats_the_daemons_error_and_leave_keeps_the_files() {
    let cluster = Cluster::with_workers(0);
    let id = cluster.typed("node ls -q");
    cluster.kill_daemon(0);
    assert!(cluster.fails(0, 1, &LEAVE).contains("nothing was changed"));
    for name in ["node.json", "certificates/node.pem", "raft/key"] {
        let file = cluster.data(0).join(name);
        let copy = fs::read(&file).unwrap();
        fs::remove_file(&file).unwrap();
        let error = cluster.fails(0, 1, &["init"]);
        assert!(
            error.contains(name) && error.contains("a copy of only this file"),
            "{error}"
        );
        fs::write(file, copy).unwrap();
        let _daemon = cluster.start_daemon(0);
        cluster.prints("node ls -q", &id);
        assert!(!cluster.run(0, &["doctor"]).stdout.contains(name));
    }
    fs::write(cluster.data(0).join("raft/log"), "damaged").unwrap();
    let removal = format!("swarmlet node rm --force {}", id.trim());
    for said in [
        cluster.run(0, &["daemon"]).stderr,
        cluster.run(0, &["doctor"]).stdout,
    ] {
        assert!(
            said.contains("raft/log is damaged") && said.contains(&removal),
            "{said}"
        );
        assert!(!said.contains("a copy of only this file"), "{said}");
    }
    cluster.ok(0, &LEAVE);
    cluster.init(0);
    let mut entries = fs::read_dir(cluster.data(0)).unwrap().flatten();
    assert!(
        entries
            .any(|kept| fs::read(kept.path().join("raft/log")).is_ok_and(|log| log == b"damaged"))
    );
}

#[test]
fn a_manager_whose_writes_the_leader_has_lost_raises_an_alarm() {
    for keeps_them in [false, true] {
        let cluster = Cluster::new(3);
        cluster.init(0);
        cluster.join(1, "manager");
        cluster.join(2, "manager");
        cluster.kill_daemon(1);
        let (raft, copy) = (cluster.data(1).join("raft"), cluster.data(1).join("copy"));
        assert!(
            Command::new("cp")
                .arg("-a")
                .args([&raft, &copy])
                .status()
                .unwrap()
                .success()
        );
        let second = cluster.start_daemon(1);
        cluster.kill_daemon(2);
        cluster.prints("node update --label-add=precious=1 host1", "host1");
        cluster.prints("node inspect host1", "precious");
        cluster.kill_daemon(0);
        drop(second);
        swarmlet_removal::remove_tree(&raft).unwrap();
        fs::rename(copy, raft).unwrap();
        let others = [1, 2].map(|node| cluster.start_daemon(node));
        prints(
            &cluster,
            1,
            &["node", "update", "--label-add=later=1", "host2"],
            "host2",
        );

        let _first = cluster.start_daemon(0);
        for node in [0, 1] {
            prints(
                &cluster,
                node,
                &["doctor"],
                "changes that the leader has lost",
            );
        }
        cluster.prints("node inspect host1", "precious");
        if keeps_them {
            drop(others);
            cluster.typed("init --force-new-cluster");
        } else {
            cluster.ok(1, &["node", "demote", "host1"]);
            cluster.prints("info --format=json", "\"worker\"");
            cluster.ok(1, &["node", "promote", "host1"]);
        }
        cluster.prints("node update --label-add=again=1 host1", "host1");
        assert_eq!(
            cluster.typed("node inspect host1").contains("precious"),
            keeps_them
        );
        wait_until("the end of the alarm", || {
            let said = cluster.run(0, &["doctor"]).stdout;
            (!said.contains("the leader has lost"))
                .then_some(())
                .ok_or(said)
        });
    }
}

#[track_caller]
fn prints(cluster: &Cluster, node: usize, args: &[&str], expected: &str) {
    wait_until(expected, || {
        let output = cluster.run(node, args);
        output
            .stdout
            .contains(expected)
            .then_some(())
            .ok_or(format!("{output:?}"))
    });
}
