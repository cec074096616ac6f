//! Real servers and clients behind routes: a comparison with nginx, sticky sessions, and the guards of a staging site.

mod guards;
mod sessions;

use std::path::Path;

use anyhow::{Context, Result, ensure};
use swarmlet_integration_tests::{Host, swarmlet_binary};

use crate::cluster::{Cluster, LATER};

const SCRIPTS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/clusters/applications");
const NODE_MODULES: &str = "/var/cache/swarmlet-tests/node/node_modules";

#[derive(Debug)]
struct Response {
    status: u16,
    head: String,
    body: String,
}

impl Response {
    fn header(&self, name: &str) -> Option<&str> {
        let mut headers = self.head.lines().filter_map(|line| line.split_once(": "));
        Some(headers.find(|it| it.0.eq_ignore_ascii_case(name))?.1)
    }
}

#[test]
fn real_servers_work_through_the_balancer_as_through_nginx() -> Result<()> {
    check_installed()?;
    // On the loopback of a host, no other test takes a port, and no process outlives the test.
    let cluster = Cluster::of(1)?;
    let program = swarmlet_binary()?.display().to_string();
    let script = format!("{SCRIPTS}/compare.py");
    let table = cluster.hosts[0].run_within(LATER * 10, script, &[&program])?;
    eprintln!("{}", table.success()?);
    Ok(())
}

fn check_installed() -> Result<()> {
    ensure!(
        Path::new(NODE_MODULES).exists(),
        "socket.io is missing: run integration-tests/install-prerequisites long"
    );
    Ok(())
}

/// Types a command on the first host that must succeed.
fn run(cluster: &Cluster, line: &str) -> Result<String> {
    cluster.swarmlet(&line.split_whitespace().collect::<Vec<_>>())
}

/// Sends a request from outside of the cluster. Every name leads to `host`.
fn curl(cluster: &Cluster, host: &Host, words: &str) -> Result<Response> {
    let options = "-sS --include --path-as-is --noproxy * --max-time 10";
    let line = format!("{options} --connect-to ::{}: {words}", host.address());
    let words: Vec<&str> = line.split_whitespace().collect();
    let said = cluster.hosts.client().run("curl", &words)?.success()?;
    let (head, body) = said.split_once("\r\n\r\n").context("no head")?;
    Ok(Response {
        status: head.split(' ').nth(1).context("no status")?.parse()?,
        head: head.to_owned(),
        body: body.to_owned(),
    })
}
