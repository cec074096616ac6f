//! A service that is published only with `tls=`. The cluster begins with version 0.4.0, whose tasks can be reached
//! without TLS: this shows that the checks can fail.

use std::fs;

use anyhow::{Result, ensure};
use swarmlet_integration_tests::{Host, Image, released_program, swarmlet_binary, wait_until};

use super::{FILE, NAME, start_authority};
use crate::cluster::{Cluster, LATER, SOON};
use crate::upgrade::{FORMAT_5, run, switch};

const SCRIPT: &str = concat!(
    env!("CARGO_MANIFEST_DIR"),
    "/tests/clusters/https/observe.py"
);
const MARK: &str = "not-for-the-network";

#[test]
fn a_new_task_is_reached_only_with_tls_and_its_certificate_comes_by_http() -> Result<()> {
    let (old, new) = (released_program(FORMAT_5)?, swarmlet_binary()?);
    let cluster = Cluster::with_image(&Image::servers()?)?;
    let (first, address) = (&cluster.hosts[0], cluster.hosts[0].address());
    run(first, &old, &format!("init --advertise-addr {address}"))?;
    let token = run(first, &old, "join-token --quiet worker")?;
    for host in cluster.hosts.iter().skip(1) {
        run(host, &old, &format!("join --token {token} {address}:2377"))?;
    }
    cluster.all_ready()?;
    let directory = first.namespace().directory().join("https");
    fs::create_dir_all(&directory)?;
    let authority = start_authority(&cluster, &directory)?;
    run(first, &old, &authority.choice().join(" "))?;
    let file = directory.join("compose.yaml");
    fs::write(&file, FILE.replace(r#", "8080:8080""#, ""))?;
    let deploy = format!("stack deploy -c {} shop", file.display());
    run(first, &old, &deploy)?;

    let before = cluster.started()?;
    cluster
        .hosts
        .iter()
        .try_for_each(|host| switch(&cluster, host, &new))?;
    run(first, &new, &deploy)?;
    ensure!(cluster.started()? == before, "a task was replaced");
    let (open, found) = (plain_ports(&cluster)?, first.swarmlet(&["doctor"])?.stdout);
    ensure!(
        open.len() == 2 && open.iter().all(|port| found.contains(port)),
        "{open:?}: {found}"
    );
    ensure!(is_readable_between_hosts(&cluster, &authority.root)?);

    run(first, &new, "service update --force shop_web")?;
    wait_until(SOON, "closed task ports", || {
        Ok(plain_ports(&cluster)?.is_empty().then_some(()))
    })?;
    ensure!(!is_readable_between_hosts(&cluster, &authority.root)?);
    let found = first.swarmlet(&["doctor"])?.stdout;
    ensure!(!found.contains("bypass"), "{found}");

    a_guarded_name_is_validated_on_port_80(&cluster, &authority.root)?;
    a_node_that_reaches_no_relay_is_unhealthy(&cluster)
}

fn a_guarded_name_is_validated_on_port_80(cluster: &Cluster, root: &str) -> Result<()> {
    cluster.hosts[2].close_from(cluster.hosts[0].address(), "443")?;
    let port = "443:8080,tls=cdn.example.com,allow=192.0.2.0/24";
    cluster.swarmlet(&[
        "service",
        "create",
        "-d",
        "--name",
        "cdn",
        "--replicas",
        "0",
        "-p",
        port,
        "servers",
    ])?;
    let words = format!(
        "-sS --cacert {root} --connect-to ::{}: https://cdn.example.com",
        cluster.hosts[1].address()
    );
    let page = wait_until(LATER * 2, "a certificate", || {
        cluster
            .hosts
            .client()
            .run("curl", &Vec::from_iter(words.split(' ')))?
            .success()
            .map(Some)
    })?;
    ensure!(page.starts_with("403"), "{page}");
    Ok(())
}

fn a_node_that_reaches_no_relay_is_unhealthy(cluster: &Cluster) -> Result<()> {
    let (cut_off, others) = (&cluster.hosts[2], [&cluster.hosts[0], &cluster.hosts[1]]);
    others
        .iter()
        .try_for_each(|host| host.close_from(cut_off.address(), "2374"))?;
    let health = |host: &Host| {
        host.run("curl", &["-sS", "http://127.0.0.1:2378/healthz"])?
            .success()
    };
    wait_until(LATER, "a failing health page", || {
        Ok(health(cut_off)?
            .starts_with("port 443: tasks of service shop_web")
            .then_some(()))
    })?;
    for host in others {
        ensure!(health(host)?.starts_with("ok"));
    }
    let found = cut_off.swarmlet(&["doctor"])?.stdout;
    ensure!(found.contains("2374"), "{found}");
    Ok(())
}

/// The addresses at which the application answers in plain HTTP, among all ports of all hosts. A node asks, because no other
/// client reaches task ports.
fn plain_ports(cluster: &Cluster) -> Result<Vec<String>> {
    let mut open = Vec::new();
    for host in cluster.hosts.iter() {
        let words = [SCRIPT, "ports", &host.address().to_string(), NAME];
        open.extend(
            cluster.hosts[0]
                .run("python3", &words)?
                .success()?
                .lines()
                .map(str::to_owned),
        );
    }
    Ok(open)
}

/// Sends requests to each host, and captures on its uplink meanwhile.
fn is_readable_between_hosts(cluster: &Cluster, root: &str) -> Result<bool> {
    let mut is_readable = false;
    for host in cluster.hosts.iter() {
        let words = format!(
            "{SCRIPT} capture {0} {MARK} curl -sS --fail --fail-early --cacert {root} --connect-to ::{0}: https://{NAME}/{MARK}/[1-4]",
            host.address()
        );
        let found = wait_until(LATER, "the pages", || {
            host.run("python3", &Vec::from_iter(words.split(' ')))?
                .success()
                .map(Some)
        })?;
        is_readable |= found.trim() != "0";
    }
    Ok(is_readable)
}
