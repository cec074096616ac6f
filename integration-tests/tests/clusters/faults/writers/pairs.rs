//! Faults come in pairs, and the log of a writer on a directory that all hosts share shows whether two ever wrote at once.

use std::collections::BTreeSet;
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{fs, thread};

use anyhow::{Context, Result, ensure};
use rustix::process::Signal;
use swarmlet_integration_tests::{Host, Image, wait_until};

use crate::cluster::{Cluster, LATER, at, check_refused, text};
use crate::faults::receiver::Receiver;

/// Like a database, it writes for some seconds after the signal to stop.
const WRITER: &str = "trap 'left=30' TERM; left=-1; \
    while [ $left != 0 ]; do echo $HOSTNAME >>/s/log; usleep 100000; left=$((left - 1)); done";

/// A successor that did not wait would write by then.
const WOULD_START: Duration = Duration::from_secs(6);

/// A manager and two workers. The service `w` writes on `home`.
struct SharedLog {
    cluster: Cluster,
    directory: PathBuf,
    home: usize,
}

impl SharedLog {
    fn start() -> Result<Self> {
        Self::on(Cluster::start(1)?)
    }

    fn on(cluster: Cluster) -> Result<Self> {
        let shell = Image::new("shell", Path::new("/bin/busybox"), &["sh", "-c"]);
        cluster.hosts.import(&shell)?;
        // No other host could share a path below /tmp or /run, and one outside /var/log would tie its writer to a node.
        let directory = Path::new("/var/log").join(format!("{}-shared", cluster.hosts.run_name()));
        fs::create_dir(&directory)?;
        let mount = format!("--mount=type=bind,source={},target=/s", directory.display());
        let mut log = Self {
            cluster,
            directory,
            home: 0,
        };
        let cluster = &log.cluster;
        cluster.swarmlet(&[
            "node",
            "update",
            "--availability=pause",
            cluster.hosts[0].name(),
        ])?;
        cluster.create(&["--name=w", &mount, "shell", WRITER])?;
        cluster.swarmlet(&[
            "node",
            "update",
            "--availability=active",
            cluster.hosts[0].name(),
        ])?;
        log.home = log.place()?;
        log.has_turns(1)?;
        Ok(log)
    }

    fn manager(&self) -> &Host {
        &self.cluster.hosts[0]
    }

    fn home(&self) -> &Host {
        &self.cluster.hosts[self.home]
    }

    fn other_worker(&self) -> &Host {
        &self.cluster.hosts[3 - self.home]
    }

    /// The host of the task that the managers know as running.
    fn place(&self) -> Result<usize> {
        let task = self.cluster.wait_for_task("w", "Running", "")?;
        let mut hosts = self.cluster.hosts.iter();
        hosts
            .position(|host| host.name() == task.node)
            .context("no such host")
    }

    /// The containers in the order in which they have written.
    fn turns(&self) -> Result<Vec<String>> {
        let log = fs::read_to_string(self.directory.join("log"))?;
        let mut turns: Vec<String> = log.lines().map(str::to_owned).collect();
        turns.dedup();
        Ok(turns)
    }

    /// Waits until so many containers have written, and checks that none wrote after its successor had begun.
    fn has_turns(&self, count: usize) -> Result<()> {
        wait_until(LATER, &format!("{count} writers"), || {
            Ok((self.turns()?.len() >= count).then_some(()))
        })?;
        thread::sleep(Duration::from_secs(1));
        let turns = self.turns()?;
        ensure!(turns.len() == count, "not {count} turns, but {turns:?}");
        ensure!(
            BTreeSet::from_iter(&turns).len() == count,
            "two writers: {turns:?}"
        );
        Ok(())
    }

    fn is_down(&self, host: &Host) -> Result<()> {
        wait_until(LATER, "a node that is down", || {
            let nodes = self.cluster.nodes(self.manager())?;
            Ok((text(&nodes[host.name()], "Status") == "Down").then_some(()))
        })
    }

    fn boot(&self, host: &Host) -> Result<()> {
        host.restart_engine()?;
        self.cluster.start_daemon(host).map(drop)
    }
}

impl Drop for SharedLog {
    fn drop(&mut self) {
        // The test may have failed for this very reason.
        let _ = fs::remove_dir_all(&self.directory);
    }
}

/// Waits until `doctor` fails on a host, with this text.
fn doctor_says(host: &Host, expected: &str) -> Result<()> {
    wait_until(LATER, expected, || {
        let output = host.swarmlet(&["doctor"])?;
        ensure!(output.stdout.contains(expected), "{}", output.stdout);
        Ok((output.code == Some(1)).then_some(()))
    })
}

#[test]
fn after_a_boot_without_a_leader_a_writer_waits_for_a_manager_or_a_user() -> Result<()> {
    let log = SharedLog::on(Cluster::start_with_disks(1)?)?;
    let (cluster, first, second) = (&log.cluster, log.home(), log.other_worker());
    cluster.swarmlet(&[
        "node",
        "update",
        "--availability=pause",
        log.manager().name(),
    ])?;
    let pin = format!("--constraint=node.hostname=={}", first.name());
    let mount = format!(
        "--mount=type=bind,source={},target=/s",
        log.directory.display()
    );
    cluster.create(&["--name=tied", &pin, &mount, "whoami"])?;

    first.pull_the_plug()?;
    cluster.hosts.disconnect(first)?;
    log.has_turns(2)?;
    cluster.kill_daemon(log.manager())?;
    cluster.hosts.connect(first)?;
    log.boot(first)?;
    doctor_says(first, "swarmlet task start")?;
    thread::sleep(WOULD_START);
    log.has_turns(2)?;
    let names = first.docker(&["ps", "--format={{.Names}}"])?.success()?;
    ensure!(
        names.starts_with("tied.1.") && names.lines().count() == 1,
        "{names}"
    );

    // Now no other host runs it, which only the user knows.
    second.pull_the_plug()?;
    log.boot(second)?;
    doctor_says(second, "taken over the task: w.1")?;
    check_refused(
        &second.swarmlet(&["task", "start", "v.1"])?,
        1,
        "waiting for a manager (w.1)",
    );
    for _repeated in 0..2 {
        second.swarmlet(&["task", "start", "w.1"])?.success()?;
    }
    log.has_turns(3)?;

    cluster.start_daemon(log.manager())?;
    cluster.all_ready()?;
    thread::sleep(WOULD_START);
    log.has_turns(3)
}

#[test]
fn a_node_that_is_removed_by_force_stops_its_writer_first_and_closes_its_ports() -> Result<()> {
    let log = SharedLog::start()?;
    let (cluster, first) = (&log.cluster, log.home());
    cluster.swarmlet(&[
        "node",
        "update",
        "--availability=pause",
        log.manager().name(),
    ])?;
    cluster.create(&["--name=web", "--replicas=2", "--publish=80:80", "whoami"])?;
    let removed = log
        .manager()
        .swarmlet(&["node", "rm", "--force", first.name()])?;
    ensure!(
        !removed.stderr.contains("may still write"),
        "{}",
        removed.stderr
    );
    removed.success()?;
    ensure!(!cluster.nodes(log.manager())?.contains_key(first.name()));
    log.has_turns(2)?;
    let port = at(first, 80);
    wait_until(LATER, "the closed port of the removed host", || {
        let connecting = cluster
            .hosts
            .client()
            .thread(move || TcpStream::connect(port))?;
        Ok(connecting.join().unwrap()?.is_err().then_some(()))
    })?;

    // The cluster cannot stop a writer on a node that is down.
    let second = log.other_worker();
    cluster.swarmlet(&[
        "node",
        "update",
        "--availability=active",
        log.manager().name(),
    ])?;
    cluster.kill_daemon(second)?;
    log.is_down(second)?;
    let refused = log.manager().swarmlet(&["node", "rm", second.name()])?;
    check_refused(&refused, 1, "task w.1 may still write to /var/log/");
    second.pull_the_plug()?;
    let removed = log
        .manager()
        .swarmlet(&["node", "rm", "--force", second.name()])?;
    ensure!(
        removed.stderr.contains("WARNING: task w.1 may still write"),
        "{}",
        removed.stderr
    );
    removed.success()?;
    log.has_turns(3)
}

#[test]
fn a_node_that_leaves_stops_its_writer_first() -> Result<()> {
    let log = SharedLog::start()?;
    log.home().swarmlet(&["leave"])?.success()?;
    log.has_turns(2)
}

#[test]
fn an_absent_witness_still_counts_and_a_host_that_answers_again_is_reported() -> Result<()> {
    let log = SharedLog::start()?;
    let (cluster, first, witness) = (&log.cluster, log.home(), log.other_worker());
    let receiver = Receiver::start(cluster)?;
    cluster.swarmlet(&["cluster", "update", "--notify", &receiver.url])?;
    cluster.hosts.cut(first, log.manager())?;
    cluster.wait_for_task("w", "Pending", "node rm --force")?;
    cluster.kill_daemon(witness)?;
    log.is_down(witness)?;
    thread::sleep(WOULD_START);
    log.has_turns(1)?;
    // A new leader does not know what the witness has seen.
    cluster.kill_daemon(log.manager())?;
    cluster.start_daemon(log.manager())?;
    thread::sleep(WOULD_START * 2);
    cluster.start_daemon(witness)?;
    thread::sleep(WOULD_START);
    log.has_turns(1)?;

    // Nothing can fence a host that no node reaches.
    cluster.hosts.cut(first, witness)?;
    wait_until(LATER, "a second writer", || {
        Ok((log.turns()?.len() > 2).then_some(()))
    })?;
    receiver.gets("failed", "if that host still runs")?;
    cluster.hosts.heal(first, witness)?;
    doctor_says(log.manager(), "may have two writers")?;
    receiver.gets("failed", "may have two writers")?;
    cluster.hosts.heal(first, log.manager())?;
    receiver.gets("failed", "may have had two writers")?;
    receiver.gets("resolved", "may have two writers")
}

#[test]
fn a_host_that_joins_again_without_its_state_does_not_release_the_successor() -> Result<()> {
    let log = SharedLog::start()?;
    let (cluster, first) = (&log.cluster, log.home());
    let former = text(&cluster.nodes(log.manager())?[first.name()], "ID");
    let balancer = first.balancer()?;
    cluster.kill_daemon(first)?;
    first.signal(balancer, Signal::KILL)?;
    let state = first.data_directory().display().to_string();
    first
        .run("mv", &[&state, &format!("{state}.lost")])?
        .success()?;
    ensure!(cluster.join(first, "worker").is_err());
    // With another name, the container no longer counts as a task, and the host can join.
    first
        .docker(&["rename", &log.turns()?[0], "renamed"])?
        .success()?;
    cluster.join(first, "worker")?;
    cluster.wait_for_task(
        "w",
        "Pending",
        &format!("`swarmlet node rm --force {former}`"),
    )?;
    thread::sleep(WOULD_START);
    log.has_turns(1)?;
    first
        .docker(&["rm", "--force", &log.turns()?[0]])?
        .success()?;
    cluster.swarmlet(&["node", "rm", "--force", &former])?;
    first
        .run("rm", &["-r", &format!("{state}.lost")])?
        .success()?;
    log.has_turns(2)
}
