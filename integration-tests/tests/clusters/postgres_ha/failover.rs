//! What clients of `db` notice when the primary changes.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use swarmlet_integration_tests::{
    alone,
    measured::{at_most, noted, within},
    wait_until,
};

use super::{
    clients::{Clients, KINDS, Outcome, now},
    database::{Database, Member, RECOVERY_LIMIT},
    guide,
};
use crate::cluster::LATER;

const PLANNED_PAUSE_LIMIT: Duration = Duration::from_secs(5);
const AFTER_PROMOTION_LIMIT: Duration = Duration::from_secs(2);

#[test]
fn planned_changes_pause_writes_briefly() {
    alone();
    let database = Database::start(4).unwrap();
    let clients = Clients::start(&database).unwrap();
    only_the_primary_is_reached(&database).unwrap();
    let change = |what: &str, commands: &str, expected_changes: u64| {
        database.wait_until_healthy().unwrap();
        let (since, before) = (now(), clients.primary_changes().unwrap());
        database.type_in(commands).unwrap();
        let pause = clients.longest_pause(since).unwrap();
        within(
            &format!("{what}: longest pause"),
            pause,
            PLANNED_PAUSE_LIMIT,
        );
        let changes = clients.primary_changes().unwrap() - before;
        noted(&format!("{what}: primaries stopped"), &changes.to_string());
        assert_eq!(changes, expected_changes, "{what}");
    };
    change(
        "an update of etcd",
        "swarmlet service update --force etcd",
        0,
    );
    change("a rolling update", "swarmlet service update --force db", 1);
    change("a switchover", &guide("Switch over"), 1);

    let host = database.primary().unwrap().host;
    let set = |state| {
        format!(
            "swarmlet node update --availability {state} {}",
            host.name()
        )
    };
    change("a drain", &set("drain"), 1);
    wait_until(LATER, "a drained host without containers", || {
        let containers = host.docker(&["ps", "--quiet"])?.success()?;
        Ok(containers.is_empty().then_some(()))
    })
    .unwrap();
    database.type_in(&set("active")).unwrap();
    database.wait_until_healthy().unwrap();
    check_journals(&clients).unwrap();
}

#[test]
fn clients_follow_the_promotion_after_a_lost_host() {
    alone();
    let database = Database::start(4).unwrap();
    let clients = Clients::start(&database).unwrap();
    let hosts = &database.cluster.hosts;

    // The old primary keeps running, and the clients on its host keep trying.
    let (old, lost_at) = (database.primary().unwrap(), now());
    hosts.disconnect(old.host).unwrap();
    measure_failover("a host is cut off", &database, &clients, &old, lost_at).unwrap();
    hosts.connect(old.host).unwrap();
    database.wait_until_healthy().unwrap();
    clients.wait_for_all().unwrap();

    let (old, lost_at) = (primary_on_the_leader(&database).unwrap(), now());
    database.cluster.hosts.cut_power(&[old.host]).unwrap();
    measure_failover("the leader loses power", &database, &clients, &old, lost_at).unwrap();
    database.cluster.power_on(old.host).unwrap();
    database.wait_until_healthy().unwrap();
    clients.wait_for_all().unwrap();
    check_journals(&clients).unwrap();
}

#[test]
fn tasks_whose_check_asks_the_database_outlast_a_failover_and_a_restore() {
    let database = Database::start(4).unwrap();
    let type_in = |lines: &str| database.type_in(lines).unwrap();
    type_in("COMPOSE_PROFILES=site swarmlet stack deploy --resolve-image never");
    let tasks = || type_in("swarmlet service ps --quiet site");
    let wait_for_site = || {
        wait_until(RECOVERY_LIMIT, "an answer of the site", || {
            let request = "curl --fail --silent --max-time 2 127.0.0.1:8000/health";
            database.type_in(request).map(Some)
        })
        .unwrap()
    };
    let (before, old, lost_at) = (tasks(), database.primary().unwrap(), now());

    database.cluster.hosts.cut_power(&[old.host]).unwrap();
    database.wait_for_successor(&old).unwrap();
    wait_for_site();
    let pause = now().saturating_sub(lost_at);
    noted("a lost primary: pause of the site", &format!("{pause:.1?}"));
    database.cluster.power_on(old.host).unwrap();
    database.wait_for_standbys().unwrap();

    type_in("swarmlet volume backup shop_db-1 now.backup --dump postgres");
    type_in("swarmlet volume restore --yes shop_db-1 now.backup");
    wait_for_site();
    assert_eq!(tasks(), before);
}

/// An application reaches no standby by the name `db`. It cannot reach etcd, or command Patroni.
fn only_the_primary_is_reached(database: &Database) -> Result<()> {
    let in_client = |script: &str| {
        let words = [
            "exec",
            "shop_writer",
            "sh",
            "-c",
            &format!("({script}) 2>&1; true"),
        ];
        database.cluster.swarmlet(&words)
    };
    let primary = database.primary()?;
    let reached =
        in_client("for n in $(seq 30); do psql $DATABASE_URL -Atc 'SELECT member()'; done")?;
    let others = 30 - reached.lines().filter(|name| *name == primary.name).count();
    at_most("of 30 connections, not at the primary", others as u64, 0);

    let etcd = primary.exec(&["getent", "hosts", "etcd1"])?;
    let etcd = etcd.split(' ').next().unwrap_or_default();
    let health = format!("etcdctl --endpoints {etcd}:2379 --command-timeout 2s endpoint health");
    primary.exec(&["sh", "-c", &health])?;
    for (script, refusal) in [
        (health.as_str(), "unhealthy cluster"),
        (
            "busybox wget -O- --post-data {} http://db1:8008/reload",
            "401",
        ),
        ("psql --no-password -h db -c ''", "no password supplied"),
    ] {
        let output = in_client(script)?;
        ensure!(output.contains(refusal), "{script}: {output}");
    }
    Ok(())
}

fn primary_on_the_leader(database: &Database) -> Result<Member<'_>> {
    let cluster = &database.cluster;
    let first = &cluster.hosts[0];
    // The first host has no member, so another manager must lead.
    cluster.kill_daemon(first)?;
    cluster.wait_for_write(&cluster.hosts[1], "elected=yes")?;
    cluster.start_daemon(first)?;
    wait_until(RECOVERY_LIMIT, "a primary on the leader", || {
        database.check_health()?;
        let primary = database.primary()?;
        if primary.host.name() == cluster.hosts[cluster.leader(first)?].name() {
            return Ok(Some(primary));
        }
        database.type_in(&guide("Switch over")).map(|_| None)
    })
}

fn measure_failover(
    what: &str,
    database: &Database,
    clients: &Clients,
    old: &Member,
    lost_at: Duration,
) -> Result<()> {
    let primary = database.wait_for_successor(old)?;
    let pause = clients.longest_pause(lost_at)?;
    noted(&format!("{what}: longest pause"), &format!("{pause:.1?}"));
    let promoted_at = promotion_time(&primary)?;
    for kind in KINDS {
        let mut slowest = Duration::ZERO;
        let hosts = database.cluster.hosts.iter();
        for host in hosts.filter(|host| host.name() != old.host.name()) {
            slowest = slowest.max(clients.time_to_next_write(host, kind, promoted_at)?);
        }
        let what = format!("{what}: from the promotion to a write ({kind} connection)");
        within(&what, slowest, AFTER_PROMOTION_LIMIT);
    }
    Ok(())
}

fn promotion_time(primary: &Member) -> Result<Duration> {
    let logs = primary.logs()?;
    let line = logs
        .lines()
        .rfind(|line| line.ends_with("is ready to accept connections"));
    let line = line.and_then(|line| line.split_once(" ["));
    let (time, _) = line.context("the log has no promotion")?;
    let seconds = primary.exec(&["date", "--date", time, "+%s.%N"])?;
    Ok(Duration::from_secs_f64(seconds.parse()?))
}

fn check_journals(clients: &Clients) -> Result<()> {
    noted(
        "acknowledged rows, none lost",
        &clients.check_rows()?.to_string(),
    );
    let read_only = clients.count("host1", Outcome::ReadOnly)?;
    at_most("writes that reached a standby", read_only, 0);
    Ok(())
}
