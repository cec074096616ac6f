//! Damage that only the classic image store shows.

use anyhow::{Result, ensure};

use super::images::site;
use crate::cluster::script;

/// The daemon keeps running, and has found the image intact before.
#[test]
fn a_users_image_that_keeps_a_damaged_layer_is_named_and_not_removed() -> Result<()> {
    let site = site("1s")?;
    let (cluster, worker) = (&site.cluster, &site.cluster.hosts[1]);
    let base = script(worker, "docker images --quiet busybox")?;
    let base = base.trim();
    let layer = script(
        worker,
        "docker image inspect --format '{{.GraphDriver.Data.UpperDir}}' busybox",
    )?;
    worker.stop_engine()?;
    script(
        worker,
        &format!("cd {}; : >../link; : >busybox", layer.trim()),
    )?;
    worker.restart_engine()?;
    cluster.wait_for_task("site_web", "Rejected", base)?;
    script(worker, &format!("docker image rm {base}"))?;
    site.wait_until_running()?;
    ensure!(site.label("/version")? == "one");
    Ok(())
}
