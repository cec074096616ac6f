//! `make bench-wal`: what a continuous backup costs, and how long a restore takes.

use std::fs;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};

use super::{MARK, open, wait_for_base};
use crate::recovery::shop::Shop;

/// Runs with and without the mark take turns, so that a change of the machine's speed affects both.
const ROUNDS: usize = 3;

/// Each row has about 1 kB that compresses to a half.
const FILL: &str = "INSERT INTO ballast SELECT (SELECT string_agg(md5(id || '.' || part), '') FROM generate_series(1, 30) AS part) \
    FROM generate_series(1, 96000) AS id";

#[test]
#[ignore = "a measurement: make bench-wal"]
fn measure_pgbench() -> Result<()> {
    let shop = open("$PWD/sets")?;
    shop.ok("swarmlet exec shop_db pgbench -U app --initialize --quiet --scale 4 shop")?;
    let (mut without, mut with) = (Vec::new(), Vec::new());
    for _ in 0..ROUNDS {
        for (value, rates) in [("postgres", &mut without), (MARK, &mut with)] {
            mark(&shop, value)?;
            psql(&shop, "SELECT pg_sleep(4); CHECKPOINT")?;
            let output =
                shop.ok("swarmlet exec shop_db pgbench -U app --client 4 --jobs 2 --time 24 shop")?;
            let rate = output
                .lines()
                .find_map(|line| line.strip_prefix("tps = ")?.split(' ').next());
            rates.push(rate.context("no rate")?.parse::<f64>()?);
        }
    }
    let ratio = with.iter().sum::<f64>() / without.iter().sum::<f64>();
    eprintln!("\npgbench: {without:.0?} without the mark, {with:.0?} with it; ratio {ratio:.2}");
    Ok(())
}

#[test]
#[ignore = "a measurement: make bench-wal"]
fn measure_memory_and_restores() -> Result<()> {
    let (shop, mut report) = (open("$PWD/sets")?, Vec::new());
    psql(&shop, "CREATE TABLE ballast (text text)")?;
    for batches in [1, 9] {
        mark(&shop, "postgres")?;
        psql(&shop, "SELECT pg_sleep(3)")?;
        let process = format!("/proc/{}", shop.host(0).daemon()?.as_raw_nonzero());
        // This resets the peak.
        fs::write(format!("{process}/clear_refs"), "5")?;
        let before = kilobytes(&process, "VmRSS:")?;
        mark(&shop, MARK)?;
        let began = Instant::now();
        (0..batches).try_for_each(|_| psql(&shop, FILL).map(drop))?;
        let rate = f64::from(batches) * 100.0 / began.elapsed().as_secs_f64();
        psql(&shop, "SELECT pg_sleep(12)")?;
        let growth = kilobytes(&process, "VmHWM:")?.saturating_sub(before) / 1000;
        report.push(format!(
            "{rate:.0} MB/s of rows: the daemon's peak is {growth} MB higher"
        ));
        let size = psql(&shop, "SELECT pg_size_pretty(pg_database_size('shop'))")?;
        report.push(format!(
            "the restore of {}: {:.0?}",
            size.trim(),
            restore(&shop)?
        ));
    }
    eprintln!("\n{}", report.join("\n"));
    Ok(())
}

fn psql(shop: &Shop, statement: &str) -> Result<String> {
    shop.ok(&format!(
        "swarmlet exec shop_db psql -U app -qAt shop -c \"{statement}\""
    ))
}

fn mark(shop: &Shop, value: &str) -> Result<String> {
    shop.ok(&format!(
        "swarmlet service update --label-add swarmlet.backup.shop_data={value} shop_db"
    ))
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
