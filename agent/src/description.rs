//! The node's description for the managers.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

use swarmlet_core::model::{Cluster, NodeDescription, Platform, Resources};
use tokio::time::timeout;

use crate::runtime::{Engine, Runtime, machine};

/// Facts about a node that come from its configuration.
#[derive(Debug, Clone)]
pub struct NodeFacts {
    /// Host name.
    pub hostname: String,
    /// Address at which other nodes reach it.
    pub advertise: IpAddr,
    /// First and last port of the range for tasks.
    pub task_ports: (u16, u16),
    /// TCP ports on which the node's daemon listens.
    pub daemon_ports: Vec<u16>,
    /// The port of that range that answers probes of other nodes; zero if there is none.
    pub probe_port: u16,
    /// Resources that are reserved for the system and not available to tasks.
    pub reserve: Resources,
    /// Generic resources by kind, with the names of individual ones if they have names.
    pub generic: GenericResources,
}

/// Resources besides CPU and memory, such as GPUs.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct GenericResources {
    /// Amount of each kind.
    pub amounts: BTreeMap<String, u64>,
    /// Names of individual resources, by kind. A kind with names has exactly as many as its amount.
    pub names: BTreeMap<String, Vec<String>>,
}

/// Time limit for the engine's description. A session starts only after it, and a node without a session counts as
/// unknown after four seconds.
const DEADLINE: Duration = Duration::from_secs(2);

/// Describes the node. If the engine does not answer, its version is empty, but the node is still a member of the
/// cluster.
pub async fn describe(facts: &NodeFacts, runtime: &dyn Runtime) -> NodeDescription {
    describe_within(DEADLINE, facts, runtime).await
}

/// Like [`describe`], with another time limit for the engine.
pub(crate) async fn describe_within(
    deadline: Duration,
    facts: &NodeFacts,
    runtime: &dyn Runtime,
) -> NodeDescription {
    let engine = match timeout(deadline, runtime.describe()).await {
        Ok(Ok(engine)) => engine,
        Ok(Err(error)) => {
            tracing::warn!(%error, "cannot get the description of the container engine");
            silent_engine()
        }
        Err(_) => {
            tracing::warn!("the container engine does not respond");
            silent_engine()
        }
    };
    let free = |all: u64, reserved: u64| all.saturating_sub(reserved);
    NodeDescription {
        hostname: facts.hostname.clone(),
        address: facts.advertise,
        platform: Platform {
            os: "linux".to_owned(),
            arch: engine.arch,
        },
        resources: Resources {
            nano_cpus: free(engine.resources.nano_cpus, facts.reserve.nano_cpus),
            memory_bytes: free(engine.resources.memory_bytes, facts.reserve.memory_bytes),
            pids: 0,
            generic: facts.generic.amounts.clone(),
        },
        generic_names: facts.generic.names.clone(),
        runtime: runtime.kind(),
        engine_version: engine.version,
        engine_labels: engine.labels,
        task_ports: facts.task_ports,
        daemon_ports: facts.daemon_ports.clone(),
        relay_port: 0,
        network_problem: String::new(),
        routes: Vec::new(),
        probe_port: facts.probe_port,
        schema: Cluster::SCHEMA,
        program_version: env!("CARGO_PKG_VERSION").to_owned(),
    }
}

/// What is known without asking the engine.
fn silent_engine() -> Engine {
    let (resources, arch) = machine();
    Engine {
        version: String::new(),
        labels: BTreeMap::new(),
        resources,
        arch,
        storage: Vec::new(),
    }
}
