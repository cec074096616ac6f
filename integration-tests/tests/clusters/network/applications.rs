//! Applications from Debian's packages, whose parts run on three hosts.
//!
//! The tests of Redis and RabbitMQ run the examples of `docs/guides/database-clusters.md` as they are.

mod postgresql;
mod rabbitmq;
mod redis;
mod web;

use std::{thread, time::Duration};

use anyhow::{Context, Result, anyhow, ensure};
use swarmlet_integration_tests::{measured::within, swarmlet_binary, wait_until};

use crate::cluster::{Cluster, LATER};

const DOCUMENT: &str = include_str!("../../../../docs/guides/database-clusters.md");

/// On a machine with many other processes, three nodes of RabbitMQ took more than three minutes.
const SECTION_LIMIT: Duration = Duration::from_secs(300);

/// Redis waits 5 s before it replaces a master, and its client has a time limit of 1 s.
const TAKEOVER_LIMIT: Duration = Duration::from_secs(15);

/// Runs the commands of a section, after the replacement of a text.
fn type_section(cluster: &Cluster, heading: &str, replace: (&str, &str)) -> Result<()> {
    let (_, section) = DOCUMENT
        .split_once(&format!("\n## {heading}\n"))
        .with_context(|| format!("docs/guides/database-clusters.md has no section {heading}"))?;
    let block = section.split("```").nth(1).context("no commands")?;
    let commands = block.trim_start_matches("console");
    let commands = commands.replace("\n$ ", "\n").replace(replace.0, replace.1);
    let script = format!(
        "swarmlet() {{ {} \"$@\"; }}\n{commands}",
        swarmlet_binary()?.display()
    );
    let run = cluster.hosts[0].run_within(SECTION_LIMIT, "sh", &["-ec", &script])?;
    run.success().map(drop)
}

/// Gives the image with all programs the names that the document uses.
fn provide_images(cluster: &Cluster) -> Result<()> {
    for host in cluster.hosts.iter() {
        for name in ["postgres", "rabbitmq", "redis"] {
            host.docker(&["tag", "programs", name])?.success()?;
        }
    }
    Ok(())
}

/// The third host is lost, while clients of the others use the web service and Redis Cluster.
fn a_host_is_lost(cluster: &Cluster) -> Result<()> {
    let lost = &cluster.hosts[2];
    let visitors = web::visitors(cluster)?;
    thread::scope(|scope| {
        let writer = scope.spawn(|| redis::write_until_stopped(cluster));
        redis::wait_for_writes(cluster)?;
        cluster.hosts.disconnect(lost)?;
        let moved = wait_until(LATER, "web on the other hosts", || {
            let tasks = cluster.tasks(&cluster.hosts[0], "web")?;
            let running = tasks.iter().filter(|task| task.is("Running"));
            let elsewhere = running.filter(|task| task.node != lost.name()).count();
            ensure!(elsewhere == web::REPLICAS, "{tasks:?}");
            Ok(Some(()))
        });
        let written = redis::stop_writing(cluster);
        let pause = writer.join().map_err(|_| anyhow!("the writer panicked"))?;
        moved.and(written)?;
        let pause = pause?;
        within(
            "writes to Redis Cluster after a lost host",
            pause,
            TAKEOVER_LIMIT,
        );
        Ok::<_, anyhow::Error>(())
    })?;
    web::check("a lost host", &visitors.stop()?, web::CLIENTS)
}

#[test]
fn applications_work_across_hosts() {
    let cluster = Cluster::with_programs().unwrap();
    provide_images(&cluster).unwrap();
    cluster.make_swarm(3).unwrap();
    let parts = [
        postgresql::is_replicated,
        rabbitmq::passes_messages_between_hosts,
        redis::forms_a_cluster,
    ];
    // Each of them mostly waits for its servers.
    thread::scope(|scope| {
        let cluster = &cluster;
        let started = parts.map(|part| scope.spawn(move || part(cluster)));
        for part in started {
            part.join().unwrap().unwrap();
        }
    });
    web::answers_during_changes(&cluster).unwrap();
    a_host_is_lost(&cluster).unwrap();
}
