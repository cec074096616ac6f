//! Dumps and restores that fail, or lose one of their parties.

use std::fs;

use anyhow::{Result, ensure};
use swarmlet_integration_tests::{Signal, wait_until};

use super::client::{self, Client};
use super::shop::{POSTGRES, Shop};
use crate::cluster::LATER;

/// The host of the database.
const HOME: usize = 2;

/// The load pauses in this table, before it has the orders.
const BRAKE: &str = "CREATE FUNCTION pause(int) RETURNS int IMMUTABLE LANGUAGE sql AS 'SELECT 0 FROM pg_sleep($1)';
    CREATE TABLE brake (a int, b int GENERATED ALWAYS AS (pause(a)) STORED); INSERT INTO brake VALUES (3)";

const RESTORE: &str =
    "swarmlet volume restore --yes shop_data s3://example-backups/prod/good.backup";

#[test]
fn a_restore_survives_a_kill_of_each_party() {
    let shop = Shop::open(&POSTGRES).unwrap();
    client::during(&shop, |client| {
        dumps_fail(&shop)?;
        shop.sql(BRAKE)?;
        let saved = client.rows()?;
        shop.ok(
            "swarmlet volume backup shop_data s3://example-backups/prod/good.backup --dump postgres",
        )?;
        loads_fail(&shop, client)?;
        // Each restore repeats the one before. The first host leads until it is killed.
        for party in ["leader", "client", "loader", "driver", "node"] {
            let newer = &client.rows()? - &saved;
            let said = restore_without(&shop, party)?;
            client.finds(&saved)?;
            let rows = client.rows()?;
            let is_restored = said.contains("Restored volume");
            ensure!(is_restored || party != "leader", "{said}");
            ensure!(newer.is_subset(&rows) != is_restored, "{party}: {said}");
        }
        let before = client.rows()?;
        shop.ok(RESTORE)?;
        client.finds(&saved)?;
        ensure!(
            !before.is_subset(&client.rows()?),
            "the data was not replaced"
        );
        nothing_is_left(&shop)
    })
    .unwrap();
}

fn dumps_fail(shop: &Shop) -> Result<()> {
    let backup = "swarmlet volume backup shop_data never.backup --dump";
    shop.refused(
        &format!("{backup} 'pg_dump -U app nosuch | busybox gzip'"),
        "\"nosuch\" does not exist",
    )?;
    // The server empties this table if it believes in a crash.
    shop.sql("CREATE UNLOGGED TABLE calm AS SELECT 1")?;
    for dump in [
        "sleep 987 | cat",
        "while sleep 1 || :; do : sleep 987; done | cat",
    ] {
        let command = shop.spawn(0, "dump", &format!("{backup} '{dump}'"))?;
        wait_until(LATER, "the dump", || container_with(shop, "sleep 987"))?;
        shop.host(0).signal(command, Signal::KILL)?;
        wait_until(LATER, "the end of the dump", || {
            Ok(container_with(shop, "sleep ")?.is_none().then_some(()))
        })?;
        ensure!(
            shop.sql("TABLE calm")?.trim() == "1",
            "the server has restarted"
        );
    }
    Ok(())
}

fn loads_fail(shop: &Shop, client: &Client<'_>) -> Result<()> {
    let load = "--load-with 'psql -U app shop -c \"DROP TABLE orders\" -c \"SELECT 1/0\"'";
    let tasks = || shop.ok("swarmlet service ps --quiet shop_db");
    let (rows, before) = (client.rows()?, tasks()?);
    shop.refused(
        &format!("swarmlet volume verify shop_data {load}"),
        "division by zero",
    )?;
    shop.refused(
        &format!("{RESTORE} --load postgres"),
        "--load-with postgres",
    )?;
    shop.ok("swarmlet volume backup shop_data large.backup --dump 'busybox head -c 300000000 /dev/zero' --load 'cat >/dev/null'")?;
    shop.refused(
        "swarmlet volume verify shop_data large.backup",
        "has left only",
    )?;
    ensure!(tasks()? == before, "a task was replaced");
    shop.refused(&format!("{RESTORE} {load}"), "division by zero")?;
    client.finds(&rows)?;
    nothing_is_left(shop)
}

/// Kills a party in the middle of the load, and returns what the command has printed.
fn restore_without(shop: &Shop, party: &str) -> Result<String> {
    let leader = shop.cluster.leader(shop.host(0))?;
    let driver = usize::from(leader != 1);
    let log = shop.host(driver).log("restore");
    drop(fs::remove_file(&log));
    let command = shop.spawn(driver, "restore", RESTORE)?;
    let loader = wait_until(LATER, "the load", || {
        let found = container_with(shop, "psql --no-psqlrc")?;
        ensure!(
            found.is_some() && found == container_with(shop, "[local] COPY")?,
            "{}",
            fs::read_to_string(&log)?
        );
        Ok(found)
    })?;
    let restart = |number| {
        shop.cluster.kill_daemon(shop.host(number))?;
        shop.spawn(number, "daemon", "swarmlet daemon").map(drop)
    };
    match party {
        "client" => shop.host(driver).signal(command, Signal::KILL)?,
        "loader" => drop(shop.host(HOME).docker(&["kill", &loader])?.success()?),
        "leader" => restart(leader)?,
        "driver" => restart(driver)?,
        _ => restart(HOME)?,
    }
    shop.cluster.all_ready()?;
    let program = format!("/proc/{}/exe", command.as_raw_nonzero());
    wait_until(2 * LATER, "the end of the command", || {
        Ok(fs::read_link(&program).err())
    })?;
    let said = fs::read_to_string(log)?;
    eprintln!("without the {party}:\n{said}");
    nothing_is_left(shop)?;
    Ok(said)
}

fn container_with(shop: &Shop, process: &str) -> Result<Option<String>> {
    let host = shop.host(HOME);
    for id in host.docker(&["ps", "--quiet"])?.success()?.lines() {
        if host.docker(&["top", id])?.stdout.contains(process) {
            return Ok(Some(id.to_owned()));
        }
    }
    Ok(None)
}

fn nothing_is_left(shop: &Shop) -> Result<()> {
    wait_until(2 * LATER, "the clean-up", || {
        for host in shop.cluster.hosts.iter() {
            let volumes = host.docker(&["volume", "ls", "--quiet"])?.success()?;
            ensure!(
                volumes.lines().all(|it| it.starts_with("shop_")),
                "{volumes}"
            );
            let containers = host
                .docker(&["ps", "--all", "--format={{.Names}}"])?
                .success()?;
            ensure!(!containers.contains("load"), "{containers}");
        }
        let volumes = shop.cluster.swarmlet(&["volume", "ls"])?;
        ensure!(
            !volumes.contains("restoring") && !volumes.contains("swarmlet-"),
            "{volumes}"
        );
        Ok(Some(()))
    })
}
