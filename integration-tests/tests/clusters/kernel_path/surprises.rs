//! The kernel path where no user has thought of it: behind a firewall, after `node rm`, and without a flag.

use anyhow::{Result, ensure};
use swarmlet_integration_tests::{Image, sibling_binary, wait_until};

use super::{PUBLISH, count, in_the_kernel, listener};
use crate::cluster::{Cluster, LATER, script};
use crate::network::peer;

#[test]
fn a_canary_waits_until_the_firewall_is_open() -> Result<()> {
    let cluster = Cluster::start(1)?;
    let (manager, closed) = (&cluster.hosts[0], &cluster.hosts[1]);
    cluster.create(&["--name=ng", "--replicas=3", "-p", PUBLISH, "whoami"])?;
    let doctor_names_it = |expected: bool| {
        wait_until(LATER, "the finding", || {
            let said = manager.swarmlet(&["doctor"])?.stdout;
            Ok((said.contains("firewall blocks TCP port 80") == expected).then_some(()))
        })
    };
    let canary = "s service update -d --force --update-canary 25% --update-promote manual ng";
    script(
        closed,
        "nft 'add table inet fw; add chain inet fw i { type filter hook input priority 0; }
         add rule inet fw i iifname eth0 tcp dport 80 drop'",
    )?;
    let refused = doctor_names_it(true).and_then(|()| script(manager, &format!("! {canary}")));
    let served = in_the_kernel(&cluster, 0, || drop(cluster.all_answer(80).unwrap()));
    script(closed, "nft delete table inet fw")?;
    served?;
    ensure!(refused?.contains("the firewall of host2 blocks TCP port 80"));
    doctor_names_it(false)?;
    script(manager, canary).map(drop)
}

#[test]
fn the_key_of_a_removed_node_opens_nothing() -> Result<()> {
    let cluster = Cluster::start(1)?;
    let [manager, stale, _] = [0, 1, 2].map(|index| &cluster.hosts[index]);
    cluster.create(&[
        "--name=ng",
        "--constraint=node.role==manager",
        "-p",
        PUBLISH,
        "whoami",
    ])?;
    super::all_use(&cluster, "ng", "kernel")?;
    let names = cluster.names()?;
    // This host stays a peer, and keeps the key that the removed one knows.
    cluster.kill_daemon(stale)?;
    script(manager, "s node rm --force host3")?;
    wait_until(LATER, "a rejected option", || {
        cluster.answers(stale, 80, &names)?;
        Ok((super::status(manager)?["kernel_path"]["totals"]["rejected"] != 0).then_some(()))
    })
}

#[test]
fn auto_uses_the_kernel_only_within_a_host() -> Result<()> {
    let cluster = Cluster::with_image(&Image::new("peer", &sibling_binary("network-peer")?, &[]))?;
    cluster.make_swarm(1)?;
    let host = &cluster.hosts[0];
    for name in ["--name=app", "--name=db"] {
        cluster.create(&[
            name,
            "--constraint=node.hostname==host1",
            "peer",
            "serve",
            "80",
        ])?;
    }
    let in_kernel = |path: &str| {
        wait_until(LATER, path, || {
            Ok((listener(host, "db")?["path"] == path).then_some(()))
        })?;
        let before = count(&listener(host, "db")?, "connections");
        for _ in 0..3 {
            peer(host, "app", &["ask", "db:80"])?.success()?;
        }
        anyhow::Ok(count(&listener(host, "db")?, "connections") - before)
    };
    assert_eq!(in_kernel("kernel")?, 3);
    assert_eq!(script(host, "tc filter show dev eth0 ingress")?, "");
    script(
        host,
        "s service update --constraint-rm node.hostname==host1 --replicas 3 db",
    )?;
    assert_eq!(in_kernel("relay")?, 0);
    Ok(())
}
