//! A host whose uplink has a smaller MTU than Ethernet, as in Google Cloud.

use std::fs;

use anyhow::{Context, Result, ensure};
use serde_json::Value;
use swarmlet_integration_tests::Host;

use super::container;
use crate::cluster::Cluster;

const FILE: &str = "
services:
  plain: {image: whoami, deploy: {mode: global}}
  small: {image: whoami, deploy: {mode: global}, networks: [small]}
networks:
  small: {driver_opts: {com.docker.network.driver.mtu: 1300}}
";

#[test]
fn new_bridges_have_the_mtu_of_the_uplink_or_of_the_file() -> Result<()> {
    let cluster = Cluster::of(1)?;
    cluster.make_swarm(1)?;
    let host = &cluster.hosts[0];
    let ip = |line: &str| {
        host.run("ip", &line.split(' ').collect::<Vec<_>>())?
            .success()
    };
    let file = host.namespace().directory().join("compose.yaml");
    let deploy = |stack: &str, text: &str| {
        fs::write(&file, text)?;
        let output = host.swarmlet(&["stack", "deploy", "-c", &file.to_string_lossy(), stack])?;
        ensure!(output.code == Some(0), "{output:?}");
        Ok(output.stderr)
    };
    ip("route replace default dev eth0")?;
    // These are the networks of a version that ignored the option.
    deploy(
        "old",
        &FILE.replace("com.docker.network.driver.mtu", "other"),
    )?;
    let before = container(host, "old_small")?;

    ip("link set eth0 mtu 1460")?;
    let said = deploy("old", FILE)?;
    ensure!(
        said.contains("old_small already exists with a different MTU"),
        "{said}"
    );
    ensure!(container(host, "old_small")? == before);
    deploy("new", FILE)?;
    for (network, expected) in [
        ("old_default", 1500),
        ("old_small", 1500),
        ("new_default", 1460),
        ("new_small", 1300),
    ] {
        let found = mtu(host, network)?;
        ensure!(found == expected, "{network}: {found}");
    }
    Ok(())
}

/// The MTU of the link between a network's bridge and its container.
fn mtu(host: &Host, network: &str) -> Result<u64> {
    let format = r#"--format={{index .Options "com.docker.network.bridge.name"}}"#;
    let name = format!("swarmlet-{network}");
    let bridge = host
        .docker(&["network", "inspect", format, &name])?
        .success()?;
    let links = host.run("ip", &["-json", "link", "show", "master", bridge.trim()])?;
    let links: Value = serde_json::from_str(&links.success()?)?;
    links[0]["mtu"].as_u64().context("no container")
}
