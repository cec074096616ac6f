//! The only task of a service is replaced with the default order, and no request fails.

use std::{thread, time::Duration};

use anyhow::{Result, ensure};
use swarmlet_integration_tests::{Load, wait_until};

use crate::{
    cluster::{Cluster, LATER, SOON},
    network::container,
};

const PROGRAM: &str = include_str!("one_replica.py");

fn create(cluster: &Cluster, flags: &str) -> Result<()> {
    let flags = flags.split(' ').chain(["--stop-grace-period=1s"]);
    let command = ["programs", "python3", "-uc", PROGRAM, "serve"];
    cluster.create(&flags.chain(command).collect::<Vec<_>>())?;
    Ok(())
}

fn clients_of_a_published_port_wait(cluster: &Cluster) -> Result<()> {
    let targets = cluster.targets(80);
    let load = Load {
        requests: None,
        concurrency: 12,
        pause: Duration::from_millis(50),
        timeout: LATER,
        targets: targets.clone(),
        ..Load::new(targets[0], 0)
    };
    let answered = |host| Ok::<_, anyhow::Error>(cluster.ask(host, 80, 1)?.answered() == 1);
    let all_answer = || {
        for host in cluster.hosts.iter() {
            wait_until(LATER, "an answer", || Ok(answered(host)?.then_some(())))?;
        }
        Ok::<_, anyhow::Error>(())
    };
    all_answer()?;
    let running = load.start(cluster.hosts.client())?;
    cluster.swarmlet(&["service", "update", "--force", "web"])?;
    all_answer()?;
    let report = running.stop()?;
    let is_complete = report.failed() == 0 && report.answers.len() == 2;
    ensure!(is_complete, "{}", report.to_json());
    Ok(())
}

/// If the idle connection delayed the drain, the waiting requests would fail long before its timeout.
fn slow_requests_of_containers_finish(cluster: &Cluster) -> Result<()> {
    let host = &cluster.hosts[0];
    let client = container(host, "web")?;
    let python = |words: &[&str]| {
        let words = [&["exec", &client, "python3", "-c"], words].concat();
        host.docker(&words)?.success()
    };
    let connect = "import socket; socket.create_connection(('api', 8080), 2)";
    wait_until(SOON, "an open port", || python(&[connect]).map(Some))?;
    thread::scope(|scope| {
        let asking = scope.spawn(|| python(&[PROGRAM, "ask"]));
        wait_until(SOON, "the first answer", || {
            let logs = cluster.swarmlet(&["service", "logs", "api"])?;
            Ok(logs.contains("/slow").then_some(()))
        })?;
        cluster.swarmlet(&["service", "update", "--force", "api"])?;
        let said = asking.join().unwrap()?;
        ensure!(said.contains("2 tasks have answered"), "{said}");
        Ok(())
    })
}

fn without_replicas_nobody_waits(cluster: &Cluster) -> Result<()> {
    cluster.swarmlet(&["service", "scale", "web=0"])?;
    for host in cluster.hosts.iter() {
        wait_until(SOON, "a reset", || {
            let report = cluster.ask(host, 80, 1)?;
            let is_reset = report.errors.keys().any(|kind| kind.contains("reset"));
            ensure!(is_reset, "{}", report.to_json());
            Ok(Some(()))
        })?;
    }
    Ok(())
}

#[test]
fn the_only_task_is_replaced_without_a_failed_request() -> Result<()> {
    let cluster = Cluster::with_programs()?;
    cluster.make_swarm(1)?;
    create(
        &cluster,
        "--name=web -p 80:8080 --constraint=node.hostname==host1",
    )?;
    create(
        &cluster,
        "--name=api --drain-timeout=2m --constraint=node.hostname==host2",
    )?;
    clients_of_a_published_port_wait(&cluster)?;
    slow_requests_of_containers_finish(&cluster)?;
    without_replicas_nobody_waits(&cluster)
}
