//! After many deployments from source, the nodes keep only the images of the stack's history.
//!
//! `SWARMLET_TEST_DEPLOYMENTS=200` sets the number of deployments.

use std::{env, fs, time::Duration};

use anyhow::{Result, ensure};
use swarmlet_integration_tests::{Host, Laptop, measured::noted, wait_until};

use crate::cluster::Cluster;

/// Each takes a few seconds.
const DEPLOYMENTS: usize = 20;

/// The deployments in the history of a stack.
const KEPT: usize = 10;

/// An image leaves the store after a minute and an engine after two; the rounds of both add another.
const REMOVAL_LIMIT: Duration = Duration::from_secs(360);

const COMPOSE: &str = "
services:
  api:
    build: .
    command: [/busybox, sleep, '9999']
    network_mode: none
    stop_signal: SIGKILL
    deploy:
      placement: {constraints: [node.role==worker]}
      update_config: {monitor: 10ms}
";

#[test]
fn disk_use_stops_growing_and_a_rollback_works() {
    let cluster = Cluster::of(3).unwrap();
    check(&cluster).unwrap();
}

fn check(cluster: &Cluster) -> Result<()> {
    let count = env::var("SWARMLET_TEST_DEPLOYMENTS").map_or(Ok(DEPLOYMENTS), |it| it.parse())?;
    let (manager, worker) = (&cluster.hosts[0], &cluster.hosts[1]);
    cluster.swarmlet(&["init", "--advertise-addr", &manager.address().to_string()])?;
    cluster.join(worker, "worker")?;
    let laptop = Laptop::new(&cluster.hosts[2], &[manager])?;
    laptop.done("tar -C /bin -ch busybox | docker import - base")?;
    laptop.write("compose.yaml", COMPOSE)?;
    laptop.write("Dockerfile", "FROM base\nCOPY version /\n")?;
    let mut early = 0;
    for number in 1..=count {
        let version = format!("{{ echo {number}; head -c 100000 /dev/urandom; }} >version");
        laptop.done(&format!("{version}; swarmlet stack deploy"))?;
        if number == KEPT {
            early = blobs(worker)?.iter().sum();
        }
    }
    wait_until(REMOVAL_LIMIT, "the removal of old versions", || {
        // The base, and a config and a layer for each version.
        let found = (blobs(manager)?.len(), blobs(worker)?.len(), loaded(worker)?);
        ensure!(found == (1 + 2 * KEPT, 1 + 2 * KEPT, KEPT), "{found:?}");
        Ok(Some(()))
    })?;
    let late: u64 = blobs(worker)?.iter().sum();
    let what = format!("bytes of blobs after {KEPT} and after {count} deployments");
    noted(&what, &format!("{early} and {late}"));

    // The oldest version must then come from the store.
    worker
        .docker(&["system", "prune", "--all", "--force"])?
        .success()?;
    let oldest = (count - KEPT + 1).to_string();
    cluster.swarmlet(&["stack", "rollback", "--to", &oldest, "shop"])?;
    let found = cluster.swarmlet(&["exec", "shop_api", "/busybox", "head", "-1", "/version"])?;
    ensure!(found.trim() == oldest, "version {found} runs");
    Ok(())
}

/// The sizes of the files in a node's store.
fn blobs(host: &Host) -> Result<Vec<u64>> {
    let files = fs::read_dir(host.data_directory().join("agent/blobs"))?;
    files.map(|file| Ok(file?.metadata()?.len())).collect()
}

/// The number of images that a node has loaded into its engine.
fn loaded(host: &Host) -> Result<usize> {
    let images = host.docker(&["images", "--quiet", "swarmlet.local/shop_api"])?;
    Ok(images.success()?.lines().count())
}
