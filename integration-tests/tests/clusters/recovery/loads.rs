//! Loads that must not pass for a success, and the commands that their errors advise.

use anyhow::{Context, Result, ensure};

use super::shop::{FIRST_ROWS, IMAGE, POSTGRES, Shop};

const RESTORE: &str = "swarmlet volume restore --yes shop_data";

/// The commands of `docs/reference/backups.md`.
const REDIS_DUMP: &str = "redis-cli -e save >/dev/null && cat /data/dump.rdb";
const REDIS_LOAD: &str = r#"redis-cli -e config set save "" && cat >/data/dump.rdb"#;

fn start() -> Result<Shop> {
    let shop = Shop::new(&POSTGRES)?;
    shop.ok("swarmlet init --advertise-addr 10.0.0.1")?;
    Ok(shop)
}

/// Runs the last command that an error names, and returns all that it prints.
fn follow_advice(shop: &Shop, error: &str) -> Result<String> {
    let command = error.rsplit('`').nth(1).context("no command")?;
    shop.ok(&format!("{command} 2>&1"))
}

#[test]
fn a_failed_view_or_an_old_password_does_not_cost_the_rows() -> Result<()> {
    let shop = start()?;
    shop.deploy("postgres", "host1")?;
    shop.sql(
        "CREATE TABLE d AS SELECT 1 AS a; CREATE MATERIALIZED VIEW m AS SELECT 1 / a FROM d; UPDATE d SET a = 0;
         CREATE USER report PASSWORD 'old'; ALTER USER app PASSWORD 'old'",
    )?;
    shop.ok(
        "swarmlet volume backup shop_data 'a b.backup' --dump postgres
         swarmlet exec shop_db psql -U app shop -c \"ALTER USER app PASSWORD 'sesame'; ALTER USER report PASSWORD 'new'\"",
    )?;
    shop.sql("DELETE FROM orders WHERE id = -1")?;
    let object = "materialized view data public.m in database shop (division by zero)";
    for command in ["swarmlet volume verify shop_data", RESTORE] {
        let error = shop.refused(&format!("{command} 'a b.backup'"), object)?;
        ensure!(shop.first_rows()? == FIRST_ROWS - 1);
        let said = follow_advice(&shop, &error)?;
        ensure!(said.contains(&format!("skipped: {object}")), "{said}");
    }
    ensure!(shop.first_rows()? == FIRST_ROWS);
    let login = [
        "PGPASSWORD=new",
        "psql",
        "postgres://report@10.99.0.1/shop",
        "-c",
        "",
    ];
    shop.cluster.hosts.client().run("env", &login)?.success()?;

    shop.sql("DROP MATERIALIZED VIEW m; INSERT INTO orders SELECT generate_series(1, 9000)")?;
    shop.ok("swarmlet volume backup shop_data all.backup --dump 'pg_dumpall -U app' --load 'cat >/dev/null'")?;
    shop.refused(&format!("{RESTORE} all.backup"), "almost no data")?;
    ensure!(shop.first_rows()? == FIRST_ROWS);
    shop.ok("swarmlet volume verify shop_data all.backup --load-with 'psql -U app shop'")?;
    Ok(())
}

/// The steps of `docs/guides/postgres.md`. A command that refuses the old files stands in for the new image.
#[test]
fn a_major_upgrade_is_restoring_and_gets_no_warning() -> Result<()> {
    let shop = start()?;
    shop.deploy("postgres", "host1")?;
    shop.ok("swarmlet exec shop_db touch /var/lib/postgresql/data/old
         swarmlet service scale shop_web=0
         swarmlet volume backup shop_data upgrade.backup --dump postgres")?;
    let version =
        r#"--args "sh -c 'test ! -e /var/lib/postgresql/data/old && exec /image/start-postgres'""#;
    shop.refused(
        &format!("swarmlet service update {version} --update-failure-action pause shop_db"),
        "paused",
    )?;
    let restore = format!("{RESTORE} upgrade.backup && mv upgrade.backup upgraded.backup");
    let said = shop.ok(&format!(
        "({restore}) 2>&1 &
         while kill -0 $!; do swarmlet service ls 2>&1; sleep 1; done; wait $!"
    ))?;
    ensure!(
        said.contains("shop_db: restoring") && !said.contains("WARNING"),
        "{said}"
    );
    ensure!(shop.first_rows()? == FIRST_ROWS);
    shop.refused(&restore, "upgrade.backup")?;
    Ok(())
}

#[test]
fn a_load_that_redis_overwrites_fails() -> Result<()> {
    let shop = start()?;
    shop.ok(&format!(
        "swarmlet service create --quiet --name cache --mount source=cache,target=/data {IMAGE} redis-server --dir /data"
    ))?;
    let has_keys = |keys| {
        shop.eventually(&format!(
            "swarmlet exec cache redis-cli dbsize | grep -x {keys}"
        ))
    };
    let backup = |file: &str, load: &str| {
        shop.ok(&format!(
            "swarmlet volume backup cache {file} --dump '{REDIS_DUMP}' --load '{load}'"
        ))
    };
    backup("none", "cat >/data/dump.rdb")?;
    shop.ok("swarmlet volume verify cache none")?;
    let mut error = String::new();
    for keys in [50, 20_000] {
        shop.ok(&format!(
            "swarmlet exec cache redis-cli eval \"for i = 1, {keys} do redis.call('set', 'key' .. i, i) end\" 0"
        ))?;
        backup(&format!("keys-{keys}"), "cat >/data/dump.rdb")?;
        let restore = format!("swarmlet volume restore --yes cache keys-{keys}");
        shop.refused(
            &format!("swarmlet volume verify cache keys-{keys}"),
            "overwrites",
        )?;
        error = shop.refused(&restore, "overwrites")?;
        has_keys(keys)?;
        shop.ok(&format!(
            "swarmlet exec cache redis-cli flushall; {restore} --load-with '{REDIS_LOAD}'"
        ))?;
        has_keys(keys)?;
    }
    shop.ok(&format!(
        "swarmlet service update --quiet cache --label-add 'swarmlet.backup.cache=dump:{REDIS_DUMP}' \
             --label-add 'swarmlet.backup-load.cache=cat >/data/dump.rdb'
         swarmlet cluster update --backup-to $PWD/sets --backup-verify"
    ))?;
    shop.refused("swarmlet cluster backups run", "almost no data")?;
    follow_advice(&shop, &error)?;
    has_keys(0)
}
