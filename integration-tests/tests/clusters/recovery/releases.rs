//! The dumps and continuous backups that releases have made: see `integration-tests/releases/README.md`.

use std::path::PathBuf;
use std::{env, fs};

use anyhow::{Context, Result, ensure};

use super::shop::{Database, FIRST_ROWS, IMAGE, MARIADB, POSTGRES, ROOT, Shop};

/// What a dump has besides the first rows. Both databases understand these statements.
const STATEMENTS: [&str; 3] = [
    "CREATE TABLE notes (id int PRIMARY KEY, body text)",
    "INSERT INTO notes VALUES (1, 'it''s; DROP TABLE orders;')",
    "CREATE VIEW latest AS SELECT body FROM notes",
];

fn folder() -> String {
    format!("{ROOT}/integration-tests/releases/dumps")
}

fn continuous_folder() -> String {
    format!("{ROOT}/integration-tests/releases/continuous")
}

/// Hosts without a cluster. On the first, the working directory is also `/mnt`. So the state has no path of this machine.
fn host_for_continuous() -> Result<Shop> {
    let shop = Shop::new(&POSTGRES)?;
    // A replay needs su and tar.
    shop.ok(&format!(
        "docker run --name pattern --network none {IMAGE} /bin/busybox --install -s /usr/bin
         docker commit --change 'CMD []' pattern {IMAGE}; docker rm pattern
         mount --bind . /mnt; mkdir sets"
    ))?;
    Ok(shop)
}

/// The released program and the name of its archives.
fn release() -> Result<(PathBuf, String)> {
    let variable = |name| env::var(name).with_context(|| format!("{name} is not set"));
    Ok((
        fs::canonicalize(variable("RELEASED_PROGRAM")?)?,
        variable("RELEASE")?,
    ))
}

fn start(shop: &Shop) -> Result<()> {
    shop.ok("swarmlet init --advertise-addr 10.0.0.1")?;
    shop.deploy(shop.database.name, "host1")
}

fn check(database: &'static Database) -> Result<()> {
    let shop = Shop::new(database)?;
    start(&shop)?;
    let releases = Vec::from_iter(fs::read_dir(folder())?);
    ensure!(!releases.is_empty());
    for release in releases {
        let path = release?.path().join(database.name);
        shop.sql("DELETE FROM orders")?;
        let files = format!(
            "--key-file '{0}.key' shop_data '{0}.backup'",
            path.display()
        );
        shop.ok(&format!("swarmlet volume restore --yes {files}"))?;
        ensure!(shop.first_rows()? == FIRST_ROWS, "{path:?}");
        let note = shop.sql("SELECT body FROM latest")?;
        ensure!(
            note.trim() == "it's; DROP TABLE orders;",
            "{path:?}: {note}"
        );
    }
    Ok(())
}

#[test]
fn the_postgres_dump_of_every_release_is_restored() -> Result<()> {
    check(&POSTGRES)
}

#[test]
fn the_mariadb_dump_of_every_release_is_restored() -> Result<()> {
    check(&MARIADB)
}

/// Only the WAL has the note.
#[test]
fn the_continuous_backup_of_every_release_is_restored() -> Result<()> {
    let releases = Vec::from_iter(fs::read_dir(continuous_folder())?);
    ensure!(!releases.is_empty());
    for release in releases {
        let shop = host_for_continuous()?;
        shop.ok(&format!(
            "tar -xf '{}'; swarmlet cluster restore --yes --advertise-addr 10.0.0.1 --key-file key /mnt/sets",
            release?.path().display()
        ))?;
        ensure!(shop.first_rows()? == FIRST_ROWS);
        ensure!(shop.sql("SELECT body FROM latest")?.trim() == "it's; DROP TABLE orders;");
    }
    Ok(())
}

#[test]
#[ignore = "writes the continuous backup of a release: see integration-tests/releases/README.md"]
fn record_continuous() -> Result<()> {
    let (program, release) = release()?;
    let archive = format!("{}/{release}.tar.gz", continuous_folder());
    ensure!(!fs::exists(&archive)?, "{archive} is recorded already");
    let mut shop = host_for_continuous()?;
    shop.program = program;
    shop.ok("swarmlet init --advertise-addr 10.0.0.1")?;
    shop.deploy("postgres-continuous", "host1")?;
    // The image and the WAL of initdb would double the archive.
    shop.ok("swarmlet service rm shop_web")?;
    shop.eventually("swarmlet image rm stored-web")?;
    shop.sql("SELECT pg_switch_wal()")?;
    shop.sql("CHECKPOINT")?;
    shop.ok("swarmlet cluster update --backup-to /mnt/sets; swarmlet cluster backups run")?;
    shop.eventually("swarmlet cluster inspect | grep -E '\"HasBase\": ?true'")?;
    for statement in STATEMENTS {
        shop.sql(statement)?;
    }
    shop.eventually("swarmlet volume export shop_data --at latest | grep 'VIEW public.latest'")?;
    shop.ok(&format!(
        "swarmlet cluster backup-key >key; tar -czf '{archive}' --owner=0 --group=0 --sort=name --exclude=layers key sets"
    ))
    .map(drop)
}

#[test]
#[ignore = "writes the dumps of a release: see integration-tests/releases/README.md"]
fn record_dumps() -> Result<()> {
    let (program, release) = release()?;
    let folder = format!("{}/{release}", folder());
    // It fails for a release that is recorded already.
    fs::create_dir(&folder)?;
    for database in [&POSTGRES, &MARIADB] {
        let (mut shop, name) = (Shop::new(database)?, database.name);
        shop.program.clone_from(&program);
        start(&shop)?;
        for statement in STATEMENTS {
            shop.sql(statement)?;
        }
        shop.ok(&format!(
            "swarmlet volume backup shop_data '{folder}/{name}.backup' --dump {name}
             swarmlet cluster backup-key >'{folder}/{name}.key'"
        ))?;
    }
    Ok(())
}
