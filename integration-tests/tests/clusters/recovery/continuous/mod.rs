//! Continuous backups of a single PostgreSQL, with the commands of its guide and its reference.

mod benchmark;
mod faults;
mod lost_cluster;
mod physical;
mod servers;
mod times;
mod whole_application;

use std::fs;
use std::thread;
use std::time::Duration;

use anyhow::{Context, Result, ensure};

use super::shop::{FIRST_ROWS, ROOT, Shop};

const MARK: &str = "postgres-continuous";

/// Runs statements as the superuser. A name of a database follows.
const PSQL: &str = "swarmlet exec -i shop_db psql -U app -XqAt -v ON_ERROR_STOP=1";

#[test]
fn postgresql_13_goes_back_in_time() -> Result<()> {
    goes_back_in_time(13)
}

#[test]
fn postgresql_18_goes_back_in_time() -> Result<()> {
    goes_back_in_time(18)
}

#[test]
fn an_image_that_cannot_replay_gets_no_base() -> Result<()> {
    let shop = Shop::with_postgresql(17, 1)?;
    shop.ok("swarmlet init --advertise-addr 10.0.0.1")?;
    shop.deploy("postgres", "host1")?;
    shop.ok(r#"swarmlet exec --user root shop_db sh -c 'while su=$(command -v su); do mv "$su" /su; hash -r; done'"#)?;
    shop.ok("swarmlet cluster update --backup-to $PWD/sets; swarmlet cluster backups run")?;
    shop.ok(&format!(
        "swarmlet service update --label-add swarmlet.backup.shop_data={MARK} shop_db"
    ))?;
    shop.eventually("{ swarmlet doctor || true; } | grep 'would need su'")?;
    shop.refused("swarmlet cluster backups run", "would need su")?;
    shop.ok("swarmlet volume ls | grep 'shop_data.*no base yet'")?;
    shop.refused(
        "swarmlet volume export shop_data --at 1s >/dev/null",
        "no base",
    )?;
    shop.ok("swarmlet exec --user root shop_db mv /su /bin/su; swarmlet cluster backups run")?;
    exported_orders(&shop, "latest").map(drop)
}

fn goes_back_in_time(version: u8) -> Result<()> {
    let shop = Shop::with_postgresql(version, 1)?;
    shop.ok("swarmlet init --advertise-addr 10.0.0.1")?;
    shop.deploy("postgres", "host1")?;
    ensure!(
        shop.sql("SHOW server_version")?
            .starts_with(&format!("{version}."))
    );
    shop.ok("swarmlet cluster update --backup-to $PWD/sets; swarmlet cluster backups run")?;
    shop.refused("swarmlet volume export shop_data --at 1s >/dev/null", MARK)?;

    let started = shop.sql("SELECT pg_postmaster_start_time()")?;
    shop.ok(&format!(
        "swarmlet service update --label-add swarmlet.backup.shop_data={MARK} shop_db"
    ))?;
    wait_for_base(&shop)?;
    ensure!(shop.sql("SELECT pg_postmaster_start_time()")? == started);

    undo_a_dropped_table(&shop)?;
    undo_a_dropped_database(&shop)?;
    stay_idle(&shop)?;
    shop.ok("swarmlet cluster update --backup-verify; swarmlet cluster backups run")?;
    shop.ok("grep 'the WAL was replayed for a test' $SWARMLET_DATA_DIR/daemon.log")?;
    Ok(())
}

fn undo_a_dropped_table(shop: &Shop) -> Result<()> {
    shop.sql("CREATE UNLOGGED TABLE \"x\nunlogged y\" ()")?;
    shop.sql("CREATE UNLOGGED TABLE cache AS SELECT 1; INSERT INTO orders VALUES (1)")?;
    let before = now(shop)?;
    shop.sql("INSERT INTO orders VALUES (2)")?;
    shop.sql("DROP TABLE orders; CREATE TABLE later AS SELECT 'written since'")?;

    shop.refused("swarmlet volume restore --yes shop_data", "--at")?;
    shop.refused(
        "swarmlet volume restore --yes shop_data --at 1h",
        "pass --at with a time from",
    )?;
    shop.refused(
        "swarmlet volume restore --yes shop_data --at 2099-01-01",
        "pass --at with a time from",
    )?;
    let question = shop.refused(
        &format!("swarmlet volume restore shop_data --at {before}"),
        "shop.public.cache",
    )?;
    ensure!(question.contains(&format!("{before} (UTC)")), "{question}");
    ensure!(question.contains("x?unlogged y"), "{question}");
    ensure!(exported_orders(shop, &before)? == [1]);

    let commands = commands("docs/guides/postgres.md", "Undo a mistake")?
        .replace("prod", "shop")
        .replace("2027-01-03T14:05:00Z", &before)
        .replace("volume restore", "volume restore --yes");
    let summary = shop.ok(&commands)?;
    ensure!(shop.first_rows()? == FIRST_ROWS);
    ensure!(shop.sql("SELECT id FROM orders WHERE id > 0")?.trim() == "1");
    shop.eventually("swarmlet volume ls --copies | grep shop_data-before-")?;

    let undo = summary.split('`').find(|part| part.contains(" --at "));
    shop.ok(&format!("{} --yes", undo.context("no way back")?))?;
    shop.eventually(&format!(
        "{PSQL} shop -c 'TABLE later' | grep 'written since'"
    ))?;
    shop.eventually("swarmlet volume inspect --pretty shop_data | grep -c '^WAL:' | grep -x 3")?;
    wait_for_base(shop)
}

/// PostgreSQL's own `recovery_target_time` would replay the deletion of the files.
fn undo_a_dropped_database(shop: &Shop) -> Result<()> {
    shop.sql("CREATE DATABASE other")?;
    shop.ok(&format!(
        "{PSQL} other -c 'CREATE TABLE orders AS SELECT 7 AS id'"
    ))?;
    let before = now(shop)?;
    shop.sql("DROP DATABASE other")?;
    ensure!(exported_orders(shop, &before)? == [7]);
    ensure!(exported_orders(shop, "latest")?.is_empty());
    Ok(())
}

fn stay_idle(shop: &Shop) -> Result<()> {
    // PostgreSQL logs its running transactions once more, 15 s after the last write.
    thread::sleep(Duration::from_secs(36));
    let objects = shop.ok("find sets/wal -type f | sort")?;
    thread::sleep(Duration::from_secs(18));
    ensure!(exported_orders(shop, "1s")?.is_empty());
    ensure!(shop.ok("find sets/wal -type f | sort")? == objects);
    let metrics = shop.ok("curl --silent 10.0.0.1:2378/metrics")?;
    ensure!(metrics.contains("volume_latest_restore_timestamp_seconds{volume=\"shop_data\"}"));
    Ok(())
}

/// One manager with the database, whose continuous backup has a base.
fn open(destination: &str) -> Result<Shop> {
    let shop = Shop::with_postgresql(17, 1)?;
    start(&shop, destination)?;
    Ok(shop)
}

fn start(shop: &Shop, destination: &str) -> Result<()> {
    shop.ok("swarmlet init --advertise-addr 10.0.0.1")?;
    shop.deploy(MARK, "host1")?;
    shop.ok(&format!(
        "swarmlet cluster update --backup-to {destination}; swarmlet cluster backups run; swarmlet cluster backup-key >prod.key"
    ))?;
    // Only 0.6.0 returns earlier.
    wait_for_base(shop)
}

/// Returns when the present state can be reached.
fn wait_for_base(shop: &Shop) -> Result<()> {
    shop.eventually("swarmlet cluster inspect | grep -E '\"HasBase\": ?true'")
}

/// A time between the statements before and after it, in whole milliseconds.
fn now(shop: &Shop) -> Result<String> {
    Ok(shop
        .ok("sleep 0.01; date --utc +%FT%T.%3NZ; sleep 0.01")?
        .trim()
        .to_owned())
}

/// The positive numbers in the tables `orders` at a time.
fn exported_orders(shop: &Shop, at: &str) -> Result<Vec<u32>> {
    let export = format!("swarmlet volume export shop_data --at {at} >at.sql");
    let rows = shop.ok(&format!(
        r"{export}; sed -n '/^COPY public.orders /,/^\\\./ {{ /^[0-9]/p }}' at.sql"
    ))?;
    rows.lines().map(|id| Ok(id.parse()?)).collect()
}

/// The first block of commands in a section of the manual.
fn commands(page: &str, heading: &str) -> Result<String> {
    let page = fs::read_to_string(format!("{ROOT}/{page}"))?;
    let (_, section) = page
        .split_once(&format!("## {heading}\n"))
        .context("no such section")?;
    let block = section
        .split("```")
        .nth(1)
        .and_then(|block| block.strip_prefix("sh\n"));
    Ok(block.context("no commands")?.to_owned())
}
