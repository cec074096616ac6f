//! The database: a job writes to it, its volume moves, and a backup brings a table back.

use std::{collections::BTreeSet, thread};

use anyhow::{Context, Result, ensure};
use swarmlet_integration_tests::{Host, wait_until};

use super::{Tour, clients::PAUSE};
use crate::cluster::{LATER, json_lines, read, text};

/// Identifies the content of the table of orders.
pub(super) const ORDERS: &str =
    "SELECT count(*), md5(string_agg(id::text, ',' ORDER BY id)) FROM orders";

impl Tour<'_> {
    /// The job has been due every minute since the first release.
    pub(super) fn the_job_has_run(&self) -> Result<()> {
        let words = ["service", "runs", "--format", "json", "shop_report"];
        let runs = wait_until(LATER * 2, "one row for each successful run", || {
            let runs = json_lines(&read(&self.cluster.hosts[0], &words)?)?;
            let successes = runs
                .iter()
                .filter(|run| run["Outcome"] == "succeeded")
                .count();
            ensure!(successes > 0, "{runs:?}");
            let rows = self.read("SELECT count(*) FROM reports")?;
            ensure!(rows == successes.to_string(), "{rows} rows for {runs:?}");
            Ok(Some(runs))
        })?;
        let due: BTreeSet<_> = runs.iter().map(|run| text(run, "Due")).collect();
        ensure!(due.len() == runs.len(), "{runs:?}");
        Ok(())
    }

    /// A client inserts rows meanwhile. Inserts fail while the database is stopped, but no acknowledged one is lost.
    pub(super) fn a_move_loses_no_row(&self) -> Result<()> {
        let (first, source) = (&self.cluster.hosts[0], self.home()?);
        let target = self
            .cluster
            .hosts
            .iter()
            .rfind(|host| host.name() != source);
        let target = target.context("no other host")?.name();
        self.sql(
            first,
            "CREATE TABLE orders AS SELECT generate_series(1, 10000) AS id",
        )?;
        let mut acknowledged: Vec<u32> = (1..=10_000).collect();
        thread::scope(|scope| {
            let moving = scope.spawn(|| self.done(&format!("volume move shop_data {target}")));
            for id in (10_001..20_000).take_while(|_| !moving.is_finished()) {
                let inserted = self.sql(first, &format!("INSERT INTO orders VALUES ({id})"));
                acknowledged.extend(inserted.ok().map(|_| id));
                thread::sleep(PAUSE);
            }
            moving.join().unwrap()
        })?;
        let rows = self.read("TABLE orders")?;
        let rows: BTreeSet<u32> = rows.lines().map(str::parse).collect::<Result<_, _>>()?;
        eprintln!(
            "{} rows acknowledged, {} found",
            acknowledged.len(),
            rows.len()
        );
        acknowledged.retain(|id| !rows.contains(id));
        ensure!(acknowledged.is_empty(), "lost rows: {acknowledged:?}");
        ensure!(self.home()? == target, "the database is not on {target}");
        Ok(())
    }

    pub(super) fn a_dropped_table_is_restored(&self) -> Result<()> {
        let saved = self.read(ORDERS)?;
        self.done("volume backup shop_data shop.backup")?;
        ensure!(self.read(ORDERS)? == saved, "the backup has changed rows");
        self.sql(&self.cluster.hosts[0], "DROP TABLE orders")?;
        self.done("volume restore --yes shop_data shop.backup")?;
        let restored = self.read(ORDERS)?;
        ensure!(restored == saved, "saved {saved}, restored {restored}");
        Ok(())
    }

    /// The name of the host that runs the database.
    pub(super) fn home(&self) -> Result<String> {
        let tasks = self.running("shop_db")?;
        ensure!(tasks.len() == 1, "{tasks:?}");
        Ok(tasks[0].node.clone())
    }

    /// Repeats a query until the database answers it.
    pub(super) fn read(&self, query: &str) -> Result<String> {
        wait_until(LATER, query, || {
            self.sql(&self.cluster.hosts[0], query).map(Some)
        })
    }

    /// Sends a statement from outside the cluster, through the published port of a host.
    pub(super) fn sql(&self, host: &Host, statement: &str) -> Result<String> {
        let url = format!(
            "postgresql://postgres@{}:5432/postgres?connect_timeout=15",
            host.address()
        );
        let output = self
            .cluster
            .hosts
            .client()
            .run("psql", &[&url, "-XAtc", statement])?;
        Ok(output.success()?.trim().to_owned())
    }
}
