//! The daemon's current phase, for readers: the local service, the gate in front of the control
//! service, the health page and the metrics.

use std::future::pending;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use swarmlet_agent::Agent;
use swarmlet_core::model::{ClusterId, NodeId, Role, RuntimeKind};
use swarmlet_core::state::State;
use swarmlet_manager::Manager;
use swarmlet_proto::transport::IdentityStore;
use tokio::sync::watch;
use tokio::time::timeout;

use crate::balancer::Balancer;

/// The phases of a daemon.
#[derive(Clone)]
pub(crate) enum Phase {
    /// The daemon is in no cluster.
    Inactive,
    /// The daemon is creating its node, or restoring the node on disk.
    Starting,
    /// The machine lacks the address of the node on disk. The text says so, with the remedies.
    Waiting(String),
    /// The daemon runs a node of a cluster.
    Active(Box<Active>),
    /// The node has left its cluster, and the daemon is about to exit.
    Ending,
}

/// A node of a cluster.
#[derive(Clone)]
pub(crate) struct Active {
    pub(crate) node: NodeId,
    pub(crate) hostname: String,
    pub(crate) cluster: ClusterId,
    pub(crate) role: Role,
    pub(crate) address: SocketAddr,
    pub(crate) runtime: RuntimeKind,
    pub(crate) manager: Option<Manager>,
    pub(crate) identities: IdentityStore,
    pub(crate) agent: Arc<Agent>,
    pub(crate) balancer: Balancer,
}

impl Active {
    /// Why the node is no longer part of its swarm, with a remedy.
    pub(crate) fn expelled(&self) -> Option<String> {
        let superseded = self.manager.as_ref().and_then(|m| m.raft().superseded());
        let told = || self.agent.connected().borrow().expelled.clone();
        superseded
            .map(|superseded| superseded.to_string())
            .or_else(told)
    }

    /// Whether the node knows of a leader; `None` if it has not tried any manager yet.
    pub(crate) fn has_leader(&self) -> Option<bool> {
        if let Some(manager) = &self.manager {
            return Some(manager.raft().watch_leadership().borrow().leader.is_some());
        }
        // A manager without a leader ends its sessions.
        let session = self.agent.connected().borrow().clone();
        let has_session = session.manager.is_some();
        (has_session || session.error.is_some()).then_some(has_session)
    }
}

impl Phase {
    /// The name of the phase in `Info`.
    pub(crate) fn name(&self) -> &'static str {
        match self {
            Self::Inactive => "inactive",
            Self::Starting | Self::Waiting(_) => "starting",
            Self::Active(_) => "active",
            Self::Ending => "ending",
        }
    }

    /// The address that the node lacks, as a sentence for the user.
    pub(crate) fn waits_for(&self) -> Option<&str> {
        match self {
            Self::Waiting(reason) => Some(reason),
            _ => None,
        }
    }

    /// The node, if it is active.
    pub(crate) fn active(&self) -> Option<&Active> {
        match self {
            Self::Active(active) => Some(active),
            _ => None,
        }
    }

    /// The state of the node's manager; empty if it has none.
    pub(crate) fn state(&self) -> Arc<State> {
        self.active()
            .and_then(|it| it.manager.as_ref())
            .map(Manager::state)
            .unwrap_or_default()
    }

    /// Resolves once the node's manager has failed. Never resolves for a node without a manager.
    pub(crate) fn failed(&self) -> impl Future<Output = anyhow::Error> + use<> {
        let manager = self.active().and_then(|active| active.manager.clone());
        async move {
            match manager {
                Some(manager) => {
                    anyhow::Error::new(manager.failed().await).context("the manager failed")
                }
                None => pending().await,
            }
        }
    }
}

/// Stores the phase. Only the daemon writes it.
#[derive(Clone)]
pub(crate) struct Views {
    phase: watch::Sender<Phase>,
    hides_drain: Arc<AtomicBool>,
}

impl Views {
    pub(crate) fn new(phase: Phase) -> Self {
        Self {
            phase: watch::Sender::new(phase),
            hides_drain: Arc::default(),
        }
    }

    /// Keeps the health page at 200 during a drain, because the load balancers know of it in another way. A Network Load
    /// Balancer would reset the connections of an unhealthy target.
    pub(crate) fn hide_drain(&self) {
        self.hides_drain.store(true, Ordering::Relaxed);
    }

    pub(crate) fn show_drain(&self) {
        self.hides_drain.store(false, Ordering::Relaxed);
    }

    pub(crate) fn hides_drain(&self) -> bool {
        self.hides_drain.load(Ordering::Relaxed)
    }

    pub(crate) fn show(&self, phase: Phase) {
        self.phase.send_replace(phase);
    }

    pub(crate) fn now(&self) -> Phase {
        self.phase.borrow().clone()
    }

    /// The phase after the current change of the node is complete, or the current phase if that
    /// takes too long.
    pub(crate) async fn settled(&self, within: Duration) -> Phase {
        let mut phases = self.subscribe();
        let settled = phases.wait_for(|phase| !matches!(phase, Phase::Starting));
        // A timeout or the end of the daemon is not an error, because the phase shows the
        // result.
        drop(timeout(within, settled).await);
        self.now()
    }

    pub(crate) fn subscribe(&self) -> watch::Receiver<Phase> {
        self.phase.subscribe()
    }
}
