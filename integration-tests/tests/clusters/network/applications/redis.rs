//! A Redis Cluster of three masters and three replicas.

use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use swarmlet_integration_tests::{Host, wait_until};

use super::type_section;
use crate::{
    cluster::{Cluster, LATER, SOON},
    network::container,
    network::members,
};

const WRITER: &str = include_str!("writer.py");

/// Runs a command of Redis through the service's name, on any of the nodes that it is for.
fn ask(cluster: &Cluster, words: &str) -> Result<String> {
    // The first host is not lost.
    let host = &cluster.hosts[0];
    let id = container(host, "redis")?;
    let words: Vec<_> = words.split(' ').collect();
    let client = [
        "exec",
        &id,
        "timeout",
        "2",
        "redis-cli",
        "-e",
        "-c",
        "-h",
        "redis",
    ];
    let answer = host.docker(&[&client[..], &words].concat())?.success()?;
    Ok(answer.trim().to_owned())
}

/// The cluster is formed. It finds a master again that was killed and has another address.
pub(super) fn forms_a_cluster(cluster: &Cluster) -> Result<()> {
    type_section(cluster, "Redis Cluster", ("", ""))?;
    wait_until(SOON, "a write", || {
        ask(cluster, "set greeting hello").map(Some)
    })?;
    let killed = kill_a_master(&cluster.hosts[1])?;
    wait_until(LATER, "six nodes at their addresses", || {
        let (_, tasks) = members(cluster, "default", "redis")?;
        let nodes = ask(cluster, "cluster nodes")?;
        for task in &tasks {
            let address = format!(" {}:6379@", task.address);
            let node = nodes.lines().find(|node| node.contains(&address));
            let node = node.with_context(|| format!("{task:?} is not in {nodes}"))?;
            ensure!(
                !node.contains("fail") && node.contains(" connected"),
                "{node}"
            );
        }
        ensure!(tasks.len() == 6, "{tasks:?}");
        let value = ask(cluster, "get greeting")?;
        ensure!(value == "hello", "{value:?}");
        Ok(Some(()))
    })?;
    // After a slow restart, its replica has taken over. Redis does not survive the loss of a host with two of three masters.
    wait_until(LATER, "a master on each host", || {
        let redis =
            |words: &[&str]| cluster.swarmlet(&[&["exec", &killed, "redis-cli"], words].concat());
        if redis(&["role"])?.starts_with("master") {
            return Ok(Some(()));
        }
        redis(&["cluster", "failover"]).map(|_| None)
    })
}

/// Returns the name of its task.
fn kill_a_master(host: &Host) -> Result<String> {
    let ids = host.docker(&[
        "ps",
        "--quiet",
        "--filter",
        "label=swarmlet.service.name=redis",
    ])?;
    for id in ids.success()?.lines() {
        let role = host.docker(&["exec", id, "redis-cli", "role"])?.success()?;
        if role.starts_with("master") {
            let label = r#"{{index .Config.Labels "swarmlet.task.name"}}"#;
            let name = host
                .docker(&["inspect", "--format", label, id])?
                .success()?;
            host.docker(&["kill", id])?.success()?;
            return Ok(name.trim().to_owned());
        }
    }
    bail!("no master on {}", host.name())
}

/// Writes to all masters until [`stop_writing`]. Returns the longest time without a successful write.
pub(super) fn write_until_stopped(cluster: &Cluster) -> Result<Duration> {
    let host = &cluster.hosts[0];
    let id = container(host, "redis")?;
    let report = host
        .docker(&["exec", &id, "python3", "-c", WRITER])?
        .success()?;
    eprintln!("Redis Cluster: {}", report.trim());
    let pause = report.split_whitespace().last().context("no pause")?;
    Ok(Duration::from_secs_f64(pause.parse()?))
}

pub(super) fn wait_for_writes(cluster: &Cluster) -> Result<()> {
    wait_until(SOON, "the first writes", || {
        let value = ask(cluster, "get key99")?;
        Ok((!value.is_empty()).then_some(()))
    })
}

pub(super) fn stop_writing(cluster: &Cluster) -> Result<()> {
    wait_until(LATER, "a write after the loss", || {
        ask(cluster, "set stop now").map(drop).map(Some)
    })
}
