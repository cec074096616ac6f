//! Hosts whose firewall has lost Docker's rules, and engines with other settings than the default.

use std::{fs, thread, time::Duration};

use anyhow::{Result, ensure};
use swarmlet_integration_tests::{Host, Image, Signal, wait_until};

use crate::cluster::{Cluster, LATER, script};

const LOST_RULES: &str = "has lost Docker's firewall rules";

/// A node looks at its firewall every 10 s, and reports a failure after 3 s.
const UNTIL_ALARM: Duration = Duration::from_secs(18);

fn wait_for_problem(host: &Host, is_expected: bool) -> Result<()> {
    wait_until(LATER, "a change of the firewall's problem", || {
        let doctor = host.swarmlet(&["doctor"])?;
        let has_advice = doctor.stdout.contains("systemctl restart docker");
        ensure!(
            doctor.stdout.contains(LOST_RULES) == is_expected,
            "{doctor:?}"
        );
        ensure!(
            !is_expected || (has_advice && doctor.code == Some(1)),
            "{doctor:?}"
        );
        Ok(Some(()))
    })
}

fn restart_engine(host: &Host) -> Result<()> {
    host.stop_engine()?;
    host.restart_engine()
}

#[test]
fn lost_firewall_rules_are_a_problem_and_an_update_keeps_the_working_task() -> Result<()> {
    let cluster = Cluster::of(1)?;
    let host = &cluster.hosts[0];
    cluster.make_swarm(1)?;
    let flags = "--name=ng --update-monitor=1s --restart-delay=1s --publish=80:80 --mount=source=files,target=/files whoami";
    cluster.create(&Vec::from_iter(flags.split(' ')))?;
    for (flush, stops_starts) in [
        ("nft flush ruleset", true),
        ("iptables -F; iptables -X", true),
        ("iptables -t nat -F; iptables -t nat -X", true),
        ("iptables -t nat -F", false),
    ] {
        cluster.all_answer(80)?;
        let before = cluster.started()?;
        script(host, flush)?;
        if stops_starts {
            // Update immediately, before the node's periodic check finds the rules missing.
            let update = host.swarmlet(&["service", "update", "--force", "ng"])?;
            ensure!(update.code == Some(1), "{update:?}");
            ensure!(
                update.stderr.contains("systemctl restart docker"),
                "{update:?}"
            );
            ensure!(cluster.started()? == before && cluster.ask(host, 80, 2)?.answered() == 2);
            // A daemon that has never seen the rules misses them, too.
            host.signal(host.daemon()?, Signal::KILL)?;
        }
        wait_for_problem(host, true)?;
        let backup = script(
            host,
            "s volume backup files files.backup 2>&1 && rm files.backup || true",
        )?;
        ensure!(backup.contains(LOST_RULES) == stops_starts, "{backup}");
        ensure!(!stops_starts || cluster.started()? == before);
        restart_engine(host)?;
        wait_for_problem(host, false)?;
        cluster.all_answer(80)?;
        cluster.swarmlet(&["service", "update", "--force", "ng"])?;
    }
    ensure!(!script(host, "docker network ls")?.contains("check"));
    Ok(())
}

#[test]
fn an_engine_that_needs_no_rules_in_iptables_raises_no_alarm() -> Result<()> {
    let cluster = Cluster::start(1)?;
    let has_nftables = script(&cluster.hosts[0], "dockerd --help")?.contains("--firewall-backend");
    // Each node has first seen the usual rules.
    cluster.hosts[0].engine().set("iptables", false)?;
    cluster.hosts[1].engine().set("ip-masq", false)?;
    if has_nftables {
        cluster.hosts[2]
            .engine()
            .set("firewall-backend", "nftables")?;
    } else {
        cluster.hosts[2].engine().set("bridge", "none")?;
    }
    for host in cluster.hosts.iter() {
        host.stop_engine()?;
        script(host, "nft flush ruleset")?;
        host.restart_engine()?;
    }
    thread::sleep(UNTIL_ALARM);
    cluster.create(&[
        "--name=ng",
        "--mode=global",
        "--update-monitor=1s",
        "--publish=80:80",
        "whoami",
    ])?;
    cluster.swarmlet(&[
        "service",
        "update",
        "--force",
        "--update-parallelism=0",
        "ng",
    ])?;
    for host in cluster.hosts.iter() {
        let log = fs::read_to_string(host.data_directory().join("daemon.log"))?;
        ensure!(!log.contains(LOST_RULES), "{}: {log}", host.name());
    }
    Ok(())
}

#[test]
fn a_secret_has_its_owner_with_userns_remap() -> Result<()> {
    let cluster = Cluster::of(1)?;
    let host = &cluster.hosts[0];
    host.stop_engine()?;
    script(
        host,
        "echo daemon:200000:65536 >subuid; echo daemon:300000:65536 >subgid
         mount --bind subuid /etc/subuid; mount --bind subgid /etc/subgid",
    )?;
    host.engine().set("userns-remap", "daemon")?;
    // Docker has no user namespaces with the containerd store.
    host.engine().set(
        "features",
        serde_json::json!({"containerd-snapshotter": false}),
    )?;
    host.restart_engine()?;
    host.import(&Image::new("busybox", "/bin/busybox".as_ref(), &[]))?;
    cluster.make_swarm(1)?;
    script(host, "printf value | s secret create key -")?;
    for (name, flags, owner) in [
        ("root", "", "0:0"),
        ("user", "--user 7:8", "7:8"),
        ("unmapped", "--userns host", "0:0"),
    ] {
        let (uid, gid) = owner.split_once(':').unwrap();
        let secret = format!("--secret source=key,uid={uid},gid={gid},mode=0400");
        let create = "s service create --quiet --no-resolve-image --update-monitor 1s";
        script(
            host,
            &format!("{create} --name {name} {flags} {secret} busybox sleep 600"),
        )?;
        let look = "/busybox sh -c 'cd /run/secrets; stat -c %u:%g key; cat key'";
        let found = script(host, &format!("s exec {name} {look}"))?;
        ensure!(found == format!("{owner}\nvalue"), "{name}: {found}");
    }
    Ok(())
}
