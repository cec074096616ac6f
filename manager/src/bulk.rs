//! The service `Bulk`: opens a [stream for large amounts of data](swarmlet_proto::bulk) to any node.
//!
//! ```text
//! this manager ──ticket──▶ (own session | Invite) ──▶ agent ──Serve, with the ticket──▶ this manager
//! ```
//!
//! Workers do not listen for other nodes, so data between two nodes passes through a manager. That costs a second hop,
//! but needs no further open port, and a node never has to decide whether another one may read its files: it answers
//! only managers, and a manager asks only for what the state allows. Each stream has a separate connection.

use std::time::Duration;

use swarmlet_core::model::{NodeId, NodeState};
use swarmlet_proto::bulk::{self, Answer, Link};
use swarmlet_proto::identity::PeerIdentity;
use swarmlet_proto::v1;
use swarmlet_proto::v1::bulk_client::BulkClient;
use swarmlet_proto::v1::bulk_server::Bulk;
use tokio::time::{Instant, sleep, timeout};
use tonic::{Request, Response, Status, Streaming};

use crate::dialer::Dialer;
use crate::dispatcher::Sessions;
use crate::managers::ask_others;
use crate::raft::Raft;
use crate::status;
use crate::tickets::Tickets;

/// Time limit for an agent to connect. It needs one handshake, so an agent that takes longer is cut off.
const OPEN_WAIT: Duration = Duration::from_secs(5);

/// How long a node may look for another manager when it has lost its own, and the pause between two attempts to reach it.
const SESSION_WAIT: (Duration, Duration) = (Duration::from_secs(5), Duration::from_millis(250));

/// The service. Clones are handles to the same service.
#[derive(Clone)]
pub(crate) struct BulkService {
    node: NodeId,
    raft: Raft,
    dialer: Dialer,
    sessions: Sessions,
    tickets: Tickets<Link>,
}

impl BulkService {
    pub(crate) fn new(node: NodeId, raft: Raft, dialer: Dialer, sessions: Sessions) -> Self {
        Self {
            node,
            raft,
            dialer,
            sessions,
            tickets: Tickets::default(),
        }
    }

    /// Asks the agent of a node to connect, and waits until it has. The agent then expects `BulkRequest`s.
    pub(crate) async fn connect(&self, node: &NodeId, hostname: &str) -> Result<Link, Status> {
        let state = self.raft.state();
        let own = state.node(&self.node);
        let Some(manager) = own.and_then(|node| node.manager.as_ref()) else {
            return Err(Status::unavailable(
                "this manager is not part of the swarm yet: use another manager",
            ));
        };
        let stub = self.tickets.issue(node).map_err(status::of_randomness)?;
        let wanted = v1::BulkWanted {
            ticket: stub.ticket.clone(),
            address: manager.address.to_string(),
        };
        let link = match self.reach(node, &wanted).await {
            true => timeout(OPEN_WAIT, stub.brought()).await.ok().flatten(),
            false => None,
        };
        link.ok_or_else(|| {
            Status::unavailable(format!(
                "node {hostname} is not responding: see `swarmlet node ls`"
            ))
        })
    }

    /// Sends a ticket over any manager's session with a node. Returns whether there is one.
    async fn reach(&self, node: &NodeId, wanted: &v1::BulkWanted) -> bool {
        let deadline = Instant::now() + SESSION_WAIT.0;
        while !self.tell(node, wanted.clone()) {
            let state = self.raft.state();
            let answers = ask_others(&state, &self.node, &self.dialer, |channel| {
                let request = v1::BulkInvitation {
                    node_id: node.to_string(),
                    wanted: Some(wanted.clone()),
                };
                async move { BulkClient::new(channel).invite(request).await }
            });
            if answers.await.iter().any(|answer| answer.told) {
                break;
            }
            let known = state.node(node).map(|node| node.status.state);
            if matches!(known, None | Some(NodeState::Down)) || Instant::now() >= deadline {
                return false;
            }
            sleep(SESSION_WAIT.1).await;
        }
        true
    }

    fn tell(&self, node: &NodeId, wanted: v1::BulkWanted) -> bool {
        let kind = Some(v1::manager_message::Kind::Bulk(wanted));
        self.sessions.tell(node, v1::ManagerMessage { kind })
    }
}

#[tonic::async_trait]
impl Bulk for BulkService {
    type ServeStream = Answer;

    async fn invite(
        &self,
        request: Request<v1::BulkInvitation>,
    ) -> Result<Response<v1::BulkInvited>, Status> {
        let request = request.into_inner();
        let node = NodeId::parse(&request.node_id)
            .map_err(|error| Status::invalid_argument(error.to_string()))?;
        let told = request.wanted.is_some_and(|it| self.tell(&node, it));
        Ok(Response::new(v1::BulkInvited { told }))
    }

    async fn serve(
        &self,
        request: Request<Streaming<v1::BulkFrame>>,
    ) -> Result<Response<Answer>, Status> {
        let peer = request.extensions().get::<PeerIdentity>().cloned();
        let peer =
            peer.ok_or_else(|| Status::unauthenticated("this call requires a certificate"))?;
        let (output, frames) = bulk::outlet();
        let mut link = Link::new(output, request.into_inner());
        let first = timeout(OPEN_WAIT, link.input.message::<v1::BulkWanted>()).await;
        let Ok(Ok(wanted)) = first else {
            return Err(Status::invalid_argument(
                "the first message must be a ticket",
            ));
        };
        // If the request has just ended, the link is dropped, which tells the agent.
        drop(self.tickets.take(&wanted.ticket, &peer.node)?.send(link));
        Ok(Response::new(bulk::answer(frames)))
    }
}
