//! `make bench-wal`: what a continuous backup costs, and how long a restore takes.

use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::{Duration, Instant};
use std::{env, fs, thread};

use anyhow::{Context, Result};

use super::{MARK, now, open, wait_for_base};
use crate::recovery::shop::{Shop, ask};

/// Runs with and without the mark take turns, so that a change of the machine's speed affects both.
const ROUNDS: usize = 3;

/// Each row has about 1 kB that compresses to a half.
const FILL: &str = "INSERT INTO ballast SELECT (SELECT string_agg(md5(id || '.' || part), '') FROM generate_series(1, 30) AS part) \
    FROM generate_series(1, 96000) AS id";

/// 100 MB of rows and indexes.
const INDEXED: &str = "INSERT INTO events (account, token, at, body) SELECT hashint4(id), md5(random()::text), \
    now() - random() * interval '1 year', repeat(md5(id::text), 3) FROM generate_series(1, 340000) AS id";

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

/// It runs with any release in `SWARMLET_BIN`. `BENCH_MB` replaces the size of 1000 MB.
#[test]
#[ignore = "a measurement: make bench-wal"]
fn measure_a_restore_with_indexes() -> Result<()> {
    let megabytes: u32 = env::var("BENCH_MB").map_or(Ok(1000), |size| size.parse())?;
    let shop = Shop::with_postgresql(17, 1)?;
    shop.ok("swarmlet init --advertise-addr 10.0.0.1")?;
    shop.deploy("postgres", "host1")?;
    shop.ok("swarmlet cluster update --backup-to $PWD/sets; swarmlet cluster backups run")?;
    psql(
        &shop,
        "CREATE TABLE events (id bigserial PRIMARY KEY, account int, token text, at timestamptz, body text)",
    )?;
    (0..megabytes / 100).try_for_each(|_| psql(&shop, INDEXED).map(drop))?;
    for columns in ["token", "account, at", "at"] {
        psql(&shop, &format!("CREATE INDEX ON events ({columns})"))?;
    }
    mark(&shop, MARK)?;
    (0..10)
        .find_map(|_| wait_for_base(&shop).ok())
        .context("no base")?;
    psql(
        &shop,
        "UPDATE events SET account = 0 WHERE id <= (SELECT max(id) / 100 FROM events)",
    )?;
    let size = psql(&shop, "SELECT pg_size_pretty(pg_database_size('shop'))")?;
    let before = now(&shop)?;
    psql(&shop, "DROP TABLE events")?;

    let (outside, database, has_ended) = (
        shop.cluster.hosts.client(),
        shop.database,
        AtomicBool::new(false),
    );
    let (took, outage) = thread::scope(|scope| {
        // Like the pool of an application, it always has an open connection.
        scope.spawn(|| {
            while !has_ended.load(Relaxed) {
                drop(ask(outside, database, "SELECT pg_sleep(9)"));
                thread::sleep(Duration::from_millis(100));
            }
        });
        let client = scope.spawn(|| {
            let (mut served_at, mut outage) = (Instant::now(), Duration::ZERO);
            while !has_ended.load(Relaxed) {
                if ask(outside, database, "SELECT 1").is_ok() {
                    outage = outage.max(served_at.elapsed());
                    served_at = Instant::now();
                }
                thread::sleep(Duration::from_millis(200));
            }
            outage
        });
        let began = Instant::now();
        let restored = shop.ok(&format!(
            "swarmlet volume restore --yes shop_data --at {before}"
        ));
        let took = restored
            .and_then(|_| shop.first_rows())
            .map(|_| began.elapsed());
        thread::sleep(Duration::from_secs(1));
        has_ended.store(true, Relaxed);
        (took, client.join().unwrap())
    });
    let took = took?;
    psql(&shop, "SELECT count(*) FROM events")?;
    eprintln!(
        "\nthe restore of {} with indexes: {took:.1?}; the outage: {outage:.1?}",
        size.trim()
    );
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
