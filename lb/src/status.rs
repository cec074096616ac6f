//! The balancer's reports: acknowledgements and status.

mod kernel_path;
mod outlier;
mod request;
mod route;

use std::net::SocketAddr;
use std::os::unix::fs::MetadataExt;

use serde::{Deserialize, Serialize};

pub use self::kernel_path::{
    Forwarding, KernelEndpoint, KernelListener, KernelNetwork, KernelPathStatus, KernelTotals, Path,
};
pub use self::outlier::{NetworkOutlier, OutlierReason};
pub use self::request::{EndpointRequests, EndpointWaits, RecentRequest, RequestQuery, Served};
pub use self::route::{RequestCounts, RouteStatus};
use crate::{
    settings::InForce,
    table::{ListenAddress, SplitCounts},
};

/// The balancer has applied a table: every new connection uses it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ack {
    /// Version of the current table.
    pub version: u64,
    /// Ports that this node cannot listen on, with the reason. The balancer retries them
    /// about once a second.
    pub port_errors: Vec<PortError>,
}

/// A published port that is not bound on all addresses.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct PortError {
    /// The port.
    #[serde(flatten)]
    pub listen: ListenAddress,
    /// The address that failed, and the error.
    pub reason: String,
}

/// Identifies the file that a process runs from. Only the process itself can always read
/// this. Other processes need its privileges, which a hardened supervisor does not have.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProgramFile {
    /// Device number of the file system.
    pub device: u64,
    /// Inode number. A file that replaces the program has a different one.
    pub inode: u64,
}

impl ProgramFile {
    /// The file of this process; `None` if the system does not report it.
    #[must_use]
    pub fn own() -> Option<Self> {
        let file = std::fs::metadata("/proc/self/exe").ok()?;
        Some(Self {
            device: file.dev(),
            inode: file.ino(),
        })
    }
}

/// The status of the whole balancer. Counters start at 0 with the process.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Status {
    /// Version of the current table; 0 before the first.
    pub table_version: u64,
    /// Version of the program.
    #[serde(default)]
    pub program: String,
    /// The file that the process runs from, if known.
    #[serde(default)]
    pub program_file: Option<ProgramFile>,
    /// Process id of the balancer.
    pub pid: u32,
    /// Start time, in milliseconds since the Unix epoch.
    pub started_at_ms: u64,
    /// The balancer no longer listens and exits when its connections have ended.
    pub shutting_down: bool,
    /// Bytes that one side has sent and the other has not taken yet.
    #[serde(default)]
    pub buffered: u64,
    /// Number of records missing in the access log, because it could not be written
    /// fast enough.
    #[serde(default)]
    pub access_log_dropped: u64,
    /// The current settings.
    #[serde(default)]
    pub settings: InForce,
    /// Published ports, in ascending order.
    pub listeners: Vec<ListenerStatus>,
    /// Endpoints that are no longer in the table but still have connections.
    pub removed: Vec<RemovedEndpoint>,
    /// The avoided endpoints of the extension's services, sorted by service and label.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub network_outliers: Vec<NetworkOutlier>,
    /// What the process's extension reports; `None` if there is no extension.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub extension: Option<serde_json::Value>,
    /// Added by the daemon of a node that uses the kernel path. The balancer knows nothing of it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub kernel_path: Option<KernelPathStatus>,
}

/// The part of the status that is needed after each change, for any number of ports.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Summary {
    /// Version of the current table; 0 before the first.
    pub table_version: u64,
    /// Ports that are not bound on all addresses.
    pub port_errors: Vec<PortError>,
    /// Endpoints that the table marks as draining, and endpoints that are no longer in the
    /// table but still have connections. Those of the extension's services are included.
    pub leaving: Vec<RemovedEndpoint>,
    /// The counts of each of the table's splits.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub splits: Vec<SplitCounts>,
    /// The hosts to which a direct connect has failed since the last summary.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub failed_hosts: Vec<String>,
    /// The hosts whose endpoints accept connections only through the extension.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub bypassed_hosts: Vec<String>,
    /// The avoided endpoints, by their labels. Those of the extension's services are included.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub avoided: Vec<(String, OutlierReason)>,
    /// What the process's extension reports; `None` if there is no extension.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub extension: Option<serde_json::Value>,
}

/// One listener or redirect.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListenerStatus {
    /// The port.
    #[serde(flatten)]
    pub listen: ListenAddress,
    /// Label from the table.
    pub service: String,
    /// The names of a listener with TLS or a route, or the names that a redirect accepts.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub names: Vec<String>,
    /// The port only redirects to HTTPS. It has no service and no endpoints.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub redirect: bool,
    /// Present if the listener forwards HTTP requests.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub route: Option<RouteStatus>,
    /// Addresses that the port is bound on.
    pub bound: Vec<SocketAddr>,
    /// Why the port is not bound on the other addresses.
    pub error: Option<String>,
    /// Number of accepted connections.
    pub accepted: u64,
    /// Accepted connections that were reset because no endpoint could be connected to.
    pub unserved: u64,
    /// Accepted connections that were reset because the client did not send a required
    /// PROXY header, or its source had too many connections.
    #[serde(default)]
    pub refused: u64,
    /// Accepted connections that were reset because all connections together held too much
    /// memory, and these held the most.
    #[serde(default)]
    pub shed: u64,
    /// Clients that wait for an endpoint now.
    #[serde(default)]
    pub waiting: u64,
    /// Fewer than half of the endpoints answer, so ejections are ignored and all endpoints
    /// are used.
    #[serde(default)]
    pub panicking: bool,
    /// Traffic of the port, including removed endpoints.
    pub traffic: Traffic,
    /// Connect times, including removed endpoints.
    #[serde(default)]
    pub connect_times: ConnectTimes,
    /// Endpoints of the current table.
    pub endpoints: Vec<EndpointStatus>,
}

/// One endpoint.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct EndpointStatus {
    /// Label from the table.
    pub id: String,
    /// Address that connections go to.
    pub address: SocketAddr,
    /// Share of the connections, relative to the other endpoints.
    pub weight: u32,
    /// Result of the endpoint's state in the table and of this balancer's own connects.
    pub condition: EndpointCondition,
    /// When the condition last changed, in milliseconds since the Unix epoch.
    #[serde(default)]
    pub since_ms: u64,
    /// Why the endpoint is ejected; empty if it is not.
    #[serde(default)]
    pub reason: String,
    /// Present while a ready endpoint gets only probes, because it does worse than its peers.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub avoided: Option<OutlierReason>,
    /// Traffic of the endpoint.
    pub traffic: Traffic,
    /// Connect times of the endpoint.
    #[serde(default)]
    pub connect_times: ConnectTimes,
}

/// Histogram of the times of successful connects, measured from the choice of the
/// endpoint.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConnectTimes {
    /// Number of connects up to each of [`ConnectTimes::BOUNDS_US`] and above the previous
    /// bound. The last entry counts the connects above all bounds. Empty if the balancer
    /// does not report connect times.
    pub counts: Vec<u64>,
    /// Sum of all connect times, in microseconds.
    pub sum_us: u64,
}

impl ConnectTimes {
    /// Upper bounds in microseconds, ascending.
    pub const BOUNDS_US: [u64; 13] = [
        100, 250, 500, 1_000, 2_500, 5_000, 10_000, 25_000, 50_000, 100_000, 250_000, 500_000,
        1_000_000,
    ];

    /// The time that a share of the connects, such as 0.99, did not exceed, rounded up to
    /// the next bound. Times above the last bound count as the last bound. Returns `None`
    /// if there were no connects.
    #[must_use]
    pub fn quantile_us(&self, share: f64) -> Option<u64> {
        let total: u64 = self.counts.iter().sum();
        if total == 0 {
            return None;
        }
        let mut below = 0;
        for (count, bound) in self.counts.iter().zip(Self::BOUNDS_US) {
            below += count;
            // Exact: the counts are far below the precision limit of `f64`.
            #[allow(clippy::cast_precision_loss)]
            if below as f64 >= total as f64 * share {
                return Some(bound);
            }
        }
        Self::BOUNDS_US.last().copied()
    }
}

/// Whether an endpoint gets connections.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum EndpointCondition {
    /// The endpoint gets connections.
    Ready,
    /// The table says that the endpoint gets no new connections.
    Draining,
    /// Ready in the table, but the endpoint did not answer. It is probed until it does.
    Ejected,
}

/// Counters of a port or an endpoint.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Traffic {
    /// Current connections, including those still being connected.
    pub active: u64,
    /// Number of established connections.
    pub connections: u64,
    /// Number of failed connects. The client may have been connected to another endpoint
    /// afterwards.
    pub connect_failures: u64,
    /// Bytes forwarded from clients to endpoints.
    pub bytes_to_endpoint: u64,
    /// Bytes forwarded from endpoints to clients.
    pub bytes_to_client: u64,
}

impl std::ops::AddAssign for Traffic {
    fn add_assign(&mut self, other: Self) {
        self.active += other.active;
        self.connections += other.connections;
        self.connect_failures += other.connect_failures;
        self.bytes_to_endpoint += other.bytes_to_endpoint;
        self.bytes_to_client += other.bytes_to_client;
    }
}

/// An endpoint that gets no more connections.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RemovedEndpoint {
    /// The published port of its connections.
    #[serde(flatten)]
    pub listen: ListenAddress,
    /// Label from the last table that listed the endpoint.
    pub id: String,
    /// Address that its connections go to.
    pub address: SocketAddr,
    /// Number of remaining connections, without those that the extension has marked as idle.
    pub active: u64,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_process_knows_its_program() {
        let path = std::env::current_exe().unwrap();
        let file = std::fs::metadata(path).unwrap();
        let (device, inode) = (file.dev(), file.ino());
        assert_eq!(ProgramFile::own(), Some(ProgramFile { device, inode }));
    }

    #[test]
    fn quantiles_are_bounds() {
        let times = |counts: &[u64]| ConnectTimes {
            counts: counts.to_vec(),
            sum_us: 0,
        };
        assert_eq!(times(&[]).quantile_us(0.5), None);
        assert_eq!(times(&[0; 14]).quantile_us(0.5), None);
        assert_eq!(times(&[1]).quantile_us(0.5), Some(100));
        let hundred = times(&[50, 0, 49, 1]);
        assert_eq!(hundred.quantile_us(0.5), Some(100));
        assert_eq!(hundred.quantile_us(0.51), Some(500));
        assert_eq!(hundred.quantile_us(0.99), Some(500));
        assert_eq!(hundred.quantile_us(1.0), Some(1_000));
        let mut slow = vec![0; ConnectTimes::BOUNDS_US.len()];
        slow.push(3);
        assert_eq!(times(&slow).quantile_us(0.5), Some(1_000_000));
    }
}
