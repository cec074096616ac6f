//! Canary and blue-green updates divide the traffic, lose no request, and take a bad version back.

use std::{
    collections::BTreeSet,
    thread,
    time::{Duration, Instant},
};

use anyhow::{Result, ensure};
use swarmlet_integration_tests::{Load, alone, measured::within, wait_until};

use super::{no_connection_lost::kill_leader, traffic::Traffic};
use crate::{
    cluster::{Cluster, LATER, SOON},
    network::container,
};

const PROGRAM: &str = include_str!("releases.py");

/// Pause between two looks at the service, which cost time that clients would be served in.
const LOOK: Duration = Duration::from_millis(400);

fn run(cluster: &Cluster, command: &str) -> Result<String> {
    cluster.swarmlet(&command.split_whitespace().collect::<Vec<_>>())
}

fn wait_for_status(cluster: &Cluster, expected: &str) -> Result<()> {
    wait_until(LATER, expected, || {
        thread::sleep(LOOK);
        let shown = run(cluster, "service inspect --pretty web")?;
        let mut lines = shown.lines().filter(|line| line.contains("Message:"));
        ensure!(lines.any(|line| line.contains(expected)), "{shown}");
        Ok(Some(()))
    })
}

/// How many of some requests through a host are answered by other containers than these.
fn by_others(
    cluster: &Cluster,
    (host, port): (usize, u16),
    requests: u64,
    names: &BTreeSet<String>,
) -> Result<u64> {
    let target = cluster.targets(port)[host];
    others_of(cluster, Load::new(target, requests), names)
}

fn others_of(cluster: &Cluster, load: Load, names: &BTreeSet<String>) -> Result<u64> {
    // One request after the other would wait behind the test's traffic each time.
    let concurrency = 10;
    let report = Load {
        concurrency,
        ..load
    }
    .run(cluster.hosts.client())?;
    ensure!(report.failed() == 0, "{}", report.to_json());
    let others = report.answers.iter().filter(|one| !names.contains(one.0));
    Ok(others.map(|one| one.1).sum())
}

/// Waits until every host sends one of twenty requests, or none, to other containers than these.
fn wait_for_others(cluster: &Cluster, names: &BTreeSet<String>, expected: bool) -> Result<()> {
    for host in 0..3 {
        wait_until(SOON, "the shares of the next phase", || {
            let others = by_others(cluster, (host, 80), 20, names)?;
            Ok(((others > 0) == expected).then_some(()))
        })?;
    }
    Ok(())
}

fn kill_the_leader(cluster: &Cluster) -> Result<()> {
    kill_leader(cluster, cluster.leader(&cluster.hosts[0])?);
    Ok(())
}

fn a_good_canary(cluster: &Cluster) -> Result<()> {
    let old = cluster.all_answer(80)?;
    let traffic = Traffic::start(cluster, 80)?;
    run(
        cluster,
        "service update --detach --env-add VERSION=2 --update-canary 40% --update-promote manual web",
    )?;
    wait_for_status(cluster, "40 % of connections")?;
    wait_for_others(cluster, &old, true)?;
    kill_the_leader(cluster)?;
    for host in 0..3 {
        // More than five standard deviations.
        let new = by_others(cluster, (host, 80), 500, &old)?;
        ensure!((140..=260).contains(&new), "{new} of 500 on host {host}");
        ensure!(by_others(cluster, (host, 81), 20, &old)? == 20);
    }
    run(cluster, "service promote web")?;
    ensure!(cluster.all_answer(80)?.is_disjoint(&old));
    traffic.lost_nothing("a canary");
    Ok(())
}

fn blue_green_in_both_directions(cluster: &Cluster) -> Result<()> {
    let old = cluster.all_answer(80)?;
    let traffic = Traffic::start(cluster, 80)?;
    let switch = || {
        run(
            cluster,
            "service update --detach --env-add VERSION=3 --update-strategy blue-green --update-bake 1h web",
        )?;
        wait_for_status(cluster, "the new tasks are ready")?;
        ensure!(by_others(cluster, (1, 80), 20, &old)? == 0);
        ensure!(by_others(cluster, (1, 81), 20, &old)? == 20);
        run(cluster, "service promote --detach web")?;
        wait_for_others(cluster, &old, true)?;
        kill_the_leader(cluster)?;
        ensure!(by_others(cluster, (2, 80), 20, &old)? == 20);
        Ok::<_, anyhow::Error>(())
    };
    switch()?;
    let begin = Instant::now();
    run(cluster, "service rollback --detach web")?;
    wait_until(SOON, "answers of the old version on all hosts", || {
        let targets = cluster.targets(80);
        let load = Load::new(targets[0], 10);
        Ok((others_of(cluster, Load { targets, ..load }, &old)? == 0).then_some(()))
    })?;
    within(
        "blue-green: rollback",
        begin.elapsed(),
        Duration::from_secs(1),
    );
    wait_for_status(cluster, "rollback completed")?;
    ensure!(cluster.all_answer(80)? == old);

    switch()?;
    run(cluster, "service update --detach --update-bake 0s web")?;
    wait_for_status(cluster, "update completed")?;
    ensure!(cluster.all_answer(80)?.is_disjoint(&old));
    traffic.lost_nothing("blue-green");
    Ok(())
}

#[test]
fn a_canary_and_blue_green_lose_no_request_although_the_leader_is_killed() -> Result<()> {
    alone();
    let cluster = Cluster::start(3)?;
    run(
        &cluster,
        "service create --name web --replicas 3 -p 80:80 -p 81:80 --update-test 81 --drain-timeout 1s \
         --update-monitor 1s whoami",
    )?;
    a_good_canary(&cluster)?;
    blue_green_in_both_directions(&cluster)
}

#[test]
fn containers_get_the_share_and_a_failing_canary_is_taken_back() -> Result<()> {
    let cluster = Cluster::with_programs()?;
    cluster.make_swarm(1)?;
    let flags = "--name=web -p 80:8080,path=/ -e VERSION=1 -e STATUS=200 --constraint=node.hostname==host1 \
                 --stop-grace-period=1s --update-monitor=1s --update-canary=25% --update-promote=manual";
    let command = ["programs", "python3", "-uc", PROGRAM, "serve"];
    cluster.create(&flags.split_whitespace().chain(command).collect::<Vec<_>>())?;
    run(
        &cluster,
        "service create --name=client --constraint=node.hostname==host2 --stop-grace-period=1s programs sleep 3600",
    )?;

    run(&cluster, "service update --detach --env-add VERSION=2 web")?;
    wait_for_status(&cluster, "25 % of requests")?;
    let host = &cluster.hosts[1];
    let client = container(host, "client")?;
    let count = |requests: &str| {
        let words = [
            "exec", &client, "python3", "-c", PROGRAM, "count", "2", requests,
        ];
        Ok::<u32, anyhow::Error>(host.docker(&words)?.success()?.trim().parse()?)
    };
    wait_until(SOON, "the canary", || Ok((count("20")? > 0).then_some(())))?;
    // More than five standard deviations, and far from the half that equal tasks would get.
    let new = count("400")?;
    ensure!((50..=150).contains(&new), "{new} of 400");

    let targets = cluster.targets(80);
    let load = Load {
        requests: None,
        rate: Some(20),
        targets: targets.clone(),
        ..Load::new(targets[0], 0)
    };
    let load = load.start(cluster.hosts.client())?;
    let update = ["service", "update", "--env-add", "STATUS=500", "web"];
    let output = cluster.hosts[0].swarmlet(&update)?;
    let report = load.stop()?;
    let reason = "rolled back: the new version fails 100 % of its requests, the old one 0 %";
    ensure!(
        output.code == Some(1) && output.stderr.contains(reason),
        "{}",
        output.stderr
    );
    let is_bounded = report.errors.keys().eq(["status 500"]) && report.failed() <= 30;
    ensure!(is_bounded, "{}", report.to_json());
    let after = cluster.ask(host, 80, 20)?;
    ensure!(after.answers.get("1") == Some(&20), "{}", after.to_json());
    Ok(())
}
