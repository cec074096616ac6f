//! Access rules: one table lists the allowed callers of every RPC. An RPC that is not in the table is refused.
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

use swarmlet_core::model::{ClusterId, Role, Timestamp};
use swarmlet_core::state::State;
use swarmlet_proto::expelled;
use swarmlet_proto::identity::PeerIdentity;
use swarmlet_proto::v1::ReadVersionRequest;

use crate::clock;
use crate::current::catch_up;
use crate::dialer::Dialer;
use crate::raft::{Leadership, Raft, Superseded};

/// The callers that an RPC accepts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Callers {
    /// Anyone who can reach the port. The RPC itself requires a secret.
    Anybody,
    /// Every node of this cluster.
    Nodes,
    /// Managers of this cluster.
    Managers,
}

/// Every RPC of the cluster port. `Local` is missing on purpose: it is served only on the local socket.
const RULES: [(&str, Callers); 85] = [
    (
        "/swarmlet.v1.BackupSchedules/ConfigureBackups",
        Callers::Managers,
    ),
    (
        "/swarmlet.v1.BackupSchedules/InspectBackups",
        Callers::Managers,
    ),
    (
        "/swarmlet.v1.BackupSchedules/ListBackups",
        Callers::Managers,
    ),
    (
        "/swarmlet.v1.BackupSchedules/RequestBackup",
        Callers::Managers,
    ),
    ("/swarmlet.v1.BlobData/Download", Callers::Managers),
    ("/swarmlet.v1.BlobData/Fetch", Callers::Nodes),
    ("/swarmlet.v1.BlobData/HandOver", Callers::Nodes),
    ("/swarmlet.v1.BlobData/Upload", Callers::Managers),
    ("/swarmlet.v1.Builds/Run", Callers::Managers),
    ("/swarmlet.v1.Bulk/Invite", Callers::Managers),
    ("/swarmlet.v1.Bulk/Serve", Callers::Nodes),
    ("/swarmlet.v1.Ca/Check", Callers::Anybody),
    ("/swarmlet.v1.Ca/Join", Callers::Anybody),
    ("/swarmlet.v1.Ca/Renew", Callers::Nodes),
    ("/swarmlet.v1.Cleanup/FindNeeds", Callers::Nodes),
    ("/swarmlet.v1.Control/CreateFile", Callers::Managers),
    ("/swarmlet.v1.Control/CreateNetwork", Callers::Managers),
    ("/swarmlet.v1.Control/CreateService", Callers::Managers),
    ("/swarmlet.v1.Control/Deploy", Callers::Managers),
    ("/swarmlet.v1.Control/InspectCluster", Callers::Managers),
    ("/swarmlet.v1.Control/JoinToken", Callers::Managers),
    ("/swarmlet.v1.Control/Judge", Callers::Managers),
    ("/swarmlet.v1.Control/ListCertificates", Callers::Managers),
    ("/swarmlet.v1.Control/ListDeployments", Callers::Managers),
    ("/swarmlet.v1.Control/ListFiles", Callers::Managers),
    ("/swarmlet.v1.Control/ListNetworks", Callers::Managers),
    ("/swarmlet.v1.Control/ListNodes", Callers::Managers),
    ("/swarmlet.v1.Control/ListServices", Callers::Managers),
    ("/swarmlet.v1.Control/ListTasks", Callers::Managers),
    ("/swarmlet.v1.Control/ListVolumes", Callers::Managers),
    ("/swarmlet.v1.Control/Plan", Callers::Managers),
    ("/swarmlet.v1.Control/RebalanceService", Callers::Managers),
    ("/swarmlet.v1.Control/UpdateFile", Callers::Managers),
    ("/swarmlet.v1.Control/RemoveFile", Callers::Managers),
    ("/swarmlet.v1.Control/RemoveNetwork", Callers::Managers),
    ("/swarmlet.v1.Control/RemoveNode", Callers::Managers),
    ("/swarmlet.v1.Control/RemoveService", Callers::Managers),
    ("/swarmlet.v1.Control/RemoveVolume", Callers::Managers),
    ("/swarmlet.v1.Control/RemoveVolumeCopy", Callers::Managers),
    ("/swarmlet.v1.Control/RequireVolumes", Callers::Managers),
    ("/swarmlet.v1.Control/UseVolume", Callers::Managers),
    ("/swarmlet.v1.Control/RenewCertificate", Callers::Managers),
    ("/swarmlet.v1.Control/ResolveImage", Callers::Managers),
    ("/swarmlet.v1.Control/RollbackService", Callers::Managers),
    ("/swarmlet.v1.Control/RollbackStack", Callers::Managers),
    ("/swarmlet.v1.Control/SetAuthority", Callers::Managers),
    ("/swarmlet.v1.Control/UpdateCluster", Callers::Managers),
    ("/swarmlet.v1.Control/UpdateNode", Callers::Managers),
    ("/swarmlet.v1.Control/UpdateService", Callers::Managers),
    ("/swarmlet.v1.Control/WatchService", Callers::Managers),
    ("/swarmlet.v1.Dispatcher/Session", Callers::Nodes),
    ("/swarmlet.v1.Events/ReadEvents", Callers::Managers),
    ("/swarmlet.v1.Exec/AskAgent", Callers::Managers),
    ("/swarmlet.v1.Exec/Run", Callers::Managers),
    ("/swarmlet.v1.Exec/Serve", Callers::Nodes),
    ("/swarmlet.v1.Images/ListImages", Callers::Managers),
    ("/swarmlet.v1.Images/OfferBlobs", Callers::Managers),
    ("/swarmlet.v1.Images/PruneImages", Callers::Managers),
    ("/swarmlet.v1.Images/PutImage", Callers::Managers),
    ("/swarmlet.v1.Images/RecordCopy", Callers::Managers),
    ("/swarmlet.v1.Images/RemoveImage", Callers::Managers),
    ("/swarmlet.v1.Logs/AskAgents", Callers::Managers),
    ("/swarmlet.v1.Logs/PublishLogs", Callers::Nodes),
    ("/swarmlet.v1.Logs/ReadLogs", Callers::Managers),
    ("/swarmlet.v1.Notices/Announce", Callers::Nodes),
    (
        "/swarmlet.v1.Notifications/InspectNotifier",
        Callers::Managers,
    ),
    ("/swarmlet.v1.Notifications/SetNotifyUrl", Callers::Managers),
    ("/swarmlet.v1.Notifications/TestNotifier", Callers::Managers),
    ("/swarmlet.v1.OneOffs/CreateOneOff", Callers::Managers),
    ("/swarmlet.v1.Releases/PromoteService", Callers::Managers),
    ("/swarmlet.v1.Peer/AddVoter", Callers::Managers),
    ("/swarmlet.v1.Peer/ReadVersion", Callers::Managers),
    ("/swarmlet.v1.Peer/RemoveVoter", Callers::Managers),
    ("/swarmlet.v1.Peer/Report", Callers::Managers),
    ("/swarmlet.v1.VolumeData/BackUp", Callers::Managers),
    (
        "/swarmlet.v1.VolumeData/ProposeOperation",
        Callers::Managers,
    ),
    ("/swarmlet.v1.VolumeData/Relocate", Callers::Managers),
    ("/swarmlet.v1.VolumeData/Restore", Callers::Managers),
    ("/swarmlet.v1.Raft/Append", Callers::Managers),
    ("/swarmlet.v1.Raft/Compare", Callers::Managers),
    ("/swarmlet.v1.Raft/PreVote", Callers::Managers),
    ("/swarmlet.v1.Raft/Snapshot", Callers::Managers),
    ("/swarmlet.v1.Raft/TakeOver", Callers::Managers),
    ("/swarmlet.v1.Restores/ProposeRestore", Callers::Managers),
    ("/swarmlet.v1.Raft/Vote", Callers::Managers),
];

/// Path prefix of the Raft RPCs. A replica that lags behind must accept them from managers that it does not know yet.
const RAFT: &str = "/swarmlet.v1.Raft/";

/// The RPC that renews a certificate. It also accepts a certificate that has expired.
const RENEW: &str = "/swarmlet.v1.Ca/Renew";

/// Time limit for finding out whether a node was removed.
const CERTAIN_WITHIN: Duration = Duration::from_secs(2);

/// Returns who may call a path; `None` if no one may.
pub(crate) fn callers(path: &str) -> Option<Callers> {
    RULES
        .iter()
        .find(|(rule, _)| *rule == path)
        .map(|(_, callers)| *callers)
}

/// Why a call is refused.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Refusal {
    /// The table has no rule for the path.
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
        "node {node} was removed from the swarm. Run `swarmlet leave --force` on it, then \
         `swarmlet join`"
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
        "node {node} was a manager when the swarm was recovered without it (`swarmlet init \
         --force-new-cluster`). Run `swarmlet leave --force` on it, then `swarmlet join`"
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
                && callers(path) != Some(Callers::Anybody)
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
    path == RENEW || (path.starts_with(RAFT) && is_manager())
}

fn check_caller(path: &str, peer: Option<&PeerIdentity>, view: View<'_>) -> Result<(), Refusal> {
    let callers = callers(path).ok_or_else(|| Refusal::NoRule(path.to_owned()))?;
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
    if callers == Callers::Managers && peer.role != Role::Manager {
        return Err(not_manager());
    }
    match view.state.node(&peer.node) {
        // A manager that is being demoted keeps its vote until it is removed from the voters. Without this vote, the
        // remaining managers might lack the majority for the removal.
        Some(node) if path.starts_with(RAFT) && node.manager.is_some() => Ok(()),
        // A replica that was offline does not know the managers that joined or were promoted meanwhile, and would never
        // learn of them if it refused their messages. So while it follows no leader that its state knows, a valid
        // certificate is enough for Raft calls. Once it follows a known leader, former managers are refused here, too.
        _ if path.starts_with(RAFT) && !view.follows_known_leader => Ok(()),
        Some(node) if callers == Callers::Managers && node.spec.role != Role::Manager => {
            Err(not_manager())
        }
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
            Err(Refusal::RemovedNode { node, .. }) if !path.starts_with(RAFT) => {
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
