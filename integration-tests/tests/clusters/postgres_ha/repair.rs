//! Members that have lost their host, their data or their etcd.

use std::{thread, time::Duration};

use anyhow::{Context, Result, ensure};
use swarmlet_integration_tests::{Host, measured::noted, wait_until};

use super::{
    clients::{Clients, now},
    database::{Database, Member, RECOVERY_LIMIT},
    guide,
};
use crate::cluster::LATER;

type Scenario = fn(&Database, &Clients) -> Result<()>;

#[test]
fn members_recover_and_a_host_is_replaced_as_the_guide_says() {
    check(&[
        renew_a_lost_lock,
        give_the_lock_to_a_lagging_standby,
        force_an_election,
        lose_wal,
        replace_the_primarys_host,
    ]);
}

#[test]
fn an_empty_member_never_replaces_the_database() {
    check(&[
        lose_the_primary_during_a_copy,
        empty_etcd_and_the_first_member,
    ]);
}

#[test]
fn a_client_of_the_wal_confirms_no_commit() -> Result<()> {
    let database = Database::start(3)?;
    let primary = database.primary()?;
    let mut standbys = database.members()?;
    standbys.retain(|member| member.name != primary.name);
    let signal = |command| {
        standbys.iter().try_for_each(|standby| {
            standby
                .host
                .docker(&[command, &standby.container()?])?
                .success()
                .map(drop)
        })
    };
    database.query("CREATE TABLE confirmed ()")?;
    signal("pause")?;
    let ask = |query| primary.exec(&["psql", "app", "-Atc", query]);
    wait_until(LATER, "Patroni without a standby", || {
        Ok(primary
            .logs()?
            .contains("No standbys available")
            .then_some(()))
    })?;
    let client = "mkdir /tmp/wal; timeout 9 pg_receivewal --synchronous -D /tmp/wal >/dev/null 2>&1 & sleep 3";
    primary.exec(&["sh", "-c", client])?;
    ensure!(
        ask("SELECT sync_state FROM pg_stat_replication WHERE application_name = 'pg_receivewal'")?
            == "async"
    );
    ensure!(
        primary
            .exec(&[
                "timeout",
                "3",
                "psql",
                "app",
                "-c",
                "INSERT INTO confirmed DEFAULT VALUES"
            ])
            .is_err()
    );
    signal("unpause")?;
    database.wait_until_healthy()
}

/// After each scenario, all members must be healthy, and no acknowledged row may be lost.
fn check(scenarios: &[Scenario]) {
    let database = Database::start(4).unwrap();
    let clients = Clients::start(&database).unwrap();
    for (number, scenario) in (1..).zip(scenarios) {
        scenario(&database, &clients).unwrap();
        database.wait_until_healthy().unwrap();
        clients.longest_pause(now()).unwrap();
        let rows = clients.check_rows().unwrap().to_string();
        noted(&format!("scenario {number}: rows, none lost"), &rows);
    }
}

fn replace_the_primarys_host(database: &Database, _: &Clients) -> Result<()> {
    replace(database, database.primary()?.host)?;
    database.wait_until_healthy()?;
    let etcd = database.type_in("swarmlet exec etcd etcdctl member list")?;
    let counts = (etcd.lines().count(), etcd.matches(", started,").count());
    ensure!(counts == (3, 3), "{etcd}");
    Ok(())
}

fn lose_the_primary_during_a_copy(database: &Database, clients: &Clients) -> Result<()> {
    let hosts = &database.cluster.hosts;
    // After a failover, the other standby may need pg_rewind, which would outlast the copy.
    if database.primary()?.host.name() == hosts[3].name() {
        database.type_in(&guide("Switch over"))?;
        database.wait_until_healthy()?;
    }
    database.query(
        "CREATE TABLE ballast AS SELECT repeat('x', 1000) FROM generate_series(1, 100000)",
    )?;
    database.wait_until_healthy()?;
    // The copy now takes about a minute. The fourth host is the worker, so the managers can lose another one.
    hosts.limit_rate(Some("20mbit"))?;
    replace(database, &hosts[3])?;
    let new = wait_until(RECOVERY_LIMIT, "a copy, and three members of etcd", || {
        let new = database.with_role("copying")?;
        new.exec(&["test", "-d", "/data/new/base"])?;
        database.type_in("swarmlet exec etcd etcdctl --endpoints etcd1:2379,etcd2:2379,etcd3:2379 endpoint health")?;
        database.check_successor()?;
        Ok(Some(new))
    })?;
    let old = database.primary()?;
    database.cluster.hosts.cut_power(&[old.host])?;
    hosts.limit_rate(None)?;
    new.exec(&["test", "!", "-e", "/data/current/base"])?;

    let primary = database.wait_for_successor(&old)?;
    ensure!(primary.name != new.name, "the empty member is the primary");
    // A commit needs a standby, so the new member has completed another copy.
    clients.longest_pause(now())?;
    clients.check_rows()?;
    database.cluster.power_on(old.host)
}

fn lose_wal(database: &Database, _: &Clients) -> Result<()> {
    let hosts = &database.cluster.hosts;
    let old = database.primary()?;
    hosts.disconnect(old.host)?;
    database.wait_for_successor(&old)?;
    // The former primary has diverged, and pg_rewind needs these files.
    wait_until(LATER, "a demoted primary", || {
        let is_standby = old.exec(&["psql", "-Atc", "SELECT pg_is_in_recovery()"])?;
        Ok((is_standby == "t").then_some(()))
    })?;
    old.exec(&["sh", "-c", "rm /data/current/pg_wal/0*[0-9A-F]"])?;
    let copies = count_copies(&old)?;
    hosts.connect(old.host)?;
    database.wait_until_healthy()?;
    ensure!(count_copies(&current(database, &old)?)? > copies, "no copy");

    let standby = database.with_role("standby")?;
    database.cluster.hosts.cut_power(&[standby.host])?;
    discard_wal(database)?;
    database.cluster.power_on(standby.host)?;
    database.wait_until_healthy()?;
    let logs = current(database, &standby)?.logs()?;
    ensure!(logs.contains("cannot catch up"), "{logs}");
    Ok(())
}

fn empty_etcd_and_the_first_member(database: &Database, _: &Clients) -> Result<()> {
    database.type_in(&guide("etcd has lost its quorum"))?;
    database.wait_until_healthy()?;

    let members = database.members()?;
    let first = members.iter().find(|member| member.name == "db1");
    let first = first.context("no db1")?;
    if first.role == "primary" {
        database.type_in(&guide("Switch over"))?;
        database.wait_until_healthy()?;
    }
    database.type_in("swarmlet service scale db=0")?;
    wait_until(LATER, "the end of all members", || {
        Ok(members
            .iter()
            .all(|member| member.container().is_err())
            .then_some(()))
    })?;
    let empty = "docker run --rm --network none -v shop_db-1:/data postgres-ha rm -r /data/current";
    first.host.run("sh", &["-c", empty])?.success()?;
    database.type_in("swarmlet exec etcd etcdctl del --prefix /service/")?;

    // Only the empty member starts, because the hosts of the others are paused.
    let set_other_hosts = |availability: &str| {
        let mut others = members.iter().filter(|member| member.name != "db1");
        others.try_for_each(|member| {
            let line = format!("swarmlet node update --availability {availability}");
            database
                .type_in(&format!("{line} {}", member.host.name()))
                .map(drop)
        })
    };
    set_other_hosts("pause")?;
    database.type_in("swarmlet service scale --detach db=3")?;
    let first = wait_until(LATER, "the empty member", || {
        let first = current(database, first)?;
        Ok(first.logs()?.contains("is empty").then_some(first))
    })?;
    // Creating a database takes about three seconds.
    thread::sleep(Duration::from_secs(15));
    ensure!(
        first.exec(&["ls", "/data"])?.is_empty(),
        "{}",
        first.logs()?
    );
    set_other_hosts("active")
}

/// Patroni 3.0 overwrote the lock of the successor, and all commits since the failover were lost.
fn renew_a_lost_lock(database: &Database, _: &Clients) -> Result<()> {
    let output = database
        .primary()?
        .exec(&["python3", "-c", include_str!("lock.py")])?;
    ensure!(output == "refused\nTrue", "{output}");
    Ok(())
}

fn give_the_lock_to_a_lagging_standby(database: &Database, clients: &Clients) -> Result<()> {
    let name = database
        .query("SELECT application_name FROM pg_stat_replication WHERE sync_state = 'async'")?;
    let members = database.members()?;
    let behind = members.iter().find(|member| member.name == name);
    let behind = behind.context("no asynchronous standby")?;
    let receiver = behind.exec(&["psql", "-Atc", "SELECT pid FROM pg_stat_wal_receiver"])?;
    behind.exec(&["busybox", "kill", "-STOP", &receiver])?;
    clients.wait_for_all()?;
    database.type_in(&format!(
        "swarmlet exec etcd etcdctl put /service/db/leader {name}"
    ))?;
    wait_until(LATER, "the release of the lock", || {
        Ok(behind.logs()?.contains("releasing the lock").then_some(()))
    })
}

fn force_an_election(database: &Database, _: &Clients) -> Result<()> {
    let (old, standby) = (database.primary()?, database.with_role("standby")?);
    database.cluster.hosts.cut_power(&[old.host])?;
    let record = format!(r#"{{"leader":"{}","sync_standby":null}}"#, old.name);
    let endpoints = "--endpoints=etcd1:2379,etcd2:2379,etcd3:2379";
    wait_until(LATER, "a leader of etcd", || {
        standby
            .exec(&["etcdctl", endpoints, "put", "/service/db/sync", &record])
            .map(Some)
    })?;
    // Twice the lifetime of the lock.
    thread::sleep(Duration::from_secs(40));
    let lock = standby.exec(&["etcdctl", endpoints, "get", "/service/db/leader"])?;
    ensure!(lock.is_empty(), "{lock}");
    database.type_in(&guide("No standby is known to be complete"))?;
    database.wait_for_successor(&old)?;
    database.cluster.power_on(old.host)
}

fn replace(database: &Database, host: &Host) -> Result<()> {
    database.cluster.hosts.cut_power(&[host])?;
    let cluster = &database.cluster;
    wait_until(LATER, "a node that is down", || {
        let nodes = cluster.nodes(&cluster.hosts[0])?;
        Ok((nodes[host.name()]["Status"] == "Down").then_some(()))
    })?;
    let commands = guide("Replace a host").replace("host3", host.name());
    database.type_in(&commands).map(drop)
}

/// The task that now has the slot of `former`.
fn current<'a>(database: &'a Database, former: &Member) -> Result<Member<'a>> {
    let mut members = database.members()?.into_iter();
    let member = members.find(|member| member.name == former.name);
    member.with_context(|| format!("{} does not run", former.name))
}

fn count_copies(member: &Member) -> Result<usize> {
    Ok(member.logs()?.matches("copying the database").count())
}

/// Writes more WAL than the primary keeps for a standby that has left.
fn discard_wal(database: &Database) -> Result<()> {
    wait_until(LATER, "the end of the standby's slot", || {
        let slots = database.query("SELECT count(*) FROM pg_replication_slots")?;
        Ok((slots == "1").then_some(()))
    })?;
    database.query("SELECT pg_logical_emit_message(false, '', ''), pg_switch_wal() FROM generate_series(1, 20)")?;
    // This commit waits until the other standby has all of it.
    database.query("CREATE TABLE marker ()")?;
    database.query("CHECKPOINT").map(drop)
}
