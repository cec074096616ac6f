//! Adds a manager to the voters and removes it from them.

use std::net::SocketAddr;
use std::time::Duration;

use tokio::time::{Instant, sleep, timeout};
use tonic::Status;

use swarmlet_core::command::Command;
use swarmlet_core::model::{
    Availability, Cluster, ClusterId, ClusterSpec, JoinSecret, Lifecycle, ManagerInfo, Node,
    NodeDescription, NodeId, NodeSpec, NodeState, NodeStatus, Role, RootCa, Timestamp, Version,
};
use swarmlet_proto::expelled;
use swarmlet_proto::identity::{self, Identity};
use swarmlet_proto::transport::IdentityStore;
use swarmlet_proto::v1;
use swarmlet_proto::v1::peer_client::PeerClient;

use crate::ca::{self, Subject, secret};
use crate::error::ManagerError;
use crate::manager::{Manager, ManagerConfig, open_raft};
use crate::raft::{MembersError, ProposeError, Raft};
use crate::{clock, random};

/// The Raft number of a cluster's first manager.
const FIRST_RAFT_ID: u64 = 1;

/// Time limit for becoming a voter. A new manager may first have to fetch the state.
const JOIN_WITHIN: Duration = Duration::from_secs(120);

/// Time limit for leaving the voters. A leader first transfers its leadership.
const LEAVE_WITHIN: Duration = Duration::from_secs(15);

/// Time limit for the answer of one manager.
const ANSWER_WAIT: Duration = Duration::from_secs(60);

/// Pause between two rounds of asking all managers.
const PAUSE: Duration = Duration::from_millis(250);

/// Initial settings of a new cluster.
#[derive(Debug, Clone)]
pub struct BootstrapRequest {
    /// The cluster's settings.
    pub spec: ClusterSpec,
    /// Whether the first node accepts tasks.
    pub availability: Availability,
    /// Description of the first node.
    pub description: NodeDescription,
}

impl Manager {
    /// Creates a new cluster with this node as its first manager. The caller must store the returned identity; the
    /// manager already uses it ([`identities`](Self::identities)).
    ///
    /// # Errors
    /// [`ManagerError`]. If the log is already in use, the node belongs to a cluster.
    pub async fn bootstrap(
        config: ManagerConfig,
        mut request: BootstrapRequest,
    ) -> Result<(Self, Identity), ManagerError> {
        request.spec.metrics_allow.get_or_insert_default();
        let cluster_id = ClusterId::from_random(random::bits()?);
        let node_id = NodeId::from_random(random::bits()?);
        let root = ca::new_root(&cluster_id, clock::date())?;
        let identity = first_identity(&root, &cluster_id, &node_id)?;
        let identities = IdentityStore::new(identity.clone())?;
        let init = Command::InitCluster {
            node: Box::new(first_node(&config, &request, node_id)),
            cluster: Box::new(first_cluster(cluster_id, root, request.spec)?),
        };

        let raft = open_raft(&config, &identities, FIRST_RAFT_ID).await?;
        if let Err(error) = init_cluster(&raft, &config, init).await {
            raft.shutdown().await;
            return Err(error);
        }
        Ok((Self::start(identities, raft, config.features), identity))
    }

    /// Makes this manager a voter. The manager must have joined and must be listening. The given managers are asked
    /// in turn, because any of them can do it. Calling this again is harmless.
    ///
    /// # Errors
    /// [`ManagerError::Managers`] with the last answer, after two minutes or as soon as the cluster refuses.
    pub async fn join_voters(&self, managers: &[SocketAddr]) -> Result<(), ManagerError> {
        let node_id = self.inner.identities.identity().node.to_string();
        self.ask(
            "cannot become a voter",
            managers,
            JOIN_WITHIN,
            |mut peer| {
                let request = v1::AddVoterRequest {
                    node_id: node_id.clone(),
                };
                async move {
                    let v1::AddVoterResponse {} = peer.add_voter(request).await?.into_inner();
                    Ok(())
                }
            },
        )
        .await
    }

    /// Removes this manager from the voters permanently. It continues to serve until it is [shut
    /// down](Self::shutdown). Succeeds if it is not a voter.
    ///
    /// `known` are the managers to ask if this one has not received the state yet. Even then it may already be a
    /// voter.
    ///
    /// # Errors
    /// [`ManagerError::Members`] if the other managers would have no quorum, or if there are no others.
    /// [`ManagerError::Managers`] if none of them answers.
    pub async fn leave(&self, known: &[SocketAddr]) -> Result<(), ManagerError> {
        let own = self.inner.identities.identity().node.clone();
        let state = self.state();
        let node = state.node(&own);
        if node.is_some_and(|node| node.manager.is_none()) {
            return Ok(());
        }
        let raft = &self.inner.raft;
        if raft.watch_leadership().borrow().is_self {
            match raft.remove_voter(raft.raft_id()).await {
                // This manager has transferred its leadership. The new leader removes it from the voters.
                Ok(()) | Err(MembersError::Propose(ProposeError::NotLeader { .. })) => {}
                Err(error) => return Err(error.into()),
            }
        }
        let others: Vec<SocketAddr> = match node {
            Some(_) => state
                .nodes()
                .filter(|node| node.id != own)
                .filter_map(|node| Some(node.manager.as_ref()?.address))
                .collect(),
            None => known.to_vec(),
        };
        let node_id = own.to_string();
        self.ask(
            "cannot leave the voters",
            &others,
            LEAVE_WITHIN,
            |mut peer| {
                let request = v1::RemoveVoterRequest {
                    node_id: node_id.clone(),
                };
                async move {
                    match peer.remove_voter(request).await {
                        // The whole node was removed, and its vote with it.
                        Err(status) if expelled::is_expelled(&status) => Ok(()),
                        answer => answer.map(|_| ()),
                    }
                }
            },
        )
        .await
    }

    /// Asks managers in turn until one of them has carried out the request.
    async fn ask<F>(
        &self,
        what: &'static str,
        managers: &[SocketAddr],
        within: Duration,
        call: impl Fn(PeerClient<tonic::transport::Channel>) -> F,
    ) -> Result<(), ManagerError>
    where
        F: Future<Output = Result<(), Status>>,
    {
        let deadline = Instant::now() + within;
        let mut reason = "there is no other manager".to_owned();
        while !managers.is_empty() && Instant::now() < deadline {
            for &address in managers {
                let peer = PeerClient::new(self.inner.dialer.channel(address));
                match timeout(ANSWER_WAIT, call(peer)).await {
                    Ok(Ok(())) => return Ok(()),
                    Ok(Err(status)) if status.code() == tonic::Code::FailedPrecondition => {
                        let reason = status.message().to_owned();
                        return Err(ManagerError::Managers { what, reason });
                    }
                    Ok(Err(status)) => reason = format!("{address}: {}", status.message()),
                    Err(_) => reason = format!("{address} does not respond"),
                }
                tracing::debug!(%reason, "{what}, trying again");
            }
            sleep(PAUSE).await;
        }
        Err(ManagerError::Managers { what, reason })
    }
}

async fn init_cluster(
    raft: &Raft,
    config: &ManagerConfig,
    init: Command,
) -> Result<(), ManagerError> {
    raft.bootstrap(config.address).await?;
    let committed = raft.propose(vec![init]).await?;
    for result in committed.results {
        result?;
    }
    Ok(())
}

pub(crate) fn first_identity(
    root: &RootCa,
    cluster: &ClusterId,
    node: &NodeId,
) -> Result<Identity, ManagerError> {
    let new = identity::new_key_and_csr()?;
    let subject = Subject {
        node,
        cluster,
        role: Role::Manager,
    };
    let certificate = ca::sign(root, &new.csr, subject, clock::date())?;
    Ok(Identity::new(
        certificate,
        new.key,
        root.certificate.clone(),
    )?)
}

fn first_cluster(
    id: ClusterId,
    root_ca: RootCa,
    spec: ClusterSpec,
) -> Result<Cluster, ManagerError> {
    let secret = |role| -> Result<JoinSecret, ManagerError> { Ok(secret::rotate(&root_ca, role)?) };
    Ok(Cluster {
        id,
        version: Version::default(),
        created_at: Timestamp::default(),
        spec,
        worker_secret: secret(Role::Worker)?,
        manager_secret: secret(Role::Manager)?,
        root_ca,
        schema: Cluster::SCHEMA,
        next_raft_id: FIRST_RAFT_ID + 1,
        incarnation: 0,
        removals: 0,
        unused_host_paths: Vec::new(),
        is_drill: false,
        recoveries: Vec::new(),
        host_scaling: None,
        is_backup_key_shown: false,
        backup_key: None,
        returning: None,
    })
}

pub(crate) fn first_node(config: &ManagerConfig, request: &BootstrapRequest, id: NodeId) -> Node {
    Node {
        id,
        version: Version::default(),
        created_at: Timestamp::default(),
        spec: NodeSpec {
            role: Role::Manager,
            availability: request.availability,
            labels: Default::default(),
        },
        description: request.description.clone(),
        status: NodeStatus {
            state: NodeState::Unknown,
            message: "the node has created the cluster but not reported yet".to_owned(),
            since: Timestamp::default(),
        },
        manager: Some(ManagerInfo {
            raft_id: FIRST_RAFT_ID,
            address: config.address,
        }),
        port_problems: Vec::new(),
        problems: Vec::new(),
        superseded: false,
        lifecycle: Lifecycle {
            eligible: Some(true),
            ..Lifecycle::default()
        },
    }
}
