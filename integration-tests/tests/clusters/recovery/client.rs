//! A client that keeps writing, and notices an answer from a database that lacks the first rows.

use std::collections::BTreeSet;
use std::sync::Mutex;
use std::sync::mpsc::{RecvTimeoutError, channel};
use std::thread;
use std::time::Duration;

use anyhow::{Result, ensure};
use swarmlet_integration_tests::wait_until;

use super::shop::{COUNT, FIRST_ROWS, Shop, ask};
use crate::cluster::LATER;

const PAUSE: Duration = Duration::from_millis(150);

type Rows = BTreeSet<u32>;

pub(super) struct Client<'a> {
    shop: &'a Shop,
    acknowledged: &'a Mutex<Rows>,
}

pub(super) fn during(shop: &Shop, story: impl FnOnce(&Client<'_>) -> Result<()>) -> Result<()> {
    let acknowledged = &Mutex::new(Rows::new());
    let (from, database) = (shop.cluster.hosts.client(), shop.database);
    thread::scope(|scope| {
        let (running, end) = channel::<()>();
        let writer = scope.spawn(move || {
            for id in (1..100_000)
                .take_while(|_| end.recv_timeout(PAUSE) == Err(RecvTimeoutError::Timeout))
            {
                if let Ok(count) = ask(
                    from,
                    database,
                    &format!("INSERT INTO orders VALUES ({id}); {COUNT}"),
                ) {
                    ensure!(
                        count.trim().parse() == Ok(FIRST_ROWS),
                        "a database with {count:?} rows has answered"
                    );
                    acknowledged.lock().unwrap().insert(id);
                }
            }
            Ok(())
        });
        let told = story(&Client { shop, acknowledged });
        drop(running);
        writer.join().unwrap().and(told)
    })
}

impl Client<'_> {
    /// Waits for further writes, and returns the rows that the database then has.
    pub(super) fn rows(&self) -> Result<Rows> {
        let count = || self.acknowledged.lock().unwrap().len();
        let before = count();
        wait_until(2 * LATER, "new rows", || {
            Ok((count() > before + 2).then_some(()))
        })?;
        let rows = self.shop.sql("SELECT id FROM orders WHERE id > 0")?;
        rows.lines().map(|id| Ok(id.parse()?)).collect()
    }

    /// Returns rows that are older than the newest backup. The first run may only finish a set that had begun.
    pub(super) fn backed_up(&self) -> Result<Rows> {
        let rows = self.rows()?;
        self.shop
            .ok("swarmlet cluster backups run; swarmlet cluster backups run")?;
        Ok(rows)
    }

    pub(super) fn finds(&self, saved: &Rows) -> Result<()> {
        let lost = saved - &self.rows()?;
        ensure!(lost.is_empty(), "lost rows: {lost:?}");
        Ok(())
    }
}
