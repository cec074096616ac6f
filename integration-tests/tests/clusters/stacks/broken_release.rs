//! A stack with a migration, an API and a database goes through a broken release, retries and a rollback.

use std::path::Path;

use anyhow::{Result, ensure};
use swarmlet_integration_tests::Load;

use super::application::Application;
use super::{ANSWER_LIMIT, RATE, copy};
use crate::cluster::{Cluster, json_lines, text};

#[test]
fn a_broken_release_is_retried_and_rolled_back_without_a_failed_request() -> Result<()> {
    let cluster = Cluster::with_programs()?;
    cluster.make_swarm(3)?;
    let files = cluster.hosts[0].namespace().directory().join("release");
    copy(
        &Path::new(env!("CARGO_MANIFEST_DIR")).join("applications"),
        &files,
    )?;
    let shop = Application::new("shop", 8080, files.join("shop"), &cluster);
    shop.deploy()?;
    shop.says("release 1")?;
    let load = Load {
        targets: cluster.targets(shop.port),
        requests: None,
        rate: Some(RATE),
        timeout: ANSWER_LIMIT,
        concurrency: 4,
        ..Load::new(cluster.targets(shop.port)[0], 0)
    };
    let load = load.start(cluster.hosts.client())?;
    let released = release_and_go_back(&shop);
    let report = load.stop()?;
    released?;
    ensure!(
        report.failed() == 0 && report.answered() > 0,
        "{}",
        report.to_json()
    );
    eprintln!(
        "{} requests during a broken release, three retries and a rollback",
        report.answered()
    );
    shop.says("release 1")
}

fn release_and_go_back(shop: &Application<'_>) -> Result<()> {
    let cluster = shop.cluster;
    shop.set("RELEASE", "2");
    let broken = "import time\ntime.sleep(1)\nsys.exit('release 2 is broken')\nqueue = redis";
    shop.edit("app/web.py", "queue = redis", broken)?;
    // On a busy machine, Python alone needs longer than the default monitor time to start.
    let monitored = "deploy: {replicas: 2, update_config: {monitor: 30s}}\n  worker:";
    shop.edit(
        "compose.yaml",
        "deploy: {replicas: 2}\n  worker:",
        monitored,
    )?;
    for _ in 0..4 {
        let said = format!(
            "{:#}",
            shop.deploy()
                .err()
                .unwrap_or_else(|| anyhow::anyhow!("it succeeded"))
        );
        for part in [
            "release 2 is broken",
            "shop_web",
            "`swarmlet stack rollback --if-failed shop`",
        ] {
            ensure!(said.contains(part), "no {part:?} in {said}");
        }
    }
    let migrations = || cluster.swarmlet(&["service", "ps", "--quiet", "shop_migrate"]);
    let before = migrations()?;
    cluster.swarmlet(&["stack", "rollback", "--quiet", "shop"])?;
    ensure!(
        migrations()? == before,
        "the rollback has run the migration"
    );
    let history =
        json_lines(&cluster.swarmlet(&["stack", "history", "--format", "json", "shop"])?)?;
    let states: Vec<String> = history.iter().map(|one| text(one, "State")).collect();
    ensure!(
        states
            == [
                "succeeded",
                "failed",
                "failed",
                "failed",
                "rolled back",
                "succeeded"
            ],
        "{states:?}"
    );
    Ok(())
}
