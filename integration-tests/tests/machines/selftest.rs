//! `swarmlet selftest` with jumbo frames, through WireGuard, and with a manager on arm64.

use std::{thread, time::Duration};

use anyhow::{Context, Result, ensure};
use swarmlet_integration_tests::machines::{Laptop, Machine, arm64_program, eventually};

use crate::{cluster, release::Release, system};

/// Longer than a node waits before it considers another address.
const TUNNEL_DELAY: Duration = Duration::from_secs(130);

/// EC2 instances have an MTU of 9001, while the laptop and Docker's bridges keep 1500.
pub(crate) fn passes_with_jumbo_frames(laptop: &Laptop) -> Result<()> {
    let [first, second] = laptop.machines();
    set_mtu(laptop, 9001)?;
    first.done(&format!(
        "ping -c 1 -W 60 -M do -s 8973 {}",
        second.address()
    ))?;
    passes(laptop, &["--kernel-path"])?;
    set_mtu(laptop, 1500)
}

fn set_mtu(laptop: &Laptop, mtu: u16) -> Result<()> {
    let line = format!("ip link set eth0 mtu {mtu}");
    let mut machines = laptop.machines().into_iter();
    machines.try_for_each(|machine| machine.done(&line).map(drop))
}

/// The machines have no cluster. Their tunnel does not start at boot, and only its packets pass between them.
pub(crate) fn passes_through_a_late_tunnel(laptop: &Laptop) -> Result<()> {
    let machines = laptop.machines();
    for machine in machines {
        machine.done("umask 077; wg genkey >/etc/wireguard/key")?;
    }
    for (machine, peer) in machines.into_iter().zip(machines.into_iter().rev()) {
        configure_tunnel(machine, peer)?;
        machine.done("wg-quick up wg0")?;
    }
    cluster::up(laptop, &Release::current(laptop)?, "--advertise-addr wg0")?;

    thread::scope(|scope| {
        let reboots = machines.map(|machine| scope.spawn(move || machine.reboot()));
        let mut results = reboots.into_iter().map(|reboot| reboot.join());
        results.try_for_each(|result| result.ok().context("the thread panicked")?)
    })?;
    machines.into_iter().try_for_each(waits_for_tunnel)?;
    thread::sleep(TUNNEL_DELAY);
    for machine in machines {
        waits_for_tunnel(machine)?;
        machine.done("wg-quick up wg0")?;
    }

    cluster::nodes_are_ready(laptop)?;
    for machine in machines {
        let node = laptop.done(&format!("swarmlet node inspect {}", machine.name()))?;
        ensure!(node.contains(&tunnel_address(machine)), "{node}");
    }
    cluster::has_no_problem(laptop)?;
    // The kernel path does not support interfaces without Ethernet framing.
    passes(laptop, &[])
}

fn tunnel_address(machine: Machine<'_>) -> String {
    format!("10.77.0.{}", machine.address().octets()[3])
}

fn configure_tunnel(machine: Machine<'_>, peer: Machine<'_>) -> Result<()> {
    let key = peer.done("wg pubkey </etc/wireguard/key")?;
    let (own, other) = (tunnel_address(machine), tunnel_address(peer));
    let endpoint = peer.address();
    machine.done(&format!(
        "umask 077; cat >/etc/wireguard/wg0.conf <<END
[Interface]
Address = {own}/24
ListenPort = 51820
PrivateKey = $(cat /etc/wireguard/key)
PreUp = iptables -I INPUT -s {endpoint} -j DROP; iptables -I INPUT -p udp --dport 51820 -j ACCEPT
[Peer]
PublicKey = {key}
Endpoint = {endpoint}:51820
AllowedIPs = {other}/32
END"
    ))?;
    Ok(())
}

fn waits_for_tunnel(machine: Machine<'_>) -> Result<()> {
    let expected = format!("waits for its address {} on wg0", tunnel_address(machine));
    eventually("a node that waits for its address", || {
        let said = machine.run("swarmlet node ls")?.stderr;
        ensure!(said.contains(&expected), "{said}");
        Ok(())
    })
}

/// The laptop and the worker are amd64, so each host must get its own program and make its own image.
pub(crate) fn passes_with_an_arm64_manager(laptop: &Laptop) -> Result<()> {
    let program = arm64_program().context("no program for arm64")?;
    let processors = laptop.machines().map(|machine| machine.done("uname -m"));
    let processors = processors.into_iter().collect::<Result<Vec<_>>>()?;
    ensure!(processors == ["aarch64", "x86_64"], "{processors:?}");
    let release = Release::current(laptop)?;
    release.install_package(laptop.machines()[1])?;
    laptop
        .machines()
        .into_iter()
        .try_for_each(system::mark_journal)?;
    cluster::up(
        laptop,
        &release,
        &format!("--binary '{}'", program.display()),
    )?;
    cluster::has_no_problem(laptop)?;
    passes(laptop, &["--kernel-path"])
}

/// Every check passes, except that the machines have no name server, and are too slow for some bursts of datagrams.
fn passes(laptop: &Laptop, flags: &[&str]) -> Result<()> {
    let table = laptop.done(&format!(
        "swarmlet selftest --timeout 10m {}",
        flags.join(" ")
    ))?;
    eprintln!("{table}");
    for row in table.lines() {
        if let ["skipped" | "warning", check, ..] = row.split_whitespace().collect::<Vec<_>>()[..] {
            let is_overflow = row.ends_with("% of the datagrams are lost");
            ensure!(check == "outside-names" || is_overflow, "{row}");
        }
    }
    laptop.machines().into_iter().try_for_each(image_is_removed)
}

/// A node does this shortly after the test, but not after it has left the cluster.
fn image_is_removed(machine: Machine<'_>) -> Result<()> {
    eventually("the removal of the test's image", || {
        let images = machine.done("docker image ls --format '{{.Repository}}'")?;
        ensure!(!images.contains("selftest"), "{images}");
        Ok(())
    })
}
