//! A table of servers. Each one goes back to a time, and must then equal the original, settings included.

use anyhow::{Result, ensure};
use swarmlet_integration_tests::Image;

use super::{MARK, PSQL, now, wait_for_base};
use crate::images::derive_image;
use crate::recovery::shop::{IMAGE, ROOT, Shop};

#[derive(Default)]
pub(super) struct Server {
    /// Values for `-c`.
    pub(super) settings: &'static [&'static str],
    /// Further variables, each after a comma.
    pub(super) variables: &'static str,
    /// Keys of its service, with its volumes.
    pub(super) keys: &'static str,
    /// Further objects.
    pub(super) schema: &'static str,
}

pub(super) const USUAL_VOLUME: &str = "volumes: ['data:/var/lib/postgresql/data']";

pub(super) const WAL_APART: Server = Server {
    settings: &[],
    variables: ", POSTGRES_INITDB_WALDIR: /wal/files",
    keys: "volumes: ['data:/var/lib/postgresql/data', 'wal:/wal']",
    schema: "",
};

/// All of it is made after the base. The view is stale.
const SCHEMA: &str = "
    CREATE TABLE orders (id int PRIMARY KEY, name text UNIQUE, at timestamptz, price money, wait interval, tags text[]);
    INSERT INTO orders SELECT id, chr(65 + id % 50) || id, to_timestamp(1770000000 + id * 86399), id * 1000.5, '-1 day +2 hours',
        ARRAY[NULL, 'NULL'] FROM generate_series(1, 500) AS id;
    CREATE MATERIALIZED VIEW total AS SELECT count(*) FROM orders;
    DELETE FROM orders WHERE id = 7;
    CREATE USER reader PASSWORD 'first' VALID UNTIL '2040-02-03 04:05+00';
    ALTER SYSTEM SET work_mem = '7MB';
    SELECT pg_create_physical_replication_slot('standby');";

const MISTAKES: &str =
    "REFRESH MATERIALIZED VIEW total; DROP TABLE orders CASCADE; ALTER SYSTEM SET work_mem = '9MB';
    ALTER USER reader PASSWORD 'second';";

/// Dumps differ in their random keys. A sequence continues up to 32 numbers later, as after a crash.
const DUMP: &str = r"swarmlet exec shop_db pg_dumpall -U app --no-role-passwords | grep -vE '^.(un)?restrict|^SELECT pg_catalog.setval'";

/// What a dump lacks.
const BEYOND_DUMP: &str = "TABLE total; SELECT name, setting FROM pg_file_settings ORDER BY seqno;
    SELECT type, database, user_name, auth_method FROM pg_hba_file_rules; SELECT pg_relation_filenode('orders_pkey');";

#[test]
fn postgresql_13_in_india_below_its_mount() -> Result<()> {
    let server = Server {
        settings: &[
            "datestyle=SQL,DMY",
            "timezone=Asia/Kolkata",
            "standard_conforming_strings=off",
            "array_nulls=off",
        ],
        variables: ", PGDATA: /var/lib/postgresql/data/pgdata",
        keys: USUAL_VOLUME,
        ..Server::default()
    };
    check(&Shop::with_postgresql(13, 1)?, &server)
}

fn with_extensions() -> Result<Shop> {
    let shop = Shop::with_postgresql(17, 1)?;
    shop.cluster
        .hosts
        .import(&Image::packed_debian("extensions")?)?;
    let scripts = format!("{ROOT}/integration-tests/tests/clusters/recovery/image");
    let changes =
        ["ENV PGDATA=/var/lib/postgresql/data PATH=/usr/lib/postgresql/17/bin:/usr/sbin:/usr/bin"];
    derive_image(
        shop.host(0),
        ("debian-extensions", IMAGE),
        (&scripts, "/image"),
        &changes,
    )?;
    Ok(shop)
}

#[test]
fn a_dump_loads_with_the_libraries_that_only_the_files_of_its_server_name() -> Result<()> {
    let shop = with_extensions()?;
    let server = Server {
        keys: USUAL_VOLUME,
        ..Server::default()
    };
    start(&shop, &server)?;
    sql(
        &shop,
        "ALTER SYSTEM SET shared_preload_libraries = pg_stat_statements, pg_cron",
    )?;
    shop.ok(
        "swarmlet exec shop_db sh -c 'echo cron.database_name = shop >>$PGDATA/postgresql.conf'
         swarmlet service update --quiet --force shop_db",
    )?;
    await_server(&shop, "shop")?;
    sql(
        &shop,
        "CREATE EXTENSION pg_cron; SELECT cron.schedule('0 0 29 2 *', 'VACUUM')",
    )?;
    let facts =
        "SHOW shared_preload_libraries; SHOW cron.database_name; SELECT command FROM cron.job";
    let before = now(&shop)?;
    shop.ok("swarmlet volume backup --dump postgres shop_data dump.backup; swarmlet volume verify shop_data dump.backup")?;
    for source in [
        &format!("--at {before} --load-with postgres"),
        "dump.backup",
    ] {
        sql(&shop, "DELETE FROM cron.job")?;
        restore(&shop, source)?;
        let found = Vec::from_iter(sql(&shop, facts)?.split_whitespace()).join(" ");
        ensure!(found == "pg_stat_statements,pg_cron shop VACUUM", "{found}");
    }
    // The first lacks only a setting, and the second has no use for any.
    for (stack, settings) in [
        ("cron", &["shared_preload_libraries=pg_cron"]),
        ("plain", &["shared_preload_libraries=pg_stat_statements"]),
    ] {
        deploy(&shop, stack, &Server { settings, ..server })?;
    }
    shop.ok("swarmlet volume restore --yes cron_data --from shop_data")?;
    sql(&shop, "DROP EXTENSION pg_cron")?;
    shop.ok("swarmlet volume restore --yes plain_data --from shop_data")
        .map(drop)
}

#[test]
fn postgresql_17_in_german_with_extensions() -> Result<()> {
    let shop = with_extensions()?;
    shop.ok(&format!(
        "docker run --name pattern --network none {IMAGE} localedef -i de_DE -f UTF-8 de_DE.UTF-8
         docker commit --change 'CMD []' --change 'ENV LANG=de_DE.UTF-8' pattern {IMAGE}; docker rm pattern"
    ))?;
    let server = Server {
        settings: &[
            "datestyle=German",
            "timezone=America/St_Johns",
            "intervalstyle=sql_standard",
            "shared_preload_libraries=pg_cron",
            "cron.database_name=shop",
        ],
        keys: USUAL_VOLUME,
        schema: "CREATE EXTENSION pg_cron; CREATE EXTENSION vector; CREATE EXTENSION postgis;
            SELECT cron.schedule('0 0 29 2 *', 'VACUUM');
            CREATE TABLE places AS SELECT ARRAY[id, 1]::vector(2) AS taste, ST_Point(id, 2, 4326) AS point FROM generate_series(1, 90) AS id;
            CREATE INDEX ON places USING hnsw (taste vector_l2_ops); CREATE INDEX ON places USING gist (point);",
        ..Server::default()
    };
    check(&shop, &server)
}

#[test]
fn postgresql_18_with_icu_and_without_root() -> Result<()> {
    let server = Server {
        settings: &[
            "datestyle=Postgres,YMD",
            "timezone=Asia/Shanghai",
            "quote_all_identifiers=on",
        ],
        variables: ", PGDATA: /var/lib/postgresql/18/docker, POSTGRES_INITDB_ARGS: --locale-provider=icu --icu-locale=sv",
        keys: "volumes: ['data:/var/lib/postgresql'], user: postgres, read_only: true, tmpfs: [/tmp, '/run/postgresql:mode=1777']",
        ..Server::default()
    };
    check(&Shop::with_postgresql(18, 1)?, &server)
}

#[test]
fn postgresql_19_with_its_wal_on_a_second_volume() -> Result<()> {
    check(&Shop::with_postgresql(19, 1)?, &WAL_APART)
}

fn check(shop: &Shop, server: &Server) -> Result<()> {
    start(shop, server)?;
    sql(shop, &[SCHEMA, server.schema].concat())?;
    shop.ok(
        r#"swarmlet exec --user postgres shop_db sh -ec 'cd $PGDATA; mkdir empty; echo temp_buffers = 9MB >more
        printf "%s\n" "include_dir = empty" "include more" >>postgresql.conf
        echo host shop reader 10.1.0.0/16 reject >>pg_hba.conf'"#,
    )?;
    shop.ok(&format!("{DUMP} >original.sql"))?;
    let rest = sql(shop, BEYOND_DUMP)?;
    let before = now(shop)?;
    shop.ok(&format!("swarmlet volume verify shop_data --at {before}"))?;
    sql(shop, MISTAKES)?;
    shop.ok("swarmlet exec shop_db sh -c 'echo host all all all reject >>$PGDATA/pg_hba.conf'")?;
    let hashes = "SELECT rolname, rolpassword FROM pg_authid WHERE rolcanlogin ORDER BY 1";
    let passwords = sql(shop, hashes)?;

    let said = restore(shop, &format!("--at {before}"))?;
    ensure!(
        said.contains("standby") && !said.contains("through a dump"),
        "{said}"
    );
    shop.ok(&format!("{DUMP} | diff original.sql - >&2"))?;
    let found = sql(shop, BEYOND_DUMP)?;
    ensure!(found == rest, "{found}\nis not\n{rest}");
    ensure!(sql(shop, hashes)? == passwords);
    sql(
        shop,
        "CREATE EXTENSION amcheck; SELECT bt_index_check('orders_name_key', true)",
    )?;

    restore(shop, &format!("--at {before} --load-with postgres"))?;
    shop.ok(&format!("{DUMP} | diff original.sql - >&2"))?;
    shop.eventually("swarmlet volume ls --copies | grep -c shop_data-before- | grep -x 2")
}

/// One manager with this server, whose continuous backup has a base.
pub(super) fn start(shop: &Shop, server: &Server) -> Result<()> {
    shop.ok(
        "swarmlet init --advertise-addr 10.0.0.1; swarmlet cluster update --backup-to $PWD/sets",
    )?;
    deploy(shop, "shop", server)?;
    wait_for_base(shop)
}

pub(super) fn deploy(shop: &Shop, stack: &str, server: &Server) -> Result<()> {
    let Server {
        variables, keys, ..
    } = server;
    let flags = String::from_iter(
        server
            .settings
            .iter()
            .map(|setting| format!(", -c, '{setting}'")),
    );
    let wal = if keys.contains("wal:") {
        ", wal: {}"
    } else {
        ""
    };
    shop.ok(&format!(
        "cat >{stack}.yaml <<'END'
services:
  db: {{image: '{IMAGE}', command: [/image/start-postgres{flags}], stop_signal: SIGINT, {keys},
    environment: {{POSTGRES_USER: app, POSTGRES_DB: shop, POSTGRES_PASSWORD: sesame{variables}}}}}
volumes: {{data: {{x-backup: {MARK}}}{wal}}}
END
        swarmlet stack deploy --quiet --no-resolve-image -c {stack}.yaml {stack}"
    ))?;
    await_server(shop, stack)
}

fn await_server(shop: &Shop, stack: &str) -> Result<()> {
    shop.eventually(&format!("swarmlet exec {stack}_db pg_isready -h 127.0.0.1"))
}

/// Returns all output, as one line.
pub(super) fn restore(shop: &Shop, flags: &str) -> Result<String> {
    let said = shop.ok(&format!(
        "swarmlet volume restore --yes shop_data {flags} 2>&1"
    ))?;
    await_server(shop, "shop")?;
    Ok(Vec::from_iter(said.split_whitespace()).join(" "))
}

pub(super) fn sql(shop: &Shop, statements: &str) -> Result<String> {
    shop.ok(&format!("{PSQL} shop <<'END'\n{statements}\nEND"))
}
