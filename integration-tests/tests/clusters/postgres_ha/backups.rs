//! Dumps and restores through the primary, up to the loss of the whole cluster.

use std::thread;

use anyhow::{Context, Result, ensure};
use swarmlet_integration_tests::{Signal, swarmlet_binary, wait_until};

use super::database::{Database, Member, RECOVERY_LIMIT};

/// An ordinary service, whose roles differ from those of Patroni.
const SINGLE: &str = r#"swarmlet service create --name single --no-resolve-image --mount source=single,target=/data \
    postgres-ha sh -c 'initdb --auth trust && exec postgres'
for _ in $(seq 60); do swarmlet exec single pg_isready && break; sleep 1; done
swarmlet exec single psql -c "ALTER ROLE postgres PASSWORD 'old'; CREATE ROLE replicator; CREATE ROLE app LOGIN" \
    -c 'CREATE DATABASE app OWNER app' -c '\c app app' -c 'CREATE TABLE orders AS SELECT generate_series(1, 1000) AS id'
swarmlet volume backup single single.backup --dump postgres
swarmlet service rm single"#;

const ROLES: &str =
    "SELECT rolname, rolpassword, rolcanlogin, rolreplication FROM pg_authid ORDER BY 1";

#[test]
fn a_database_moves_in_and_survives_a_failed_restore_and_a_lost_cluster() {
    let database = Database::start(3).unwrap();
    // `continuous.rs` has the same with WAL.
    let only_dumps =
        "swarmlet service update --label-add 'swarmlet.backup.shop_db-{{.Task.Slot}}=postgres' db";
    database.type_in(only_dumps).unwrap();
    move_in(&database).unwrap();
    pause_the_driver_of_a_load(&database).unwrap();
    fail_over_during_a_load(&database).unwrap();
    lose_the_cluster(&database).unwrap();
}

fn move_in(database: &Database) -> Result<()> {
    let unchanged = || -> Result<_> {
        let tasks = database.members()?.into_iter().map(|member| member.task);
        Ok((Vec::from_iter(tasks), database.query(ROLES)?))
    };
    let before = unchanged()?;
    database.type_in(SINGLE)?;
    said(database, "swarmlet volume verify shop_db-2 single.backup")?;
    said(
        database,
        "swarmlet volume restore --yes shop_db-3 single.backup",
    )?;
    ensure!(orders(database)? == "1000" && unchanged()? == before);
    said(
        database,
        "swarmlet volume verify shop_db-1 shop_db-1-before-*.backup",
    )?;
    database.wait_until_healthy()
}

fn pause_the_driver_of_a_load(database: &Database) -> Result<()> {
    let (primary, driver) = (database.primary()?, database.with_role("standby")?.host);
    let backup = database.project().join("single.backup");
    let (backup, daemon) = (backup.to_string_lossy(), driver.daemon()?);
    let load = "--load=cat >/dev/null; sleep 777";
    let words = [
        "volume",
        "restore",
        "--yes",
        "--no-safety-dump",
        load,
        "shop_db-1",
        &backup,
    ];
    let wait_for = |what, is_running: bool| {
        wait_until(RECOVERY_LIMIT, what, || {
            let processes = primary.exec(&["busybox", "ps"])?;
            Ok((processes.contains("sleep 777") == is_running).then_some(()))
        })
    };
    thread::scope(|scope| {
        let restore = scope.spawn(|| driver.run_within(RECOVERY_LIMIT, swarmlet_binary()?, &words));
        wait_for("the load", true)?;
        driver.signal(daemon, Signal::STOP)?;
        let ended = wait_for("the end of the load", false);
        driver.signal(daemon, Signal::CONT)?;
        ensure!(restore.join().unwrap()?.success().is_err());
        ended
    })?;
    database.cluster.all_ready()?;
    database.wait_for_standbys()?;
    ensure!(orders(database).is_err(), "a client sees a partial load");
    said(
        database,
        "swarmlet volume restore --yes shop_db-1 single.backup",
    )?;
    ensure!(orders(database)? == "1000");
    ensure!(database.type_in("ls shop_db-1-before-* | wc -l")? == "1");
    database.wait_until_healthy()
}

fn fail_over_during_a_load(database: &Database) -> Result<()> {
    // A load refreshes this view after the rows, and then sleeps.
    database.query(
        "SET test.pause = 0; CREATE MATERIALIZED VIEW slow AS \
         SELECT pg_sleep(coalesce(current_setting('test.pause', true), '200')::int)::text",
    )?;
    said(
        database,
        "swarmlet cluster update --backup-to $PWD/sets; swarmlet cluster backups run",
    )?;
    database.query("DROP MATERIALIZED VIEW slow; INSERT INTO orders VALUES (1001)")?;
    let first = interrupted_restore(database, |old| {
        old.host.docker(&["stop", &old.container()?])?.success()?;
        database.wait_for_successor(old).map(drop)
    })?;
    database.wait_for_standbys()?;
    ensure!(orders(database).is_err(), "a client sees a partial load");
    for command in [
        "doctor",
        "volume backup shop_db-1 partial.backup --dump postgres",
    ] {
        ensure!(said(database, &format!("! swarmlet {command}"))?.contains("partly loaded"));
    }
    // The statement of a dead driver continues in the server, until the next load ends it.
    interrupted_restore(database, |_| {
        let host = &database.cluster.hosts[0];
        host.signal(host.daemon()?, Signal::KILL)?;
        wait_until(RECOVERY_LIMIT, "the end of the lease", || {
            let listed = database.type_in("swarmlet volume ls")?;
            Ok((listed.matches("incomplete").count() == 3).then_some(()))
        })
    })?;
    database.wait_for_standbys()?;
    let mut commands = first.split(['\n', '`']).map(str::trim);
    let way_back = commands.find(|command| command.starts_with("swarmlet volume restore"));
    said(
        database,
        &format!("{} --yes", way_back.context("no way back")?),
    )?;
    ensure!(orders(database)? == "1001");
    ensure!(database.type_in("ls sets/*/replaced | wc -l")? == "1");
    database.wait_until_healthy()
}

/// Returns the error of a restore during whose load the fault happens.
fn interrupted_restore(
    database: &Database,
    fault: impl Fn(&Member) -> Result<()>,
) -> Result<String> {
    let primary = database.primary()?;
    thread::scope(|scope| {
        let restore = scope.spawn(|| said(database, "! swarmlet volume restore --yes shop_db-2"));
        wait_until(RECOVERY_LIMIT, "the load", || {
            let sleeping =
                database.query("SELECT pid FROM pg_stat_activity WHERE wait_event = 'PgSleep'")?;
            Ok((!sleeping.is_empty()).then_some(()))
        })?;
        fault(&primary)?;
        restore.join().unwrap()
    })
}

fn lose_the_cluster(database: &Database) -> Result<()> {
    said(
        database,
        "swarmlet cluster backups run; swarmlet cluster backup-key >key",
    )?;
    let hosts = &database.cluster.hosts;
    hosts.reset()?;
    let address = hosts[0].address();
    let restore = format!(
        "swarmlet cluster restore --yes --advertise-addr {address} --key-file key $PWD/sets"
    );
    // One host is not enough for three members.
    let output = said(database, &restore)?;
    ensure!(
        output.contains("when you have joined 2 more hosts"),
        "{output}"
    );
    let join = output
        .lines()
        .find_map(|line| line.trim().strip_prefix("swarmlet join "));
    let join = format!("join {}", join.context("no command to join")?);
    for host in hosts.iter().skip(1) {
        host.swarmlet(&Vec::from_iter(join.split(' ')))?.success()?;
    }
    let first_answer = wait_until(RECOVERY_LIMIT, "a client's first answer", || {
        as_client(database, "SELECT to_regclass('orders')").map(Some)
    })?;
    ensure!(first_answer == "orders" && orders(database)? == "1001");
    said(
        database,
        "swarmlet cluster backups run; swarmlet volume verify shop_db-1; swarmlet volume ls",
    )?;
    let histories = database.type_in("find sets -name '*-of-*' -printf '%f\\n' | sort -u")?;
    ensure!(histories.lines().count() == 1, "{histories}");
    Ok(())
}

fn orders(database: &Database) -> Result<String> {
    as_client(database, "SELECT count(*) FROM orders")
}

/// Connects by the service's name, with the application's password.
fn as_client(database: &Database, statement: &str) -> Result<String> {
    let script = r#"PGPASSWORD=$(cat /run/secrets/db_password) psql 'host=db user=app connect_timeout=5' -Atc "$0""#;
    database
        .with_role("standby")?
        .exec(&["sh", "-c", script, statement])
}

/// Runs commands, and returns their output and their messages.
fn said(database: &Database, lines: &str) -> Result<String> {
    let output = database.type_in(&format!("exec 2>&1; {lines}"))?;
    eprintln!("$ {lines}\n{output}");
    Ok(output)
}
