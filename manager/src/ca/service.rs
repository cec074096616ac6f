//! The service `Ca`, answered by the leader: admits new nodes, checks whether their ports are reachable, and renews
//! certificates.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Instant;

use tonic::{Request, Response, Status};

use swarmlet_core::admission;
use swarmlet_core::command::Command;
use swarmlet_core::model::{
    Availability, Cluster, InvalidAvailability, Lifecycle, ManagerInfo, Node, NodeDescription,
    NodeId, NodeSpec, NodeState, NodeStatus, Role, Timestamp, Version,
};
use swarmlet_core::state::State;
use swarmlet_core::{rejoin, seats};
use swarmlet_proto::convert::Malformed;
use swarmlet_proto::v1;
use swarmlet_proto::v1::ca_server::Ca;

use super::limit::FailureLimit;
use super::{CaError, Subject, iam, outside, secret, sign};
use crate::propose::{self, Refused};
use crate::raft::Raft;
use crate::{clock, forward, managers, random, status};

/// Maximum number of attempts to give a new manager the next free number. Each failure means that another manager
/// joined meanwhile.
const MAX_ATTEMPTS: usize = 8;

#[derive(Clone)]
pub(crate) struct CaService {
    raft: Raft,
    limit: Arc<FailureLimit>,
}

impl CaService {
    pub(crate) fn new(raft: Raft) -> Self {
        Self {
            raft,
            limit: Arc::default(),
        }
    }

    async fn current(&self) -> Result<Arc<State>, Status> {
        let state = self.raft.linearizable().await;
        state.map_err(|error| status::of_proposal(&error))
    }

    fn check_limit(&self, source: IpAddr) -> Result<(), Status> {
        if let Some(wait) = self.limit.wait(source, Instant::now()) {
            return Err(Status::resource_exhausted(format!(
                "too many failed attempts to join from {source}: try again in {} s",
                wait.as_secs().max(1)
            )));
        }
        Ok(())
    }

    /// Checks the token or the IAM role of a host that joins. Returns what follows for its node.
    async fn identify(
        &self,
        state: &State,
        request: &v1::JoinRequest,
        source: IpAddr,
    ) -> Result<(NodeSpec, Lifecycle), Status> {
        let cluster = cluster(state)?;
        let mut spec = NodeSpec {
            role: Role::Worker,
            availability: availability(&request.availability)?,
            labels: Default::default(),
        };
        let mut lifecycle = Lifecycle::default();
        let Some(proof) = request.aws.clone() else {
            if self.admit(cluster, &request.secret, source)? == Role::Manager {
                lifecycle.eligible = Some(true);
                if !seats::are_taken(state) {
                    spec.role = Role::Manager;
                }
            }
            return Ok((spec, lifecycle));
        };
        self.check_limit(source)?;
        // It counts in advance, or a client could make many attempts at once. An instance needs only one.
        self.limit.failed(source, Instant::now());
        let verified = iam::verify(cluster, proof, &request.csr, source).await;
        let (caller, zone) = verified.inspect_err(|status| {
            tracing::warn!(%source, reason = status.message(), "refused an instance");
        })?;
        // The instance has left, or has not received the answer to an earlier attempt.
        if let Some(former) = self.current().await?.node_on(&caller.instance)
            && former.status.state == NodeState::Down
            && former.manager.is_none()
        {
            lifecycle.eligible = former.lifecycle.eligible.filter(|eligible| !eligible);
            propose::one(
                &self.raft,
                Command::RemoveNode {
                    id: former.id.clone(),
                },
            )
            .await?;
        }
        spec.labels.insert(Node::ZONE.to_owned(), zone);
        (lifecycle.instance, lifecycle.iam_role) = (Some(caller.instance), Some(caller.role));
        Ok((spec, lifecycle))
    }

    /// Returns the role that the secret grants. A wrong secret counts as a failure of the source.
    fn admit(&self, cluster: &Cluster, presented: &str, source: IpAddr) -> Result<Role, Status> {
        self.check_limit(source)?;
        let role = secret::role_of(cluster, presented).map_err(status::of_randomness)?;
        role.ok_or_else(|| {
            self.limit.failed(source, Instant::now());
            tracing::warn!(%source, "attempt to join with a wrong secret");
            Status::unauthenticated(
                "invalid join token: the secret does not match, and may have been rotated; to print the current worker \
                 token, on a manager run `swarmlet join-token worker`",
            )
        })
    }

    /// Adds the node to the state. A manager gets the next free number among the voters, and another number if a
    /// different manager took that one first.
    async fn add(&self, mut node: Node, address: Option<SocketAddr>) -> Result<Node, Status> {
        if let Some(address) = address {
            self.forget_attempt(&node, address).await?;
        }
        for _ in 0..MAX_ATTEMPTS {
            let state = self.current().await?;
            node.manager = match address {
                Some(address) => Some(place(&state, address)?),
                None => None,
            };
            let command = Command::AddNode {
                node: Box::new(node.clone()),
            };
            match propose::one(&self.raft, command).await {
                Ok(_) => return Ok(node),
                Err(Refused::OutOfSequence(_)) => {}
                Err(refused) => return Err(refused.into()),
            }
        }
        Err(Status::aborted(
            "several managers are joining at the same time: try again",
        ))
    }

    /// Updates the address of a manager whose machine has a new address.
    async fn relocate(
        &self,
        node: &Node,
        manager: &ManagerInfo,
        address: SocketAddr,
    ) -> Result<ManagerInfo, Status> {
        if manager.address == address {
            return Ok(manager.clone());
        }
        let leader = self.raft.watch_leadership().borrow().leader;
        let is_own = leader.is_some_and(|leader| leader.raft_id == manager.raft_id);
        if !is_own && self.raft.reachable().contains(&manager.raft_id) {
            return Err(Status::failed_precondition(format!(
                "node {} is reachable at {} and cannot be at {address} as well: was its state directory copied to \
                 another machine?",
                node.id, manager.address
            )));
        }
        place(&*self.current().await?, address)?;
        let moved = self.raft.relocate_voter(manager.raft_id, address).await;
        moved.map_err(|error| status::of_members(&error))?;
        let manager = ManagerInfo {
            address,
            ..manager.clone()
        };
        let command = Command::SetManager {
            id: node.id.clone(),
            manager: Some(manager.clone()),
        };
        propose::one(&self.raft, command).await?;
        tracing::info!(node = %node.id, %address, "manager has a new address");
        Ok(manager)
    }

    /// Removes the rest of an earlier attempt of the same machine to join as a manager. That attempt ended before the
    /// manager became a voter.
    async fn forget_attempt(&self, node: &Node, address: SocketAddr) -> Result<(), Status> {
        let state = self.current().await?;
        let voters = self.raft.voters();
        let has_place = |former: &Node| {
            let manager = former.manager.as_ref();
            manager.is_some_and(|m| m.address == address && !voters.contains_key(&m.raft_id))
        };
        let mut former = state.nodes().filter(|former| {
            former.status.state != NodeState::Ready
                && has_place(former)
                && rejoin::is_same_machine(former, node)
        });
        if let Some(former) = former.next() {
            let id = former.id.clone();
            tracing::info!(node = %id, "node removed: its machine is joining again");
            propose::one(&self.raft, Command::RemoveNode { id }).await?;
        }
        Ok(())
    }

    /// Gives a node that is to be promoted its place among the managers.
    async fn promote(&self, node: &Node, address: SocketAddr) -> Result<ManagerInfo, Status> {
        for _ in 0..MAX_ATTEMPTS {
            let manager = place(&*self.current().await?, address)?;
            let command = Command::SetManager {
                id: node.id.clone(),
                manager: Some(manager.clone()),
            };
            match propose::one(&self.raft, command).await {
                Ok(_) => return Ok(manager),
                Err(Refused::OutOfSequence(_)) => {}
                Err(refused) => return Err(refused.into()),
            }
        }
        Err(Status::aborted(
            "several managers are joining at the same time: try again",
        ))
    }
}

#[tonic::async_trait]
impl Ca for CaService {
    async fn join(
        &self,
        request: Request<v1::JoinRequest>,
    ) -> Result<Response<v1::JoinResponse>, Status> {
        let source = forward::source(&request)
            .ok_or_else(|| Status::internal("the caller's address is unknown"))?;
        let request = request.into_inner();
        let state = self.current().await?;
        let cluster = cluster(&state)?;
        let (spec, lifecycle) = self.identify(&state, &request, source).await?;
        let role = spec.role;
        let address = match role {
            Role::Manager if !request.obstacle_to_manager.is_empty() => {
                return Err(Status::failed_precondition(request.obstacle_to_manager));
            }
            Role::Manager => Some(advertised(&request.address)?),
            Role::Worker => None,
        };
        let id = NodeId::from_random(random::bits().map_err(status::of_randomness)?);
        let subject = Subject {
            node: &id,
            cluster: &cluster.id,
            role,
        };
        let certificate = sign(&cluster.root_ca, &request.csr, subject, clock::date())
            .map_err(|error| refused(&error))?;
        let description = request
            .description
            .ok_or_else(|| Status::invalid_argument("the request has no node description"))?;
        let description = description.try_into().map_err(|error: Malformed| {
            Status::invalid_argument(format!(
                "the managers cannot read the node's description ({error}): if the node has a \
                 newer version of swarmlet, upgrade the managers first"
            ))
        })?;
        admission::node(&state, &description)
            .map_err(|error| Status::failed_precondition(error.to_string()))?;
        let node = new_node(id, spec, description, lifecycle);
        let node = self.add(node, address).await?;
        tracing::info!(node = %node.id, %role, %source, "node joined");
        Ok(Response::new(v1::JoinResponse {
            node_id: node.id.to_string(),
            cluster_id: cluster.id.to_string(),
            certificate,
            root: cluster.root_ca.certificate.clone(),
            role: role.to_string(),
            raft_id: node.manager.map_or(0, |manager| manager.raft_id),
            managers: managers::addresses(&state),
            incarnation: cluster.incarnation,
        }))
    }

    async fn check(
        &self,
        request: Request<v1::CheckRequest>,
    ) -> Result<Response<v1::CheckResponse>, Status> {
        let source = forward::source(&request)
            .ok_or_else(|| Status::internal("the caller's address is unknown"))?;
        let request = request.into_inner();
        let state = self.current().await?;
        // The secret is checked first: a caller without one must not make this manager connect to ports.
        let role = self.admit(cluster(&state)?, &request.secret, source)?;
        let tried = outside::address(&request.address, source)?;
        let ports = outside::try_ports(tried, &request.ports).await?;
        Ok(Response::new(v1::CheckResponse {
            now_ms: clock::now().0,
            role: role.to_string(),
            source: source.to_string(),
            tried: tried.to_string(),
            ports,
        }))
    }

    async fn renew(
        &self,
        request: Request<v1::RenewRequest>,
    ) -> Result<Response<v1::RenewResponse>, Status> {
        let peer = forward::caller(&request)
            .ok_or_else(|| Status::unauthenticated("a renewal requires a certificate"))?;
        let state = self.current().await?;
        let cluster = cluster(&state)?;
        let node = state.node(&peer.node).ok_or_else(|| {
            Status::permission_denied(format!("node {} is not part of the cluster", peer.node))
        })?;
        let address = &request.get_ref().address;
        let manager = match &node.manager {
            None if node.spec.role == Role::Manager && !address.is_empty() => {
                Some(self.promote(node, advertised(address)?).await?)
            }
            Some(manager) if node.spec.role == Role::Manager && !address.is_empty() => {
                Some(self.relocate(node, manager, advertised(address)?).await?)
            }
            manager => manager.clone(),
        };
        let subject = Subject {
            node: &node.id,
            cluster: &cluster.id,
            // The role comes from the state, not from the old certificate. This is how a promotion or a demotion
            // reaches the node. A node that is to be demoted stays a manager until it is removed from the voters.
            role: match &manager {
                Some(_) => Role::Manager,
                None => Role::Worker,
            },
        };
        let csr = &request.get_ref().csr;
        let certificate =
            sign(&cluster.root_ca, csr, subject, clock::date()).map_err(|error| refused(&error))?;
        tracing::info!(node = %node.id, role = %subject.role, "certificate renewed");
        Ok(Response::new(v1::RenewResponse {
            certificate,
            root: cluster.root_ca.certificate.clone(),
            role: subject.role.to_string(),
            raft_id: manager.map_or(0, |manager| manager.raft_id),
            managers: managers::addresses(&state),
            incarnation: cluster.incarnation,
        }))
    }
}

fn cluster(state: &State) -> Result<&Cluster, Status> {
    state.cluster().ok_or_else(status::not_leader)
}

/// Returns the place of a new manager among the voters.
fn place(state: &State, address: SocketAddr) -> Result<ManagerInfo, Status> {
    let taken = state.nodes().find(|node| {
        node.manager
            .as_ref()
            .is_some_and(|manager| manager.address == address)
    });
    if let Some(node) = taken {
        return Err(Status::already_exists(format!(
            "a manager at {address} is already part of the cluster (node {}): if this host has replaced it, \
             on a manager run `swarmlet node rm --force {}`; otherwise, advertise another address",
            node.id, node.id
        )));
    }
    Ok(ManagerInfo {
        raft_id: cluster(state)?.next_raft_id,
        address,
    })
}

/// Status of a request that was not signed.
fn refused(error: &CaError) -> Status {
    let text = status::chain(error);
    match error {
        CaError::Request(_) | CaError::Algorithm => Status::invalid_argument(text),
        CaError::Root(_) => Status::internal(text),
    }
}

fn advertised(text: &str) -> Result<SocketAddr, Status> {
    match text.parse::<SocketAddr>() {
        Ok(address) if !address.ip().is_unspecified() && address.port() != 0 => Ok(address),
        _ => Err(Status::invalid_argument(format!(
            "invalid address {text:?}: a manager must advertise an address and a port that other \
             nodes can reach"
        ))),
    }
}

fn availability(text: &str) -> Result<Availability, Status> {
    text.parse()
        .map_err(|error: InvalidAvailability| Status::invalid_argument(error.to_string()))
}

/// Creates a node that counts as silent until its first session.
fn new_node(
    id: NodeId,
    spec: NodeSpec,
    description: NodeDescription,
    lifecycle: Lifecycle,
) -> Node {
    Node {
        id,
        version: Version::default(),
        created_at: Timestamp::default(),
        spec,
        description,
        status: NodeStatus {
            state: NodeState::Unknown,
            message: "the node has joined but not reported yet".to_owned(),
            since: Timestamp::default(),
        },
        manager: None,
        port_problems: Vec::new(),
        problems: Vec::new(),
        superseded: false,
        lifecycle,
    }
}
