//! The dumps that releases have made with the named pairs: see `integration-tests/releases/README.md`.

use std::{env, fs};

use anyhow::{Context, Result, ensure};

use super::shop::{Database, FIRST_ROWS, MARIADB, POSTGRES, ROOT, Shop};

/// What a dump has besides the first rows. Both databases understand these statements.
const STATEMENTS: [&str; 3] = [
    "CREATE TABLE notes (id int PRIMARY KEY, body text)",
    "INSERT INTO notes VALUES (1, 'it''s; DROP TABLE orders;')",
    "CREATE VIEW latest AS SELECT body FROM notes",
];

fn folder() -> String {
    format!("{ROOT}/integration-tests/releases/dumps")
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

#[test]
#[ignore = "writes the dumps of a release: see integration-tests/releases/README.md"]
fn record() -> Result<()> {
    let variable = |name| env::var(name).with_context(|| format!("{name} is not set"));
    let program = fs::canonicalize(variable("RELEASED_PROGRAM")?)?;
    let folder = format!("{}/{}", folder(), variable("RELEASE")?);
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
