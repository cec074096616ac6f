//! A node of a cluster: its parts, from start to stop.
//!
//! A node begins in one of three ways: [`init`], [`join`] or [`restore`]. Each creates the
//! [`Parts`], from which [`Node::start`] makes a running node.
//!
//! # A crash during a change
//!
//! `node.json` records what a node is. `init`, `join`, role changes and `leave` write their files in a fixed order:
//! after a crash at any point, the node can start and continue (`Step` in `role.rs` and in `node/join.rs`).
//!
//! - A new manager's files are on disk before it votes.
//! - The record of a demoted manager no longer requires a log when the log is deleted.
//! - A node that is told to leave records this first, and removes its record last.
//!
//! No decision depends on files for people, such as process IDs and logs.

mod init;
mod join;
mod leave;
pub(crate) mod machine;
pub(crate) mod manager;
mod restore;
mod voter;

use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;
use swarmlet_agent::routing::reachable;
use swarmlet_agent::runtime::Runtime;
use swarmlet_agent::{Agent, AgentConfig, Alarm, Alarms, Duty, NodeFacts, Watched};
use swarmlet_core::model::{DiskUser, NodeState, Role, RuntimeKind};
use swarmlet_core::networks::ensure_default;
use swarmlet_manager::Manager;
use swarmlet_proto::transport::IdentityStore;
use swarmlet_proto::v1;
use swarmlet_proto::v1::control_client::ControlClient;
use tokio_util::sync::CancellationToken;
use tonic::Status;

use crate::advertise::is_own;
use crate::balancer::{Balancer, Launch};
use crate::layout::Layout;
use crate::network;
use crate::record::NodeRecord;
use crate::renew;
use crate::view::{Active, Phase};
pub(crate) use init::{InitOptions, Origin};

/// How long `init` waits for the node to be ready. This usually takes fifty milliseconds. With an
/// address of another machine the node never gets ready, and a user who mistyped the address should
/// be told soon.
pub(crate) const SETTLE: Duration = Duration::from_secs(3);

/// How long `join` waits for the node to be ready. On a busy machine the engine takes time to
/// describe itself, and the new manager takes time to find its leader.
pub(crate) const SETTLE_JOINED: Duration = Duration::from_secs(10);

/// A running node.
pub(crate) struct Node {
    record: NodeRecord,
    identities: IdentityStore,
    runtime: RuntimeKind,
    manager: Option<Manager>,
    agent: Arc<Agent>,
    balancer: Balancer,
    /// Raised if the node should have a container network, and has none.
    _no_network: Alarm,
    /// Stops the server and the certificate renewal.
    stop: CancellationToken,
}

/// The parts from which a node is created.
struct Parts {
    record: NodeRecord,
    identities: IdentityStore,
    runtime: Arc<dyn Runtime>,
    facts: NodeFacts,
    manager: Option<Manager>,
    balancer: Option<Balancer>,
    /// Whether a new balancer runs in its own systemd unit.
    lb_unit: bool,
    docker_socket: PathBuf,
    /// Stops the parts that are already running.
    stop: CancellationToken,
}

impl Node {
    /// Starts the parts that every node has.
    async fn start(layout: &Layout, parts: Parts) -> Result<Self> {
        let Parts {
            record,
            identities,
            runtime,
            facts,
            manager,
            balancer,
            lb_unit,
            docker_socket,
            stop,
        } = parts;
        swarmlet_primitives::drill::set(identities.identity().drill());
        let balancer = match balancer {
            Some(balancer) => balancer,
            None => start_balancer(layout, &record, runtime.kind(), lb_unit).await,
        };
        balancer.use_certificate(&identities.identity());
        let listen = record.settings.listen;
        let local = local(record.advertise.ip(), listen.ip());
        if manager.is_some() && local != record.advertise.ip() {
            let own = SocketAddr::new(reachable(local), listen.port());
            identities.reach_self_at(record.advertise, own);
        }
        let mut managers = record.managers.clone();
        if manager.is_some() {
            managers.insert(0, record.advertise);
        }
        let identity = identities.identity();
        let config = AgentConfig {
            data_dir: layout.agent(),
            docker_socket,
            node: identity.node.clone(),
            cluster: identity.cluster.clone(),
            advertise: facts.advertise,
            local,
            hostname: facts.hostname,
            task_ports: facts.task_ports,
            daemon_ports: facts.daemon_ports,
            reserve: facts.reserve,
            generic: facts.generic,
            watched: watched(layout, &balancer),
            managers,
        };
        let sink = Arc::new(balancer.clone());
        let kind = runtime.kind();
        if let Some(manager) = &manager {
            let alarm = report_lost_entries(manager.clone());
            tokio::spawn(stop.clone().run_until_cancelled_owned(alarm));
            let alarm = report_backup_destination(manager.clone());
            tokio::spawn(stop.clone().run_until_cancelled_owned(alarm));
            let runtime = runtime.clone();
            // The engine asks the registry, so the same mirrors, certificates and proxies apply as
            // for pulls.
            manager.resolve_images_with(Box::new(move |image, auth| {
                let runtime = runtime.clone();
                Box::pin(async move {
                    let resolved = runtime.resolve(&image, auth.as_ref()).await;
                    resolved.map_err(|error| error.to_string())
                })
            }));
        }
        let network = balancer.network();
        let no_network = Alarm::new(Duty::Network);
        if network::supports_networks(kind, record.advertise.ip()).is_ok() {
            no_network.note(balancer.has_network());
        }
        let agent = Agent::start(config, identities.clone(), runtime, sink, network).await?;
        let agent = Arc::new(agent);
        tokio::spawn(renew::run(
            layout.clone(),
            identities.clone(),
            agent.clone(),
            balancer.clone(),
            stop.clone(),
        ));
        Ok(Self {
            record,
            identities,
            runtime: kind,
            manager,
            agent,
            balancer,
            _no_network: no_network,
            stop,
        })
    }

    /// Like [`start`](Self::start), for a node that did not exist before. If this fails, no
    /// balancer remains.
    async fn start_new(layout: &Layout, parts: Parts) -> Result<Self> {
        let balancer =
            start_balancer(layout, &parts.record, parts.runtime.kind(), parts.lb_unit).await;
        let parts = Parts {
            balancer: Some(balancer.clone()),
            ..parts
        };
        let started = Self::start(layout, parts).await;
        if started.is_err() {
            balancer.stop().await;
            crate::earlier_node::stop_balancers(layout).await;
        }
        started
    }

    /// Waits until the node's agent has reported, so that the node is listed as ready. Nothing
    /// depends on this, so the wait is short. Returns whether the agent has reported.
    pub(crate) async fn settle(&self, moment: Duration) -> bool {
        let settled = async {
            let mut connected = self.agent.connected();
            let session = connected
                .wait_for(|connection| connection.manager.is_some())
                .await
                .is_ok();
            if let (true, Some(manager)) = (session, &self.manager) {
                let node = self.identities.identity().node.clone();
                let mut states = manager.raft().watch_state();
                // This fails only if the manager has ended.
                let _ = states
                    .wait_for(|state| {
                        state.node(&node).is_some_and(|node| {
                            // The first services must be in the default network, too.
                            let has_networks = ensure_default(state, 0).is_none();
                            node.status.state == NodeState::Ready && has_networks
                        })
                    })
                    .await;
            }
        };
        let in_time = tokio::time::timeout(moment, settled).await.is_ok();
        if !in_time {
            tracing::warn!("the managers do not list this node as ready yet");
        }
        in_time
    }

    /// The node's phase, for readers.
    pub(crate) fn view(&self) -> Phase {
        let identity = self.identities.identity();
        Phase::Active(Box::new(Active {
            node: identity.node.clone(),
            hostname: self.record.settings.node_name(),
            cluster: identity.cluster.clone(),
            // The certificate may already have another role, because it is saved first. The node's
            // actual parts determine the role.
            role: match self.manager {
                Some(_) => Role::Manager,
                None => Role::Worker,
            },
            address: self.record.advertise,
            runtime: self.runtime,
            manager: self.manager.clone(),
            identities: self.identities.clone(),
            agent: self.agent.clone(),
            balancer: self.balancer.clone(),
        }))
    }

    /// The reply to `init`: this node's identity, and how other nodes join.
    pub(crate) async fn welcome(&self) -> Result<v1::InitResponse, Status> {
        let Some(manager) = &self.manager else {
            return Err(Status::internal("the first node is not a manager"));
        };
        let request = v1::JoinTokenRequest {
            role: Role::Worker.to_string(),
            rotate: false,
        };
        let mut control = ControlClient::new(manager.local_routes());
        let token = control.join_token(request).await?.into_inner().token;
        Ok(v1::InitResponse {
            node_id: self.identities.identity().node.to_string(),
            worker_token: token,
            address: self.record.advertise.to_string(),
            left_behind: Vec::new(),
        })
    }

    /// Stops the node's parts in this process. Tasks and the balancer continue. Returns the
    /// balancer's handle for a node that is created from the same files.
    pub(crate) async fn stop(self) -> Balancer {
        self.agent.stop().await;
        self.stop_manager().await;
        self.balancer
    }

    async fn stop_manager(&self) {
        self.stop.cancel();
        if let Some(manager) = &self.manager {
            manager.shutdown().await;
        }
    }
}

/// Raises an alarm once the leader lacks committed entries, and keeps it until this future is dropped.
async fn report_lost_entries(manager: Manager) {
    let index = manager.raft().lost_entries().await;
    let node = manager.identities().identity().node.clone();
    let alarm = Alarm::new(Duty::FollowLeader);
    alarm.raise(format!("the node with ID {node} has committed entries up to {index}, and a manager may have started from an old copy of its files"));
    std::future::pending::<()>().await;
}

/// Keeps an alarm raised while the manager could not continue the backups as the leader.
async fn report_backup_destination(manager: Manager) {
    let alarm = Alarm::new(Duty::WriteBackups);
    let report = |failure: Option<&str>| match failure {
        Some(reason) => alarm.raise(reason),
        None => alarm.clear(),
    };
    swarmlet_manager::watch_backup_destination(manager.raft(), report).await;
}

/// Adopts or starts the balancer, with a relay if this node has a container network.
async fn start_balancer(
    layout: &Layout,
    record: &NodeRecord,
    runtime: RuntimeKind,
    in_unit: bool,
) -> Balancer {
    let stored = &record.settings;
    let kernel = network::prepare(runtime, record.advertise.ip()).await;
    if let Err(problem) = &kernel {
        tracing::info!(problem, "this node has no container network");
    }
    let launch = Launch {
        layout: layout.clone(),
        ingress: stored.ingress.clone(),
        relay: kernel.is_ok().then_some(stored.relay),
        settings: stored.balancer.clone(),
        in_unit,
    };
    Balancer::start(launch, stored.http.port(), kernel)
}

/// The address of this machine that tasks use for their ports: the advertised address or, if that
/// belongs to NAT, the daemon's listening address.
fn local(advertise: IpAddr, listen: IpAddr) -> IpAddr {
    match is_own(advertise) {
        true => advertise,
        false => listen,
    }
}

/// The resources of the node to monitor.
fn watched(layout: &Layout, balancer: &Balancer) -> Watched {
    Watched {
        disks: vec![(DiskUser::State, layout.root().to_owned())],
        processes: vec![("balancer".to_owned(), balancer.pid())],
        alarms: Alarms::of_process(),
        failed_nodes: balancer.failed_hosts(),
        bypassed_nodes: balancer.bypassed_hosts(),
    }
}
