//! Debian's ufw on the first host and firewalld on the second, with the commands of docs/reference/nodes.md.

use std::path::Path;

use anyhow::{Result, ensure};
use swarmlet_integration_tests::{Host, wait_until};

use super::{
    a_service_is_reached_by_name, members, networks_are_separate, nothing_is_left_in_the_kernel,
    peer, start_peers, the_source_is_the_client, under_load,
};
use crate::{
    cluster::{Cluster, LATER},
    package::machine::Machine,
};

/// The node's health page listens here. The firewalls do not allow this port.
const CLOSED_PORT: u16 = 2378;

#[test]
fn containers_reach_each_other_behind_ufw_and_firewalld() {
    let cluster = Cluster::of(2).unwrap();
    let ufw = install(&cluster.hosts[0], "ufw").unwrap();
    let firewalld = install(&cluster.hosts[1], "firewalld").unwrap();
    boot_with_firewalld(&cluster.hosts[1], &firewalld).unwrap();
    start_peers(&cluster).unwrap();
    a_service_is_reached_by_name(&cluster).unwrap();
    cluster.serve(2).unwrap();

    under_load(&cluster, "ufw enabled and reloaded", || {
        let line = "ufw allow 80,2374,2377,20000:29999/tcp; ufw --force enable; ufw reload";
        ufw.done(line).map(drop)
    })
    .unwrap();
    // Without load, because firewalld drops all new connections meanwhile.
    firewalld.done("firewall-cmd --reload").unwrap();

    only_allowed_ports_are_open(&cluster).unwrap();
    crate::exposure::task_ports_are_closed(&cluster, "after reloads of the firewalls").unwrap();
    the_source_is_the_client(&cluster).unwrap();
    tasks_reach_each_other(&cluster).unwrap();
    networks_are_separate(&cluster, "proxy").unwrap();
    nothing_is_left_in_the_kernel(&cluster).unwrap();
}

/// Installs a package that `install-prerequisites` has downloaded, and starts nothing.
fn install<'a>(host: &'a Host, package: &str) -> Result<Machine<'a>> {
    let machine = Machine::make(host)?;
    let downloaded = Path::new("/var/cache/swarmlet-tests").join(package);
    machine.copy(&downloaded, "/tmp/packages")?;
    machine.done(
        "printf '#!/bin/sh\\nexit 101\\n' >/usr/sbin/policy-rc.d
         chmod 755 /usr/sbin/policy-rc.d
         dpkg --install --no-triggers /tmp/packages/*.deb",
    )?;
    Ok(machine)
}

/// At a boot, firewalld starts before the engine, which finds it on the system bus.
fn boot_with_firewalld(host: &Host, machine: &Machine) -> Result<()> {
    host.stop_engine()?;
    machine.share("/run/dbus")?;
    machine.done(
        "firewall-offline-cmd --add-port=80/tcp --add-port=2374/tcp --add-port=2377/tcp --add-port=20000-29999/tcp
         dbus-daemon --system --fork --nopidfile",
    )?;
    machine.spawn("firewalld", &["/usr/sbin/firewalld", "--nofork", "--nopid"])?;
    wait_until(LATER, "a running firewalld", || {
        machine.done("firewall-cmd --state").map(Some)
    })?;
    host.restart_engine()
}

/// Shows that the firewalls are in force, and that published ports pass them.
fn only_allowed_ports_are_open(cluster: &Cluster) -> Result<()> {
    for host in cluster.hosts.iter() {
        let report = cluster.ask(host, 80, 4)?;
        let is_balanced = report.failed() == 0 && report.answers.len() == 2;
        ensure!(is_balanced, "{}", report.to_json());
        let page = format!("http://{}:{CLOSED_PORT}/healthz", host.address());
        let curl = [
            "--silent",
            "--noproxy",
            "*",
            "--connect-timeout",
            "1",
            &page,
        ];
        host.run("curl", &curl)?.success()?;
        let from_outside = cluster.hosts.client().run("curl", &curl)?;
        ensure!(from_outside.code != Some(0), "{from_outside:?}");
    }
    Ok(())
}

/// The other checks open connections only from the first host to the second.
fn tasks_reach_each_other(cluster: &Cluster) -> Result<()> {
    let (_, servers) = members(cluster, "default", "web")?;
    ensure!(servers.len() == 2, "{servers:?}");
    for host in cluster.hosts.iter() {
        for server in &servers {
            peer(host, "web", &["ask", &format!("{}:80", server.address)])?.success()?;
        }
    }
    Ok(())
}
