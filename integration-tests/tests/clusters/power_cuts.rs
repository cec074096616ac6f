//! Hosts lose power, and with it everything that they have not synced: see `src/disk.rs`.

mod classic_store;
mod images;
mod random;
mod site;

use std::{
    sync::atomic::{AtomicBool, Ordering},
    thread,
};

use anyhow::{Result, ensure};
use swarmlet_integration_tests::{Process, wait_until};

use crate::{
    cluster::{Cluster, LATER, script},
    faults::history::{History, replicas_agree},
};

/// Without this, the other tests would prove nothing.
#[test]
fn a_host_loses_exactly_what_it_has_not_synced() -> Result<()> {
    let cluster = Cluster::with_disks(1)?;
    let host = &cluster.hosts[0];
    for directory in ["data", "engine/docker-root"] {
        let write = "echo kept >synced; sync synced .; echo lost >unsynced";
        script(host, &format!("cd {directory}; {write}"))?;
        cluster.hosts.cut_power(&[host])?;
        let left = script(host, &format!("cd {directory}; cat *synced"))?;
        ensure!(left == "kept\n", "{directory} has {left:?}");
        host.restart_engine()?;
    }
    script(host, "docker run --detach whoami").map(drop)
}

/// The engine's helpers enter a container's network while it starts. One that outlives the cut keeps the disk mounted.
#[test]
fn a_cut_ends_a_process_that_has_left_the_hosts_network() -> Result<()> {
    let cluster = Cluster::with_disks(1)?;
    let host = &cluster.hosts[0];
    let data = host.namespace().directory().join("data");
    let words = ["--net", "--wd", &data.to_string_lossy(), "sleep", "600"];
    let pid = host.spawn("helper", "unshare", &words)?;
    let sleeping = || Process::read(pid).filter(|found| found.name == "sleep" && !found.zombie);
    wait_until(LATER, "the helper in its network", || Ok(sleeping()))?;
    cluster.hosts.cut_power(&[host])?;
    ensure!(sleeping().is_none(), "the helper has outlived the cut");
    Ok(())
}

/// This fails if the Raft log is not synced.
#[test]
fn all_managers_lose_power_and_no_acknowledged_write() -> Result<()> {
    let cluster = Cluster::start_with_disks(3)?;
    let (hosts, history) = (Vec::from_iter(cluster.hosts.iter()), History::new("w"));
    for round in 1..=3 {
        let stop = AtomicBool::new(false);
        thread::scope(|scope| {
            scope.spawn(|| history.go_on(&hosts, &stop));
            let written = wait_until(LATER, "acknowledged writes", || {
                Ok((history.counts().0 >= 20 * round).then_some(()))
            });
            let cut = cluster.hosts.cut_power(&hosts);
            stop.store(true, Ordering::Relaxed);
            written.and(cut)
        })?;
        hosts.iter().try_for_each(|host| cluster.power_on(host))?;
        history.check(hosts[round % 3])?;
        replicas_agree(&cluster)?;
    }
    Ok(())
}
