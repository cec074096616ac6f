//! Docker Swarm on the same host: the ports that it holds, for `init`, `join` and `doctor`.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::Duration;

use serde_json::Value;

use crate::local_engine::LocalEngine;

/// The port that the manual recommends during a move. Docker uses 2375 to 2377, and etcd 2379 and 2380.
const OTHER_PORT: u16 = 2387;

/// The daemon also considers a slower engine hanging.
const TIMEOUT: Duration = Duration::from_secs(2);

/// What Docker Swarm holds on this host.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct DockerSwarm {
    /// The port of this host, if it is a manager.
    cluster_port: Option<u16>,
    /// Only a manager knows them.
    pub(crate) published: BTreeSet<u64>,
}

impl DockerSwarm {
    /// `None` if the engine is in no swarm, or cannot be asked.
    pub(crate) fn find(docker_host: Option<&str>) -> Option<Self> {
        let engine = LocalEngine::new(docker_host, TIMEOUT).ok()?;
        let info = engine
            .get("/info")
            .ok()
            .filter(|info| info["Swarm"]["LocalNodeState"] == "active")?;
        Some(Self::read(
            &info,
            &engine.get("/services").unwrap_or_default(),
        ))
    }

    fn read(info: &Value, services: &Value) -> Self {
        let mut managers = info["Swarm"]["RemoteManagers"]
            .as_array()
            .into_iter()
            .flatten();
        let own = managers.find(|manager| manager["NodeID"] == info["Swarm"]["NodeID"]);
        let services = services.as_array().into_iter().flatten();
        let ports = services
            .filter_map(|service| service["Endpoint"]["Ports"].as_array())
            .flatten();
        Self {
            cluster_port: own
                .and_then(|manager| manager["Addr"].as_str()?.rsplit(':').next()?.parse().ok()),
            published: ports
                .filter_map(|port| port["PublishedPort"].as_u64())
                .collect(),
        }
    }

    /// The address to use instead, if Docker Swarm listens on this one.
    pub(crate) fn replacement_of(&self, listen: SocketAddr) -> Option<SocketAddr> {
        let is_taken = self.cluster_port == Some(listen.port());
        is_taken.then(|| SocketAddr::new(listen.ip(), OTHER_PORT))
    }
}
