//! Creates a service, loses a host and kills the leader. `method.md` says what each time includes.

use std::{
    thread,
    time::{Duration, Instant},
};

use anyhow::{Result, ensure};
use swarmlet_integration_tests::{Host, Hosts, Image, wait_until};

use super::{
    engine::running,
    system::{LIMIT, System},
};
use crate::{
    peers,
    session::{Comparison, Session},
    table::{Figure, Sample},
};

pub(super) const TABLE: &str = "recovery";

/// Pause between two phases, so that no work of the previous one is left.
const REST: Duration = Duration::from_secs(1);

/// Number of replicas when a host is lost.
const SPREAD: usize = 6;

pub(super) fn measure(session: &mut Session) -> Result<()> {
    let comparison = Comparison {
        name: TABLE,
        about: "Seconds from a command or a fault until its effect.",
        rows: &[System::Swarmlet, System::Swarm],
        ratios: &[(System::Swarmlet, System::Swarm)],
        rounds: session.few_rounds(),
    };
    let mut version = None;
    session.compare(&comparison, |system| {
        // A killed engine leaves endpoints of Docker Swarm behind, so its host cannot be reset.
        let hosts = Hosts::start(3, &Image::whoami()?)?;
        version = Some(peers::engine_version(&hosts[0])?);
        tell(&hosts, system)
    })?;
    if let Some(version) = version {
        session.uses(version);
    }
    Ok(())
}

/// Runs all measurements of one system on fresh hosts.
fn tell(hosts: &Hosts, system: System) -> Result<Sample> {
    system.begin(hosts)?;
    let first = &hosts[0];
    let mut times = Sample::new();
    let mut note = |measure: &'static str, begun: Instant| {
        let seconds = begun.elapsed().as_secs_f64();
        eprintln!("{system}: {measure}: {seconds:.2}");
        times.push((Figure::Compared(measure), seconds));
    };
    thread::sleep(REST);

    let begun = Instant::now();
    system.create(first)?;
    reach(hosts, 1)?;
    note("create, s", begun);

    to_rest(hosts, system, 1)?;
    let begun = Instant::now();
    system.scale_attached(first, 2)?;
    note("attached scale 1→2, s", begun);
    ensure!(
        running(hosts)? == 2,
        "the command ended before both were running"
    );

    to_rest(hosts, system, SPREAD)?;
    let leader = system.leader(hosts)?;
    let lost = hosts
        .iter()
        .rev()
        .find(|host| host.name() != leader.name())
        .unwrap_or(first);
    let left: Vec<&Host> = hosts
        .iter()
        .filter(|host| host.name() != lost.name())
        .collect();
    let there = running(left.iter().copied())?;
    ensure!(there < SPREAD, "nothing runs on {}", lost.name());
    let begun = Instant::now();
    hosts.disconnect(lost)?;
    reach(left.iter().copied(), SPREAD)?;
    note("host lost, s", begun);
    hosts.connect(lost)?;
    wait_until(LIMIT, "the lost host", || {
        Ok((system.ready(leader)? == hosts.iter().count()).then_some(()))
    })?;

    to_rest(hosts, system, SPREAD)?;
    let leader = system.leader(hosts)?;
    let other = hosts
        .iter()
        .find(|host| host.name() != leader.name())
        .unwrap_or(first);
    let begun = Instant::now();
    system.kill_manager(leader)?;
    wait_until(LIMIT, "another leader", || {
        // Any error may mean that there is no leader yet, so all errors are retried.
        system.scale(other, SPREAD + 1)?.success().map(Some)
    })?;
    note("leader killed, s", begun);
    Ok(times)
}

/// Waits until exactly this number of containers runs.
fn reach<'a>(hosts: impl IntoIterator<Item = &'a Host> + Clone, count: usize) -> Result<()> {
    wait_until(LIMIT, &format!("{count} containers"), || {
        let now = running(hosts.clone())?;
        ensure!(now == count, "{now} run");
        Ok(Some(()))
    })
}

/// Scales to this number of replicas, then pauses.
fn to_rest(hosts: &Hosts, system: System, replicas: usize) -> Result<()> {
    let scaled = |host: &Host| system.scale(host, replicas)?.success();
    wait_until(LIMIT, "a scale", || scaled(&hosts[0]).map(Some))?;
    reach(hosts, replicas)?;
    thread::sleep(REST);
    Ok(())
}
