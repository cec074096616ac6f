//! What the daemon tells the relay, the resolver and the kernel: networks, services, tasks and
//! their addresses.
//!
//! A table is always complete. Both sides of an upgrade read it: fields can be added with a
//! default, but not renamed.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::PathBuf;

use serde::{Deserialize, Serialize};
pub use swarmlet_bpf::{CREDENTIALS, Open, Protocol, Range};
use swarmlet_lb::table::{ListenAddress, Policy, RingStart};
use swarmlet_proto::bridge;

/// The port of the resolvers.
pub const DNS_PORT: u16 = 53;

/// In a list of ports: every port is open. For tasks whose ports cannot be listed.
pub const ALL_PORTS: u16 = ListenAddress::ALL_PORTS;

/// The container network as one node sees it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Table {
    /// The version of the cluster's state that the table is derived from.
    pub version: u64,
    /// The id of this node.
    pub node: String,
    /// Changes when the node has a new certificate: the relay then reads it again.
    #[serde(default)]
    pub certificate: u64,
    /// The relays of the other nodes.
    pub peers: Vec<Peer>,
    /// All networks of the cluster. Their ranges do not overlap.
    pub networks: Vec<Network>,
    /// The published ports of this node's tasks. Balancers of other nodes reach them through the relays
    /// if the nodes' task ports are closed.
    #[serde(default)]
    pub published: Vec<Published>,
    /// The name servers of this node's tasks that do not use those of the host, by the task's id.
    #[serde(default)]
    pub name_servers: BTreeMap<String, Vec<IpAddr>>,
    /// The directory with the [credentials](crate::credentials), if a task of this node has an IAM role.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub credentials: Option<PathBuf>,
    /// Where this node's round robins begin.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ring_start: Option<RingStart>,
}

/// A port of a task of this node that a service publishes.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Published {
    /// The task's port on this node. Other nodes identify the published port by it.
    pub task_port: u16,
    /// The task's id.
    pub task: String,
    /// Where this node's balancer connects to.
    pub address: SocketAddr,
    /// Whether the port takes datagrams instead of connections.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_udp: bool,
    /// Present if the task is the primary of its service.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub primary: Option<Primary>,
}

/// The relay of another node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Peer {
    /// The id of the node.
    pub node: String,
    /// Where its relay listens.
    pub address: SocketAddr,
}

/// A network of the cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Network {
    /// The name: `SERVICE.NETWORK` resolves in it.
    pub name: String,
    /// Whether its containers reach nothing outside their networks.
    #[serde(default)]
    pub is_internal: bool,
    /// The addresses of everything in the network.
    pub range: Range,
    /// The name of the bridge's interface on this host, if there is one.
    #[serde(default)]
    pub bridge: Option<String>,
    /// The services in the network.
    pub services: Vec<Service>,
}

/// A service in one of its networks.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Service {
    /// The service's name.
    pub name: String,
    /// The name of its stack; empty if it has none.
    #[serde(default)]
    pub stack: String,
    /// More names, which are valid in this network only.
    #[serde(default)]
    pub aliases: Vec<String>,
    /// Whether only its own stack finds it by its aliases, and by host names other than `STACK-SERVICE-SLOT`.
    #[serde(default)]
    pub has_private_names: bool,
    /// The address behind which the relay balances; `None` if the name resolves to the tasks.
    pub address: Option<Ipv4Addr>,
    /// How the relay chooses a task for each connection to the service's address.
    #[serde(default)]
    pub policy: Policy,
    /// Whether the relay prefers tasks of its own host.
    #[serde(default)]
    pub prefer_local: bool,
    /// Whether the relay avoids a task that clearly does worse than the others of its version.
    #[serde(default)]
    pub outlier_detection: bool,
    /// The weight of each task, by its node; 1 for other nodes.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub weights: BTreeMap<String, u32>,
    /// TCP ports that are open on the service's address; [`ALL_PORTS`] stands for all. Includes
    /// ports that are kept open while no task listens, because a successor is about to.
    pub ports: Vec<u16>,
    /// Whether tasks that await their health get the connections to the service's address, because none is ready.
    #[serde(default)]
    pub uses_starting: bool,
    /// Present if the service's address leads only to a primary, regardless of the states of the tasks.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub primary: Option<Primary>,
    /// The service's tasks that have an address in this network.
    pub tasks: Vec<Task>,
}

/// The primary of a service, with the id of its task.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Primary {
    /// No task has connections through the service, and new clients wait.
    Vacant,
    /// The task gets all connections.
    Serving(String),
    /// The task keeps its connections, and new clients wait.
    Unconfirmed(String),
}

/// A task in one of its networks.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Task {
    /// The task's id.
    pub id: String,
    /// The id of the node that runs it.
    pub node: String,
    /// The address that the container has in this network.
    pub address: Ipv4Addr,
    /// TCP ports on which the task listens; [`ALL_PORTS`] stands for all.
    pub listening: Vec<u16>,
    /// How far the task has come.
    pub state: TaskState,
    /// `None` if names must resolve to the task, and for it, as in version 0.1.0.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub identity: Option<Identity>,
    /// Tasks of a service with the same number run the same specification.
    #[serde(default)]
    pub version: u64,
}

/// How the other containers of its networks know a task.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Identity {
    /// A task has the slot of the task that it replaces.
    pub slot: u32,
    /// The names that resolve to it. The first is the best answer to a question for its address.
    pub host_names: Vec<String>,
    /// Whether it has started and waits for its first passed check, on a node that is ready.
    pub awaits_health: bool,
}

/// How far a task has come, as far as its network needs to know.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum TaskState {
    /// The task has an address, but its container has not started.
    Placed,
    /// The container runs, but is not healthy yet, or its node does not answer.
    Starting,
    /// The task takes new connections through its service's address.
    Ready,
    /// The task gets no new connections through its service's address, and will stop.
    Draining,
}

impl Table {
    /// Everything that the kernel hands to the relay. It never contains a task of this node,
    /// because the relay would then accept the connections that it opens to the container.
    #[must_use]
    pub fn open(&self) -> BTreeSet<Open> {
        let mut open = BTreeSet::new();
        open.extend(self.credentials.as_ref().map(|_| Open {
            address: *CREDENTIALS.ip(),
            protocol: Protocol::Tcp,
            port: Some(CREDENTIALS.port()),
        }));
        for network in &self.networks {
            let mut add = |address, protocol, port| {
                open.insert(Open {
                    address,
                    protocol,
                    port: (port != ALL_PORTS).then_some(port),
                });
            };
            add(network.resolver(), Protocol::Tcp, DNS_PORT);
            add(network.resolver(), Protocol::Udp, DNS_PORT);
            for service in &network.services {
                if let Some(address) = service.address {
                    // Which UDP ports a task uses is unknown: clients have some as well.
                    add(address, Protocol::Udp, ALL_PORTS);
                    for &port in &service.ports {
                        add(address, Protocol::Tcp, port);
                    }
                }
                for task in service.tasks.iter().filter(|task| task.node != self.node) {
                    add(task.address, Protocol::Udp, ALL_PORTS);
                    for &port in &task.listening {
                        add(task.address, Protocol::Tcp, port);
                    }
                }
            }
        }
        open
    }
}

impl Network {
    /// The address of the resolver on each node.
    #[must_use]
    pub fn resolver(&self) -> Ipv4Addr {
        bridge::resolver(self.range.base)
    }

    /// The address of the bridge on each node.
    #[must_use]
    pub fn bridge_address(&self) -> Ipv4Addr {
        bridge::address(self.range.base)
    }
}

impl Service {
    /// Whether one of its tasks gets new connections through the service's address.
    #[must_use]
    pub fn sends_to(&self, task: &Task) -> bool {
        match &self.primary {
            Some(primary) => primary.admits(&task.id),
            None => task.state == TaskState::Ready || (self.uses_starting && task.awaits_health()),
        }
    }
}

impl Primary {
    /// Whether the task gets new connections.
    #[must_use]
    pub fn admits(&self, task: &str) -> bool {
        matches!(self, Self::Serving(id) if id == task)
    }

    /// Whether the task keeps the connections that it has.
    #[must_use]
    pub fn keeps(&self, task: &str) -> bool {
        matches!(self, Self::Serving(id) | Self::Unconfirmed(id) if id == task)
    }
}

impl Task {
    /// Whether it may need its peers to become healthy. Not so if it was healthy before, or if its node is silent.
    #[must_use]
    pub fn awaits_health(&self) -> bool {
        let identity = self.identity.as_ref();
        self.state == TaskState::Starting && identity.is_some_and(|identity| identity.awaits_health)
    }

    /// The names that resolve to it.
    #[must_use]
    pub fn host_names(&self) -> &[String] {
        let identity = self.identity.as_ref();
        identity.map_or(&[], |identity| &identity.host_names)
    }

    /// Whether the container accepts connections to the port.
    #[must_use]
    pub fn listens_on(&self, port: u16) -> bool {
        self.listening
            .iter()
            .any(|&one| one == port || one == ALL_PORTS)
    }
}
