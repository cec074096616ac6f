//! An application of three services, from a Compose file.

use std::{fs, time::Duration, time::Instant};

use anyhow::{Context, Result, ensure};
use swarmlet_integration_tests::{measured::within, wait_until};

use super::{container, peer};
use crate::cluster::{Cluster, LATER, SOON};

/// `migrate` runs once `db` is healthy, and must have completed before `web` starts.
const FILE: &str = r#"
services:
  web:
    image: whoami
    ports: ["8081:80", "127.0.0.1:8082:80"]
    deploy: {replicas: 2}
    depends_on: {migrate: {condition: service_completed_successfully}}
  migrate:
    image: peer
    command: ["ask", "db:5432"]
    restart: "no"
    depends_on: {db: {condition: service_healthy}}
  db:
    image: peer
    command: ["hesitate", "5432"]
    volumes: ["./site:/site", "./data:/data"]
    healthcheck: {test: ["CMD", "/network-peer", "ask", "127.0.0.1:5432"], interval: 300ms, start_period: 1m}
"#;

/// Deploys, changes and removes the application.
pub(crate) fn goes_from_deployment_to_removal(cluster: &Cluster) -> Result<()> {
    let directory = cluster.hosts[0].namespace().directory().join("shop");
    fs::create_dir_all(directory.join("site/pages"))?;
    fs::write(directory.join("site/pages/index.html"), "hello")?;
    fs::create_dir_all(directory.join("site/.git"))?;
    fs::write(directory.join("site/.git/config"), "private")?;
    let file = directory.join("compose.yaml");
    fs::write(&file, FILE)?;
    let file = file.display().to_string();
    let deploy = ["stack", "deploy", "--detach", "-c", &file, "shop"];
    let said = cluster.swarmlet(&deploy)?;
    for part in ["Network  shop_default", "Service  shop_web"] {
        ensure!(said.contains(&format!("{part}  created")), "{said}");
    }
    starts_in_order(cluster)?;
    cluster.is_open_on_loopback_only(8082)?;
    has_the_files_beside_it(cluster)?;
    within_a_second(&deploy, cluster)?;

    for (replicas, code) in [("replicas: 2", 0), ("replicas: x", 255), ("replicas: 3", 1)] {
        fs::write(&file, FILE.replace("replicas: 2", replicas))?;
        let plan =
            cluster.hosts[0].swarmlet(&["stack", "deploy", "--dry-run", "-c", &file, "shop"])?;
        ensure!(plan.code == Some(code), "{replicas}: {plan:?}");
    }
    let said = cluster.swarmlet(&["stack", "deploy", "-c", &file, "shop"])?;
    ensure!(said.contains("Service  shop_web  updated"), "{said}");
    ensure!(said.contains("Service  shop_db  unchanged"), "{said}");

    cluster.swarmlet(&["stack", "rm", "shop"])?;
    for kind in ["service", "network", "stack"] {
        let left = cluster.swarmlet(&[kind, "ls"])?;
        ensure!(!left.contains("shop"), "{left}");
    }
    Ok(())
}

fn starts_in_order(cluster: &Cluster) -> Result<()> {
    let waits_for = |service: &str, reason: &str| {
        let tasks = cluster.tasks(&cluster.hosts[0], service)?;
        ensure!(
            tasks
                .iter()
                .all(|task| task.is("Pending") && task.error.contains(reason)),
            "{tasks:?}"
        );
        Ok(Some(()))
    };
    wait_until(SOON, "migrate waits for db", || {
        waits_for("shop_migrate", "service shop_db must be healthy first")
    })?;
    waits_for("shop_web", "service shop_migrate must complete first")?;
    let listens = |host| peer(host, "shop_db", &["listen"])?.success();
    wait_until(SOON, "a database", || {
        Ok(cluster.hosts.iter().find_map(|host| listens(host).ok()))
    })?;
    wait_until(LATER, "a web service behind every host", || {
        for host in cluster.hosts.iter() {
            let report = cluster.ask(host, 8081, 4)?;
            ensure!(report.answered() > 0, "{}", report.to_json());
        }
        Ok(Some(()))
    })
}

/// A directory beside the Compose file is in the container. One that does not exist is a volume.
fn has_the_files_beside_it(cluster: &Cluster) -> Result<()> {
    let mut hosts = cluster.hosts.iter();
    let found = hosts.find_map(|host| Some((host, container(host, "shop_db").ok()?)));
    let (host, id) = found.context("no container of shop_db")?;
    let pid = host.docker(&["inspect", "--format", "{{.State.Pid}}", &id])?;
    let root = format!("/proc/{}/root", pid.success()?.trim());
    let page = fs::read_to_string(format!("{root}/site/pages/index.html"))?;
    ensure!(page == "hello", "{page}");
    ensure!(!fs::exists(format!("{root}/site/.git"))?);
    fs::write(format!("{root}/data/new"), "")?;
    Ok(())
}

fn within_a_second(deploy: &[&str], cluster: &Cluster) -> Result<()> {
    let moment = Instant::now();
    let said = cluster.swarmlet(deploy)?;
    within(
        "a deploy that changes nothing",
        moment.elapsed(),
        Duration::from_secs(1),
    );
    ensure!(said.matches("unchanged").count() == 3, "{said}");
    Ok(())
}
