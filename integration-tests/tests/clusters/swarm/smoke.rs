//! The main promises, one after the other on one swarm and under load.
//! Each has a test that looks closer, here or in `updates` and `faults`.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use swarmlet_integration_tests::{Load, RunningLoad, Signal, wait_until};

use crate::cluster::{Cluster, LATER};

/// Clients that ask all hosts in turn.
const CLIENTS: usize = 4;

const REPLICAS: usize = 6;

/// Puts a load on all hosts and returns once it is on.
fn load(cluster: &Cluster) -> Result<RunningLoad> {
    let targets = cluster.targets(80);
    let load = Load {
        concurrency: CLIENTS,
        requests: None,
        pause: Duration::from_millis(5),
        ..Load::new(targets[0], 0)
    };
    let running = Load { targets, ..load }.start(cluster.hosts.client())?;
    wait_until(LATER, "load", || Ok((running.begun() > 100).then_some(())))?;
    Ok(running)
}

/// Does something under load, until every host answers for all containers again; so many requests
/// may fail.
fn under_load(
    cluster: &Cluster,
    what: &str,
    failures: usize,
    work: impl FnOnce() -> Result<()>,
) -> Result<()> {
    let started = Instant::now();
    let running = load(cluster)?;
    work()?;
    ensure!(cluster.all_answer(80)?.len() == REPLICAS, "{what}");
    let report = running.stop()?;
    ensure!(
        report.failed() <= failures as u64,
        "{what}: {}",
        report.to_json()
    );
    let (took, answered) = (started.elapsed(), report.answered());
    eprintln!("{what}: {took:.1?}, {answered} requests answered");
    Ok(())
}

/// Kills a container on the second host; another one takes its place.
fn kill_a_container(cluster: &Cluster) -> Result<()> {
    let host = &cluster.hosts[1];
    let listed = host.docker(&["ps", "--quiet"])?.success()?;
    let killed = listed.lines().next().context("no container")?;
    host.docker(&["kill", killed])?.success()?;
    wait_until(LATER, "another container in its place", || {
        let names = cluster.names()?;
        Ok((names.len() == REPLICAS && !names.contains(killed)).then_some(()))
    })
}

/// Kills the leader; another manager takes writes, and the first one is started again.
fn kill_the_leader(cluster: &Cluster) -> Result<()> {
    let leader = cluster.leader(&cluster.hosts[0])?;
    let (killed, other) = (&cluster.hosts[leader], &cluster.hosts[(leader + 1) % 3]);
    let daemon = killed.daemon()?;
    killed.signal(daemon, Signal::KILL)?;
    cluster.wait_for_write(other, "leader=killed")?;
    wait_until(LATER, "three ready nodes", || {
        ensure!(killed.daemon()? != daemon, "the daemon has not ended");
        let nodes = cluster.nodes(killed)?;
        let ready = nodes.values().all(|node| node["Status"] == "Ready");
        Ok(ready.then_some(()))
    })
}

/// Drains the second host; its containers go on elsewhere.
fn drain_a_host(cluster: &Cluster) -> Result<()> {
    cluster.swarmlet(&["node", "update", "--availability", "drain", "host2"])?;
    wait_until(LATER, "no container on the drained host", || {
        let containers = cluster.containers()?;
        let all: usize = containers.values().map(|names| names.len()).sum();
        Ok((containers["host2"].is_empty() && all == REPLICAS).then_some(()))
    })
}

#[test]
fn the_main_promises_are_kept() {
    let cluster = Cluster::start(3).unwrap();
    let create = "--name ng --replicas 3 -p 80:80 --drain-timeout 1s --update-parallelism 2 \
        --update-monitor 1s whoami";
    let create: Vec<&str> = create.split_whitespace().collect();
    cluster.create(&create).unwrap();
    assert_eq!(cluster.all_answer(80).unwrap().len(), 3);
    let run = |words: &[&str]| cluster.swarmlet(words).map(drop);

    let scale = format!("ng={REPLICAS}");
    let scale = || run(&["service", "scale", &scale]);
    under_load(&cluster, "scale", 0, scale).unwrap();

    let before = cluster.names().unwrap();
    let update = || run(&["service", "update", "--env-add", "VERSION=2", "ng"]);
    under_load(&cluster, "rolling update", 0, update).unwrap();
    let now = cluster.names().unwrap();
    assert!(now.is_disjoint(&before), "{before:?} {now:?}");

    // Each client may have a request in the container that dies.
    let kill = || kill_a_container(&cluster);
    under_load(&cluster, "a container killed", CLIENTS, kill).unwrap();

    let before = cluster.started().unwrap();
    let kill = || kill_the_leader(&cluster);
    under_load(&cluster, "the leader killed", 0, kill).unwrap();
    assert_eq!(cluster.started().unwrap(), before, "containers restarted");

    let drain = || drain_a_host(&cluster);
    under_load(&cluster, "a host drained", 0, drain).unwrap();

    assert_eq!(cluster.swarmlet(&["service", "rm", "ng"]).unwrap(), "ng\n");
    wait_until(LATER, "no container", || {
        Ok(cluster.names()?.is_empty().then_some(()))
    })
    .unwrap();
}
