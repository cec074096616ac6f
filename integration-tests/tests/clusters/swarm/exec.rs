//! Commands in containers, on whichever host these run.

use std::{
    fs::{self, File},
    process::Stdio,
};

use anyhow::{Context, Result, ensure};
use swarmlet_integration_tests::{Host, Image, sibling_binary, swarmlet_binary};

use crate::cluster::{Cluster, check_refused};

const PEER: &str = "/network-peer";

/// More than all buffers on the way hold together.
const INPUT_BYTES: usize = 2 << 20;

/// The exit code is the command's, or the engine's for a command that does not exist.
fn codes_are_the_commands(host: &Host) -> Result<()> {
    for code in [0, 7] {
        let ended = host.swarmlet(&["exec", "peer.1", PEER, "exit", &code.to_string()])?;
        ensure!(ended.code == Some(code), "{ended:?}");
    }
    let missing = host.swarmlet(&["exec", "peer", "/nowhere"])?;
    // Docker 20.10 does not distinguish a command that does not exist.
    ensure!(matches!(missing.code, Some(126 | 127)), "{missing:?}");
    let said = format!("{}{}", missing.stdout, missing.stderr);
    ensure!(said.contains("/nowhere"), "{said}");
    let unknown = host.swarmlet(&["exec", "nosuch", "/x"])?;
    check_refused(&unknown, 1, "no such task or service: nosuch");
    Ok(())
}

/// The short id of the container in which a command runs for this target.
fn container(asked: &Host, target: &str) -> Result<String> {
    let ask = ["exec", target, PEER, "ask", "127.0.0.1:80"];
    let answer = asked.swarmlet(&ask)?.success()?;
    let (container, _) = answer.split_once(' ').context("no name")?;
    Ok(container.to_owned())
}

/// Each task of the service is reached from each of the managers.
fn tasks_of_all_hosts_are_reached(cluster: &Cluster) -> Result<()> {
    let containers = cluster.containers()?;
    for asked in [&cluster.hosts[0], &cluster.hosts[1]] {
        for task in cluster.tasks(asked, "peer")? {
            let found = container(asked, &task.name)?;
            ensure!(containers[&task.node].contains(&found), "{found}: {task:?}");
        }
        // Without a slot, the task of the asked host is preferred.
        let found = container(asked, "peer")?;
        ensure!(containers[asked.name()].contains(&found), "{found}");
    }
    Ok(())
}

/// The command gets the whole input and its end, and everything that it wrote arrives.
fn input_is_passed_on_to_its_end(host: &Host, task: &str) -> Result<()> {
    let (input, output) = (host.log("exec-input"), host.log("exec-output"));
    let bytes: Vec<u8> = (0..INPUT_BYTES).map(|at| (at % 251) as u8).collect();
    fs::write(&input, &bytes)?;
    let mut command = host.command(swarmlet_binary()?);
    let ended = command
        .args(["exec", "-i", task, PEER, "copy"])
        .stdin(File::open(&input)?)
        .stdout(File::create(&output)?)
        .stderr(Stdio::piped())
        .output()?;
    let said = String::from_utf8_lossy(&ended.stderr);
    ensure!(ended.status.success(), "{said}");
    ensure!(said.trim() == INPUT_BYTES.to_string(), "{said}");
    ensure!(fs::read(&output)? == bytes, "not what was sent");
    Ok(())
}

/// Runs a shell command in a terminal of 31 rows and 97 columns.
fn in_terminal(host: &Host, line: &str) -> Result<String> {
    let line = format!("stty rows 31 cols 97; {line}; stty -a | grep -o ' icanon'");
    host.run("script", &["-qec", &line, "/dev/null"])?.success()
}

/// The command has a terminal with the size of the user's, which is restored afterwards.
fn terminals_have_the_users_size(host: &Host, task: &str) -> Result<()> {
    let swarmlet = swarmlet_binary()?;
    let line = format!("{} exec -it {task} {PEER} size", swarmlet.display());
    let shown = in_terminal(host, &format!("{line} 31"))?;
    ensure!(shown.contains("31 97\r\n"), "{shown:?}");
    ensure!(shown.contains(" icanon"), "still in raw mode: {shown:?}");
    // stty sets the values one after the other, and the program waits for the rows.
    let later = "(sleep 1; stty -F /dev/tty cols 100 rows 40) &";
    let shown = in_terminal(host, &format!("{later} {line} 40"))?;
    ensure!(shown.contains("40 100\r\n"), "not resized: {shown:?}");
    let refused = host.swarmlet(&["exec", "-it", task, PEER, "size", "1"])?;
    check_refused(&refused, 1, "the input device is not a TTY");
    Ok(())
}

/// Ctrl-C interrupts the command in the container, not the command line.
fn keys_send_signals(host: &Host, task: &str) -> Result<()> {
    // The key is repeated until the command has started. Without `isig`, an early one cannot interrupt the client.
    let line = format!(
        "for _ in $(seq 100); do sleep 0.3; printf '\\003'; done |
         script -qec 'stty -isig; {} exec -it {task} {PEER} copy; echo code $?' /dev/null",
        swarmlet_binary()?.display()
    );
    let shown = host.run("sh", &["-c", &line])?.success()?;
    ensure!(shown.contains("code 130"), "{shown:?}");
    Ok(())
}

#[test]
fn commands_run_in_containers_of_all_hosts() {
    let cluster = Cluster::without_swarm().unwrap();
    let image = Image::new("peer", &sibling_binary("network-peer").unwrap(), &[]);
    for host in cluster.hosts.iter() {
        host.import(&image).unwrap();
    }
    cluster.make_swarm(2).unwrap();
    let create = "--name peer --replicas 3 peer serve 80";
    cluster
        .create(&create.split_whitespace().collect::<Vec<_>>())
        .unwrap();
    let host = &cluster.hosts[0];
    codes_are_the_commands(host).unwrap();
    tasks_of_all_hosts_are_reached(&cluster).unwrap();
    let tasks = cluster.tasks(host, "peer").unwrap();
    for task in &tasks {
        input_is_passed_on_to_its_end(host, &task.name).unwrap();
        terminals_have_the_users_size(host, &task.name).unwrap();
        keys_send_signals(host, &task.name).unwrap();
    }
}
