//! Times and versions that only a real server shows.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use swarmlet_integration_tests::measured::within;
use swarmlet_integration_tests::{released_program, swarmlet_binary};

use super::{MARK, PSQL, exported_orders, now, start, wait_for_base};
use crate::cluster::{json_lines, text};
use crate::recovery::shop::{IMAGE, Shop};

/// PostgreSQL 17 prints India's time as IST, and reads that as Israel's.
const INDIA: &str = "datestyle='SQL,DMY' timezone='Asia/Kolkata'";

const OTHER_SETTINGS: &str = "standard_conforming_strings=off search_path=public client_encoding=LATIN1 \
    statement_timeout='8s' transaction_timeout='8s' archive_mode=on archive_command='false'";

const MIGRATION: &str = r#"
name: shop
services:
  app:
    image: IMAGE
    command: [sleep, '9999']
    stop_signal: SIGKILL
    environment: {PGHOST: db, PGUSER: app, PGPASSWORD: sesame, PGDATABASE: shop, VERSION: "$VERSION"}
    pre_start: [{command: [psql, -c, 'INSERT INTO orders VALUES ($VERSION)']}]
"#;

fn configure(shop: &Shop, settings: &str) -> Result<()> {
    for setting in settings.split(' ') {
        shop.sql(&format!("ALTER SYSTEM SET {setting}"))?;
    }
    shop.sql("SELECT pg_reload_conf()").map(drop)
}

/// Returns the time as psql prints it between two rows.
fn insert_around_a_time(shop: &Shop, id: u32) -> Result<String> {
    let printed = shop.ok(&format!(
        "{PSQL} shop -c 'SET datestyle = ISO; SET synchronous_commit = off' -c 'INSERT INTO orders VALUES ({id})' \
         -c 'SELECT clock_timestamp()' -c 'INSERT INTO orders VALUES ({})'",
        id + 1
    ))?;
    Ok(format!("'{}'", printed.trim()))
}

#[test]
fn no_setting_changes_a_time_and_before_undoes_only_the_migration() -> Result<()> {
    let shop = Shop::with_postgresql(17, 1)?;
    shop.ok("swarmlet init --advertise-addr 10.0.0.1")?;
    shop.deploy(MARK, "host1")?;
    configure(&shop, &format!("{INDIA} {OTHER_SETTINGS}"))?;
    let file = MIGRATION.replace("IMAGE", IMAGE);
    shop.ok(&format!(
        "swarmlet service update --force shop_db; cat >compose.yaml <<'END'{file}END"
    ))?;
    let said = shop.ok("VERSION=1 swarmlet stack deploy --quiet 2>&1")?;
    ensure!(said.contains("cannot undo the migration"), "{said}");
    shop.ok("swarmlet cluster update --backup-to $PWD/sets; swarmlet cluster backups run")?;
    shop.ok("swarmlet stack history shop | grep 'not restorable'")?;

    shop.ok("sleep 9")?;
    let between = insert_around_a_time(&shop, 2)?;
    ensure!(exported_orders(&shop, &between)? == [1, 2]);

    let said = shop.ok("VERSION=4 swarmlet stack deploy --quiet 2>&1")?;
    ensure!(!said.contains("cannot undo"), "{said}");
    let history = json_lines(&shop.ok("swarmlet stack history --format json shop")?)?;
    let last = history
        .iter()
        .max_by_key(|row| row["Number"].as_u64())
        .context("no history")?;
    let before = text(last, "Before");
    ensure!(
        last["Restorable"] == true && before > text(last, "StartedAt"),
        "{last}"
    );
    ensure!(exported_orders(&shop, &before)? == [1, 2, 3]);
    let lead_ms = shop.ok(&format!(
        "started=$(docker inspect -f '{{{{.State.StartedAt}}}}' $(docker ps -alq -f name=pre-start))
         echo $(( $(date -d $started +%s%3N) - $(date -d {before} +%s%3N) ))"
    ))?;
    within(
        "BEFORE: the time until the step starts",
        Duration::from_millis(lead_ms.trim().parse()?),
        Duration::from_secs(2),
    );
    Ok(())
}

/// A lock stands in for a busy host.
#[test]
fn a_slow_first_base_is_not_cut_off() -> Result<()> {
    let shop = Shop::with_postgresql(17, 1)?;
    shop.ok("swarmlet init --advertise-addr 10.0.0.1")?;
    shop.deploy("postgres", "host1")?;
    shop.ok("swarmlet cluster update --backup-to $PWD/sets --backup-verify=false; swarmlet cluster backups run")?;
    shop.ok(&format!(
        "{PSQL} shop -c 'LOCK pg_class; SELECT pg_sleep(45)' & sleep 2
         swarmlet service update --detach --label-add swarmlet.backup.shop_data={MARK} shop_db
         sleep 30; swarmlet volume ls | grep 'no base yet'; wait $!"
    ))?;
    wait_for_base(&shop)?;
    shop.ok("! grep 'cannot make a base' $SWARMLET_DATA_DIR/daemon.log")
        .map(drop)
}

#[test]
fn an_archive_that_0_6_0_has_misdated_gives_the_right_state() -> Result<()> {
    let mut shop = Shop::with_postgresql(17, 1)?;
    shop.program = released_program("c631b312")?;
    shop.ok("swarmlet init --advertise-addr 10.0.0.1")?;
    shop.deploy(MARK, "host1")?;
    configure(&shop, INDIA)?;
    shop.ok("swarmlet cluster update --backup-to $PWD/sets; swarmlet cluster backups run")?;
    wait_for_base(&shop)?;
    shop.sql("INSERT INTO orders VALUES (1); SELECT pg_sleep(9)")?;
    let between = insert_around_a_time(&shop, 2)?;
    shop.ok("sleep 10")?;

    shop.cluster.kill_daemon(shop.host(0))?;
    shop.program = swarmlet_binary()?;
    shop.spawn(0, "daemon", "swarmlet daemon")?;
    shop.eventually(
        "{ swarmlet doctor || :; } | tr -s ' \\n' ' ' | grep 'has misread its time zone'",
    )?;
    shop.ok("swarmlet cluster backups run")?;
    ensure!(exported_orders(&shop, &between)? == [1, 2]);
    shop.refused(
        "swarmlet volume export shop_data --at $(date -d '1 hour' +%s) >/dev/null",
        "cannot be restored",
    )?;
    let ends =
        shop.ok("swarmlet volume inspect --pretty shop_data | awk '/^WAL:/ { print $4 }'")?;
    let present = now(&shop)?;
    ensure!(
        ends.lines().count() == 2 && ends.lines().all(|end| *end < *present),
        "{ends}"
    );
    Ok(())
}

#[test]
fn postgresql_19_goes_back_across_a_crash_in_a_large_write() -> Result<()> {
    let shop = Shop::with_postgresql(19, 1)?;
    start(&shop, "$PWD/sets")?;
    shop.ok(r#"swarmlet exec -i shop_db sh -e <<'END'
        cd $PGDATA/pg_wal; export PGUSER=app PGDATABASE=shop
        third=$(psql -Atc "SELECT pg_walfile_name(pg_current_wal_lsn() + 40e6)")
        psql -Atc 'SELECT pg_backend_pid()' -c "SELECT pg_logical_emit_message(false, '', repeat('x', 150000000))" >/tmp/pid &
        timeout 60 sh -c "until [ -e $third ]; do :; done"
        kill -9 $(head -n 1 /tmp/pid)
END"#)?;
    shop.eventually("swarmlet service logs shop_db 2>&1 | grep 'redo done'")?;
    shop.first_rows()?;
    let between = insert_around_a_time(&shop, 1)?;
    shop.ok("swarmlet exec shop_db sh -c 'cd $PGDATA/pg_wal; set -- 0*; pg_waldump -r XLOG $1 $(ls 0* | tail -n 1) || :' | grep OVERWRITE_CONTRECORD")?;
    ensure!(exported_orders(&shop, &between)? == [1]);
    shop.ok(&format!(
        "swarmlet volume restore --yes shop_data --at {between}"
    ))?;
    shop.first_rows()?;
    ensure!(shop.sql("SELECT id FROM orders WHERE id > 0")?.trim() == "1");

    // No replay could create the directory, so no range may lead across this.
    wait_for_base(&shop)?;
    shop.ok("swarmlet exec --user postgres shop_db mkdir /tmp/space")?;
    shop.sql("CREATE TABLESPACE space LOCATION '/tmp/space'")?;
    let during = now(&shop)?;
    shop.refused("sleep 10; swarmlet cluster backups run", "tablespace space")?;
    shop.ok("! swarmlet doctor")?;
    shop.sql("DROP TABLESPACE space")?;
    shop.ok("swarmlet cluster backups run")?;
    shop.refused(
        &format!("swarmlet volume export shop_data --at {during} >/dev/null"),
        "cannot be restored",
    )
    .map(drop)
}
