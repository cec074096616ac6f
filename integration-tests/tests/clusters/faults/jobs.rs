//! A job without restarts starts once, whatever happens to its node.

use anyhow::{Result, ensure};
use swarmlet_integration_tests::{Host, Signal, wait_until};

use crate::cluster::{Cluster, LATER, script, text};

/// Waits until a task of the job runs, and returns its host.
fn host_of_run(cluster: &Cluster) -> Result<&Host> {
    let task = cluster.wait_for_task("job", "Running", "")?;
    let mut hosts = cluster.hosts.iter();
    Ok(hosts.find(|host| host.name() == task.node).unwrap())
}

#[test]
fn a_job_without_restarts_outlasts_a_silent_daemon_and_fails_with_its_host() -> Result<()> {
    let cluster = Cluster::start(1)?;
    let manager = &cluster.hosts[0];
    script(
        manager,
        "s service create -d --name job --mode replicated-job --manual-trigger --constraint node.role==worker whoami
         s service update -d --force job",
    )?;
    let host = host_of_run(&cluster)?;
    let daemon = host.daemon()?;
    host.signal(daemon, Signal::STOP)?;
    wait_until(LATER, "the node to be down", || {
        let node = &cluster.nodes(manager)?[host.name()];
        ensure!(text(node, "Status").eq_ignore_ascii_case("down"), "{node}");
        Ok(Some(()))
    })?;
    // A replacement would exist by now.
    cluster.wait_for_write(manager, "silent")?;
    let tasks = cluster.tasks(manager, "job")?;
    ensure!(
        tasks.len() == 1 && tasks[0].error.contains("was running"),
        "{tasks:?}"
    );
    host.signal(daemon, Signal::CONT)?;
    cluster.all_ready()?;

    host.stop_engine()?;
    host.restart_engine()?;
    cluster.wait_for_task("job", "Failed", "engine restarted")?;
    ensure!(cluster.names()?.is_empty());

    script(manager, "s service update -d --force job")?;
    let host = host_of_run(&cluster)?;
    cluster.hosts.disconnect(host)?;
    cluster.wait_for_task("job", "Failed", "was lost")?;
    cluster.hosts.connect(host)?;
    wait_until(LATER, "two failed runs, and no container", || {
        let runs = script(manager, "s service runs job")?;
        ensure!(runs.matches(" failed ").count() == 2, "{runs}");
        Ok(cluster.names()?.is_empty().then_some(()))
    })?;
    ensure!(cluster.tasks(manager, "job")?.len() == 2);
    Ok(())
}
