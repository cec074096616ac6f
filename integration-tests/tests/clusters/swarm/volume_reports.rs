//! The cluster knows where data is: no task starts with an empty volume in its place. The steps share one cluster.

use std::fs;

use anyhow::{Result, ensure};
use swarmlet_integration_tests::{Host, Output, wait_until};

use crate::cluster::{Cluster, LATER, SOON, json_lines, text};

const STACK: &str = "
services:
  db: {image: whoami, volumes: ['data:/data']}
volumes:
  data: {external: true}
";

/// Not every kernel has an NFS client. The device has the form of an export, and tmpfs ignores it.
const SHARE: &str = "
services:
  web: {image: whoami, volumes: ['site:/site']}
volumes:
  site: {driver_opts: {type: tmpfs, device: ':/export', o: size=SIZE}}
";

#[test]
fn no_task_starts_without_its_data() -> Result<()> {
    let cluster = Cluster::start(1)?;
    an_external_volume_is_found(&cluster)?;
    a_drain_names_the_volume(&cluster)?;
    a_host_that_joins_again_keeps_its_volume(&cluster)?;
    a_pruned_volume_is_not_replaced(&cluster)?;
    changed_options_are_refused(&cluster)?;
    a_full_disk_is_named(&cluster)
}

fn an_external_volume_is_found(cluster: &Cluster) -> Result<()> {
    let [_, two, three] = hosts(cluster);
    is_refused(
        cluster,
        "shop",
        STACK,
        "external volume data was not found on any node",
    )?;
    for host in [two, three] {
        docker(host, "volume create data")?;
    }
    has_copies(cluster, "data", &[(two, "no record"), (three, "no record")])?;
    is_refused(cluster, "shop", STACK, "is on several nodes")?;
    run(cluster, &format!("volume rm --node {} data", three.name()))?;
    ensure!(docker(three, "volume ls --quiet")?.is_empty());
    deploy(cluster, "shop", STACK)?.success()?;
    runs_on(cluster, "shop_db", two)?;

    // Docker 20.10 gives the volume another `CreatedAt` now.
    let directory = docker(two, "volume inspect --format {{.Mountpoint}} data")?;
    two.run("touch", &[&format!("{directory}/row")])?
        .success()?;
    docker(three, "volume create data")?;
    has_copies(cluster, "data", &[(two, "current"), (three, "left over")])?;
    let refused = cluster.hosts[0].swarmlet(&["volume", "rm", "--node", two.name(), "data"])?;
    ensure!(
        refused.stderr.contains("the one that tasks use"),
        "{refused:?}"
    );
    Ok(())
}

fn a_drain_names_the_volume(cluster: &Cluster) -> Result<()> {
    let [one, two, _] = hosts(cluster);
    let drained = one.swarmlet(&["node", "update", "--availability", "drain", two.name()])?;
    ensure!(
        drained.stderr.contains("`swarmlet volume move data NODE`"),
        "{drained:?}"
    );
    run(
        cluster,
        &format!("node update --availability active {}", two.name()),
    )?;
    runs_on(cluster, "shop_db", two)
}

fn a_host_that_joins_again_keeps_its_volume(cluster: &Cluster) -> Result<()> {
    let [_, two, three] = hosts(cluster);
    two.swarmlet(&["leave"])?.success()?;
    cluster.wait_for_task(
        "shop_db",
        "Pending",
        "wait until the node recovers or rejoins",
    )?;
    two.restart_engine()?;
    wait_until(SOON, "a new node", || cluster.join(two, "worker").map(Some))?;
    runs_on(cluster, "shop_db", two)?;
    has_copies(cluster, "data", &[(two, "current"), (three, "left over")])
}

fn a_pruned_volume_is_not_replaced(cluster: &Cluster) -> Result<()> {
    let [one, two, three] = hosts(cluster);
    // The managers hear nothing of the prune, so only the agent can refuse the restart.
    cluster.hosts.disconnect(two)?;
    cluster.kill_daemon(two)?;
    for container in docker(two, "ps --all --quiet")?.lines() {
        docker(two, &format!("rm --force {container}"))?;
    }
    docker(two, "volume rm data")?;
    cluster.start_daemon(two)?;
    wait_until(LATER, "the agent's refusal", || {
        let log = fs::read_to_string(two.log("daemon"))?;
        Ok(log
            .contains("volume data no longer exists on this node")
            .then_some(()))
    })?;
    cluster.hosts.connect(two)?;
    cluster.wait_for_task("shop_db", "Pending", "volume data no longer exists")?;
    ensure!(docker(two, "volume ls --quiet")?.is_empty());
    let listed = run(cluster, "volume ls")?;
    ensure!(
        listed.contains("missing") && listed.contains(three.name()),
        "{listed}"
    );

    docker(two, "volume create data")?;
    cluster.wait_for_task("shop_db", "Pending", "was removed and created again")?;
    run(cluster, &format!("volume use data {}", three.name()))?;
    runs_on(cluster, "shop_db", three)?;

    run(cluster, "service scale shop_db=0")?;
    wait_until(SOON, "a volume without users", || {
        run(cluster, "volume rm data").map(Some)
    })?;
    run(cluster, "service scale shop_db=1")?;
    runs_on(cluster, "shop_db", one)?;
    has_copies(
        cluster,
        "data",
        &[(one, "current"), (two, "left over"), (three, "left over")],
    )
}

fn changed_options_are_refused(cluster: &Cluster) -> Result<()> {
    let [small, large] = ["1m", "8m"].map(|size| SHARE.replace("SIZE", size));
    deploy(cluster, "files", &small)?.success()?;
    deploy(cluster, "files", &small)?.success()?;
    is_refused(
        cluster,
        "files",
        &large,
        "swarmlet volume rm --node NODE files_site",
    )?;
    run(cluster, "service scale files_web=0")?;
    for (node, _) in copies(cluster, "files_site")? {
        let remove = format!("volume rm --node {node} files_site");
        wait_until(SOON, "the removal", || run(cluster, &remove).map(Some))?;
    }
    deploy(cluster, "files", &large)?.success().map(drop)
}

fn a_full_disk_is_named(cluster: &Cluster) -> Result<()> {
    let [one, ..] = hosts(cluster);
    let disk = "/dev/shm/disk";
    let fill = format!(
        "mkdir {disk} && mount -t tmpfs -o size=10m tmpfs {disk} && fallocate -l 10100k {disk}/rows"
    );
    one.run("sh", &["-c", &fill])?.success()?;
    let place = format!("--constraint node.hostname=={}", one.name());
    run(
        cluster,
        &format!(
            "service create --name log {place} --mount type=bind,source={disk},target=/log whoami"
        ),
    )?;
    let problem = format!("the disk with {disk} is 99 % full");
    cluster.wait_for_task("log", "Running", &problem)?;
    wait_until(SOON, "the finding of doctor", || {
        let doctor = one.swarmlet(&["doctor"])?;
        ensure!(doctor.stdout.contains(&problem), "{doctor:?}");
        Ok(Some(()))
    })
}

fn hosts(cluster: &Cluster) -> [&Host; 3] {
    [0, 1, 2].map(|number| &cluster.hosts[number])
}

fn run(cluster: &Cluster, line: &str) -> Result<String> {
    cluster.swarmlet(&line.split(' ').collect::<Vec<_>>())
}

fn docker(host: &Host, line: &str) -> Result<String> {
    let output = host.docker(&line.split(' ').collect::<Vec<_>>())?;
    Ok(output.success()?.trim().to_owned())
}

fn deploy(cluster: &Cluster, stack: &str, content: &str) -> Result<Output> {
    let host = &cluster.hosts[0];
    let file = host.namespace().directory().join("volumes.yaml");
    fs::write(&file, content)?;
    host.swarmlet(&["stack", "deploy", "-c", &file.to_string_lossy(), stack])
}

fn is_refused(cluster: &Cluster, stack: &str, content: &str, reason: &str) -> Result<()> {
    let output = deploy(cluster, stack, content)?;
    ensure!(
        output.code == Some(1) && output.stderr.contains(reason),
        "{output:?}"
    );
    Ok(())
}

fn runs_on(cluster: &Cluster, service: &str, host: &Host) -> Result<()> {
    wait_until(LATER, &format!("{service} on {}", host.name()), || {
        let tasks = cluster.tasks(&cluster.hosts[0], service)?;
        let running = tasks.iter().filter(|task| task.is("Running"));
        let nodes: Vec<&str> = running.map(|task| task.node.as_str()).collect();
        let waits = tasks.iter().any(|task| task.is("Pending"));
        ensure!(nodes == [host.name()] && !waits, "{tasks:?}");
        Ok(Some(()))
    })
}

/// The host name and the state of each copy.
fn copies(cluster: &Cluster, name: &str) -> Result<Vec<(String, String)>> {
    let rows = json_lines(&run(
        cluster,
        &format!("volume ls --copies --format json --filter name={name}"),
    )?)?;
    Ok(rows
        .iter()
        .map(|row| (text(row, "Hostname"), text(row, "State")))
        .collect())
}

fn has_copies(cluster: &Cluster, name: &str, expected: &[(&Host, &str)]) -> Result<()> {
    let expected = expected
        .iter()
        .map(|(host, state)| (host.name().to_owned(), (*state).to_owned()));
    let expected: Vec<_> = expected.collect();
    wait_until(SOON, &format!("the copies {expected:?}"), || {
        let found = copies(cluster, name)?;
        ensure!(found == expected, "{found:?}");
        Ok(Some(()))
    })
}
