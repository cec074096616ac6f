//! The ways into the containers. All containers are on the second host.

use std::{fs, net::SocketAddr};

use anyhow::{Context, Result};
use serde_json::Value;
use swarmlet_integration_tests::{Host, Hosts, Pid, wait_until};

use super::Row;
use crate::{
    nodes::{self, LIMIT, SERVER_PORT},
    peers,
    testbed::tune_network,
    way::Way,
};

/// The port of each way, on both hosts.
const KERNEL: u16 = 80;
const PROXY: u16 = 81;
const HAPROXY: u16 = 82;
const NFT: u16 = 83;
/// Published by the engine of the second host.
const DIRECT: u16 = 84;

/// The container and the network that do not belong to swarmlet. The kernel path's program does not see the packets
/// that this container sends.
const PLAIN: &str = "plain";

pub(super) struct Servers<'a> {
    hosts: &'a Hosts,
    /// The kernel path's service may fail without ending the other rows.
    kernel: Result<(), String>,
}

impl<'a> Servers<'a> {
    pub(super) fn start(hosts: &'a Hosts) -> Result<Self> {
        let (manager, worker) = (&hosts[0], &hosts[1]);
        let publish = format!("--publish={KERNEL}:{SERVER_PORT},forward=kernel");
        let kernel = nodes::create_server(manager, worker, "kernel", &publish);
        nodes::create_server(
            manager,
            worker,
            "proxy",
            &format!("--publish={PROXY}:{SERVER_PORT}"),
        )?;
        nodes::docker(worker, &format!("network create {PLAIN}"))?;
        let run = format!("run --detach --name {PLAIN} --network {PLAIN}");
        nodes::docker(
            worker,
            &format!("{run} --publish {DIRECT}:{SERVER_PORT} traffic"),
        )?;
        tune_network(nodes::process(worker, PLAIN)?)?;
        tune_network(nodes::task(worker, "proxy")?)?;
        let kernel = kernel.and_then(|()| tune_network(nodes::task(worker, "kernel")?));
        Ok(Self {
            hosts,
            kernel: kernel.map_err(|error| format!("{error:#}")),
        })
    }

    /// Sets a way up that enters the cluster at this host.
    pub(super) fn way(&self, entry: &Host, row: Row) -> Result<Way> {
        let worker = &self.hosts[1];
        let way = |host, port, proxies| Ok(published(self.hosts, host, port, proxies));
        match row {
            Row::Kernel | Row::KernelAgain => {
                self.kernel.clone().map_err(anyhow::Error::msg)?;
                way(entry, KERNEL, Vec::new())
            }
            Row::Proxy => way(entry, PROXY, vec![entry.balancer()?]),
            Row::HaProxy => way(entry, HAPROXY, vec![haproxy(entry)?]),
            Row::Nft => {
                if entry.name() == worker.name() {
                    let container = nodes::address(worker, PLAIN, PLAIN)?;
                    nft(entry, (container, SERVER_PORT).into(), "")?;
                } else {
                    // The answers must return through this host.
                    let masquerade =
                        format!("ct status dnat ip daddr {} masquerade", worker.address());
                    nft(entry, (worker.address(), DIRECT).into(), &masquerade)?;
                }
                way(entry, NFT, Vec::new())
            }
            Row::Direct => way(worker, DIRECT, Vec::new()),
        }
    }
}

/// The way from the client to a port of a host.
pub(super) fn published(hosts: &Hosts, entry: &Host, port: u16, proxies: Vec<Pid>) -> Way {
    Way {
        client: hosts.client().holder(),
        target: (entry.address(), port).into(),
        host: Some(entry.namespace().holder()),
        proxies,
    }
}

/// What `lb status` shows for a published port.
pub(super) fn listener(host: &Host, port: u16) -> Result<Value> {
    let status = nodes::swarmlet(host, "lb status --format json")?;
    let status: Value = serde_json::from_str(status.lines().next().unwrap_or_default())?;
    let mut listeners = status["listeners"].as_array().into_iter().flatten();
    let found = listeners.find(|listener| listener["port"] == port).cloned();
    found.with_context(|| format!("no port {port} in {status}"))
}

/// HAProxy with the endpoint and the number of threads of the node's balancer. `tcp-smart-accept` and
/// `tcp-smart-connect` save packets for each connection, and `splice-auto` splices only bulk data.
fn haproxy(host: &Host) -> Result<Pid> {
    let endpoint = wait_until(LIMIT, "an endpoint", || {
        Ok(listener(host, PROXY)?["endpoints"][0]["address"]
            .as_str()
            .map(str::to_owned))
    })?;
    let threads = std::thread::available_parallelism()?;
    let text = format!(
        "global\n  maxconn 9000\n  nbthread {threads}\n  maxpipes 64\n  tune.pipesize 1048576\n\
         defaults\n  mode tcp\n  maxconn 9000\n\
         \x20 timeout connect 5s\n  timeout client 1h\n  timeout server 1h\n\
         \x20 option tcp-smart-accept\n  option tcp-smart-connect\n  option splice-auto\n\
         listen one\n  bind {}:{HAPROXY} backlog 65535\n  server one {endpoint}\n",
        host.address()
    );
    let file = host.namespace().directory().join("haproxy.cfg");
    fs::write(&file, text).with_context(|| format!("cannot write {}", file.display()))?;
    // The scheduler shares processors between sessions, and swarmlet's balancer is not in the client's either.
    let words = [peers::HAPROXY, "-db", "-f", &file.display().to_string()];
    host.spawn("haproxy", "setsid", &words)
}

fn nft(host: &Host, endpoint: SocketAddr, leaving: &str) -> Result<()> {
    let own = host.address();
    let rules = format!(
        "table ip bench {{\n\
         \x20 chain in {{\n    type nat hook prerouting priority -101;\n\
         \x20   ip daddr {own} tcp dport {NFT} dnat to {endpoint}\n  }}\n\
         \x20 chain out {{\n    type nat hook postrouting priority 99;\n    {leaving}\n  }}\n}}\n"
    );
    let file = host.namespace().directory().join("bench.nft");
    fs::write(&file, rules).with_context(|| format!("cannot write {}", file.display()))?;
    host.run("nft", &["-f", &file.display().to_string()])?
        .success()?;
    // The engine's rules only forward packets of its own containers. As the first rule, this one also spares nft's
    // packets the engine's chains.
    let accept = "-I FORWARD -m conntrack --ctstate DNAT,ESTABLISHED -j ACCEPT";
    host.run("iptables", &Vec::from_iter(accept.split(' ')))?
        .success()
        .map(drop)
}
