//! The containers that a self-test has on each host.
//!
//! The *client* is in the host's network. It sees the other hosts as the daemon does, and it reaches the host's published
//! ports regardless of the firewall. The *server* is in the test's networks, and is the only task of its service, so a
//! connection to its published port or to its service address takes one known path.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};
use std::ops::RangeInclusive;

use anyhow::{Context, Result, ensure};
use futures_util::{StreamExt, stream};
use serde_json::{Value, json};
use swarmlet_core::model::{Node, ProblemKind, Protocol, Task};

use super::protocol::{Measurement, Outcome, PORT, Server, Step, random_bytes};
use super::report::{Advice, Check, Subject};
use super::stack::{KERNEL_NETWORK, MAIN_NETWORK, Stack};
use super::{hosts, probe};

/// The range of automatically published ports. It is below the kernel's ephemeral ports.
const PORTS: RangeInclusive<u16> = 30000..=32767;

/// Candidates in addition to one for each service.
const SPARE_PORTS: usize = 16;

/// How many hosts start containers or run small probes at the same time.
pub(super) const PARALLEL_HOSTS: usize = 16;

/// A host on which the test's containers run.
pub(super) struct Site {
    pub(super) node: Node,
    pub(super) client: Task,
    pub(super) server: Task,
    /// The server's name in its networks.
    pub(super) name: String,
    /// The server's published TCP and UDP port.
    port: u16,
    /// The service addresses of the server, in the order of their networks' names.
    pub(super) addresses: Vec<IpAddr>,
}

impl Site {
    /// The server through the balancer of the probe's host.
    pub(super) fn published(&self) -> Server {
        Server {
            address: None,
            port: self.port,
            task: Some(self.server.id.to_string()),
        }
    }

    /// The server through the relay.
    pub(super) fn relayed(&self) -> Server {
        self.at(self.addresses.first().copied())
    }

    /// The server through the kernel path.
    pub(super) fn in_kernel_network(&self) -> Server {
        self.at(self.addresses.last().copied())
    }

    /// The server at the address of its container.
    pub(super) fn direct(&self) -> Server {
        self.at(self
            .server
            .main_network()
            .map(|network| network.address.into()))
    }

    /// The port of its host at which other hosts reach the server.
    pub(super) fn task_port(&self) -> Option<SocketAddr> {
        let port = self
            .server
            .status
            .ports
            .iter()
            .find(|port| port.protocol == Protocol::Tcp)?;
        Some(SocketAddr::new(self.node.description.address, port.host))
    }

    fn at(&self, address: Option<IpAddr>) -> Server {
        Server {
            address,
            port: PORT,
            task: Some(self.server.id.to_string()),
        }
    }
}

/// The hosts of a run.
pub(super) struct Sites {
    pub(super) tested: Vec<Site>,
    /// A further port that is free on all hosts.
    pub(super) spare_port: u16,
}

/// Starts the containers on the `admitted` nodes. A host on which that fails gets a failed check, and is left out.
pub(super) async fn start(
    stack: &Stack<'_>,
    nodes: &[Node],
    admitted: &[&Node],
    networks: &[&str],
    checks: &mut Vec<Check>,
) -> Result<Sites> {
    let clients = stream::iter(admitted.iter().enumerate()).map(|(index, node)| async move {
        let keys = json!({"network_mode": "host", "userns_mode": "host", "command": ["client"], "deploy": pinned(node)});
        (
            *node,
            stack.start(&format!("client-{}", index + 1), keys).await,
        )
    });
    let mut started = Vec::new();
    for (node, tasks) in clients.buffered(PARALLEL_HOSTS).collect::<Vec<_>>().await {
        match tasks {
            Ok(tasks) => started.extend(tasks.into_iter().map(|task| (node, task))),
            Err(error) => checks.push(not_started(stack, node, &error).await),
        }
    }
    let mut ports = free_ports(stack, nodes, &mut started, checks).await?;
    let spare_port = ports.pop().unwrap_or_default();
    let servers = stream::iter(started.into_iter().zip(ports).enumerate()).map(
        |(index, ((node, client), port))| async move {
            (
                node,
                start_server(
                    stack,
                    (node, client),
                    format!("server-{}", index + 1),
                    port,
                    networks,
                )
                .await,
            )
        },
    );
    let mut tested = Vec::new();
    for (node, site) in servers.buffered(PARALLEL_HOSTS).collect::<Vec<_>>().await {
        match site {
            Ok(site) => {
                checks.push(
                    Subject::Containers.passed(&[node], "containers start, and run commands"),
                );
                tested.push(site);
            }
            Err(error) => checks.push(not_started(stack, node, &error).await),
        }
    }
    Ok(Sites { tested, spare_port })
}

async fn start_server(
    stack: &Stack<'_>,
    (node, client): (&Node, Task),
    name: String,
    port: u16,
    networks: &[&str],
) -> Result<Site> {
    let ports = [format!("{port}:{PORT}"), format!("{port}:{PORT}/udp")];
    let keys = json!({"networks": networks, "ports": ports, "deploy": pinned(node)});
    let server = stack
        .start(&name, keys)
        .await?
        .pop()
        .context("the service has no task")?;
    let service = stack.client.service(server.service.as_str()).await?;
    let address_in = |key: &str| {
        let network = server
            .networks
            .iter()
            .find(|network| network.name == stack.full_name(key))?;
        let own = service
            .addresses
            .iter()
            .find(|address| address.network == network.id)?;
        Some(IpAddr::from(own.address))
    };
    let addresses: Vec<IpAddr> = [MAIN_NETWORK, KERNEL_NETWORK]
        .into_iter()
        .filter_map(address_in)
        .collect();
    ensure!(
        addresses.len() == networks.len(),
        "the task has no address in its network"
    );
    Ok(Site {
        node: node.clone(),
        client,
        server,
        name,
        port,
        addresses,
    })
}

fn pinned(node: &Node) -> Value {
    json!({"placement": {"constraints": [format!("node.id=={}", node.id)]}})
}

/// The constraints that keep a service on the tested hosts.
pub(super) fn placement(nodes: &[Node], tested: &[Site]) -> Value {
    let others = nodes
        .iter()
        .filter(|node| tested.iter().all(|site| site.node.id != node.id));
    json!({"constraints": Vec::from_iter(others.map(|node| format!("node.id!={}", node.id)))})
}

/// Returns one port more than there are hosts. A host that cannot be asked leaves `started`.
async fn free_ports(
    stack: &Stack<'_>,
    nodes: &[Node],
    started: &mut Vec<(&Node, Task)>,
    checks: &mut Vec<Check>,
) -> Result<Vec<u16>> {
    let services = stack.client.services().await?;
    let used: BTreeSet<u16> = services
        .iter()
        .flat_map(|service| &service.spec.ports)
        .map(|port| port.published)
        .collect();
    let offset = random_bytes(2)?
        .iter()
        .fold(0, |number, byte| number << 8 | usize::from(*byte));
    let all = PORTS.cycle().skip(offset % PORTS.len()).take(PORTS.len());
    let is_of_node = |port: &u16| {
        let mut facts = nodes.iter().map(|node| &node.description);
        facts.any(|facts| {
            facts.daemon_ports.contains(port)
                || [facts.task_ports.1, facts.probe_port].contains(port)
        })
    };
    let mut free: Vec<u16> = all
        .filter(|port| !used.contains(port) && !is_of_node(port))
        .take(started.len() + SPARE_PORTS)
        .collect();
    let step = &Step::FreePorts(free.clone());
    let asking = stream::iter(std::mem::take(started)).map(|(node, task)| async move {
        (probe::one(stack, &task, step.clone()).await, node, task)
    });
    for (outcome, node, task) in asking.buffered(PARALLEL_HOSTS).collect::<Vec<_>>().await {
        match outcome {
            Ok(outcome) => {
                free.retain(|port| matches!(&outcome, Ok(Measurement::Ports(ports)) if ports.contains(port)));
                started.push((node, task));
            }
            Err(error) => checks.push(no_probe(stack, node, &error).await),
        }
    }
    // Hosts without the test's containers publish its ports too, and an older one fails its health check if it cannot.
    let others = nodes
        .iter()
        .filter(|node| node.is_ready() && started.iter().all(|(own, _)| own.id != node.id));
    for node in others {
        let Some((_, task)) = started.first() else {
            break;
        };
        let steps = free
            .iter()
            .map(|port| Step::Connect(SocketAddr::new(node.description.address, *port)));
        let mut outcomes = probe::run(stack, task, &Vec::from_iter(steps))
            .await?
            .into_iter();
        free.retain(|_| {
            outcomes
                .next()
                .is_some_and(|outcome: Outcome| outcome.is_err())
        });
    }
    ensure!(
        free.len() > started.len(),
        "too few ports from {} to {} are free on all hosts",
        PORTS.start(),
        PORTS.end()
    );
    free.truncate(started.len() + 1);
    Ok(free)
}

async fn not_started(stack: &Stack<'_>, node: &Node, error: &anyhow::Error) -> Check {
    let unknown = Advice::new(
        "Docker rejects the container or is overloaded, or large packets from the managers do not reach the host",
        "see the checks of ports and MTU; then run `swarmlet doctor` and `journalctl -u swarmlet -u docker` on the host",
    );
    let advice = current_cause(stack, node, hosts::stops_containers)
        .await
        .unwrap_or(unknown);
    Subject::Containers.failed(
        &[node],
        format!("a container does not start: {error:#}"),
        advice,
    )
}

/// The check for a host on which `exec` fails.
pub(super) async fn no_probe(stack: &Stack<'_>, node: &Node, error: &anyhow::Error) -> Check {
    let managers = stack.client.nodes().await.unwrap_or_default().into_iter();
    let ports = BTreeSet::from_iter(
        managers.filter_map(|(node, _)| Some(node.manager?.address.port().to_string())),
    );
    let (name, ports) = (
        &node.description.hostname,
        Vec::from_iter(ports).join(" and "),
    );
    let unknown = Advice::new(
        format!(
            "{name} cannot open new connections to the managers on TCP {ports}, large packets between them are \
             dropped, or Docker hangs on the host"
        ),
        format!(
            "unless the checks of ports and MTU name the cause, open TCP {ports} from {} to the managers, and run `swarmlet doctor` on the host",
            node.description.address
        ),
    );
    let advice = current_cause(stack, node, hosts::stops_containers)
        .await
        .unwrap_or(unknown);
    Subject::Containers.failed(
        &[node],
        format!("cannot run a command in a container: {error:#}"),
        advice,
    )
}

/// What the cluster has found out about a node by now.
pub(super) async fn current_cause(
    stack: &Stack<'_>,
    node: &Node,
    is_relevant: fn(&ProblemKind) -> bool,
) -> Option<Advice> {
    hosts::known_cause(
        &stack.client.node(node.id.as_str()).await.ok()?.0,
        is_relevant,
    )
}
