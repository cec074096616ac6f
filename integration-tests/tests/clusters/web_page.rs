//! Headless Chromium follows a scale, a failing canary and a lost host. `web_page/browse.py` has the steps, and leaves its
//! screenshots in `target/*/tmp/web-page`. `ui.png` is the README's picture.

use std::io::{BufRead, BufReader};
use std::process::Stdio;

use anyhow::{Context, Result, ensure};
use swarmlet_integration_tests::swarmlet_binary;

use crate::cluster::Cluster;

#[test]
fn a_browser_follows_the_cluster() -> Result<()> {
    let cluster = Cluster::with_programs()?;
    cluster.make_swarm(1)?;
    let mut browser = cluster.hosts[0]
        .command("timeout")
        .args(["600", "/var/cache/swarmlet-tests/browser/bin/python"])
        .arg(concat!(
            env!("CARGO_MANIFEST_DIR"),
            "/tests/clusters/web_page/browse.py"
        ))
        .arg(swarmlet_binary()?)
        .arg(concat!(env!("CARGO_TARGET_TMPDIR"), "/web-page"))
        .args(cluster.hosts.iter().map(|host| host.address().to_string()))
        .stdout(Stdio::piped())
        .spawn()?;
    for line in BufReader::new(browser.stdout.take().context("no pipe")?).lines() {
        if line? == "lose host3" {
            cluster.hosts.disconnect(&cluster.hosts[2])?;
        }
    }
    ensure!(browser.wait()?.success(), "see the output of the browser");
    Ok(())
}
