//! The node's part of the container network.
//!
//! The runtime connects containers to bridges, and [`listening`] finds out on which ports they accept connections.
//! Everything else (routes, the kernel's program, the relay) belongs to the [`HostNetwork`], which is told here which
//! containers this node has and how the others are reached.

pub(crate) mod listening;
mod pace;
pub(crate) mod reach;
pub(crate) mod sockets;
pub(crate) mod uplink;

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr};
use std::path::PathBuf;
use std::sync::Arc;

use futures_util::future::{BoxFuture, ready};
use swarmlet_core::endpoints::Table;
use swarmlet_core::model::{Cidr, DnsConfig, NetworkId, NodeId, PrimaryClaim, TaskId, TaskNetwork};
use swarmlet_proto::bridge;
use tokio::sync::watch;

/// Number of characters of a network's identifier in the name of its interface. Linux permits 15 characters, and all
/// bridges have the same prefix.
const ID_CHARACTERS: usize = 10;

/// Connects this host's containers with those of other hosts.
pub trait HostNetwork: Send + Sync {
    /// Whether containers of this host can be in networks; `None` until this is known.
    fn support(&self) -> watch::Receiver<Option<NetworkSupport>>;

    /// Checks that this host can have a bridge in the network. Returns the reason if it cannot.
    fn check<'a>(&'a self, network: &'a TaskNetwork) -> BoxFuture<'a, Result<(), String>>;

    /// Uses these networks from now on. Returns once the kernel connects this node's containers; other nodes may be
    /// reached later.
    fn apply(&self, networks: NodeNetworks) -> BoxFuture<'_, Result<(), String>>;
}

/// What a node reports about its container network.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct NetworkSupport {
    /// The port at which other nodes reach this node's containers; zero without a container network.
    pub relay_port: u16,
    /// Why there is no container network, or what does not work.
    pub problem: String,
    /// Addresses that networks of containers must avoid.
    pub routes: Vec<Cidr>,
}

/// The container network as one node sees it.
#[derive(Debug, Clone)]
pub struct NodeNetworks {
    /// This node.
    pub node: NodeId,
    /// The networks of the cluster, as far as the managers know; `None` before the first table.
    pub table: Option<Arc<Table>>,
    /// This node's tasks that have a place in networks and may have a container. For them, this is more recent than the
    /// table.
    pub own: BTreeMap<TaskId, OwnTask>,
    /// The directory with the credentials of IAM roles, if one of these tasks has a role.
    pub credentials: Option<PathBuf>,
}

/// A task of this node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OwnTask {
    /// Its networks.
    pub networks: Vec<TaskNetwork>,
    /// TCP ports on which it accepts connections.
    pub listening: Vec<u16>,
    /// Whether its container runs and is healthy.
    pub serving: bool,
    /// The newest claim of the task, for a table that names it as a primary; `None` if it cannot have connections.
    pub primary_claim: Option<PrimaryClaim>,
    /// Whether one of its containers has an IAM role.
    pub has_role: bool,
    /// The name servers for names that are not services; empty for those of the host.
    pub name_servers: Vec<IpAddr>,
}

/// A host without a container network.
#[derive(Debug)]
pub struct NoNetwork(watch::Sender<Option<NetworkSupport>>);

impl NoNetwork {
    /// `problem` says why there is none.
    #[must_use]
    pub fn new(problem: &str) -> Self {
        let support = NetworkSupport {
            problem: problem.to_owned(),
            ..NetworkSupport::default()
        };
        Self(watch::Sender::new(Some(support)))
    }
}

impl HostNetwork for NoNetwork {
    fn support(&self) -> watch::Receiver<Option<NetworkSupport>> {
        self.0.subscribe()
    }

    fn check<'a>(&'a self, _network: &'a TaskNetwork) -> BoxFuture<'a, Result<(), String>> {
        let support = self.0.borrow().clone().unwrap_or_default();
        Box::pin(ready(Err(support.problem)))
    }

    fn apply(&self, _networks: NodeNetworks) -> BoxFuture<'_, Result<(), String>> {
        Box::pin(ready(Ok(())))
    }
}

/// The name of a network's bridge on every host.
#[must_use]
pub fn interface(network: &NetworkId) -> String {
    let id: String = network.as_str().chars().take(ID_CHARACTERS).collect();
    format!("{}{id}", bridge::PREFIX)
}

/// The address of the resolver in a network.
pub(crate) fn resolver(subnet: &Cidr) -> Ipv4Addr {
    bridge::resolver(base(subnet))
}

/// The engine's resolver in each container.
pub(crate) const ENGINE_RESOLVER: IpAddr = IpAddr::V4(Ipv4Addr::new(127, 0, 0, 11));

/// The name servers that a service has chosen. The engine's resolver is left out, because it asks the others.
pub(crate) fn chosen_name_servers(dns: &DnsConfig) -> Vec<IpAddr> {
    let servers = dns.nameservers.iter().copied();
    servers
        .filter(|&server| server != ENGINE_RESOLVER)
        .collect()
}

/// The address of every host's bridge in a network.
#[must_use]
pub fn bridge(subnet: &Cidr) -> Ipv4Addr {
    bridge::address(base(subnet))
}

fn base(subnet: &Cidr) -> Ipv4Addr {
    // Networks of containers are always IPv4.
    let (base, _) = subnet.ipv4_block().unwrap_or_default();
    Ipv4Addr::from_bits(base)
}

/// The worker's tasks with networks.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct OwnTasks {
    /// Increases with each change.
    pub(crate) number: u64,
    /// Whether the tasks and their containers are known. Before that, a missing task may still run, and would lose its
    /// connections.
    pub(crate) complete: bool,
    pub(crate) tasks: BTreeMap<TaskId, OwnTask>,
}

impl OwnTasks {
    /// The networks of all tasks.
    pub(crate) fn networks(&self) -> BTreeSet<NetworkId> {
        let places = self.tasks.values().flat_map(|task| &task.networks);
        places.map(|place| place.id.clone()).collect()
    }

    /// Replaces the tasks. Returns whether they have changed.
    pub(crate) fn replace(&mut self, complete: bool, tasks: BTreeMap<TaskId, OwnTask>) -> bool {
        if self.complete == complete && self.tasks == tasks {
            return false;
        }
        *self = Self {
            number: self.number + 1,
            complete,
            tasks,
        };
        true
    }
}
