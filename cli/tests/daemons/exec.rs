//! Tests `swarmlet exec` on loopback clusters.

use std::io::{Read, Write};
use std::process::{Child, Command, Stdio};

use rustix::process::Signal;

use crate::cluster::{Cluster, Output, wait_until};

/// Two nodes, of which the first is a manager, with a task on each.
fn two() -> Cluster {
    let cluster = Cluster::with_workers(1);
    let create = "service create -q --name ng --replicas 2 --env COLOUR=blue /bin/sleep 600";
    cluster.ok(0, &create.split(' ').collect::<Vec<_>>());
    cluster
}

fn exec(cluster: &Cluster, args: &[&str]) -> Output {
    cluster.run(0, &[&["exec"], args].concat())
}

fn start(cluster: &Cluster, args: &[&str]) -> Child {
    Command::new(env!("CARGO_BIN_EXE_swarmlet"))
        .arg("exec")
        .args(args)
        .env("SWARMLET_SOCKET", cluster.socket(0))
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .unwrap()
}

#[test]
fn commands_run_beside_tasks_of_all_nodes() {
    let cluster = two();
    let script = "echo $COLOUR $SIZE; pwd; echo problem >&2; exit 7";
    for task in ["ng.1", "ng.2"] {
        let ran = exec(
            &cluster,
            &["-e", "SIZE=5", "-w", "/tmp", task, "sh", "-c", script],
        );
        assert_eq!(ran.code, Some(7), "{ran:?}");
        assert_eq!(ran.stdout, "blue 5\n/tmp\n");
        assert_eq!(ran.stderr, "problem\n");
    }
    // The command runs on the node of its task.
    let address = "echo $SWARMLET_ADDRESS";
    let shown = ["ng.1", "ng.2"].map(|task| exec(&cluster, &[task, "sh", "-c", address]).stdout);
    assert_ne!(shown[0], shown[1]);
    let near = exec(&cluster, &["ng", "sh", "-c", address]).stdout;
    assert_eq!(near.trim(), Cluster::ip(0).to_string());

    let missing = exec(&cluster, &["ng", "no-such-program"]);
    assert_eq!(missing.code, Some(127), "{missing:?}");
    assert!(missing.stderr.contains("no-such-program"), "{missing:?}");
    for (args, expected) in [
        (
            &["-t", "ng", "sh"][..],
            "Error: the process runtime does not support terminals: leave out --tty (-t)",
        ),
        (
            &["-it", "ng", "sh"],
            "Error: the input device is not a TTY: remove --tty (-t)",
        ),
        (&["nosuch", "sh"], "Error: no such task or service: nosuch"),
        (
            &["ng", "-w", "/nosuch", "sh"],
            "Error: no such directory: /nosuch",
        ),
    ] {
        cluster.refused(0, &[&["exec"], args].concat(), expected);
    }
}

#[test]
fn input_reaches_its_end_and_a_client_that_ends_leaves_nothing_running() {
    let cluster = two();
    for task in ["ng.1", "ng.2"] {
        let mut child = start(&cluster, &["-i", task, "sh", "-c", "cat; echo end"]);
        let text = "line\n".repeat(100_000);
        let mut input = child.stdin.take().unwrap();
        let sent = text.clone();
        let writer = std::thread::spawn(move || input.write_all(sent.as_bytes()).unwrap());
        let output = child.wait_with_output().unwrap();
        writer.join().unwrap();
        assert!(output.status.success());
        assert!(output.stdout == format!("{text}end\n").as_bytes());
    }

    // The name of the file shows whether the command still runs.
    let marker = cluster.data(0).join("marker");
    let script = "while :; do date > \"$0\"; sleep 0.05; done";
    let path = marker.display().to_string();
    let mut child = start(&cluster, &["ng.2", "sh", "-c", script, &path]);
    wait_until("the command runs", || match marker.exists() {
        true => Ok(()),
        false => Err("no file".to_owned()),
    });
    child.kill().unwrap();
    child.wait().unwrap();
    wait_until("the command has ended", || {
        // The command may write once more before it is killed.
        let _absent = std::fs::remove_file(&marker);
        std::thread::sleep(std::time::Duration::from_millis(300));
        match marker.exists() {
            true => Err("it writes again".to_owned()),
            false => Ok(()),
        }
    });
}

#[test]
fn slow_a_command_outlasts_a_manager_that_stalls() {
    let cluster = two();
    let mut children =
        ["ng.1", "ng.2"].map(|task| start(&cluster, &["-i", task, "sh", "-c", "echo; cat"]));
    for child in &mut children {
        child.stdout.as_mut().unwrap().read_exact(&mut [0]).unwrap();
    }
    let manager = cluster.pid(0, "daemon.pid");
    cluster.signal(manager, Signal::STOP);
    // A session with a manager ends after 3 s of silence.
    std::thread::sleep(std::time::Duration::from_secs(5));
    cluster.signal(manager, Signal::CONT);
    for mut child in children {
        child.stdin.take().unwrap().write_all(b"later").unwrap();
        let output = child.wait_with_output().unwrap();
        assert_eq!(
            (output.status.code(), &output.stdout[..]),
            (Some(0), &b"later"[..])
        );
    }
}
