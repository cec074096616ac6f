//! The manual's restore with `tar`: containers of all hosts use the restored names and addresses.

use anyhow::{Result, ensure};
use swarmlet_integration_tests::wait_until;

use super::{peer, start_peers};
use crate::cluster::{Cluster, LATER};

/// Creates a service with a task on each host.
fn create(cluster: &Cluster, name: &str) -> Result<()> {
    let options = ["--mode=global", "--stop-grace-period=1s", "--name", name];
    cluster.create(&[&options[..], &["peer", "serve", "80"]].concat())?;
    Ok(())
}

/// Waits until the containers of all hosts reach one service on each host, and no longer find the other.
fn all_find(cluster: &Cluster, there: &str, gone: &str) -> Result<()> {
    wait_until(LATER, &format!("{there} in the place of {gone}"), || {
        let (_, tasks) = super::members(cluster, "default", there)?;
        ensure!(tasks.len() == 2, "{tasks:?}");
        for host in cluster.hosts.iter() {
            let addresses = tasks.iter().map(|task| task.address.as_str());
            for target in addresses.chain([there]) {
                peer(host, "web", &["ask", &format!("{target}:80")])?.success()?;
            }
            let said = peer(host, "web", &["ask", &format!("{gone}:80")])?;
            ensure!(said.success().is_err(), "{} finds {gone}", host.name());
        }
        Ok(Some(()))
    })
}

#[test]
fn containers_follow_a_state_that_was_restored_with_tar() {
    let cluster = Cluster::of(2).unwrap();
    start_peers(&cluster).unwrap();
    create(&cluster, "kept").unwrap();
    let manager = &cluster.hosts[0];
    let data = manager.data_directory();
    let tar = |action: &str| {
        let directory = data.parent().unwrap().to_str().unwrap();
        let archive = format!("{directory}/rewound.tar");
        // The balancer continues, and may write to its log.
        let words = [
            "-C",
            directory,
            action,
            &archive,
            "--exclude=lb.log",
            "data",
        ];
        manager.run("tar", &words).unwrap().success().unwrap();
    };
    cluster.kill_daemon(manager).unwrap();
    tar("-cf");
    cluster.start_daemon(manager).unwrap();
    cluster.all_ready().unwrap();

    cluster.swarmlet(&["service", "rm", "kept"]).unwrap();
    create(&cluster, "later").unwrap();
    all_find(&cluster, "later", "kept").unwrap();

    cluster.kill_daemon(manager).unwrap();
    std::fs::remove_dir_all(&data).unwrap();
    tar("-xf");
    cluster.start_daemon(manager).unwrap();
    all_find(&cluster, "kept", "later").unwrap();
}
