//! Memory with many services and connections, and the time until a new host serves them.

use std::{
    fmt::Write as _,
    fs,
    net::SocketAddr,
    time::{Duration, Instant},
};

use anyhow::{Context, Result, ensure};
use rustix::process::{Pid, Resource, getrlimit};
use swarmlet_integration_tests::{Host, Hosts, Image, Load, resident_bytes, wait_until};

use crate::{
    client::{Idle, enter},
    nodes,
    table::{Figure, Sample},
    way::Way,
};

pub(super) const TABLE: &str = "crowd";
pub(super) const ABOUT: &str = "Each row adds to the one before. Memory is the larger value of two nodes. The connections \
    are opened one after the other, and must still work at the end. The times of the third host begin with `swarmlet join`.";

const SERVICES: u16 = 200;
const CONNECTIONS: u64 = 10_000;

/// The first of the published ports.
const FIRST_PORT: u16 = 10_001;

/// Time limit for each step. The engines take most of it to start the containers.
const LIMIT: Duration = Duration::from_secs(600);

/// Measures on the two hosts of `way`, and a third host.
pub(super) fn measure(hosts: &Hosts, way: &Way) -> Result<Vec<(String, Sample)>> {
    let seconds = |since: Instant| (Figure::Shown("seconds"), since.elapsed().as_secs_f64());
    let mut rows = vec![("six services".to_owned(), memory(hosts)?)];
    deploy(hosts)?;
    rows.push((format!("{SERVICES} more services"), memory(hosts)?));

    // A relay needs two files for each connection, and some for everything else.
    let files = getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX);
    let connections = CONNECTIONS.min(files / 5 * 2);
    let started = Instant::now();
    let mut idle = Idle::open(enter(way.client), way.target, connections)?;
    let opened = vec![seconds(started)];
    idle.exchange()?;
    rows.push((
        format!("{connections} connections between two containers"),
        [memory(hosts)?, opened].concat(),
    ));

    let started = Instant::now();
    nodes::join(&hosts[0], &hosts[2], "worker")?;
    answer_all(hosts, &hosts[2])?;
    rows.push((
        "a third host answers on all ports".to_owned(),
        vec![seconds(started)],
    ));
    reach_all(&hosts[0], &hosts[2])?;
    rows.push((
        "its container reaches all services".to_owned(),
        vec![seconds(started)],
    ));
    idle.exchange().context("after a host has joined")?;
    Ok(rows)
}

/// Deploys a stack of many services, and waits until both hosts answer for all of them.
fn deploy(hosts: &Hosts) -> Result<()> {
    hosts.import(&Image::whoami()?)?;
    // Each host has a container from which others are reached.
    let mut text = "services:\n  probe: {image: whoami, deploy: {mode: global}}\n".to_owned();
    for port in ports() {
        writeln!(text, "  s{port}: {{image: whoami, ports: [\"{port}:80\"]}}")?;
    }
    let file = hosts.directory().join("crowd.yaml");
    fs::write(&file, text)?;
    let file = file.display().to_string();
    let deploy = ["stack", "deploy", "--detach", "-c", &file, "crowd"];
    hosts[0].swarmlet(&deploy)?.success()?;
    answer_all(hosts, &hosts[0])?;
    answer_all(hosts, &hosts[1])
}

fn ports() -> std::ops::Range<u16> {
    FIRST_PORT..FIRST_PORT + SERVICES
}

/// Waits until a host answers on all published ports.
fn answer_all(hosts: &Hosts, host: &Host) -> Result<()> {
    let targets: Vec<SocketAddr> = ports().map(|port| (host.address(), port).into()).collect();
    let load = Load {
        targets,
        concurrency: 4,
        ..Load::new((host.address(), FIRST_PORT).into(), SERVICES.into())
    };
    wait_until(LIMIT, &format!("answers of {}", host.name()), || {
        let report = load.clone().run(hosts.client())?;
        ensure!(report.failed() == 0, "{}", report.to_json());
        Ok(Some(()))
    })
}

/// Waits until a container on `host` has connected to each service by its address.
fn reach_all(manager: &Host, host: &Host) -> Result<()> {
    let services = nodes::services(manager, "crowd_default")?;
    let addresses: Vec<_> = services
        .iter()
        .filter_map(|one| one["VIP"].as_str())
        .collect();
    ensure!(addresses.len() > usize::from(SERVICES), "{services:?}");
    let client = wait_until(LIMIT, "a container on the new host", || {
        Ok(nodes::tasks(host, "crowd_probe")?.pop())
    })?;
    let connect = format!(
        "for address in {}; do until exec 3<>/dev/tcp/$address/80; do sleep 0.01; done; done",
        addresses.join(" ")
    );
    let output = enter(client)
        .args(["timeout", "60", "bash", "-c", &connect])
        .output()?;
    ensure!(
        output.status.success(),
        "not all services are reached: {output:?}"
    );
    Ok(())
}

fn memory(hosts: &Hosts) -> Result<Sample> {
    let largest = |process_of: fn(&Host) -> Result<Pid>| {
        let bytes = |host| resident_bytes(process_of(host)?);
        Ok::<_, anyhow::Error>(bytes(&hosts[0])?.max(bytes(&hosts[1])?) as f64 / 1e6)
    };
    Ok(vec![
        (Figure::Shown("daemon, MB"), largest(Host::daemon)?),
        (
            Figure::Shown("balancer and relay, MB"),
            largest(Host::balancer)?,
        ),
    ])
}
