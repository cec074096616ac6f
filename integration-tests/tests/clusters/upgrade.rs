//! Clusters that a released program has made run on with today's program. The releases are built from git.

mod stack;

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;

use anyhow::Result;
use swarmlet_integration_tests::{
    Host, Image, LAST_RELEASE, Signal, alone, released_program, swarmlet_binary, wait_until,
};

use crate::cluster::{Cluster, LATER, SOON, json_lines, text};
use crate::updates::traffic::Traffic;

const FORMAT_1: &str = "6c5eae19";
/// The last release of version 0.1.0. From here on, hosts are upgraded one after the other.
pub(crate) const FORMAT_2: &str = "7270d053";
/// Version 0.2.0.
pub(crate) const FORMAT_3: &str = "a314a1f3";
/// Version 0.3.0.
pub(crate) const FORMAT_4: &str = "7d2f6e97";
/// Version 0.4.0.
pub(crate) const FORMAT_5: &str = "5e13478f";
/// Version 0.5.0.
const FORMAT_6: &str = "8686c72b";

/// Flags of `service create` that version 0.1.0 does not know.
const NEW_FEATURE: &str = "--check-http /health --check-host example.com -p 83:80";

const STACK: &str = r#"
services:
  web:
    image: whoami
    ports: ["80:80"]
    environment: {RELEASE: "1"}
    secrets: [password]
    stop_grace_period: 20s
    depends_on: [db]
    networks: [front, back]
    volumes: ["./password.txt:/etc/notes.txt:ro"]
    deploy:
      replicas: 4
      update_config: {order: start-first, parallelism: 2}
      resources: {reservations: {memory: 8M}}
  db:
    image: whoami
    volumes: ["data:/data"]
    networks: [back]
  agent:
    image: whoami
    environment: [WITHOUT_A_VALUE]
    deploy: {mode: global}
networks:
  front:
    driver_opts: {com.docker.network.driver.mtu: "1400"}
  back:
volumes: {data: }
secrets:
  password: {file: ./password.txt}
"#;

/// Types a command that must succeed.
pub(crate) fn run(host: &Host, program: &Path, line: &str) -> Result<String> {
    let words: Vec<&str> = line.split_whitespace().collect();
    host.run(program, &words)?.success()
}

/// Three managers and a worker.
fn cluster_of(program: &Path) -> Result<Cluster> {
    let cluster = Cluster::of(4)?;
    let (first, address) = (&cluster.hosts[0], cluster.hosts[0].address());
    run(first, program, &format!("init --advertise-addr {address}"))?;
    for (host, role) in cluster
        .hosts
        .iter()
        .skip(1)
        .zip(["manager", "manager", "worker"])
    {
        let token = run(first, program, &format!("join-token --quiet {role}"))?;
        run(
            host,
            program,
            &format!("join --token {token} {address}:2377"),
        )?;
    }
    Ok(cluster)
}

/// Stops a daemon as a service manager does.
fn stop(host: &Host) -> Result<()> {
    host.signal(host.daemon()?, Signal::TERM)?;
    wait_until(SOON, "end of the daemon", || {
        Ok(host.daemon().is_err().then_some(()))
    })
}

/// Waits until the balancer of a host runs a program.
fn balances_with(host: &Host, program: &Path) -> Result<()> {
    let program = fs::canonicalize(program)?;
    wait_until(LATER, "the balancer of the other version", || {
        let running = fs::read_link(format!("/proc/{}/exe", host.balancer()?.as_raw_nonzero()))?;
        Ok((running == program).then_some(()))
    })
}

/// Replaces the daemon of a host, and waits until the node is ready.
pub(crate) fn switch(cluster: &Cluster, host: &Host, program: &Path) -> Result<()> {
    stop(host)?;
    host.spawn("daemon", program, &["daemon"])?;
    balances_with(host, program)?;
    cluster.all_ready()
}

/// Waits until the managers have applied the same entries, and compares their states.
fn check_same_states(cluster: &Cluster) -> Result<()> {
    let hashes = wait_until(LATER, "managers at the same entry", || {
        let (mut indexes, mut hashes) = (BTreeSet::new(), BTreeSet::new());
        for host in cluster.hosts.iter().take(3) {
            let info = json_lines(&host.swarmlet(&["info", "--format", "json"])?.success()?)?;
            indexes.insert(info[0]["Raft"]["AppliedIndex"].as_u64());
            hashes.insert(text(&info[0]["Raft"], "StateSHA256"));
        }
        Ok((indexes.len() == 1 && !indexes.contains(&None)).then_some(hashes))
    })?;
    assert_eq!(hashes.len(), 1, "the states differ: {hashes:?}");
    Ok(())
}

#[track_caller]
fn check_still_running(cluster: &Cluster, before: &BTreeMap<String, String>) {
    let now = cluster.started().unwrap();
    let gone = before.iter().filter(|(id, at)| now.get(*id) != Some(at));
    let gone: Vec<_> = gone.collect();
    assert!(gone.is_empty(), "restarted or replaced: {gone:?}");
}

/// Runs a story on a cluster of a release. It panics while the cluster exists, which then prints its logs.
fn check(commit: &str, story: fn(&Cluster, &Path, &Path) -> Result<()>) {
    // Four hosts under load need both processors.
    alone();
    let (old, new) = (
        released_program(commit).unwrap(),
        swarmlet_binary().unwrap(),
    );
    let cluster = cluster_of(&old).unwrap();
    story(&cluster, &old, &new).unwrap();
}

#[test]
fn hosts_of_the_last_release_are_upgraded_one_by_one_under_load() {
    check(LAST_RELEASE.0, stack::from_format_7);
}

#[test]
fn hosts_of_format_6_are_upgraded_one_by_one_under_load() {
    check(FORMAT_6, stack::from_format_6);
}

#[test]
fn hosts_of_format_5_are_upgraded_one_by_one_under_load() {
    check(FORMAT_5, stack::from_format_5);
}

#[test]
fn hosts_of_format_4_are_upgraded_one_by_one_under_load() {
    check(FORMAT_4, stack::from_format_4);
}

#[test]
fn hosts_of_format_3_are_upgraded_one_by_one_under_load() {
    check(FORMAT_3, stack::from_format_3);
}

#[test]
fn hosts_of_format_2_are_upgraded_one_by_one_under_load() {
    check(FORMAT_2, one_by_one);
}

#[test]
fn a_cluster_of_format_1_keeps_its_containers_and_gets_a_network() {
    check(FORMAT_1, all_at_once);
}

fn one_by_one(cluster: &Cluster, old: &Path, new: &Path) -> Result<()> {
    let first = &cluster.hosts[0];
    let directory = first.namespace().directory();
    fs::write(directory.join("compose.yaml"), STACK)?;
    fs::write(directory.join("password.txt"), "not a secret")?;
    let deploy = format!("stack deploy -c {}/compose.yaml shop", directory.display());
    run(first, old, &deploy)?;
    let containers = cluster.started()?;
    assert_eq!(containers.len(), 9);
    run(
        first,
        old,
        "service create --name side --mode global whoami",
    )?;
    let traffic = Traffic::start(cluster, 80)?;

    // A manager can go back as long as another one has not been upgraded.
    switch(cluster, &cluster.hosts[1], new)?;
    switch(cluster, &cluster.hosts[1], old)?;

    let feature = format!("service create --name new {NEW_FEATURE} whoami");
    for number in [1, 0, 2, 3] {
        if number == 3 {
            let refusal = format!("{:#}", run(first, new, &feature).unwrap_err());
            assert!(refusal.contains("upgrade node host4"), "{refusal}");
        }
        switch(cluster, &cluster.hosts[number], new)?;
        // Leaders and agents of both versions start tasks, for command lines of both versions.
        let program = if number % 2 == 0 { old } else { new };
        let update = "service update --force --update-parallelism 0 --update-monitor 1s side";
        run(first, program, update)?;
        check_same_states(cluster)?;
        assert!(!run(first, program, &deploy)?.contains("updated"));
    }
    traffic.untouched("an upgrade from format 2");
    check_still_running(cluster, &containers);
    run(first, new, &feature)?;
    check_no_way_back(cluster, old)?;
    check_still_running(cluster, &containers);
    Ok(())
}

/// Once all managers are upgraded, the old program refuses the log, and the new one continues.
fn check_no_way_back(cluster: &Cluster, old: &Path) -> Result<()> {
    let host = &cluster.hosts[1];
    stop(host)?;
    let refusal = format!("{:#}", run(host, old, "daemon").unwrap_err());
    assert!(refusal.contains("written by a newer version"), "{refusal}");
    cluster.start_daemon(host)?;
    cluster.all_ready()?;
    check_same_states(cluster)
}

fn all_at_once(cluster: &Cluster, old: &Path, new: &Path) -> Result<()> {
    let first = &cluster.hosts[0];
    for line in [
        "service create --name ng --replicas 4 -p 80:80 --check-http /health whoami",
        "service update --env-add RELEASE=2 --update-parallelism 0 --update-monitor 1s ng",
        "service create --name db --mount type=volume,source=data,target=/data whoami",
        "service create --name caches --replicas 4 --mount type=volume,source=cache,target=/data whoami",
    ] {
        run(first, old, line)?;
    }
    let containers = cluster.started()?;
    let home = text(
        &json_lines(&run(first, old, "service ps --format json db")?)?[0],
        "Node",
    );
    let traffic = Traffic::start(cluster, 80)?;

    cluster.hosts.iter().try_for_each(stop)?;
    for host in cluster.hosts.iter() {
        cluster.start_daemon(host)?;
    }
    for host in cluster.hosts.iter() {
        balances_with(host, new)?;
    }
    cluster.all_ready()?;
    wait_until(LATER, "the default network", || {
        let networks = run(first, new, "network ls")?;
        Ok(networks.contains("default").then_some(()))
    })?;
    let volumes = json_lines(&run(first, new, "volume ls --format json")?)?;
    let volumes: Vec<_> = volumes
        .iter()
        .map(|one| (text(one, "Name"), text(one, "State")))
        .collect();
    assert_eq!(
        volumes,
        [
            ("cache".into(), "on several nodes".into()),
            ("data".into(), "in use".into())
        ]
    );
    check_same_states(cluster)?;
    traffic.untouched("an upgrade from format 1");
    check_still_running(cluster, &containers);

    // New tasks are in the network, and stay with their data.
    run(first, new, "service update --force db")?;
    let tasks = cluster.tasks(first, "db")?;
    assert!(tasks.iter().all(|task| task.node == home), "{tasks:?}");
    run(first, new, "service rollback ng")?;
    let busybox = Image::new("busybox", Path::new("/bin/busybox"), &[]);
    cluster.hosts.import(&busybox)?;
    let job = "service create --name client --mode global-job --restart-condition none busybox";
    run(first, new, &format!("{job} wget -O /dev/null http://db/"))?;
    Ok(())
}
