//! The commands of `docs/guides/emergencies.md`, with real databases, a client that keeps writing, and a schedule of one minute
//! that keeps one set.

mod client;
mod continuous;
mod damaged_files;
mod defaults;
mod doubts;
mod drills;
mod emergencies;
mod failures;
mod loads;
mod major_upgrade;
mod mistakes;
mod releases;
mod shop;

use std::time::Duration;

use anyhow::{Result, ensure};
use swarmlet_integration_tests::{released_program, wait_until};

use crate::cluster::LATER;
use crate::upgrade::FORMAT_3;
use shop::{IMAGE, MARIADB, POSTGRES, ROOT, Shop};

#[test]
fn the_named_pairs_load_all_that_they_dump() {
    let shop = Shop::new(&POSTGRES).unwrap();
    let scripts = format!("--volume={ROOT}/core/src/model/dumps:/dumps:ro");
    for name in ["postgres", "mariadb"] {
        let run = [
            "run",
            "--rm",
            "--network=none",
            &scripts,
            IMAGE,
            "/image/check-pair",
            name,
            "/dumps",
        ];
        let checked = shop
            .host(0)
            .run_within(Duration::from_secs(600), "docker", &run);
        checked.unwrap().success().unwrap();
    }
}

#[test]
fn postgresql_survives_each_emergency() {
    let shop = Shop::open(&POSTGRES).unwrap();
    client::during(&shop, |client| {
        let saved = client.backed_up()?;
        shop.lose(&[2])?;
        shop.follow("a-host-is-lost")?;
        client.finds(&saved)?;

        shop.join(2)?;
        shop.ok("swarmlet volume move --yes shop_data host3")?;
        let saved = client.backed_up()?;
        shop.lose(&[1, 2])?;
        shop.follow("the-quorum-is-lost")?;
        client.finds(&saved)?;

        let saved = client.backed_up()?;
        shop.sql("DROP TABLE orders")?;
        shop.follow("a-table-was-dropped")?;
        client.finds(&saved)?;
        shop.eventually("swarmlet volume ls --copies | grep shop_data-before-")?;

        // The image's layers were stored under the old key.
        shop.ok("swarmlet cluster update --backup-keep 1; mv prod.key old.key")?;
        shop.ok("swarmlet cluster backup-key --rotate > prod.key")?;
        let saved = client.backed_up()?;
        shop.lose(&[0])?;
        shop.refused(
            "swarmlet cluster restore --yes --key-file old.key s3://example-backups/prod",
            "key",
        )?;
        shop.follow("all-is-lost")?;
        client.finds(&saved)?;
        shop.eventually("swarmlet exec shop_web /busybox cat /uploads/photo")
    })
    .unwrap();
}

#[test]
fn mariadb_survives_a_lost_host() {
    let shop = Shop::open(&MARIADB).unwrap();
    client::during(&shop, |client| {
        let saved = client.backed_up()?;
        shop.lose(&[2])?;
        shop.follow("a-host-is-lost")?;
        client.finds(&saved)
    })
    .unwrap();
}

#[test]
fn the_backup_of_an_empty_database_does_not_displace_the_good_one() -> Result<()> {
    let shop = Shop::open(&POSTGRES)?;
    shop.lose(&[2])?;
    shop.refused("swarmlet cluster backups run", "shop_data")?;
    shop.ok("swarmlet volume rm shop_data")?;
    ensure!(shop.first_rows()? == 0);
    shop.ok("swarmlet cluster backups run; swarmlet cluster backups run")?;
    let said = shop.refused("swarmlet volume restore --yes shop_data", "--set")?;
    let commands = Vec::from_iter(said.lines().filter(|it| it.starts_with("  swarmlet ")));
    ensure!(commands.len() == 2, "{said}");
    shop.ok(commands[0])?;
    ensure!(shop.first_rows()? == shop::FIRST_ROWS);
    Ok(())
}

#[test]
fn a_shrunk_backup_is_reported_for_as_long_as_the_larger_one_is_kept() -> Result<()> {
    let shop = Shop::open(&POSTGRES)?;
    shop.sql("DELETE FROM orders")?;
    shop.ok("swarmlet cluster backups run; swarmlet cluster backups run")?;
    shop.ok("swarmlet cluster backups run 2>&1 | grep 'no data is missing'")?;
    shop.ok("(swarmlet doctor || :) | grep 'shop_data has shrunk'")?;
    let said = shop.refused("swarmlet volume restore --yes shop_data", "--set")?;
    let larger = said.lines().find(|it| it.starts_with("  swarmlet "));
    shop.ok(larger.unwrap())?;
    ensure!(shop.first_rows()? == shop::FIRST_ROWS);
    let said = shop.ok("swarmlet cluster backups run; swarmlet doctor || :")?;
    ensure!(!said.contains("shrunk"), "{said}");
    Ok(())
}

#[test]
fn backups_of_version_0_2_are_restored() -> Result<()> {
    let old = released_program(FORMAT_3)?;
    let mut shop = Shop::new(&POSTGRES)?;
    let new = std::mem::replace(&mut shop.program, old);
    shop.ok("swarmlet init --advertise-addr 10.0.0.1")?;
    shop.deploy("{dump: pg_dumpall -U app}", "host1")?;
    shop.ok(
        "swarmlet cluster update --backup-to $PWD/sets; swarmlet cluster backups run
         swarmlet volume backup shop_data files.backup
         swarmlet volume backup shop_data clean.backup --dump 'pg_dump --clean -U app shop'
         swarmlet cluster backup-key > prod.key",
    )?;
    shop.lose(&[0])?;
    shop.program = new;
    // These sets have neither the load command nor the image.
    shop.refused(
        "swarmlet cluster restore --yes --key-file prod.key $PWD/sets",
        "swarmlet volume restore shop_data",
    )?;
    shop.refused("swarmlet volume restore --yes shop_data", "--load-with")?;
    ensure!(shop.sql("SELECT 1").is_err(), "it runs without its data");
    shop.ok(
        "swarmlet service update --detach --label-add swarmlet.backup.shop_data=postgres shop_db",
    )?;
    for location in ["", "clean.backup", "files.backup"] {
        shop.ok(&format!(
            "swarmlet volume restore --yes shop_data {location}"
        ))?;
        ensure!(shop.first_rows()? == shop::FIRST_ROWS);
        wait_until(LATER, "a dropped table", || {
            shop.sql("DROP TABLE orders").map(Some)
        })?;
    }
    shop.ok(&format!(
        "docker run --rm --volume shop_uploads:/uploads {IMAGE} cat /uploads/photo"
    ))
    .map(drop)
}
