//! What follows a physical restore, what interrupts it, and when a dump takes its place.

use anyhow::{Result, ensure};

use super::servers::{Server, USUAL_VOLUME, WAL_APART, deploy, restore, sql, start};
use super::{now, wait_for_base};
use crate::recovery::shop::{IMAGE, Shop};

const ROWS: &str = "SELECT string_agg(id::text, ' ' ORDER BY id) FROM orders";

fn usual() -> Server {
    Server {
        keys: USUAL_VOLUME,
        ..Server::default()
    }
}

fn open() -> Result<Shop> {
    let shop = Shop::with_postgresql(17, 1)?;
    start(&shop, &usual())?;
    sql(
        &shop,
        "CREATE TABLE orders AS SELECT 1 AS id; ALTER SYSTEM SET work_mem = '7MB'; SELECT pg_reload_conf()",
    )?;
    Ok(shop)
}

/// Returns a time after the insertion.
fn insert(shop: &Shop, id: u32) -> Result<String> {
    sql(shop, &format!("INSERT INTO orders VALUES ({id})"))?;
    now(shop)
}

fn has(shop: &Shop, expected: &str) -> Result<()> {
    let found = sql(shop, &format!("{ROWS}; SHOW work_mem"))?;
    let found = Vec::from_iter(found.split_whitespace()).join(" ");
    ensure!(found == expected, "{found} is not {expected}");
    Ok(())
}

#[test]
fn no_time_after_a_restore_is_out_of_reach() -> Result<()> {
    let shop = open()?;
    let first_base = shop.ok("find sets/wal -name '*.base'")?;
    let (two, three) = (insert(&shop, 2)?, insert(&shop, 3)?);
    restore(&shop, &format!("--at {two}"))?;
    // As if each later base took hours.
    let go_back = |time: &str| {
        shop.ok(&format!(
            "find sets/wal -name '*.base' ! -path {} -delete",
            first_base.trim()
        ))?;
        restore(&shop, &format!("--at {time}"))
    };
    for (id, expected) in [(4, "1 2 4 7MB"), (5, "1 2 4 5 7MB")] {
        let time = insert(&shop, id)?;
        insert(&shop, 99)?;
        go_back(&time)?;
        has(&shop, expected)?;
    }
    go_back(&three)?;
    has(&shop, "1 2 3 7MB")?;
    wait_for_base(&shop)?;
    shop.ok("! (swarmlet doctor || :) | grep 'has a gap'")?;

    // Another volume gets the latest state, and no settings.
    insert(&shop, 6)?;
    deploy(&shop, "staging", &usual())?;
    shop.ok("swarmlet volume restore --yes staging_data --from shop_data")?;
    shop.eventually(&format!(
        "swarmlet exec staging_db psql -U app shop -Atc \"{ROWS}\" -c 'SHOW work_mem' | xargs | grep -x '1 2 3 6 4MB'"
    ))
}

#[test]
fn an_interrupted_restore_changes_nothing_and_lost_data_returns_exactly() -> Result<()> {
    let shop = open()?;
    let two = insert(&shop, 2)?;
    insert(&shop, 3)?;
    shop.spawn(
        0,
        "restore",
        &format!("swarmlet volume restore --yes shop_data --at {two}"),
    )?;
    shop.eventually("docker ps | grep db-load-")?;
    shop.cluster.kill_daemon(shop.host(0))?;
    shop.spawn(0, "daemon", "swarmlet daemon")?;
    shop.eventually("! docker volume ls | grep -E 'swarmlet-(staging|scratch)'")?;
    has(&shop, "1 2 3 7MB")?;

    shop.ok("swarmlet service scale shop_db=0; swarmlet service update --env-add POSTGRES_PASSWORD=newer shop_db")?;
    shop.eventually("docker container prune --force; docker volume rm shop_data")?;
    shop.eventually("swarmlet volume ls | grep 'shop_data.*missing'")?;
    shop.ok("swarmlet volume restore --yes shop_data; swarmlet service scale shop_db=1")?;
    shop.eventually("swarmlet exec shop_db sh -c 'PGPASSWORD=newer psql -h $(hostname -i | cut -d\" \" -f1) -U app shop -c \"\"'")?;
    has(&shop, "1 2 3 7MB")
}

#[test]
fn a_new_host_gets_the_settings_and_an_empty_volume_for_the_wal() -> Result<()> {
    let shop = Shop::with_postgresql(17, 1)?;
    start(&shop, &WAL_APART)?;
    shop.ok("swarmlet cluster backups run; swarmlet cluster backup-key >prod.key")?;
    sql(
        &shop,
        "CREATE TABLE orders AS SELECT 1 AS id; ALTER SYSTEM SET work_mem = '7MB'",
    )?;
    shop.ok("swarmlet volume export shop_data --at latest >/dev/null")?;
    shop.lose(&[0])?;
    shop.ok(
        "swarmlet cluster restore --yes --advertise-addr 10.0.0.1 --key-file prod.key $PWD/sets",
    )?;
    shop.eventually("swarmlet exec shop_db pg_isready")?;
    has(&shop, "1 7MB")?;
    let two = insert(&shop, 2)?;
    insert(&shop, 3)?;
    shop.eventually("find sets/wal -name '*.origin' | grep .")?;
    restore(&shop, &format!("--at {two}"))?;
    has(&shop, "1 2 7MB")
}

#[test]
fn files_that_do_not_fit_go_through_a_dump() -> Result<()> {
    let shop = open()?;
    let falls_back = |time: &str, reason: &str, expected: &str| {
        let said = restore(&shop, &format!("--at {time}"))?;
        ensure!(
            said.contains("through a dump") && said.contains(reason),
            "{said}"
        );
        has(&shop, expected)?;
        shop.ok("sleep 3")?;
        wait_for_base(&shop)
    };
    let two = insert(&shop, 2)?;
    shop.ok("swarmlet volume export shop_data --at latest >/dev/null")?;
    sql(&shop, "ALTER SYSTEM SET ssl = on")?;
    falls_back(&insert(&shop, 3)?, "server.crt", "1 2 3 4MB")?;

    shop.ok(&format!(
        "docker run --name pattern --network none {IMAGE} sh -c 'echo echo glibc 9 >/usr/bin/getconf'
        docker commit --change 'CMD []' pattern {IMAGE}:next; docker rm pattern
        swarmlet service update --no-resolve-image --image {IMAGE}:next shop_db"
    ))?;
    falls_back(&two, "the service has glibc 9", "1 2 4MB")
}
