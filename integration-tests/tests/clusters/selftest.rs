//! `swarmlet selftest` passes on sound hosts and leaves nothing behind. [`faults`] plants what it must find.

mod faults;

use std::{fs, net::Ipv4Addr, time::Duration};

use anyhow::{Context, Result, ensure};
use serde_json::Value;
use swarmlet_integration_tests::{
    CLIENT, Host, Laptop, Load, NameServer, Output, Signal, alone, swarmlet_binary, wait_until,
};

use crate::cluster::{Cluster, LATER, script};

/// A run that waits for several timeouts, on a busy machine.
pub(crate) const RUN_LIMIT: Duration = Duration::from_secs(400);

/// The lease, and then the removal.
const LOST_CLIENT_LIMIT: Duration = Duration::from_secs(150);

/// The result of `selftest --format json`.
pub(crate) struct Report {
    pub(crate) code: Option<i32>,
    checks: Vec<Value>,
}

impl Report {
    pub(crate) fn of(output: &Output) -> Result<Self> {
        let json: Value =
            serde_json::from_str(&output.stdout).with_context(|| format!("{output:?}"))?;
        let report = Self {
            code: output.code,
            checks: json["Checks"].as_array().context("no checks")?.clone(),
        };
        eprintln!(
            "selftest took {:.0?}: {} checks, and these did not pass:",
            output.took,
            report.checks.len()
        );
        report
            .checks
            .iter()
            .filter(|check| check["Status"] != "passed")
            .for_each(|check| eprintln!("  {check}"));
        Ok(report)
    }

    pub(crate) fn run(host: &Host, flags: &[&str]) -> Result<Self> {
        let words = [&["selftest", "--format", "json"], flags].concat();
        Self::of(&host.run_within(RUN_LIMIT, swarmlet_binary()?, &words)?)
    }

    /// `result` is `STATUS CHECK HOST…`. Such a check must have `text` in its finding or in its cause.
    #[track_caller]
    pub(crate) fn has(&self, result: &str, text: &str) {
        let has_text =
            |check: &&Value| format!("{} {}", check["Found"], check["Cause"]).contains(text);
        let check = self
            .checks
            .iter()
            .filter(|check| summary(check) == result)
            .find(has_text);
        let check =
            check.unwrap_or_else(|| panic!("no `{result}` with {text:?} in {:#?}", self.others()));
        assert!(
            check["Status"] == "passed" || check["Status"] == "skipped" || check["Remedy"] != "",
            "{check}"
        );
    }

    /// The checks that have not passed, as `STATUS CHECK HOST…`.
    pub(crate) fn others(&self) -> Vec<String> {
        self.checks
            .iter()
            .filter(|check| check["Status"] != "passed")
            .map(summary)
            .collect()
    }
}

fn summary(check: &Value) -> String {
    let hosts = check["Hosts"].as_array().into_iter().flatten();
    let words = [&check["Status"], &check["Check"]].into_iter().chain(hosts);
    Vec::from_iter(words.filter_map(Value::as_str)).join(" ")
}

/// A cluster whose hosts have a name server, which knows the name that the self-test asks for.
struct Tested {
    _names: NameServer,
    cluster: Cluster,
}

impl Tested {
    fn start(hosts: u8, managers: usize) -> Result<Self> {
        let cluster = Cluster::of(hosts)?;
        let names = NameServer::start(
            cluster.hosts.client(),
            "example.com",
            &[Ipv4Addr::new(192, 0, 2, 9)],
        )?;
        let tested = Self {
            cluster,
            _names: names,
        };
        for host in tested.cluster.hosts.iter() {
            fs::write(
                host.namespace().directory().join("resolv.conf"),
                format!("nameserver {CLIENT}\n"),
            )?;
            script(host, "mount --bind resolv.conf /etc/resolv.conf")?;
        }
        tested.cluster.make_swarm(managers)?;
        Ok(tested)
    }

    fn hosts<const N: usize>(&self) -> [&Host; N] {
        std::array::from_fn(|index| &self.cluster.hosts[index])
    }

    fn wait_until_nothing_is_left(&self, limit: Duration) -> Result<()> {
        wait_until(limit, "the removal of the self-test", || {
            let mut left = script(
                &self.cluster.hosts[0],
                "for kind in service network secret config stack; do s $kind ls; done; s volume ls --copies",
            )?;
            for host in self.cluster.hosts.iter() {
                left += &script(
                    host,
                    "docker ps --all; docker images; docker volume ls; docker network ls",
                )?;
            }
            ensure!(!left.contains("selftest"), "{left}");
            Ok(Some(()))
        })
    }
}

#[test]
fn sound_hosts_under_load_pass_five_times_and_other_services_notice_nothing() -> Result<()> {
    alone();
    let tested = Tested::start(3, 3)?;
    let (cluster, [one, two, _]) = (&tested.cluster, tested.hosts());
    cluster.serve(6)?;
    let before = cluster.names()?;
    let load = Load {
        targets: cluster.targets(80),
        requests: None,
        concurrency: 4,
        rate: Some(300),
        ..Load::new(cluster.targets(80)[0], 0)
    };
    let load = load.start(cluster.hosts.client())?;
    for flags in [&[][..], &["--kernel-path", "--idle", "30s"], &[], &[]] {
        let report = Report::run(one, &[flags, &["--strict"]].concat())?;
        assert_eq!((report.others(), report.code), (Vec::new(), Some(0)));
        if !flags.is_empty() {
            report.has("passed kernel-path host1 host2", "Mbit/s");
            report.has("passed idle host3 host1", "a kernel network");
        }
    }
    let laptop = Laptop::new(two, &[one])?;
    let table = laptop.done("swarmlet selftest --strict")?;
    eprintln!("{table}");
    assert!(table.contains(&format!(
        "all 3 tasks respond in turn through {}",
        one.address()
    )));
    let load = load.stop()?;
    assert_eq!(load.failed(), 0, "{}", load.to_json());
    tested.wait_until_nothing_is_left(LATER)?;
    assert_eq!(cluster.names()?, before);
    Ok(())
}

#[test]
fn the_leader_removes_the_test_of_a_lost_client_and_a_backup_has_none_of_it() -> Result<()> {
    let tested = Tested::start(3, 1)?;
    let (cluster, [one]) = (&tested.cluster, tested.hosts());
    for (signal, service, limit) in [
        (Signal::INT, "_server-3", LATER),
        (Signal::KILL, "_store", LOST_CLIENT_LIMIT),
    ] {
        let client = one.spawn("selftest", swarmlet_binary()?, &["selftest", "--idle"])?;
        wait_until(RUN_LIMIT, service, || {
            Ok(cluster
                .swarmlet(&["service", "ls"])?
                .contains(service)
                .then_some(()))
        })?;
        script(one, "rm -f during.backup; s cluster backup during.backup")?;
        one.signal(client, signal)?;
        tested.wait_until_nothing_is_left(limit + LATER)?;
        let plan = script(one, "s cluster restore --yes during.backup")?;
        assert!(!plan.contains("selftest"), "{plan}");
    }
    Ok(())
}

#[test]
fn a_ring_of_five_passes_and_a_paused_host_is_skipped() -> Result<()> {
    alone();
    let tested = Tested::start(6, 1)?;
    tested
        .cluster
        .swarmlet(&["node", "update", "--availability", "pause", "host6"])?;
    let report = Report::run(tested.hosts::<1>()[0], &["--strict"])?;
    assert_eq!(
        (report.others(), report.code),
        (vec!["skipped hosts host6".to_owned()], Some(1))
    );
    let paths = report
        .checks
        .iter()
        .filter(|check| check["Check"] == "relay-tcp");
    assert_eq!(paths.count(), 5 * 3);
    report.has("passed ports host3 host1", "open");
    Ok(())
}

#[test]
fn a_single_host_passes_what_it_can_and_a_taken_port_of_a_test_keeps_it_healthy() -> Result<()> {
    let tested = Tested::start(1, 1)?;
    let [host] = tested.hosts();
    let report = Report::run(host, &[])?;
    let skipped = ["ports", "mtu", "forwarding", "volume"].map(|check| format!("skipped {check}"));
    assert_eq!((report.others(), report.code), (skipped.to_vec(), Some(0)));
    let _taken = host
        .namespace()
        .thread(|| std::net::TcpListener::bind("0.0.0.0:30500"))?
        .join()
        .unwrap()??;
    let stack = "swarmlet-selftest-0000002a";
    script(
        host,
        &format!(
            "echo 1 | s config create {stack}_lease -; s service create -d --name {stack}_web -p 30500:80 whoami"
        ),
    )?;
    wait_until(LATER, "a port that is not served", || {
        Ok(script(host, "s node inspect self")?
            .contains("30500")
            .then_some(()))
    })?;
    script(host, "curl --fail --silent http://127.0.0.1:2378/healthz").map(drop)
}

#[test]
fn a_test_whose_stack_is_removed_has_no_result() -> Result<()> {
    let tested = Tested::start(1, 1)?;
    let [host] = tested.hosts();
    host.spawn("removed", swarmlet_binary()?, &["selftest", "--idle"])?;
    wait_until(RUN_LIMIT, "a server", || {
        Ok(script(host, "s service ls")?
            .contains("_server-1")
            .then_some(()))
    })?;
    script(host, "s stack rm --yes $(s stack ls --quiet)")?;
    let said = wait_until(LATER, "the end of the test", || {
        Ok(Some(fs::read_to_string(host.log("removed"))?).filter(|said| said.contains("Error:")))
    })?;
    assert!(
        said.contains("has no result: another command has removed") && !said.contains("cause:"),
        "{said}"
    );
    tested.wait_until_nothing_is_left(LATER)
}
