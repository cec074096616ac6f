//! Damage that only the classic image store shows.

use anyhow::{Context, Result, ensure};

use super::site::Site;
use crate::cluster::script;

/// The host has built its images, so the node removes none of them. Its daemon keeps running, and has found them intact.
#[test]
fn a_task_runs_again_once_the_listed_images_are_removed() -> Result<()> {
    let site = Site::new(1, "1s")?;
    let (cluster, host) = (&site.cluster, &site.cluster.hosts[0]);
    cluster.make_swarm(1)?;
    site.deploy("one")?;
    site.deploy("two")?;
    let inspect = "docker image inspect --format '{{.GraphDriver.Data.UpperDir}}' busybox";
    let layer = script(host, inspect)?;
    host.stop_engine()?;
    script(
        host,
        &format!("cd {}; : >../link; : >busybox", layer.trim()),
    )?;
    host.restart_engine()?;

    let error = cluster
        .wait_for_task("site_web", "Rejected", "is damaged")?
        .error;
    let listed = error.rsplit(['(', ')']).nth(1).context("no list")?;
    let base = script(host, "docker images --quiet busybox")?;
    ensure!(!base.is_empty() && listed.contains(base.trim()), "{error}");
    let containers = script(host, "docker ps --all --quiet")?;
    ensure!(containers.is_empty(), "{containers} keep the layer");
    script(host, &format!("docker image rm --force {listed}"))?;
    site.wait_until_running()?;
    ensure!(site.label("/version")? == "two");
    Ok(())
}
