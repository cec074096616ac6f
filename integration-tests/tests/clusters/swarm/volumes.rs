//! A task with a volume stays with its data, or waits for it. Data on a server ties no task to a node.

use anyhow::{Context, Result};
use serde_json::{Value, json};
use swarmlet_integration_tests::{Host, wait_until};

use crate::cluster::{Cluster, LATER, SOON};

/// The host on which the only running task of `db` is.
fn home(cluster: &Cluster) -> Result<&Host> {
    let tasks = cluster.tasks(&cluster.hosts[0], "db")?;
    let running = tasks.into_iter().find(|task| task.is("Running"));
    let node = running.context("no task runs")?.node;
    let mut hosts = cluster.hosts.iter();
    hosts.find(|host| host.name() == node).context(node)
}

/// Waits until a task of `db` says that its data is on a host that is down.
fn waits_for(cluster: &Cluster, lost: &Host) -> Result<()> {
    let reason = format!("volume data is on {}, which is down", lost.name());
    cluster.wait_for_task("db", "Pending", &reason).map(drop)
}

#[test]
fn a_task_waits_for_its_volume_until_the_user_gives_it_up() {
    let cluster = Cluster::start(1).unwrap();
    let mount = "type=volume,source=data,target=/data";
    let workers = "node.role==worker";
    let db = ["--name", "db", "--constraint", workers, "--mount", mount];
    cluster.create(&[&db[..], &["whoami"]].concat()).unwrap();
    let first = home(&cluster).unwrap();
    let before = cluster.started().unwrap();
    let refused = cluster.hosts[0]
        .swarmlet(&["volume", "rm", "data"])
        .unwrap();
    assert!(
        refused.stderr.contains("is in use by task db.1"),
        "{refused:?}"
    );

    cluster.hosts.disconnect(first).unwrap();
    waits_for(&cluster, first).unwrap();
    let listed = cluster.swarmlet(&["volume", "ls"]).unwrap();
    assert!(listed.contains("node down"), "{listed}");
    cluster.hosts.connect(first).unwrap();
    wait_until(LATER, "the task on its own host", || {
        let tasks = cluster.tasks(&cluster.hosts[0], "db")?;
        let waits = tasks.iter().any(|task| task.is("Pending"));
        Ok((!waits && home(&cluster)?.name() == first.name()).then_some(()))
    })
    .unwrap();
    assert_eq!(cluster.started().unwrap(), before, "it never stopped");

    cluster.hosts.disconnect(first).unwrap();
    waits_for(&cluster, first).unwrap();
    let given_up = cluster.hosts[0]
        .swarmlet(&["volume", "rm", "data"])
        .unwrap();
    assert!(given_up.stderr.contains(first.name()), "{given_up:?}");
    wait_until(SOON, "a task on the other worker", || {
        let listed = cluster.swarmlet(&["volume", "ls", "--filter", "name=data"])?;
        let filter = format!("node={}", first.name());
        let there = cluster.swarmlet(&["volume", "ls", "--quiet", "--filter", &filter])?;
        Ok((listed.contains("in use") && there.is_empty()).then_some(()))
    })
    .unwrap();
    cluster.hosts.connect(first).unwrap();
    wait_until(LATER, "the end of the old task", || {
        let left = first.docker(&["ps", "--quiet"])?.success()?;
        Ok(left.trim().is_empty().then_some(()))
    })
    .unwrap();
    let volumes = first.docker(&["volume", "ls", "--quiet"]).unwrap();
    assert_eq!(volumes.success().unwrap().trim(), "data", "the data stays");
}

/// Not every kernel has an NFS client. The device has the form of an export, and tmpfs ignores it.
#[test]
fn a_volume_on_a_server_is_mounted_on_every_host_with_its_options() {
    let cluster = Cluster::start(1).unwrap();
    let mount = "--mount=type=volume,source=site,target=/site,volume-opt=type=tmpfs,\
                 volume-opt=device=:/export,\"volume-opt=o=size=1m,uid=7\"";
    let web = ["--name=web", "--replicas=3", mount, "whoami"];
    cluster.create(&web).unwrap();
    let expected = json!({"type": "tmpfs", "device": ":/export", "o": "size=1m,uid=7"});
    for host in cluster.hosts.iter() {
        let docker = |words: &[&str]| host.docker(words).unwrap().success().unwrap();
        let users = docker(&["ps", "--quiet", "--filter=volume=site"]);
        assert_eq!(users.lines().count(), 1, "{}", host.name());
        let volumes: Value = serde_json::from_str(&docker(&["volume", "inspect", "site"])).unwrap();
        assert_eq!(volumes[0]["Options"], expected, "{}", host.name());
    }
}
