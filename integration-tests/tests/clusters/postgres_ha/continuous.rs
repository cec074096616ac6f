//! The continuous backup of the example, across failovers, a restore and a lost cluster.

use anyhow::{Context, Result, anyhow, ensure};
use swarmlet_integration_tests::wait_until;

use super::{
    clients::{Clients, now},
    database::{Database, RECOVERY_LIMIT},
    guide,
};

#[test]
fn a_replicated_database_goes_back_across_failovers() {
    let database = Database::start(4).unwrap();
    let clients = Clients::start(&database).unwrap();
    database.start_backups().unwrap();
    fail_over(&database, &clients).unwrap();
    restore_and_undo(&database, &clients).unwrap();
}

fn fail_over(database: &Database, clients: &Clients) -> Result<()> {
    let mut moments = vec![now()];
    database.type_in(&guide("Switch over"))?;
    database.wait_until_healthy()?;
    let (old, cluster) = (database.primary()?, &database.cluster);
    moments.push(now());
    cluster.hosts.cut_power(&[old.host])?;
    moments.push(now());
    database.wait_for_successor(&old)?;
    cluster.power_on(old.host)?;
    database.wait_until_healthy()?;

    cluster.kill_daemon(&cluster.hosts[0])?;
    cluster.wait_for_write(&cluster.hosts[1], "elected=yes")?;
    cluster.start_daemon(&cluster.hosts[0])?;
    cluster.all_ready()?;
    clients.wait_for_all()?;
    moments.push(now());
    for moment in moments {
        ensure!(
            clients
                .check_export(moment)?
                .map_err(|refusal| anyhow!(refusal))?
                > 0
        );
    }
    database
        .type_in("! (swarmlet doctor || :) | grep 'has a gap'")
        .map(drop)
}

fn restore_and_undo(database: &Database, clients: &Clients) -> Result<()> {
    database.query("CREATE TABLE ledger AS SELECT 'kept'")?;
    // The history's time is a second before the deployment. In the same query, the pause would delay the commit.
    database.query("SELECT pg_sleep(1.1)")?;
    // The writers stop with this deployment.
    database.type_in(
        "swarmlet service rm writer; swarmlet stack deploy --resolve-image never --message drop",
    )?;
    database.type_in("COMPOSE_PROFILES=web swarmlet stack deploy --resolve-image never")?;
    database.query("DROP TABLE ledger")?;
    let times =
        database.type_in("swarmlet stack history --format '{{.Before}}' | sort | tail -n 1")?;
    let summary = database.type_in(&format!(
        "swarmlet volume restore --yes shop_db-2 --at {times}"
    ))?;
    ensure!(database.query("TABLE ledger")? == "kept");

    let undo = summary.split('`').find(|part| part.contains(" --at "));
    database.type_in(&format!("{} --yes", undo.context("no way back")?))?;
    ensure!(database.query("SELECT to_regclass('ledger')")?.is_empty());
    clients.check_rows().map(drop)
}

#[test]
fn a_lost_cluster_gets_the_latest_state_once_its_database_is_scaled_up() {
    let database = Database::start(3).unwrap();
    let type_in = |lines: &str| database.type_in(lines).unwrap();
    database.start_backups().unwrap();
    database
        .query("CREATE TABLE later AS SELECT 'after the dump'")
        .unwrap();
    type_in(
        "swarmlet service scale db=0; ! swarmlet cluster backups run; swarmlet cluster backup-key >key",
    );

    let hosts = &database.cluster.hosts;
    hosts.reset().unwrap();
    let address = hosts[0].address();
    let output = type_in(&format!(
        "swarmlet cluster restore --yes --advertise-addr {address} --key-file key $PWD/sets"
    ));
    assert!(
        output.contains("when you have joined 2 more hosts"),
        "{output}"
    );
    for host in hosts.iter().skip(1) {
        database.cluster.join(host, "worker").unwrap();
    }
    type_in("swarmlet service scale --detach db=3");
    let restored = wait_until(RECOVERY_LIMIT, "the rows", || {
        database.query("TABLE later").map(Some)
    });
    assert_eq!(restored.unwrap(), "after the dump");
    database.wait_until_healthy().unwrap();
}
