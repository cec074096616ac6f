//! The record of a node: what the node is, and the daemon's last settings.

use std::net::{IpAddr, Ipv6Addr, SocketAddr};

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use swarmlet_aws::ClusterName;
use swarmlet_core::model::RuntimeKind;
use swarmlet_proto::durable::Unreadable;
use swarmlet_proto::format;

use crate::interfaces::is_own;

/// The saved state of a node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeRecord {
    /// The address that other nodes use to reach this one.
    pub advertise: SocketAddr,
    /// Whether the advertised address belongs to NAT: no interface of the machine had it when the
    /// node joined.
    pub external: bool,
    /// Where the advertised address was at the last start. Absent behind NAT, and in files of older versions.
    #[serde(default)]
    pub interface: Option<Interface>,
    /// The Raft id, if the node is a manager.
    pub raft_id: Option<u64>,
    /// Whether the node has been a voter with this Raft id, so that its log must exist.
    pub votes: bool,
    /// The incarnation of the cluster when the node joined; zero in files of older versions.
    #[serde(default)]
    pub incarnation: u64,
    /// Set when the user has told the node to leave. After a crash the node continues to leave.
    pub leaving: Option<Leaving>,
    /// Managers to contact first.
    pub managers: Vec<SocketAddr>,
    /// The name in `join --aws NAME`.
    pub aws_cluster: Option<ClusterName>,
    /// The runtime of the node's containers; never changes.
    pub runtime: StoredRuntime,
    /// The settings of the node's daemon or, if none runs, of the last one.
    pub settings: StoredSettings,
}

/// A network interface of the machine.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Interface {
    /// Such as `eth0`.
    pub name: String,
    /// All its addresses, to tell a replacement from an address that it has always had.
    pub addresses: Vec<IpAddr>,
}

impl NodeRecord {
    /// The record as JSON, with its format.
    pub(crate) fn encode(&self) -> serde_json::Result<String> {
        #[derive(Serialize)]
        struct Marked<'a> {
            format: u32,
            #[serde(flatten)]
            record: &'a NodeRecord,
        }
        serde_json::to_string_pretty(&Marked {
            format: format::CURRENT,
            record: self,
        })
    }

    /// Reads a record of any format up to this program's.
    pub(crate) fn decode(text: &str) -> Result<Self, Unreadable> {
        let damaged = |error: serde_json::Error| Unreadable::Damaged(error.to_string());
        let mut record: Value = serde_json::from_str(text).map_err(damaged)?;
        match record.get("format") {
            Some(named) => format::check(u32::deserialize(named).map_err(damaged)?)?,
            None => complete_format_1(&mut record),
        }
        Self::deserialize(record).map_err(damaged)
    }
}

/// Adds what a record lacks if it has format 1, which had no container network.
fn complete_format_1(record: &mut Value) {
    let settings = record.get_mut("settings").and_then(Value::as_object_mut);
    let Some(settings) = settings.filter(|settings| !settings.contains_key("relay")) else {
        return;
    };
    settings.insert("relay".to_owned(), json!(StoredSettings::default().relay));
    // Such a node never changed its address. If no interface has it, it belongs to NAT.
    let advertise = SocketAddr::deserialize(&record["advertise"]);
    record["external"] = json!(advertise.is_ok_and(|address| !is_own(address.ip())));
}

/// How a node leaves its cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Leaving {
    /// Only if the cluster does not need the node.
    Asked,
    /// In any case (`--force`).
    Forced,
}

/// The runtime of the containers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum StoredRuntime {
    /// A Docker engine.
    Docker,
    /// Plain processes.
    Process,
}

impl From<StoredRuntime> for RuntimeKind {
    fn from(stored: StoredRuntime) -> Self {
        match stored {
            StoredRuntime::Docker => Self::Docker,
            StoredRuntime::Process => Self::Process,
        }
    }
}

/// The settings of a daemon that the node's record contains. They are not used for the next daemon: `halt` needs them
/// while none runs, and the next one compares its ports and its address with them.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredSettings {
    /// The name that the user gave the node. Without it the node uses the machine's name, which
    /// may change.
    pub hostname: Option<String>,
    /// Address on which a manager listens for other nodes.
    pub listen: SocketAddr,
    /// Address on which the node accepts connections to its containers.
    pub relay: SocketAddr,
    /// Address of the health page and metrics.
    pub http: SocketAddr,
    /// Addresses on which published ports listen.
    pub ingress: Vec<IpAddr>,
    /// URL of the container engine's socket.
    pub docker_host: Option<String>,
    /// First and last port for tasks.
    pub task_ports: (u16, u16),
    /// CPU time that tasks cannot reserve.
    pub reserve_nano_cpus: u64,
    /// Memory that tasks cannot reserve.
    pub reserve_memory_bytes: u64,
    /// Other resources that tasks can reserve. Absent in files of older versions.
    #[serde(default)]
    pub generic_resources: Vec<String>,
    /// Raft's heartbeat interval.
    pub raft_heartbeat_ms: u64,
    /// Shortest and longest silence after which a manager stands for election.
    pub raft_election_ms: (u64, u64),
    /// Settings of the balancer. Absent in files of older versions.
    #[serde(default)]
    pub balancer: swarmlet_lb::Settings,
}

impl StoredSettings {
    /// The ports that services cannot publish, because this node uses them.
    pub fn daemon_ports(&self) -> Vec<u16> {
        vec![self.listen.port(), self.http.port(), self.relay.port()]
    }

    /// The settings for a node with this advertised address: with IPv6, "all addresses" includes both families. Other
    /// nodes stay on IPv4, because their firewalls may not cover IPv6.
    #[must_use]
    pub fn listening_for(&self, advertise: IpAddr) -> Self {
        let mut settings = self.clone();
        for listen in [&mut settings.listen, &mut settings.relay] {
            if advertise.is_ipv6() && listen.ip().is_unspecified() {
                listen.set_ip(Ipv6Addr::UNSPECIFIED.into());
            }
        }
        settings
    }

    /// The node's current name.
    pub fn node_name(&self) -> String {
        match &self.hostname {
            Some(name) => name.clone(),
            None => {
                let machine = rustix::system::uname();
                machine.nodename().to_string_lossy().into_owned()
            }
        }
    }
}

/// The record of a manager, for tests.
#[cfg(test)]
pub(crate) fn sample() -> NodeRecord {
    NodeRecord {
        advertise: "10.0.0.1:2377".parse().unwrap(),
        external: false,
        interface: None,
        raft_id: Some(1),
        votes: true,
        incarnation: 0,
        leaving: None,
        aws_cluster: None,
        managers: Vec::new(),
        runtime: StoredRuntime::Process,
        settings: StoredSettings::default(),
    }
}
