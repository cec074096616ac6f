//! Data on shared storage never has two writers, and its only writer keeps serving without a daemon.

mod pairs;

use std::time::Duration;

use swarmlet_integration_tests::wait_until;

use crate::cluster::{Cluster, LATER};

/// Not every kernel has an NFS client. The device has the form of an export, and tmpfs ignores it.
const SHARED: &str =
    "--mount=type=volume,source=data,target=/data,volume-opt=type=tmpfs,volume-opt=device=:/export";

#[test]
fn a_single_writer_is_replaced_only_when_its_host_is_gone() {
    let cluster = Cluster::start(1).unwrap();
    let manager = &cluster.hosts[0];
    // Only the workers have the image, so the leader learns of its volumes from them.
    for host in cluster.hosts.iter().skip(1) {
        let docker = |words: &[&str]| host.docker(words).unwrap().success().unwrap();
        docker(&["create", "--name=pattern", "whoami"]);
        let change = "--change=VOLUME /data /journal";
        docker(&["commit", change, "pattern", "database"]);
        docker(&["rm", "pattern"]);
    }
    let line = ["service", "create", "--name=db", "--publish=80:80"];
    let options = ["--constraint=node.role==worker", SHARED, "database"];
    let created = manager.swarmlet(&[&line[..], &options].concat()).unwrap();
    let said = created.stderr.clone();
    created.success().unwrap();
    assert!(!said.contains("VOLUME"), "{said}");
    let plan = [
        "service",
        "update",
        "--dry-run",
        "--update-order=start-first",
        "db",
    ];
    let said = manager.swarmlet(&plan).unwrap().stderr;
    assert!(said.contains("both write to volume data"), "{said}");

    let first = cluster.wait_for_task("db", "Running", "").unwrap();
    let mut hosts = cluster.hosts.iter();
    let home = hosts.find(|host| host.name() == first.node).unwrap();
    let before = cluster.all_answer(80).unwrap();
    cluster.kill_daemon(home).unwrap();
    let id = crate::cluster::text(
        &cluster.nodes(&cluster.hosts[0]).unwrap()[home.name()],
        "ID",
    );
    let command = format!("`swarmlet node rm --force {id}`");
    cluster.wait_for_task("db", "Pending", &command).unwrap();
    // A replacement would run by now, and every node has the table without a ready task.
    std::thread::sleep(Duration::from_secs(3));
    assert_eq!(cluster.all_answer(80).unwrap(), before);

    cluster.hosts.disconnect(home).unwrap();
    let next = cluster.wait_for_task("db", "Running", "").unwrap();
    assert_ne!(next.node, first.node);
    cluster.hosts.connect(home).unwrap();
    cluster.start_daemon(home).unwrap();
    wait_until(LATER, "the end of the old task", || {
        let names = cluster.names()?;
        Ok((names.len() == 1 && names != before).then_some(()))
    })
    .unwrap();
}
