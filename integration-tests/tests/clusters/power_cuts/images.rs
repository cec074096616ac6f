//! An engine does not sync the files of an image.

use anyhow::{Result, ensure};
use swarmlet_integration_tests::{Engine, Host, Image};

use super::site::{DEPLOY, Site};
use crate::cluster::script;

/// The first host builds, and the second one runs the task.
fn site(stop_grace_period: &str) -> Result<Site> {
    let site = Site::new(2, stop_grace_period)?;
    site.cluster.make_swarm(1)?;
    let pause = ["node", "update", "--availability=pause", "host1"];
    site.cluster.swarmlet(&pause)?;
    site.deploy("one")?;
    Ok(site)
}

fn reboot(site: &Site, host: &Host) -> Result<()> {
    site.cluster.hosts.cut_power(&[host])?;
    site.cluster.power_on(host)
}

#[test]
fn an_update_whose_new_task_is_ready_survives_a_cut() {
    let site = site("25s").unwrap();
    let (cluster, worker) = (&site.cluster, &site.cluster.hosts[1]);
    site.write("version", "two").unwrap();
    script(&cluster.hosts[0], &format!("{DEPLOY} --detach")).unwrap();
    cluster.wait_for_task("site_web", "Ready", "").unwrap();
    // This commits the journal, so the engine's lists are on the disk. It writes no other file's content.
    script(worker, "echo >data/other; sync data/other").unwrap();
    reboot(&site, worker).unwrap();
    site.wait_until_running().unwrap();
    assert_eq!(site.label("/version").unwrap(), "two");
    // A repair would hide a missing sync.
    let log = script(worker, "cat daemon.log").unwrap();
    assert!(!log.contains("damaged image"), "{log}");
}

/// As version 0.5.0 has left it, or a user's own pull.
#[test]
fn an_image_that_the_engine_cannot_read_is_fetched_again_and_fails_no_update() -> Result<()> {
    let site = site("1s")?;
    let (cluster, worker) = (&site.cluster, &site.cluster.hosts[1]);
    let registry = cluster.hosts.registry(5000)?;
    let server = Image::new(
        "server",
        env!("CARGO_BIN_EXE_hostname-server").as_ref(),
        &[],
    );
    let (reference, digest) = (
        registry.reference("app:1"),
        registry.push("app:1", &server, 1)?,
    );
    cluster.create(&["--name=app", "--update-monitor=1s", "whoami"])?;
    site.deploy("two")?;
    script(worker, &format!("docker pull {reference}@{digest}"))?;
    // The containerd store has no such files, and reports no damage: only the marks of fetches protect it.
    if !Engine::wants_containerd_store() {
        let images =
            format!("{reference}@{digest} $(docker ps --all --latest --format '{{{{.Image}}}}')");
        script(
            worker,
            &format!("for image in {images}; do {EMPTY_TOP_LAYER}; done"),
        )?;
    }
    worker.sync()?;
    reboot(&site, worker)?;
    site.wait_until_running()?;
    ensure!(site.label("/version")? == "two");
    cluster.swarmlet(&["service", "update", "--image", &reference, "app"])?;
    Ok(())
}

#[test]
fn earlier_versions_do_not_keep_a_damaged_layer() -> Result<()> {
    let site = site("1s")?;
    let (cluster, worker) = (&site.cluster, &site.cluster.hosts[1]);
    site.deploy("two")?;
    site.deploy("three")?;
    // A user's image would keep the base layer, and the node never removes one.
    script(worker, "docker image rm busybox")?;
    if !Engine::wants_containerd_store() {
        let layers = "{{.GraphDriver.Data.UpperDir}}:{{.GraphDriver.Data.LowerDir}}";
        script(
            worker,
            &format!(
                r#"for layer in $(docker image inspect --format '{layers}' $(docker ps --format '{{{{.Image}}}}') | tr : ' '); do
                       find "${{layer%/diff}}" -type f -exec truncate --size 0 {{}} +
                   done"#
            ),
        )?;
    }
    worker.sync()?;
    reboot(&site, worker)?;
    site.wait_until_running()?;
    ensure!(site.label("/version")? == "three");
    cluster.swarmlet(&["stack", "rollback", "site"])?;
    ensure!(site.label("/version")? == "two");
    Ok(())
}

/// What a cut leaves of a layer that was not synced.
const EMPTY_TOP_LAYER: &str = r#"layer=$(docker image inspect --format '{{.GraphDriver.Data.UpperDir}}' "$image")
    find "${layer%/diff}" -type f -exec truncate --size 0 {} +"#;
