//! What a daemon adds to the status about connections that the kernel forwards.

use std::fmt;

use serde::{Deserialize, Serialize};

use super::{ListenerStatus, Status, Traffic};
use crate::table::{ListenAddress, Protocol};

/// The kernel path of a node. The counters of listeners and endpoints start at 0 with the daemon.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct KernelPathStatus {
    /// Whether the program is in the kernel.
    pub loaded: bool,
    /// The published ports that have chosen it, and the ports of the services in such networks.
    pub listeners: Vec<KernelListener>,
    /// The networks that have chosen it, for connections to the addresses of tasks.
    pub networks: Vec<KernelNetwork>,
    /// Counted since the program was loaded.
    pub totals: KernelTotals,
}

/// A published port, or a port of a service's address.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct KernelListener {
    /// Where clients connect. Port 0 stands for all ports of a service's address.
    #[serde(flatten)]
    pub listen: ListenAddress,
    /// The network of a service's address; `None` for a published port.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub network: Option<String>,
    /// Empty if the listener only finishes its connections.
    pub service: String,
    /// The path of new connections.
    #[serde(flatten)]
    pub forwarding: Forwarding,
    /// What the kernel has forwarded, including removed endpoints.
    pub traffic: Traffic,
    /// The endpoints of the table, and removed ones that have connections.
    pub endpoints: Vec<KernelEndpoint>,
}

/// One endpoint of a [`KernelListener`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct KernelEndpoint {
    /// The task's id.
    pub id: String,
    /// Whether the kernel skips it after a failed connect.
    pub ejected: bool,
    /// What the kernel has forwarded.
    pub traffic: Traffic,
}

/// A container network.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct KernelNetwork {
    /// Its name.
    pub name: String,
    /// The path of new connections to tasks of other hosts.
    #[serde(flatten)]
    pub forwarding: Forwarding,
}

/// Which path new connections take, and why.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Forwarding {
    /// The path.
    pub path: Path,
    /// Why it is not the kernel path.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub reason: String,
    /// What a user can do about it; empty if the reason passes without help.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub remedy: String,
}

/// The way of a connection through a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Path {
    /// The kernel forwards its packets.
    Kernel,
    /// The balancer's process forwards it.
    Proxy,
    /// The relay of the container network forwards it.
    Relay,
    /// No connection can begin on this node.
    Unused,
}

/// Counters of the whole host.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct KernelTotals {
    /// Open connections, including those from other nodes.
    pub active: u64,
    /// Connections that the kernel path has taken.
    pub opened: u64,
    /// Connects that it has repeated at another endpoint.
    pub retried: u64,
    /// Connections left to the proxy or the relay because their first packet had no room for a TCP option.
    pub full_syn: u64,
    /// Connections left to the proxy or the relay because a map was full, or no port was free.
    pub full_map: u64,
    /// Connects from other hosts that were forged or not allowed.
    pub rejected: u64,
}

impl fmt::Display for Path {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Kernel => "kernel",
            Self::Proxy => "proxy",
            Self::Relay => "relay",
            Self::Unused => "unused",
        })
    }
}

impl KernelListener {
    /// Whether it takes connections of this listener of the balancer.
    fn is_part_of(&self, listener: &ListenerStatus) -> bool {
        let ListenAddress { port, protocol, ip } = listener.listen;
        self.network.is_none()
            && (port, protocol) == (self.listen.port, Protocol::Tcp)
            && (ip.is_none() || ip == self.listen.ip)
    }
}

impl Status {
    /// Adds the kernel path, and counts its connections at their published ports and endpoints.
    pub fn include(&mut self, kernel_path: KernelPathStatus) {
        for part in &kernel_path.listeners {
            let Some(listener) = self.listeners.iter_mut().find(|it| part.is_part_of(it)) else {
                continue;
            };
            listener.accepted += part.traffic.connections;
            listener.traffic += part.traffic;
            for counted in &part.endpoints {
                let mut endpoints = listener.endpoints.iter_mut();
                if let Some(endpoint) = endpoints.find(|it| it.id == counted.id) {
                    endpoint.traffic += counted.traffic;
                }
            }
        }
        self.kernel_path = Some(kernel_path);
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn traffic(count: u64) -> Value {
        json!({"active": count, "connections": count, "connect_failures": count,
            "bytes_to_endpoint": count, "bytes_to_client": count})
    }

    #[test]
    fn the_kernels_connections_count_at_their_port_and_endpoint() {
        let endpoint = |id, count| {
            json!({"id": id, "address": "10.0.0.1:1", "weight": 1, "condition": "ready", "ejected": false,
                "traffic": traffic(count)})
        };
        let listener = |protocol| {
            json!({"port": 80, "protocol": protocol, "service": "web", "bound": [], "error": null, "accepted": 3,
                "unserved": 0, "traffic": traffic(3), "endpoints": [endpoint("a", 1), endpoint("b", 2)]})
        };
        let status = json!({"table_version": 1, "pid": 1, "started_at_ms": 0, "shutting_down": false,
            "listeners": [listener("udp"), listener("tcp")], "removed": []});
        let mut status: Status = serde_json::from_value(status).unwrap();
        let part = |network: Option<&str>| {
            json!({"port": 80, "network": network, "service": "web", "path": "kernel", "traffic": traffic(30),
                "endpoints": [endpoint("b", 20), endpoint("gone", 10)]})
        };
        let kernel_path = json!({"listeners": [part(None), part(Some("backend"))]});
        status.include(serde_json::from_value(kernel_path).unwrap());

        let counts = |listener: &ListenerStatus| {
            let [a, b] = [0, 1].map(|at| listener.endpoints[at].traffic);
            json!([listener.accepted, listener.traffic, a, b])
        };
        let [udp, tcp] = [0, 1].map(|at| counts(&status.listeners[at]));
        assert_eq!(udp, json!([3, traffic(3), traffic(1), traffic(2)]));
        assert_eq!(tcp, json!([33, traffic(33), traffic(1), traffic(22)]));
        let text = serde_json::to_string(&status).unwrap();
        assert_eq!(serde_json::from_str::<Status>(&text).unwrap(), status);
    }
}
