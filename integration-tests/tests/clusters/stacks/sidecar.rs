//! An application with nginx as its sidecar: `network_mode: service:app`.

use std::path::Path;

use anyhow::{Context, Result, ensure};
use swarmlet_integration_tests::{Load, wait_until};

use super::application::Application;
use super::{ANSWER_LIMIT, RATE, copy};
use crate::cluster::{Cluster, LATER};

#[test]
fn an_application_with_a_sidecar_is_updated_without_a_failed_request() -> Result<()> {
    let cluster = Cluster::with_programs()?;
    cluster.make_swarm(3)?;
    let files = cluster.hosts[0].namespace().directory().join("pair");
    let source = Path::new(env!("CARGO_MANIFEST_DIR")).join("applications/pair");
    copy(&source, &files)?;
    let pair = Application::new("pair", 8080, files, &cluster);
    pair.deploy()?;
    pair.says("release 1")?;
    each_container_has_its_name(&cluster)?;
    updates_lose_no_request(&pair)?;
    for killed in ["pair_proxy", "pair_app"] {
        a_kill_replaces_the_task(&pair, killed).with_context(|| format!("a kill of {killed}"))?;
    }
    a_restart_of_the_engine_leaves_no_dead_network(&pair)?;
    cluster.swarmlet(&["stack", "rm", "pair"])?;
    wait_until(LATER, "the removal of all containers", || {
        for name in ["pair_app", "pair_proxy"] {
            let left = containers(&cluster, name, &["--all"])?;
            ensure!(left.is_empty(), "{name}: {left:?}");
        }
        Ok(Some(()))
    })
}

/// The containers with this name, each with the number of its host.
fn containers(cluster: &Cluster, name: &str, flags: &[&str]) -> Result<Vec<(usize, String)>> {
    let filter = format!("label=swarmlet.service.name={name}");
    let words = [&["ps", "--quiet", "--filter", &filter][..], flags].concat();
    let mut found = Vec::new();
    for (number, host) in cluster.hosts.iter().enumerate() {
        let ids = host.docker(&words)?.success()?;
        found.extend(ids.lines().map(|id| (number, id.to_owned())));
    }
    Ok(found)
}

fn each_container_has_its_name(cluster: &Cluster) -> Result<()> {
    for (name, expected) in [("pair_app", "release 1"), ("pair_proxy.2", "a note")] {
        let page = cluster.swarmlet(&["exec", name, "busybox", "cat", "/srv/index.html"])?;
        ensure!(page.trim() == expected, "{name} has {page:?}");
    }
    wait_until(LATER, "another service for the sidecar", || {
        let get = "exec pair_proxy busybox wget -q -O - peer:8000";
        let page = cluster.swarmlet(&Vec::from_iter(get.split(' ')))?;
        ensure!(page.trim() == "a note", "{page:?}");
        Ok(Some(()))
    })?;
    // Python announces itself on stdout, and nginx on stderr.
    let (python, nginx) = ("Serving HTTP", "start worker process");
    for (name, own, other) in [("pair_app", python, nginx), ("pair_proxy", nginx, python)] {
        let log = cluster.swarmlet(&["service", "logs", "--format", "json", name])?;
        let is_named = log.contains(&format!("\"Name\":\"{name}.1\""));
        ensure!(
            is_named && log.contains(own) && !log.contains(other),
            "{log}"
        );
    }
    Ok(())
}

/// Changes the application, then only its sidecar, and then drains a node.
fn updates_lose_no_request(pair: &Application<'_>) -> Result<()> {
    let cluster = pair.cluster;
    let load = Load {
        targets: cluster.targets(pair.port),
        requests: None,
        rate: Some(RATE),
        timeout: ANSWER_LIMIT,
        concurrency: 4,
        ..Load::new(cluster.targets(pair.port)[0], 0)
    };
    let load = load.start(cluster.hosts.client())?;
    let changed = change_and_drain(pair);
    let report = load.stop()?;
    changed?;
    let is_clean = report.failed() == 0 && report.answered() > 0;
    ensure!(is_clean, "{}", report.to_json());
    eprintln!(
        "{} requests during two updates and a drain",
        report.answered()
    );
    pair.says("release 2")
}

fn change_and_drain(pair: &Application<'_>) -> Result<()> {
    let cluster = pair.cluster;
    pair.set("RELEASE", "2");
    pair.deploy()?;
    pair.edit("compose.yaml", "first proxy", "second proxy")?;
    pair.deploy()?;
    let get = "exec pair_app busybox wget -q -O - 127.0.0.1/proxy";
    let page = cluster.swarmlet(&Vec::from_iter(get.split(' ')))?;
    ensure!(page.trim() == "second proxy", "{page:?}");
    let before = both_run(cluster)?;
    pair.deploy()?;
    let after = both_run(cluster)?;
    ensure!(before == after, "an unchanged file has replaced tasks");
    let task = cluster.wait_for_task("pair_app", "Running", "")?;
    cluster.swarmlet(&["node", "update", "--availability", "drain", &task.node])?;
    wait_until(LATER, "the end of the drained task", || {
        let tasks = cluster.tasks(&cluster.hosts[0], "pair_app")?;
        let mut running = tasks.iter().filter(|one| one.is("Running"));
        ensure!(running.all(|one| one.node != task.node), "{tasks:?}");
        Ok(Some(()))
    })?;
    both_run(cluster).map(drop)
}

/// Waits for two running tasks with both containers, and for nothing else to run. Returns the containers.
fn both_run(cluster: &Cluster) -> Result<Vec<(usize, String)>> {
    wait_until(LATER, "two tasks of two containers", || {
        let tasks = cluster.tasks(&cluster.hosts[0], "pair_app")?;
        let running = tasks.iter().filter(|one| one.is("Running")).count();
        let apps = containers(cluster, "pair_app", &[])?;
        let proxies = containers(cluster, "pair_proxy", &[])?;
        let hosts = |all: &[(usize, String)]| Vec::from_iter(all.iter().map(|(host, _)| *host));
        ensure!(
            running == 2 && apps.len() == 2 && hosts(&apps) == hosts(&proxies),
            "{tasks:?} {apps:?} {proxies:?}"
        );
        Ok(Some([apps, proxies].concat()))
    })
}

fn a_kill_replaces_the_task(pair: &Application<'_>, killed: &str) -> Result<()> {
    let cluster = pair.cluster;
    let before = both_run(cluster)?;
    let (host, id) = containers(cluster, killed, &[])?.remove(0);
    cluster.hosts[host].docker(&["kill", &id])?.success()?;
    let error = format!("{killed}: non-zero exit (137)");
    cluster.wait_for_task("pair_app", "Failed", &error)?;
    let after = both_run(cluster)?;
    let kept = after.iter().filter(|one| before.contains(one)).count();
    ensure!(kept == 2, "{before:?} became {after:?}");
    pair.says("release 2")
}

fn a_restart_of_the_engine_leaves_no_dead_network(pair: &Application<'_>) -> Result<()> {
    let cluster = pair.cluster;
    let (host, old) = containers(cluster, "pair_proxy", &[])?.remove(0);
    cluster.hosts[host].stop_engine()?;
    cluster.hosts[host].restart_engine()?;
    let after = both_run(cluster)?;
    ensure!(after.iter().all(|(_, id)| *id != old), "{after:?}");
    for slot in ["pair_proxy.1", "pair_proxy.2"] {
        wait_until(LATER, "the application behind each proxy", || {
            let get = format!("exec {slot} busybox wget -q -O - 127.0.0.1");
            let page = cluster.swarmlet(&Vec::from_iter(get.split(' ')))?;
            Ok((page.trim() == "release 2").then_some(()))
        })?;
    }
    Ok(())
}
