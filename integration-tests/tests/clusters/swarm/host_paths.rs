//! A single writer stays with the files that it has written to a path of its host.

use std::fs;
use std::path::Path;

use anyhow::{Result, ensure};
use swarmlet_integration_tests::{Image, wait_until};

use crate::cluster::{Cluster, LATER, script};

const WRITER: &str = "echo row >>/data/rows; while :; do sleep 1; done";

const RELEASE: &str = "swarmlet service update --force --allow-data-loss db";

#[test]
fn a_writer_leaves_its_host_path_only_when_it_is_released() -> Result<()> {
    let cluster = Cluster::start(1)?;
    cluster.hosts.import(&Image::new(
        "shell",
        Path::new("/bin/busybox"),
        &["sh", "-c"],
    ))?;
    // All hosts have this path. One below /tmp would tie no task.
    let directory = Path::new("/var/tmp").join(format!("{}-local", cluster.hosts.run_name()));
    fs::create_dir(&directory)?;
    let result = tie_and_release(&cluster, &directory);
    fs::remove_dir_all(&directory)?;
    result
}

fn tie_and_release(cluster: &Cluster, directory: &Path) -> Result<()> {
    let (manager, path) = (&cluster.hosts[0], directory.display());
    let create = format!(
        "s service create --name db --constraint node.role==worker --stop-grace-period 1s \
         --mount type=bind,source={path},target=/data shell '{WRITER}'"
    );
    let home = || {
        cluster
            .wait_for_task("db", "Running", "")
            .map(|task| task.node)
    };
    script(manager, &create)?;
    let first = home()?;
    wait_until(LATER, "the record of the path", || {
        let shown = script(manager, "s service inspect --format json db")?;
        Ok(shown.contains("HostPaths").then_some(()))
    })?;

    let said = script(
        manager,
        &format!("s node update --availability drain {first}"),
    )?;
    ensure!(said.contains(RELEASE), "{said}");
    cluster.wait_for_task("db", "Pending", RELEASE)?;
    ensure!(home()? == first);
    script(
        manager,
        &format!(
            "s service rm db; {}",
            create.replace("create", "create --detach")
        ),
    )?;
    cluster.wait_for_task("db", "Pending", RELEASE)?;

    let release = RELEASE.replace("swarmlet", "s");
    let said = script(manager, &release)?;
    ensure!(said.contains("on another node without them"), "{said}");
    let second = home()?;
    ensure!(second != first);
    let said = script(
        manager,
        &format!("s node update --availability active {first}; {release}"),
    )?;
    ensure!(
        !said.contains("without them") && home()? == second,
        "{said}"
    );
    Ok(())
}
