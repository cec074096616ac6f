//! Four networks on two hosts. Each has a client's container and a server on the first host, and a server on the second.

use std::{env, fs, net::Ipv4Addr};

use anyhow::{Context, Result, anyhow};
use swarmlet_integration_tests::{Host, Hosts, Pid, wait_until};

use super::Row;
use crate::{
    client::enter,
    nodes::{self, LIMIT, SERVER_PORT},
    peers,
    testbed::{tune_network, use_all_ports},
    way::Way,
};

/// The port of the servers without a container.
const HOST_PORT: u16 = 8_080;
const HAPROXY_PORT: u16 = 8_443;

const KERNEL: &str = "kernel";
const RELAY: &str = "relay";
const OVERLAY: &str = "overlay";

/// Where client and server are.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Place {
    OneHost,
    TwoHosts,
}

/// The containers of one network.
struct Network {
    client: Pid,
    near: Ipv4Addr,
    far: Ipv4Addr,
}

/// A network that could not be set up fails only its rows.
pub(super) struct Networks<'a> {
    hosts: [&'a Host; 2],
    kernel: Result<Network>,
    relay: Result<Network>,
    auto: Result<Network>,
    overlay: Result<Network>,
}

impl<'a> Networks<'a> {
    pub(super) fn start(hosts: &'a Hosts) -> Result<Self> {
        let hosts = [&hosts[0], &hosts[1]];
        nodes::form(&hosts, "worker")?;
        for host in hosts {
            tune_network(host.namespace().holder())?;
        }
        // One after the other: Docker Swarm can time out while its engine creates other networks.
        Ok(Self {
            hosts,
            overlay: overlay(hosts),
            kernel: swarmlet(hosts, KERNEL, "--forward kernel"),
            relay: swarmlet(hosts, RELAY, "--forward proxy"),
            auto: swarmlet(hosts, "auto", ""),
        })
    }

    pub(super) fn way(&self, row: Row, place: Place) -> Result<Way> {
        let passed = match place {
            Place::OneHost => &self.hosts[..1],
            Place::TwoHosts => &self.hosts[..],
        };
        let (network, proxies) = match row {
            Row::Kernel | Row::KernelAgain => (&self.kernel, Vec::new()),
            Row::Overlay => (&self.overlay, Vec::new()),
            Row::Relay => (
                &self.relay,
                passed
                    .iter()
                    .map(|host| host.balancer())
                    .collect::<Result<_>>()?,
            ),
            Row::Auto => (&self.auto, Vec::new()),
            Row::Haproxies => return haproxies(self.hosts),
            Row::Direct => return direct(self.hosts[0], passed[passed.len() - 1]),
        };
        let network = network.as_ref().map_err(|error| anyhow!("{error:#}"))?;
        let address = if place == Place::OneHost {
            network.near
        } else {
            network.far
        };
        Ok(Way {
            client: network.client,
            target: (address, SERVER_PORT).into(),
            host: Some(self.hosts[0].namespace().holder()),
            proxies,
        })
    }
}

/// The names of a network's containers, with their hosts.
fn members<'a>([first, second]: [&'a Host; 2], network: &str) -> [(String, &'a Host); 3] {
    [("client", first), ("near", first), ("far", second)]
        .map(|(role, host)| (format!("{network}-{role}"), host))
}

/// The client uses the addresses of the services, to which their names resolve.
fn swarmlet(hosts: [&Host; 2], name: &str, flags: &str) -> Result<Network> {
    let manager = hosts[0];
    nodes::swarmlet(manager, &format!("network create {flags} {name}"))?;
    let members = members(hosts, name);
    for (service, host) in &members {
        nodes::create_server(manager, host, service, &format!("--network={name}"))?;
    }
    let client = prepare(
        members
            .iter()
            .map(|(service, host)| nodes::task(host, service)),
    )?;
    let services = nodes::services(manager, name)?;
    let address = |(service, _): &(String, &Host)| {
        let found = services.iter().find(|it| it["Name"] == **service);
        let address = found.and_then(|it| it["VIP"].as_str()?.split('/').next()?.parse().ok());
        address.with_context(|| format!("no address of {service} in {services:?}"))
    };
    Ok(Network {
        client,
        near: address(&members[1])?,
        far: address(&members[2])?,
    })
}

/// Containers instead of services: the address of a service would need IPVS, which not every kernel has.
fn overlay(hosts: [&Host; 2]) -> Result<Network> {
    nodes::form_swarm(&hosts, "worker")?;
    nodes::create_overlay(hosts[0], OVERLAY)?;
    let members = members(hosts, OVERLAY);
    for (name, host) in &members {
        nodes::docker(
            host,
            &format!("create --network {OVERLAY} --name {name} traffic"),
        )?;
        wait_until(LIMIT, name, || {
            nodes::docker(host, &format!("start {name}")).map(Some)
        })?;
    }
    let client = prepare(
        members
            .iter()
            .map(|(name, host)| nodes::process(host, name)),
    )?;
    let address = |(name, host): &(String, &Host)| nodes::address(host, name, OVERLAY);
    Ok(Network {
        client,
        near: address(&members[1])?,
        far: address(&members[2])?,
    })
}

/// Prepares containers for many short connections, and returns the first one, which is the client's.
fn prepare(containers: impl Iterator<Item = Result<Pid>>) -> Result<Pid> {
    let containers = containers.collect::<Result<Vec<_>>>()?;
    containers.iter().copied().try_for_each(tune_network)?;
    use_all_ports(containers[0])?;
    Ok(containers[0])
}

/// The relay's job for the relay's containers: any TCP stream, over TLS 1.3 with certificates on both sides.
fn haproxies([near, far]: [&Host; 2]) -> Result<Way> {
    let server = nodes::task(far, &format!("{RELAY}-far"))?;
    let server = peers::output(enter(server).args(["hostname", "-I"]))?;
    let server = server
        .split_whitespace()
        .next()
        .context("the server has no address")?;
    let pem = peers::certificate(near.namespace().directory(), "node")?;
    let tls = format!(
        "ssl crt {pem} ca-file {pem} verify required ciphersuites TLS_AES_128_GCM_SHA256 curves X25519"
    );
    let start = |host: &Host, bind: &str, next: String| {
        let path = host.namespace().directory().join("haproxy.conf");
        let configuration = format!(
            "global
  maxconn 1000
  tune.bufsize 131072
listen relay
  timeout connect 5s
  timeout client 1h
  timeout server 1h
  bind :{HAPROXY_PORT} {bind}
  server next {next}
"
        );
        fs::write(&path, configuration)?;
        host.spawn(
            "haproxy",
            peers::HAPROXY,
            &["-db", "-f", &path.to_string_lossy()],
        )
    };
    Ok(Way {
        client: nodes::task(near, &format!("{RELAY}-client"))?,
        target: (near.address(), HAPROXY_PORT).into(),
        host: Some(near.namespace().holder()),
        proxies: vec![
            start(far, &tls, format!("{server}:{SERVER_PORT}"))?,
            start(near, "", format!("{}:{HAPROXY_PORT} {tls}", far.address()))?,
        ],
    })
}

fn direct(client: &Host, server: &Host) -> Result<Way> {
    let words = format!("traffic backend --forever --port {HOST_PORT} --ports 1");
    server.spawn(
        "server",
        env::current_exe()?,
        &Vec::from_iter(words.split(' ')),
    )?;
    Ok(Way {
        client: client.namespace().holder(),
        target: (server.address(), HOST_PORT).into(),
        host: None,
        proxies: Vec::new(),
    })
}
