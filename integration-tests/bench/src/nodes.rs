//! Makes clusters of hosts, and finds their containers.

use std::{env, net::Ipv4Addr, time::Duration};

use anyhow::{Context, Result};
use serde_json::Value;
use swarmlet_integration_tests::{Host, Image, Pid, wait_until};

/// Time limit for steps that are not measured.
pub(crate) const LIMIT: Duration = Duration::from_secs(60);

/// The port of the server in the image `traffic`.
pub(crate) const SERVER_PORT: u16 = 80;

/// Docker Swarm's port between managers, because its usual one belongs to swarmlet here.
const SWARM_PORT: u16 = 2_477;

/// `traffic`: a server that does as little as possible, so that the way to it dominates a measurement.
pub(crate) fn traffic_image() -> Result<Image> {
    let words = format!("traffic backend --forever --port {SERVER_PORT} --ports 1");
    Ok(Image::new("traffic", &env::current_exe()?, &split(&words)))
}

/// `sink`: a server for transfers over HTTP, and for datagrams.
pub(crate) fn sink_image() -> Result<Image> {
    let words = format!("traffic sink --port {SERVER_PORT}");
    Ok(Image::new("sink", &env::current_exe()?, &split(&words)))
}

/// Runs `swarmlet WORDS`, which must succeed.
pub(crate) fn swarmlet(host: &Host, words: &str) -> Result<String> {
    Ok(host.swarmlet(&split(words))?.success()?.trim().to_owned())
}

/// Runs `docker WORDS`, which must succeed.
pub(crate) fn docker(host: &Host, words: &str) -> Result<String> {
    Ok(host.docker(&split(words))?.success()?.trim().to_owned())
}

/// Makes a cluster of swarmlet. The first host is a manager, and the others have the role.
pub(crate) fn form(hosts: &[&Host], role: &str) -> Result<()> {
    swarmlet(
        hosts[0],
        &format!("init --advertise-addr {}", hosts[0].address()),
    )?;
    for host in &hosts[1..] {
        join(hosts[0], host, role)?;
    }
    wait_until(LIMIT, "ready nodes", || {
        let ready = swarmlet(hosts[0], "node ls")?.matches("Ready").count();
        Ok((ready == hosts.len()).then_some(()))
    })
}

pub(crate) fn join(manager: &Host, host: &Host, role: &str) -> Result<()> {
    let token = swarmlet(manager, &format!("join-token --quiet {role}"))?;
    swarmlet(
        host,
        &format!("join --token {token} {}:2377", manager.address()),
    )
    .map(drop)
}

/// Like [`form`], for Docker Swarm. Both clusters can run on the same hosts.
pub(crate) fn form_swarm(hosts: &[&Host], role: &str) -> Result<()> {
    let address = |host: &Host| format!("{}:{SWARM_PORT}", host.address());
    let at = |host| format!("--listen-addr={0} --advertise-addr={0}", address(host));
    docker(hosts[0], &format!("swarm init {}", at(hosts[0])))?;
    let token = docker(hosts[0], &format!("swarm join-token --quiet {role}"))?;
    for host in &hosts[1..] {
        docker(
            host,
            &format!(
                "swarm join --token {token} {} {}",
                at(host),
                address(hosts[0])
            ),
        )?;
    }
    wait_until(LIMIT, "ready nodes of Docker Swarm", || {
        let ready = docker(hosts[0], "node ls")?.matches("Ready").count();
        Ok((ready == hosts.len()).then_some(()))
    })
}

/// Creates an overlay network of Docker Swarm.
pub(crate) fn create_overlay(manager: &Host, name: &str) -> Result<()> {
    // Docker Swarm would report its missing interface only in the engine's log.
    let probe = "ip link add probe type vxlan id 1 dstport 0 && ip link delete probe";
    let probed = manager.run("sh", &["-c", probe])?.success();
    probed.context("Docker Swarm's overlay network needs VXLAN: load the kernel module vxlan")?;
    docker(
        manager,
        &format!("network create --driver=overlay --attachable {name}"),
    )
    .map(drop)
}

/// Creates a service of the image `traffic` with one task on `host`, without waiting.
pub(crate) fn create_server(manager: &Host, host: &Host, name: &str, flag: &str) -> Result<()> {
    let place = format!("--constraint=node.hostname=={}", host.name());
    let create = "service create --detach --no-resolve-image";
    swarmlet(
        manager,
        &format!("{create} --name={name} {place} {flag} traffic"),
    )
    .map(drop)
}

/// The first processes of a service's containers on a host.
pub(crate) fn tasks(host: &Host, service: &str) -> Result<Vec<Pid>> {
    let listed = docker(
        host,
        &format!("ps --quiet --filter label=swarmlet.service.name={service}"),
    )?;
    listed
        .lines()
        .map(|container| process(host, container))
        .collect()
}

/// Waits for a service's container on a host, and returns its first process.
pub(crate) fn task(host: &Host, service: &str) -> Result<Pid> {
    let what = format!("a container of {service} on {}", host.name());
    wait_until(LIMIT, &what, || Ok(tasks(host, service)?.pop()))
}

/// The first process of a container.
pub(crate) fn process(host: &Host, container: &str) -> Result<Pid> {
    let shown = docker(
        host,
        &format!("inspect --format {{{{.State.Pid}}}} {container}"),
    )?;
    let process = shown.parse().ok().and_then(Pid::from_raw);
    process.with_context(|| format!("{container} on {} has the process {shown:?}", host.name()))
}

/// The address of a container in one of the engine's networks.
pub(crate) fn address(host: &Host, container: &str, network: &str) -> Result<Ipv4Addr> {
    let format = format!("{{{{.NetworkSettings.Networks.{network}.IPAddress}}}}");
    let shown = docker(host, &format!("inspect --format {format} {container}"))?;
    shown
        .parse()
        .with_context(|| format!("{container} has the address {shown:?}"))
}

/// The services in a network of swarmlet, as `network inspect` shows them.
pub(crate) fn services(manager: &Host, network: &str) -> Result<Vec<Value>> {
    let shown: Value =
        serde_json::from_str(&swarmlet(manager, &format!("network inspect {network}"))?)?;
    let services = shown[0]["Services"].as_array().cloned();
    services.with_context(|| format!("no services in {shown}"))
}

fn split(words: &str) -> Vec<&str> {
    words.split_whitespace().collect()
}
