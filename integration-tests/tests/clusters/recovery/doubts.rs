//! A database whose volume was moved, in a cluster that continues after the loss of its quorum.

use anyhow::{Result, ensure};
use swarmlet_integration_tests::wait_until;

use super::client::{self, Client};
use super::shop::{POSTGRES, Shop};
use crate::cluster::LATER;

const STARTED: &str = "SELECT pg_postmaster_start_time()";

const IS_USED_AND_SAVED: &str = "swarmlet volume ls | grep 'shop_data.*in use.* ago'";

#[test]
fn stamps_that_agree_leave_no_doubt_and_a_real_one_stops_no_database() -> Result<()> {
    let shop = Shop::open(&POSTGRES)?;
    client::during(&shop, |client| {
        shop.ok("swarmlet volume move --yes shop_data host1")?;
        client.backed_up()?;
        lose_quorum(&shop)?;
        rejoin(&shop, 2, ":")?;
        shop.ok(IS_USED_AND_SAVED)?;
        update_succeeds(&shop, client, "A=1")?;

        // A copy without a stamp may be the target of a move that this manager has missed.
        rejoin(&shop, 1, "docker volume create shop_data")?;
        shop.ok("swarmlet volume ls | grep 'shop_data.*in doubt'")?;
        doubt_stops_nothing(&shop, client)?;
        update_succeeds(&shop, client, "A=3")?;

        // The sets from before both events are about the same data, so the command has nothing to ask.
        let saved = client.backed_up()?;
        shop.ok("swarmlet volume restore --yes shop_data")?;
        client.finds(&saved)
    })
}

/// The other two managers lose power, and the first one continues without them.
fn lose_quorum(shop: &Shop) -> Result<()> {
    for host in [shop.host(1), shop.host(2)] {
        host.pull_the_plug()?;
        shop.cluster.hosts.disconnect(host)?;
    }
    shop.eventually("swarmlet node ls 2>&1 | grep 'may be stale'")?;
    shop.ok("swarmlet init --force-new-cluster; swarmlet node rm host2 host3")
        .map(drop)
}

/// The host boots, runs a command, and joins as a new node with its volumes.
fn rejoin(shop: &Shop, number: usize, meanwhile: &str) -> Result<()> {
    shop.cluster.hosts.connect(shop.host(number))?;
    shop.host(number).restart_engine()?;
    shop.spawn(number, "daemon", "swarmlet daemon")?;
    wait_until(LATER, "the daemon", || {
        shop.type_in(number, "swarmlet leave --force")?
            .success()
            .map(Some)
    })?;
    let (token, host) = (shop.cluster.token("worker")?, shop.host(number).name());
    let line = format!("{meanwhile}; swarmlet join --token {token} 10.0.0.1");
    shop.type_in(number, &line)?.success()?;
    shop.eventually(&format!("swarmlet volume ls | grep 'shop_data.*{host}'"))
}

fn update_succeeds(shop: &Shop, client: &Client<'_>, variable: &str) -> Result<()> {
    let (rows, started) = (client.rows()?, shop.sql(STARTED)?);
    shop.ok(&format!("swarmlet service update --quiet --update-progress-deadline 10m --env-add {variable} shop_db"))?;
    client.finds(&rows)?;
    ensure!(shop.sql(STARTED)? != started, "the task was not replaced");
    shop.ok(IS_USED_AND_SAVED).map(drop)
}

fn doubt_stops_nothing(shop: &Shop, client: &Client<'_>) -> Result<()> {
    let (rows, started) = (client.rows()?, shop.sql(STARTED)?);
    let (update, reason) = (
        "swarmlet service update --update-progress-deadline 15s --env-add A=2 shop_db",
        "volume shop_data may be outdated on host1",
    );
    let plan = shop.type_in(0, &format!("{update} --dry-run"))?.stdout;
    ensure!(
        plan.contains(&format!("the old task keeps running: {reason}")),
        "{plan}"
    );
    shop.refused(&format!("{update} --quiet"), reason)?;
    shop.eventually(&format!(
        "swarmlet service inspect shop_db | grep 'update paused due to no progress in 15 s: {reason}'"
    ))?;
    let advice = shop.refused("swarmlet volume move --yes shop_data host3", reason)?;
    let keep = advice.split_once("to keep the copy on host1, run `");
    let keep = keep.and_then(|(_, rest)| rest.split('`').next());
    ensure!(
        keep == Some("swarmlet volume use shop_data host1"),
        "{advice}"
    );
    shop.ok("swarmlet volume use shop_data host1")?;
    shop.ok(IS_USED_AND_SAVED)?;
    client.finds(&rows)?;
    ensure!(shop.sql(STARTED)? == started, "the database has restarted");
    Ok(())
}
