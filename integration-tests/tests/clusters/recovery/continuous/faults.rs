//! Objects that are missing, damaged or foreign, and a destination that is down.

use anyhow::{Result, ensure};

use super::{PSQL, commands, exported_orders, now, open, wait_for_base};
use crate::recovery::shop::{FIRST_ROWS, IMAGE, Shop};

/// Inserts a row, and returns the file of the first piece that has it.
fn archive_row(shop: &Shop, id: u32) -> Result<String> {
    let last = "find sets/wal -name '*.wal' | sort | tail -n 1";
    shop.sql(&format!("INSERT INTO orders VALUES ({id})"))?;
    let end = shop.sql(
        "SELECT format('%s-%s', file_name, lpad(file_offset::text, 10, '0')) FROM pg_walfile_name_offset(pg_current_wal_flush_lsn())",
    )?;
    shop.eventually(&format!(
        "[[ ! $({last} | sed 's|.*/||' | cut -d- -f1,3) < {} ]]",
        end.trim()
    ))?;
    Ok(shop.ok(last)?.trim().to_owned())
}

#[test]
fn a_bad_piece_never_gives_exit_code_0() -> Result<()> {
    let shop = open("$PWD/sets")?;
    let first = archive_row(&shop, 1)?;
    let (before, second) = (now(&shop)?, archive_row(&shop, 2)?);
    let last = archive_row(&shop, 3)?;
    recover_by_hand(&shop, &before)?;
    let base = "sets/wal/*/*/*/*.base";
    for (file, damage, reason) in [
        (&*second, "rm $file", "has a gap"),
        (&last, "rm $file", "has a gap"),
        (&second, "truncate --size -1 $file", "is damaged"),
        (
            &second,
            "printf x | dd of=$file bs=1 seek=600 conv=notrunc",
            "is damaged",
        ),
        (
            &second,
            &format!("cp {first} $file"),
            "has the content of another object",
        ),
        (base, "truncate --size -1000 $file", "is damaged"),
    ] {
        shop.ok(&format!("file=$(echo {file}); cp $file good; {damage}"))?;
        let refusal = shop.refused("swarmlet volume restore --yes shop_data --at latest 2>error || { tr -s ' \\n' ' ' <error >&2; exit 1; }", reason);
        shop.ok(&format!("mv good {file}"))?;
        refusal?;
    }
    ensure!(shop.sql("SELECT count(*) FROM orders WHERE id > 0")?.trim() == "3");

    // Lost data serves again with the newest state that works.
    shop.ok("swarmlet cluster update --backup-interval 48h; swarmlet service scale shop_db=0")?;
    shop.ok(&format!("truncate --size -1 {second}"))?;
    shop.eventually("docker container prune --force; docker volume rm shop_data")?;
    shop.eventually("swarmlet volume ls | grep 'shop_data.*missing'")?;
    shop.refused(
        "swarmlet volume restore --yes shop_data",
        "lacks later writes",
    )?;
    shop.ok("swarmlet service scale shop_db=1")?;
    ensure!(shop.first_rows()? == FIRST_ROWS);
    ensure!(shop.sql("SELECT id FROM orders WHERE id > 0")?.trim() == "1");
    shop.ok("(swarmlet doctor || :) | grep 'shop_data is back in its state at'")?;
    Ok(())
}

fn recover_by_hand(shop: &Shop, before: &str) -> Result<()> {
    let script = commands(
        "docs/reference/continuous-backups.md",
        "Recover without swarmlet",
    )?;
    let target = before.replace('T', " ").replace('Z', "+00");
    shop.ok(&format!(
        "cp -r sets/wal/*/shop_data/* archive; IMAGE={IMAGE} SUPERUSER=app SEGMENT=16M TARGET='{target}'\n{script}"
    ))?;
    let rows = shop.ok(r"sed -n '/^COPY public.orders /,/^\\\./ { /^[0-9]/p }' dump.sql")?;
    ensure!(rows.trim() == "1", "{rows}");
    Ok(())
}

#[test]
fn a_dead_destination_causes_a_lag_and_then_a_gap() -> Result<()> {
    let shop = open("$PWD/sets")?;
    let doctor = |text: &str| {
        shop.eventually(&format!(
            "(swarmlet doctor || :) | tr -s ' \\n' ' ' | grep '{text}'"
        ))
    };
    let (stop, resume) = ("mv sets away; touch sets", "rm sets; mv away sets");

    shop.ok(stop)?;
    shop.sql("INSERT INTO orders VALUES (1)")?;
    let during_lag = now(&shop)?;
    shop.sql("INSERT INTO orders VALUES (2)")?;
    shop.ok("sleep 30")?;
    doctor("the WAL of volume shop_data is not archived since")?;
    shop.ok(resume)?;
    ensure!(exported_orders(&shop, &during_lag)? == [1]);

    shop.ok(stop)?;
    shop.ok(&format!(
        "{PSQL} shop -c \"ALTER SYSTEM SET wal_keep_size = '32MB'\" -c \"ALTER SYSTEM SET min_wal_size = '32MB'\" \
         -c \"ALTER SYSTEM SET max_wal_size = '64MB'\" -c 'SELECT pg_reload_conf()'"
    ))?;
    for id in 3..15 {
        shop.sql(&format!(
            "INSERT INTO orders VALUES ({id}); SELECT pg_switch_wal(); CHECKPOINT"
        ))?;
    }
    let segments = shop.sql("SELECT count(*) FROM pg_ls_waldir()")?;
    ensure!(
        segments.trim().parse::<u32>()? < 9,
        "{segments} segments are kept"
    );
    let during_gap = now(&shop)?;
    shop.ok(resume)?;
    doctor("has deleted WAL before it was archived")?;
    wait_for_base(&shop)?;
    shop.refused(
        &format!("swarmlet volume export shop_data --at {during_gap} >/dev/null"),
        "cannot be restored",
    )?;
    ensure!(exported_orders(&shop, &during_lag)? == [1]);
    ensure!(exported_orders(&shop, "latest")? == Vec::from_iter(1..15));
    Ok(())
}

#[test]
fn old_bases_expire_with_their_wal() -> Result<()> {
    let shop = open("$PWD/sets")?;
    let first_base = shop.ok("find sets/wal -name '*.base'")?;
    let (first_piece, early) = (archive_row(&shop, 1)?, now(&shop)?);
    shop.ok("swarmlet cluster update --backup-interval 1m --backup-keep 1")?;
    for id in 2..40 {
        if shop
            .ok(&format!(
                "test ! -e {} -a ! -e {first_piece}",
                first_base.trim()
            ))
            .is_ok()
        {
            shop.refused(
                &format!("swarmlet volume export shop_data --at {early} >/dev/null"),
                "cannot be restored",
            )?;
            ensure!(exported_orders(&shop, "50s")?.starts_with(&[1, 2]));
            ensure!(exported_orders(&shop, "latest")? == Vec::from_iter(1..id));
            shop.ok("! (swarmlet doctor || :) | grep 'has a gap'")?;
            return Ok(());
        }
        shop.sql(&format!(
            "INSERT INTO orders VALUES ({id}); SELECT pg_sleep(7)"
        ))?;
    }
    anyhow::bail!("the first base has not expired")
}

#[test]
fn a_removed_database_keeps_its_last_commit_and_its_stored_image() -> Result<()> {
    let shop = open("s3://example-backups/prod")?;
    shop.ok(&format!(
        "docker tag {IMAGE} stored-db; swarmlet image push stored-db; swarmlet service update --image stored-db shop_db"
    ))?;
    shop.eventually("[ $(grep -c 'a base is complete' $SWARMLET_DATA_DIR/daemon.log) = 2 ]")?;
    shop.ok("sleep 2")?;
    shop.sql("INSERT INTO orders VALUES (1)")?;
    shop.ok("swarmlet stack rm --yes shop; swarmlet image rm stored-db; swarmlet image prune")?;
    ensure!(exported_orders(&shop, "latest")? == [1]);
    shop.ok("swarmlet cluster update --backup-to none; swarmlet image prune; swarmlet image ls | grep swarmlet-base")?;
    ensure!(exported_orders(&shop, "latest s3://example-backups/prod")? == [1]);
    Ok(())
}
