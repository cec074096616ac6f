//! Checks the caller of every RPC on the cluster port against [`swarmlet_proto::rpc`]. An RPC without a row is refused.
//!
//! The caller's role comes from its certificate. The node must also still be in the state, because a certificate
//! stays valid for months after its node was removed. The check runs before a request is forwarded to the leader:
//! after forwarding, the caller would always be a manager.

use std::time::Duration;

use axum::extract::{Request, State as Injected};
use axum::middleware::Next;
use axum::response::Response;
use tokio::time::timeout;
use tonic::Status;

use swarmlet_core::model::{ClusterId, ErrorKind, Role, Timestamp};
use swarmlet_core::state::State;
use swarmlet_proto::error_kind;
use swarmlet_proto::expelled;
use swarmlet_proto::identity::PeerIdentity;
use swarmlet_proto::rpc::{Callers, Rpc};
use swarmlet_proto::v1::ReadVersionRequest;

use crate::clock;
use crate::current::catch_up;
use crate::dialer::Dialer;
use crate::raft::{Leadership, Raft, Superseded};

/// Time limit for finding out whether a node was removed.
const CERTAIN_WITHIN: Duration = Duration::from_secs(2);

fn callers(path: &str) -> Callers {
    Rpc::at(path).map_or(Callers::Nobody, |rpc| rpc.callers)
}

/// Why a call is refused.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Refusal {
    /// The table has no row for the path, or the row admits no caller.
    #[error("{0} is not available on this port")]
    NoRule(String),
    /// The caller showed no certificate.
    #[error("this call requires a certificate of the cluster")]
    NoCertificate,
    /// The certificate belongs to another cluster.
    #[error("the certificate of node {node} belongs to another cluster ({cluster})")]
    OtherCluster {
        /// The node that made the call.
        node: String,
        /// The cluster named in the certificate.
        cluster: String,
    },
    /// The node was removed from the state.
    #[error(
        "node {node} was removed from the swarm: on that node, run `swarmlet leave --force`; then run `swarmlet join`"
    )]
    RemovedNode {
        node: String,
        /// This cluster's incarnation. The node may have been left behind by a disaster recovery before it was
        /// removed.
        incarnation: u64,
    },
    /// The node is not in this manager's state, which may lag behind.
    #[error(
        "node {0} is not part of the cluster: it was removed, or this manager does not know it yet"
    )]
    UnknownNode(String),
    /// The node was a manager when another manager recovered the cluster without it.
    #[error(
        "node {node} was a manager when the swarm was recovered without it (`swarmlet init --force-new-cluster`): on \
         that node, run `swarmlet leave --force`; then run `swarmlet join`"
    )]
    SupersededNode {
        node: String,
        /// The incarnation that the node does not belong to.
        incarnation: u64,
    },
    /// This manager itself was left behind by a disaster recovery.
    #[error("the contacted manager is no longer part of the swarm: {0}")]
    Superseded(Superseded),
    /// The caller's certificate has expired, and this RPC is not needed to renew it.
    #[error(
        "the certificate of node {0} has expired: the node renews it automatically and can then \
         repeat the call"
    )]
    Expired(String),
    /// The node is a worker.
    #[error("node {0} is a worker, but this call is only allowed for managers")]
    NotManager(String),
}

impl From<Refusal> for Status {
    fn from(refusal: Refusal) -> Self {
        let text = refusal.to_string();
        match refusal {
            Refusal::NoCertificate | Refusal::Expired(_) => Self::unauthenticated(text),
            Refusal::RemovedNode { incarnation, .. }
            | Refusal::SupersededNode { incarnation, .. } => {
                expelled::superseded(expelled::expelled(text), incarnation)
            }
            // Another manager can answer.
            Refusal::Superseded(Superseded { incarnation, .. }) => {
                expelled::superseded(Self::unavailable(text), incarnation)
            }
            Refusal::NoRule(_) => {
                error_kind::attach(Self::permission_denied(text), &ErrorKind::UnknownCall)
            }
            _ => Self::permission_denied(text),
        }
    }
}

/// What an access decision needs to know about this manager.
#[derive(Debug, Clone, Copy)]
pub(crate) struct View<'a> {
    /// The cluster that this manager belongs to.
    pub(crate) cluster: &'a ClusterId,
    /// The state as applied on this manager.
    pub(crate) state: &'a State,
    /// The time on this manager's clock.
    pub(crate) now: Timestamp,
    /// Whether this replica follows a leader that its state knows.
    pub(crate) follows_known_leader: bool,
    /// Set if a later incarnation of the cluster exists that this manager does not belong to.
    pub(crate) superseded: Option<Superseded>,
    /// The incarnation that this manager belongs to.
    pub(crate) incarnation: u64,
}

/// Decides whether one call is allowed.
pub(crate) fn check(
    path: &str,
    peer: Option<&PeerIdentity>,
    view: View<'_>,
) -> Result<(), Refusal> {
    check_caller(path, peer, view)?;
    match peer {
        // The expiry check comes last, so that a removed node learns that it was removed.
        Some(peer)
            if peer.not_after < view.now
                && callers(path) != Callers::Anybody
                && !is_open_to_expired(path, peer, view.state) =>
        {
            Err(Refusal::Expired(peer.node.to_string()))
        }
        _ => Ok(()),
    }
}

/// Whether a node with an expired certificate may make this call. Two kinds of calls are allowed: renewing the
/// certificate, and Raft calls from a manager that the state knows. Without the Raft calls, a cluster whose managers
/// were all off for months could not elect the leader that signs new certificates.
fn is_open_to_expired(path: &str, peer: &PeerIdentity, state: &State) -> bool {
    let is_manager = || {
        let node = state.node(&peer.node);
        node.is_some_and(|node| node.manager.is_some())
    };
    let callers = callers(path);
    callers == Callers::NodesEvenExpired || (callers == Callers::Replicas && is_manager())
}

fn check_caller(path: &str, peer: Option<&PeerIdentity>, view: View<'_>) -> Result<(), Refusal> {
    let callers = callers(path);
    let needs_manager = match callers {
        Callers::Nobody => return Err(Refusal::NoRule(path.to_owned())),
        Callers::Managers | Callers::Replicas => true,
        Callers::Nodes | Callers::NodesEvenExpired | Callers::Anybody => false,
    };
    if let Some(superseded) = view.superseded {
        return Err(Refusal::Superseded(superseded));
    }
    if callers == Callers::Anybody {
        return Ok(());
    }
    let peer = peer.ok_or(Refusal::NoCertificate)?;
    if peer.cluster != *view.cluster {
        return Err(Refusal::OtherCluster {
            node: peer.node.to_string(),
            cluster: peer.cluster.to_string(),
        });
    }
    // Checked before the role, because the node's certificate still names it a manager.
    if let Some(node) = view.state.node(&peer.node).filter(|node| node.superseded) {
        return Err(Refusal::SupersededNode {
            node: node.id.to_string(),
            incarnation: view.incarnation,
        });
    }
    let not_manager = || Refusal::NotManager(peer.node.to_string());
    if needs_manager && peer.role != Role::Manager {
        return Err(not_manager());
    }
    match view.state.node(&peer.node) {
        // A manager that is being demoted keeps its vote until it is removed from the voters. Without this vote, the
        // remaining managers might lack the majority for the removal.
        Some(node) if callers == Callers::Replicas && node.manager.is_some() => Ok(()),
        // A replica that was offline does not know the managers that joined or were promoted meanwhile, and would never
        // learn of them if it refused their messages. So while it follows no leader that its state knows, a valid
        // certificate is enough for Raft calls. Once it follows a known leader, former managers are refused here, too.
        _ if callers == Callers::Replicas && !view.follows_known_leader => Ok(()),
        Some(node) if needs_manager && node.spec.role != Role::Manager => Err(not_manager()),
        Some(_) => Ok(()),
        None if view.follows_known_leader => Err(Refusal::RemovedNode {
            node: peer.node.to_string(),
            incarnation: view.incarnation,
        }),
        None => Err(Refusal::UnknownNode(peer.node.to_string())),
    }
}

/// State of the access middleware.
#[derive(Clone)]
pub(crate) struct Gate {
    pub(crate) cluster: ClusterId,
    /// Provides the state and the current leader.
    pub(crate) raft: Raft,
    /// Connects to the leader.
    pub(crate) dialer: Dialer,
}

impl Gate {
    /// Decides whether one call is allowed. A node that is told that it was removed stops its tasks, and this replica
    /// may lag behind. So the removal is confirmed before the node is told.
    async fn admit(&self, path: &str, peer: Option<&PeerIdentity>) -> Result<(), Refusal> {
        match self.check(path, peer) {
            Err(Refusal::RemovedNode { node, .. }) if callers(path) != Callers::Replicas => {
                let asked = catch_up(&self.raft, &self.dialer, ReadVersionRequest::default());
                match timeout(CERTAIN_WITHIN, asked).await {
                    Ok(Ok(_)) => self.check(path, peer),
                    Ok(Err(_)) | Err(_) => Err(Refusal::UnknownNode(node)),
                }
            }
            checked => checked,
        }
    }

    fn check(&self, path: &str, peer: Option<&PeerIdentity>) -> Result<(), Refusal> {
        let state = self.raft.state();
        let leadership = *self.raft.watch_leadership().borrow();
        let view = View {
            cluster: &self.cluster,
            state: &state,
            now: clock::now(),
            follows_known_leader: knows_leader(&state, &leadership),
            incarnation: self.raft.incarnation(),
            superseded: self.raft.superseded(),
        };
        check(path, peer, view)
    }
}

/// The access middleware in front of every service of the cluster port.
pub(crate) async fn guard(
    Injected(gate): Injected<Gate>,
    request: Request,
    next: Next,
) -> Response {
    let peer = request.extensions().get::<PeerIdentity>().cloned();
    let path = request.uri().path().to_owned();
    if let Err(refusal) = gate.admit(&path, peer.as_ref()).await {
        tracing::warn!(path, reason = %refusal, "call refused");
        return Status::from(refusal).into_http();
    }
    next.run(request).await
}

fn knows_leader(state: &State, leadership: &Leadership) -> bool {
    let Some(leader) = &leadership.leader else {
        return false;
    };
    state.nodes().any(|node| {
        node.manager
            .as_ref()
            .is_some_and(|manager| manager.raft_id == leader.raft_id)
    })
}

#[cfg(test)]
pub(crate) mod tests;
