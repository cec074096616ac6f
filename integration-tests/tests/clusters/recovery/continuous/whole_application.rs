//! An application with a migration, uploads and a secret changes after the last set. Then all its hosts are lost.

use std::collections::BTreeSet;
use std::path::Path;
use std::time::{Duration, Instant};
use std::{fs, thread};

use anyhow::{Context, Result, ensure};
use swarmlet_integration_tests::Image;
use swarmlet_integration_tests::measured::within;

use super::{MARK, PSQL, wait_for_base};
use crate::recovery::shop::{IMAGE, Shop};

const STACK: &str = include_str!("whole_application.yaml");
const RESTORE: &str =
    "swarmlet cluster restore --yes --advertise-addr 10.0.0.1 --key-file prod.key";
const ORDER: &str = "curl --fail --silent --max-time 5 http://10.99.0.1:8080/cgi-bin/order";

/// What may be missing of the rows, and of the cluster's state.
const LAG: Duration = Duration::from_secs(15);

#[test]
fn the_last_version_serves_and_writes_after_one_restore() -> Result<()> {
    let bucket = "s3://example-backups/prod";
    let shop = Shop::with_postgresql(17, 3)?;
    open(
        &shop,
        &STACK.replace("data: {}", &format!("data: {{x-backup: {MARK}}}")),
        bucket,
    )?;
    wait_for_base(&shop)?;
    shop.join(1)?;
    shop.join(2)?;
    change_after_the_set(&shop)?;

    let outside = shop.cluster.hosts.client();
    let acknowledged = thread::scope(|scope| {
        let load = scope.spawn(|| {
            let order = |id: u32| {
                outside
                    .run("sh", &["-c", &format!("{ORDER}?{id}")])?
                    .success()
            };
            let stored = (100..10_000).map_while(|id| order(id).ok().map(|_| (id, Instant::now())));
            Vec::from_iter(stored)
        });
        thread::sleep(LAG * 2);
        shop.lose(&[0, 1, 2]).map(|()| load.join().unwrap())
    })?;

    shop.ok(&format!("{RESTORE} {bucket}"))?;
    check_last_version(&shop)?;
    ensure!(
        sql(&shop, "TABLE steps")? == "1\n2\n3\n",
        "the database has all migrations"
    );
    let rows = sql(&shop, "SELECT id FROM orders")?;
    let rows: BTreeSet<u32> = rows.lines().map(str::parse).collect::<Result<_, _>>()?;
    let (_, end) = acknowledged
        .get(50..)
        .and_then(<[_]>::last)
        .context("too few orders")?;
    let first_lost = acknowledged.iter().find(|(id, _)| !rows.contains(id));
    let lost = first_lost.map_or(Duration::ZERO, |(_, at)| end.duration_since(*at));
    within(
        "a lost application: the span of the missing rows",
        lost,
        LAG,
    );
    Ok(())
}

#[test]
fn a_database_from_the_last_set_gets_its_migration_again() -> Result<()> {
    let shop = Shop::with_postgresql(17, 1)?;
    open(&shop, STACK, "$PWD/sets")?;
    change_after_the_set(&shop)?;
    shop.ok(&format!("swarmlet service create --quiet --name mail --mode replicated-job --no-resolve-image {IMAGE} true"))?;
    let job = shop.ok("swarmlet service ps --quiet mail")?;
    thread::sleep(LAG);
    let states = shop.ok("ls sets/*/state-0/*.backup")?;
    shop.ok("for count in 2 3 2; do swarmlet service scale shop_assets=$count; done; sleep 6")?;
    ensure!(
        shop.ok("ls sets/*/state-0/*.backup")? == states,
        "a scaling is not uploaded"
    );
    ensure!(states.lines().count() == 2, "{states}");
    shop.ok("cp -a sets whole")?;

    shop.lose(&[0])?;
    let restored = shop.ok(&format!("{RESTORE} sets"))?;
    ensure!(restored.contains("Repeated the migrations of service shop_web"));
    check_last_version(&shop)?;
    ensure!(sql(&shop, "TABLE steps")? == "1\n3\n");
    ensure!(
        shop.ok("swarmlet service ps --quiet mail")? == job,
        "no other job runs"
    );
    ensure!(
        shop.ok(&format!("{RESTORE} sets"))?
            .contains("already matches")
    );

    shop.lose(&[0])?;
    shop.ok("rm -r sets; mv whole sets; rm sets/*/*/volumes/shop_data.*")?;
    for _ in 0..2 {
        shop.refused(&format!("{RESTORE} sets"), "swarmlet volume rm shop_data")?;
    }
    shop.ok("swarmlet volume rm shop_data")?;
    check_last_version(&shop)?;
    ensure!(sql(&shop, "TABLE steps")? == "3\n");
    Ok(())
}

/// Version 1 has an order, and is in the only set.
fn open(shop: &Shop, stack: &str, destination: &str) -> Result<()> {
    fs::write(shop.directory.join("compose.yaml"), stack)?;
    shop.ok("swarmlet init --advertise-addr 10.0.0.1; echo sesame >password")?;
    deploy(shop, 1)?;
    shop.ok(&format!(
        "{ORDER}?1; swarmlet cluster update --backup-to {destination}; swarmlet cluster backups run
         swarmlet cluster backup-key >prod.key"
    ))
    .map(drop)
}

fn change_after_the_set(shop: &Shop) -> Result<()> {
    deploy(shop, 2)?;
    sql(shop, "ALTER ROLE app PASSWORD 'changed'")?;
    shop.ok("echo changed >password")?;
    deploy(shop, 3)?;
    shop.ok("rm compose.yaml password").map(drop)
}

fn deploy(shop: &Shop, version: u32) -> Result<()> {
    let seconds = format!("999{version}");
    let image = Image::new(
        "stored-assets",
        Path::new("/bin/busybox"),
        &["sleep", &seconds],
    );
    shop.host(0).import(&image)?;
    shop.ok(&format!(
        "docker tag stored-assets stored-assets:{version}; swarmlet image push stored-assets:{version}
         VERSION={version} swarmlet stack deploy --quiet"
    ))
    .map(drop)
}

fn check_last_version(shop: &Shop) -> Result<()> {
    shop.eventually(&format!("{ORDER}?$((RANDOM + 10000)) | grep -x 3"))?;
    shop.eventually("swarmlet exec shop_assets /busybox ps | grep 'sleep 9993'")?;
    shop.ok("swarmlet exec shop_web test -e /uploads/1")?;
    let login = "swarmlet exec shop_web env PGPASSWORD=sesame psql -c 'SELECT 1'";
    ensure!(
        shop.type_in(0, login)?
            .stderr
            .contains("authentication failed")
    );
    Ok(())
}

fn sql(shop: &Shop, statement: &str) -> Result<String> {
    shop.ok(&format!("{PSQL} shop -c \"{statement}\""))
}
