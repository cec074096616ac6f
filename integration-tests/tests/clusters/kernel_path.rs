//! The kernel path, on hosts with real engines. Needs root.
//!
//! The promises that hold on both paths are checked by the functions of the proxy's and the relay's tests. Each test
//! then checks that the kernel has carried the connections, because a fall-back would pass these functions, too.

mod life;
mod networks;
mod surprises;

use anyhow::{Context, Result, ensure};
use serde_json::Value;
use swarmlet_integration_tests::{Host, alone, wait_until};

use crate::cluster::{Cluster, LATER, json_lines};
use crate::swarm::{containers::a_container_is_killed, story::turns_stay_exact};
use crate::updates::no_connection_lost::{make_all_changes, ten};

const PUBLISH: &str = "80:80,forward=kernel";

/// `lb status` of the listening balancer.
fn status(host: &Host) -> Result<Value> {
    let printed = host.swarmlet(&["lb", "status", "--format", "json"])?;
    let mut processes = json_lines(&printed.success()?)?.into_iter();
    processes.next().context("no balancer")
}

/// The first entry of a service in a list of listeners.
fn of_service(listeners: &Value, service: &str) -> Result<Value> {
    let mut all = listeners.as_array().into_iter().flatten();
    let found = all.find(|listener| listener["service"] == service).cloned();
    found.with_context(|| format!("no {service} in {listeners}"))
}

/// What the kernel path of a host says about a service.
pub(crate) fn listener(host: &Host, service: &str) -> Result<Value> {
    of_service(&status(host)?["kernel_path"]["listeners"], service)
}

pub(crate) fn count(listener: &Value, name: &str) -> u64 {
    listener["traffic"][name].as_u64().unwrap()
}

/// Waits until new connections to a service take this path on every host.
pub(crate) fn all_use(cluster: &Cluster, service: &str, path: &str) -> Result<()> {
    wait_until(LATER, &format!("the {path} path for {service}"), || {
        for host in cluster.hosts.iter() {
            let listener = listener(host, service)?;
            ensure!(listener["path"] == path, "{}: {listener}", host.name());
        }
        Ok(Some(()))
    })
}

/// How many connections to `ng` the kernel and the proxy of each host have forwarded.
fn shares(cluster: &Cluster) -> Result<Vec<(u64, u64)>> {
    let of_host = |host| {
        let status = status(host)?;
        let both = count(&of_service(&status["listeners"], "ng")?, "connections");
        let kernel = of_service(&status["kernel_path"]["listeners"], "ng")?;
        let kernel = count(&kernel, "connections");
        Ok((kernel, both - kernel))
    };
    cluster.hosts.iter().map(of_host).collect()
}

/// Runs `work`, and checks that the kernel of each host has carried its connections to `ng`, except for so many percent.
fn in_the_kernel(cluster: &Cluster, except_percent: u64, work: impl FnOnce()) -> Result<()> {
    all_use(cluster, "ng", "kernel")?;
    let before = shares(cluster)?;
    work();
    for (before, after) in before.into_iter().zip(shares(cluster)?) {
        let (kernel, proxy) = (after.0 - before.0, after.1 - before.1);
        eprintln!("{kernel} connections in the kernel, {proxy} in the proxy");
        ensure!(kernel > 0 && proxy * 100 <= kernel * except_percent);
    }
    Ok(())
}

#[test]
fn turns_stay_exact_and_a_killed_container_is_skipped() -> Result<()> {
    let cluster = Cluster::start(1)?;
    cluster.create(&["--name=ng", "--replicas=10", "-p", PUBLISH, "whoami"])?;
    in_the_kernel(&cluster, 0, || turns_stay_exact(&cluster))?;
    // The port returns to the proxy for a moment if a host misses a veth before its table drops the task.
    in_the_kernel(&cluster, 10, || a_container_is_killed(&cluster))
}

#[test]
fn an_update_a_rollback_a_drain_and_a_scale_lose_no_connection() -> Result<()> {
    alone();
    let cluster = ten(PUBLISH);
    in_the_kernel(&cluster, 1, || make_all_changes(&cluster))
}
