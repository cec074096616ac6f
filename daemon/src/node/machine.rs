//! This machine as a node: its container engine, its resources, and the record of a new node.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Result, bail};
use swarmlet_agent::NodeFacts;
use swarmlet_agent::runtime::{self, Runtime};
use swarmlet_core::model::{Resources, RuntimeKind};

use crate::advertise::is_own;
use crate::advertise::restart::interface_of;
use crate::earlier_node::Search;
use crate::layout::Layout;
use crate::record::{NodeRecord, StoredRuntime};
use crate::settings::{Settings, generic_resources};

/// How long `init` and `join` wait for the container engine. At boot, Docker starts together with
/// swarmlet, which takes a few seconds even without containers.
pub(super) const ENGINE_PATIENCE: Duration = Duration::from_secs(20);

/// Creates the runtime of a new node once its engine answers.
pub(super) async fn engine(
    layout: &Layout,
    settings: &Settings,
    patience: Duration,
) -> Result<Arc<dyn Runtime>> {
    let docker_host = settings.stored.docker_host.as_deref();
    let runtime = runtime::open(settings.runtime, docker_host)?;
    match runtime::ready(runtime.as_ref(), patience).await {
        // An engine that was still starting could not list its containers before.
        Ok(()) => Search::new(layout, settings)?
            .refuse()
            .await
            .map(|()| runtime),
        Err(error) => bail!(
            "the container engine is unavailable ({error}): install or start Docker and try again, \
             or use --runtime process to run tasks as plain processes"
        ),
    }
}

/// The facts that the node reports to the managers.
pub(crate) fn facts(settings: &Settings, address: SocketAddr) -> Result<NodeFacts> {
    let stored = &settings.stored;
    Ok(NodeFacts {
        hostname: stored.node_name(),
        advertise: address.ip(),
        task_ports: stored.task_ports,
        daemon_ports: stored.daemon_ports(),
        probe_port: 0,
        reserve: Resources {
            nano_cpus: stored.reserve_nano_cpus,
            memory_bytes: stored.reserve_memory_bytes,
            ..Resources::default()
        },
        generic: generic_resources(&stored.generic_resources)?,
    })
}

/// The record of a new node.
pub(super) fn record(
    settings: &Settings,
    advertise: SocketAddr,
    runtime: RuntimeKind,
) -> NodeRecord {
    NodeRecord {
        advertise,
        external: !is_own(advertise.ip()),
        interface: interface_of(advertise.ip()),
        raft_id: None,
        votes: false,
        incarnation: 0,
        leaving: None,
        aws_cluster: None,
        managers: Vec::new(),
        runtime: match runtime {
            RuntimeKind::Docker => StoredRuntime::Docker,
            RuntimeKind::Process => StoredRuntime::Process,
        },
        settings: settings.stored.listening_for(advertise.ip()),
    }
}
