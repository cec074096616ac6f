//! Creates, checks, reboots and removes the cluster.

use anyhow::{Result, ensure};
use swarmlet_integration_tests::machines::{Laptop, Machine, eventually};

use crate::{release::Release, shop};

pub(crate) fn starts_with_the_previous_release(laptop: &Laptop) -> Result<()> {
    start(laptop, &Release::previous(laptop)?)
}

pub(crate) fn start(laptop: &Laptop, release: &Release<'_>) -> Result<()> {
    let [installed, packaged] = laptop.machines();
    release.install_package(packaged)?;
    // By hand, because `up` has no flag for the delay: a busy emulator is silent for longer than a lost host.
    installed.copy(&laptop.directory().join("swarmlet"), "/var/tmp/swarmlet")?;
    installed.done(&format!(
        "chmod +x /var/tmp/swarmlet; /var/tmp/swarmlet install
         swarmlet init --advertise-addr {} --node-replace-delay 20m",
        installed.address()
    ))?;
    up(laptop, release, "")
}

/// machine1 has no swarmlet, and machine2 has the package without a node.
pub(crate) fn starts_with_this_release(laptop: &Laptop) -> Result<()> {
    up(laptop, &Release::current(laptop)?, "")?;
    has_no_problem(laptop)
}

/// Runs `swarmlet up`, and checks that systemd then runs the release on both machines.
pub(crate) fn up(laptop: &Laptop, release: &Release<'_>, flags: &str) -> Result<()> {
    let line = format!("swarmlet up {flags} machine1 machine2 2>&1");
    eprintln!("{}", laptop.done(&line)?);
    let programs = ["/usr/local/bin/swarmlet", "/usr/bin/swarmlet"];
    for (machine, program) in laptop.machines().into_iter().zip(programs) {
        runs(machine, release, program)?;
    }
    nodes_are_ready(laptop)
}

/// Checks the daemon's process against the release's program and unit.
fn runs(machine: Machine<'_>, release: &Release<'_>, program: &str) -> Result<()> {
    let unit = release.packaged("swarmlet.service")?;
    let unit = unit.replace(
        "ExecStart=/usr/bin/swarmlet",
        &format!("ExecStart={program}"),
    );
    let loaded = machine.done("systemctl cat swarmlet")?;
    ensure!(loaded.ends_with(unit.trim_end()), "another unit: {loaded}");

    let process = machine.done(
        "process=/proc/$(systemctl show --value --property MainPID swarmlet)
         readlink $process/exe; $process/exe --version
         systemctl show --value --property NeedDaemonReload swarmlet
         sed -n 's/^CapBnd:.//p' $process/status",
    )?;
    let [file, version, needs_reload, mask] = process.lines().collect::<Vec<_>>()[..] else {
        anyhow::bail!("expected four lines: {process}");
    };
    ensure!(
        file == program && version.contains(release.version) && needs_reload == "no",
        "{process}"
    );
    // A daemon that was started before the unit changed still has the old capabilities.
    let granted = unit
        .lines()
        .filter_map(|line| line.strip_prefix("CapabilityBoundingSet="));
    let granted = granted.flat_map(str::split_whitespace).count();
    let held = u64::from_str_radix(mask, 16)?.count_ones() as usize;
    ensure!(
        held == granted,
        "the unit grants {granted} capabilities, but the daemon has {mask}"
    );
    Ok(())
}

pub(crate) fn nodes_are_ready(laptop: &Laptop) -> Result<()> {
    eventually("two ready nodes", || {
        let nodes = laptop.done("swarmlet node ls")?;
        ensure!(nodes.matches(" Ready ").count() == 2, "{nodes}");
        Ok(())
    })
}

/// `doctor` finds no problem, neither from the laptop nor on a machine.
pub(crate) fn has_no_problem(laptop: &Laptop) -> Result<()> {
    // Checks with short limits fail while an emulated processor is busy, and recover afterwards.
    let found = eventually("a cluster without problems", || {
        laptop.done("swarmlet doctor")
    })?;
    eprintln!("{found}");
    for machine in laptop.machines() {
        ensure!(
            found.contains(&machine.name()),
            "{} was not checked",
            machine.name()
        );
        eventually("a host without problems", || {
            machine.done("swarmlet doctor")
        })?;
    }
    Ok(())
}

/// After a reboot of the worker and then of the only manager, the stack returns without any command.
pub(crate) fn survives_reboots(laptop: &Laptop) -> Result<()> {
    for machine in laptop.machines().into_iter().rev() {
        machine.reboot()?;
        nodes_are_ready(laptop)?;
        shop::wait_for_answers(laptop)?;
        // A balancer that could not get a unit runs inside the daemon's.
        machine.done(
            "grep '/swarmlet-lb-[0-9]*.service$' /proc/$(cat /var/lib/swarmlet/lb.pid)/cgroup",
        )?;
    }
    has_no_problem(laptop)
}

/// `down` removes all that `up` has installed. The package stays.
pub(crate) fn is_removed(laptop: &Laptop) -> Result<()> {
    eprintln!("{}", laptop.done("swarmlet down --yes 2>&1")?);
    let [installed, packaged] = laptop.machines();
    nothing_remains(installed)?;
    let containers =
        packaged.done("test ! -e /var/lib/swarmlet/node.json; docker ps --all --quiet")?;
    ensure!(containers.is_empty(), "containers remain: {containers}");
    Ok(())
}

pub(crate) fn leaves_nothing_behind(laptop: &Laptop) -> Result<()> {
    is_removed(laptop)?;
    let packaged = laptop.machines()[1];
    packaged.done("DEBIAN_FRONTEND=noninteractive apt-get purge --yes --quiet swarmlet")?;
    nothing_remains(packaged)
}

/// Volumes stay in the engine, and each keeps its stamp.
fn nothing_remains(machine: Machine<'_>) -> Result<()> {
    let remains = machine.done(
        "find /etc /usr/bin /usr/local /usr/lib/systemd /var/lib /run /dev/shm /sys/fs/bpf -xdev -name '*swarmlet*' ! -name swarmlet-stamp
         systemctl list-units --all --plain --no-legend 'swarmlet*'
         pgrep --list-full --exact swarmlet || true
         docker ps --all --format 'container {{.Names}}'
         docker network ls --filter type=custom --format 'network {{.Name}}'
         { iptables-save; ip rule; } | grep -i swarmlet || true",
    )?;
    ensure!(
        remains.is_empty(),
        "{} still has:\n{remains}",
        machine.name()
    );
    Ok(())
}
