//! `make bench-wal`: what a continuous backup costs, and how long a restore takes.

use std::fs;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};

use super::{MARK, open, wait_for_base};
use crate::recovery::shop::Shop;

/// Runs with and without the mark take turns, so that a change of the machine's speed affects both.
const ROUNDS: usize = 3;

/// Each row has about 1 kB that compresses to a half.
const FILL: &str = "INSERT INTO ballast SELECT (SELECT string_agg(md5(random()::text || id), '') FROM generate_series(1, 30)) \
    FROM generate_series(1, 96000) AS id";

#[test]
#[ignore = "a measurement: make bench-wal"]
fn measure() -> Result<()> {
    let shop = open("$PWD/sets")?;
    let psql = |statement: &str| {
        shop.ok(&format!(
            "swarmlet exec shop_db psql -U app -qAt shop -c \"{statement}\""
        ))
    };
    let mark = |value: &str| {
        shop.ok(&format!(
            "swarmlet service update --label-add swarmlet.backup.shop_data={value} shop_db"
        ))
    };
    shop.ok("swarmlet exec shop_db pgbench -U app --initialize --quiet --scale 4 shop")?;
    let (mut without, mut with, mut report) = (Vec::new(), Vec::new(), Vec::new());
    for _ in 0..ROUNDS {
        for (value, rates) in [("postgres", &mut without), (MARK, &mut with)] {
            mark(value)?;
            psql("SELECT pg_sleep(4); CHECKPOINT")?;
            let output =
                shop.ok("swarmlet exec shop_db pgbench -U app --client 4 --jobs 2 --time 24 shop")?;
            let rate = output
                .lines()
                .find_map(|line| line.strip_prefix("tps = ")?.split(' ').next());
            rates.push(rate.context("no rate")?.parse::<f64>()?);
        }
    }
    let ratio = with.iter().sum::<f64>() / without.iter().sum::<f64>();
    report.push(format!(
        "pgbench: {without:.0?} without the mark, {with:.0?} with it; ratio {ratio:.2}"
    ));

    psql(
        "DROP TABLE pgbench_accounts, pgbench_branches, pgbench_history, pgbench_tellers; CREATE TABLE ballast (text text)",
    )?;
    for batches in [1, 9] {
        mark("postgres")?;
        let status = format!("/proc/{}", shop.host(0).daemon()?.as_raw_nonzero());
        fs::write(format!("{status}/clear_refs"), "5")?;
        let (before, began) = (kilobytes(&status, "VmRSS:")?, Instant::now());
        mark(MARK)?;
        (0..batches).try_for_each(|_| psql(FILL).map(drop))?;
        let rate = f64::from(batches) * 100.0 / began.elapsed().as_secs_f64();
        psql("SELECT pg_sleep(12)")?;
        let growth = kilobytes(&status, "VmHWM:")?.saturating_sub(before) / 1000;
        report.push(format!(
            "{rate:.0} MB/s of WAL: the daemon's peak is {growth} MB higher"
        ));
        let size = psql("SELECT pg_size_pretty(pg_database_size('shop'))")?;
        report.push(format!(
            "the restore of {}: {:.0?}",
            size.trim(),
            restore(&shop)?
        ));
    }
    eprintln!("\n{}", report.join("\n"));
    Ok(())
}

fn restore(shop: &Shop) -> Result<Duration> {
    let began = Instant::now();
    shop.ok("swarmlet volume restore --yes shop_data --at latest")?;
    let took = began.elapsed();
    shop.ok("sleep 10")?;
    wait_for_base(shop).map(|()| took)
}

fn kilobytes(process: &str, key: &str) -> Result<u64> {
    let status = fs::read_to_string(format!("{process}/status"))?;
    let value = status
        .lines()
        .find_map(|line| line.strip_prefix(key)?.split_whitespace().next());
    Ok(value.context("no such value")?.parse()?)
}
