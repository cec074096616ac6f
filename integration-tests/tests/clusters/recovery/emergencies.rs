//! Each procedure of the guide, on one cluster with a plain database, a replicated one, and uploads.

use std::path::Path;
use std::thread;

use anyhow::{Context, Result, ensure};
use swarmlet_integration_tests::{CLIENT, wait_until};

use super::shop::{FIRST_ROWS, POSTGRES, ROOT, Shop};
use crate::cluster::{json_lines, text};
use crate::postgres_ha::database::{RECOVERY_LIMIT, build_images};
use crate::postgres_ha::guide;

/// The guide of the replicated database takes the name of the stack from its directory.
const IN_PROJECT: &str = "cd ha";

struct Trial {
    shop: Shop,
    /// The rows of the replicated database. No backup has the latest one.
    rows: u32,
}

#[test]
fn no_procedure_fails_or_costs_a_healthy_service_a_row() -> Result<()> {
    let mut trial = Trial::start()?;
    let emergencies: [fn(&Trial) -> Result<()>; 6] = [
        a_host_is_lost,
        the_bucket_is_silent,
        the_bucket_falls_silent,
        a_table_was_dropped,
        a_file_is_damaged,
        the_quorum_is_lost,
    ];
    for emergency in emergencies {
        trial.insert()?;
        emergency(&trial)?;
        trial.check()?;
    }
    trial.shop.ok("swarmlet cluster backups run")?;
    trial.shop.lose(&[0, 1, 2])?;
    trial.shop.follow("all-is-lost")?;
    trial.check()
}

fn a_host_is_lost(trial: &Trial) -> Result<()> {
    let shop = &trial.shop;
    let listed = json_lines(&shop.ok("swarmlet volume ls --format json")?)?;
    let is_member = |volume: &&serde_json::Value| {
        text(volume, "Name").starts_with("ha_db") && volume["Hostname"] == "host3"
    };
    let member = text(
        listed
            .iter()
            .find(is_member)
            .context("no member on host3")?,
        "Name",
    );
    let needless = format!("swarmlet volume restore --yes {member}");
    shop.lose(&[2])?;
    trial.eventually("SELECT 1")?;
    shop.refused(&needless, "needs no restore")?;
    shop.follow("a-host-is-lost")?;
    shop.refused(&needless, "needs no restore")?;
    shop.join(2)?;
    trial.check()?;
    shop.refused(&needless, "needs no restore").map(drop)
}

/// The restore must fail before it holds any client.
fn the_bucket_is_silent(trial: &Trial) -> Result<()> {
    let shop = &trial.shop;
    shop.ok("swarmlet volume backup --dump postgres ha_db-1 now.backup")?;
    shop.host(0).drop_from(CLIENT)?;
    let said = shop.refused(
        "swarmlet volume restore --yes ha_db-1 now.backup",
        "nothing has changed",
    );
    shop.host(0).accept_from(CLIENT)?;
    ensure!(!said?.contains("holding the clients"));
    Ok(())
}

/// A lock delays the safety dump until the bucket is gone. The clients are then released.
fn the_bucket_falls_silent(trial: &Trial) -> Result<()> {
    let shop = &trial.shop;
    shop.spawn(
        0,
        "lock",
        "swarmlet exec ha_db psql app -c 'LOCK ledger; SELECT pg_sleep(15)'",
    )?;
    let said = thread::scope(|scope| {
        let line = "swarmlet volume restore --yes ha_db-1 now.backup 2>&1 | tee restore.log >&2; exit $PIPESTATUS";
        let restore = scope.spawn(|| shop.refused(line, "nothing has changed"));
        shop.eventually("grep 'holding the clients' restore.log")?;
        shop.host(0).drop_from(CLIENT)?;
        restore.join().unwrap()
    });
    shop.host(0).accept_from(CLIENT)?;
    said.map(drop)
}

fn a_table_was_dropped(trial: &Trial) -> Result<()> {
    trial.shop.sql("DROP TABLE orders")?;
    trial.shop.follow("a-table-was-dropped")
}

fn a_file_is_damaged(trial: &Trial) -> Result<()> {
    let shop = &trial.shop;
    shop.cluster.kill_daemon(shop.host(2))?;
    shop.type_in(
        2,
        "cd $SWARMLET_DATA_DIR; flock daemon.lock truncate --size 9 raft/log; ! swarmlet daemon",
    )?
    .success()?;
    let id = text(&shop.cluster.nodes(shop.host(0))?["host3"], "ID");
    shop.follow_with("a-file-is-damaged", |line| {
        // The second block is for a cluster with one manager.
        let is_for_host =
            !line.contains("cluster restore") && line != "swarmlet leave --force --if-broken";
        is_for_host.then(|| line.replace(" ID", &format!(" {id}")))
    })?;
    shop.join(2)
}

fn the_quorum_is_lost(trial: &Trial) -> Result<()> {
    let shop = &trial.shop;
    shop.ok(
        "swarmlet volume move --yes shop_data host3; swarmlet volume move --yes shop_uploads host1",
    )?;
    shop.lose(&[1, 2])?;
    shop.follow("the-quorum-is-lost")?;
    shop.join(1)?;
    shop.join(2)?;
    shop.eventually("(swarmlet doctor || :) | grep if-no-primary-is-elected")?;
    let commands = guide("etcd has lost its quorum");
    shop.ok(&format!("{IN_PROJECT}; {commands}")).map(drop)
}

impl Trial {
    fn start() -> Result<Self> {
        let shop = Shop::open(&POSTGRES)?;
        build_images(
            &shop.cluster,
            &Path::new(ROOT).join("docs/examples/postgres-ha/image"),
        )?;
        shop.ok(&format!(
            "swarmlet cluster update --backup-interval 24h; mkdir ha; {IN_PROJECT}; cp -r {ROOT}/docs/examples/postgres-ha .
             sed -i 's/build: image/image: postgres-ha/' postgres-ha/compose.yaml
             echo one >postgres-ha/password.txt; echo two >postgres-ha/admin-password.txt
             echo 'include: [postgres-ha/compose.yaml]' >compose.yaml
             swarmlet stack deploy --quiet --resolve-image never"
        ))?;
        let trial = Self { shop, rows: 0 };
        trial.eventually("CREATE TABLE IF NOT EXISTS ledger (id int)")?;
        trial.check()?;
        trial.shop.ok("swarmlet cluster backups run")?;
        Ok(trial)
    }

    fn insert(&mut self) -> Result<()> {
        self.rows += 1;
        self.sql(&format!("INSERT INTO ledger VALUES ({})", self.rows))
            .map(drop)
    }

    /// All services run and have their data, and both standbys stream.
    fn check(&self) -> Result<()> {
        wait_until(RECOVERY_LIMIT, "healthy services", || {
            let services = self
                .shop
                .cluster
                .swarmlet(&["service", "ls", "--format=json"])?;
            ensure!(
                json_lines(&services)?
                    .iter()
                    .all(|service| service["State"] == "running"),
                "{services}"
            );
            let standbys =
                self.sql("SELECT count(*) FROM pg_stat_replication WHERE state = 'streaming'")?;
            Ok((standbys == "2").then_some(()))
        })?;
        ensure!(self.sql("SELECT count(*) FROM ledger")? == self.rows.to_string());
        ensure!(self.shop.first_rows()? == FIRST_ROWS);
        self.shop
            .eventually("swarmlet exec shop_web /busybox cat /uploads/photo")
    }

    fn eventually(&self, statement: &str) -> Result<String> {
        wait_until(RECOVERY_LIMIT, "a primary", || {
            self.sql(statement).map(Some)
        })
    }

    fn sql(&self, statement: &str) -> Result<String> {
        let answer = self
            .shop
            .cluster
            .swarmlet(&["exec", "ha_db", "psql", "app", "-Atc", statement])?;
        Ok(answer.trim().to_owned())
    }
}
