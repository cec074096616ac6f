//! Sends assignments to agents and receives their reports.
//!
//! Every manager serves sessions from its own applied state, so that a thousand agents do not all connect to the
//! leader. [`session`] handles one agent's stream. [`told`] computes what the agent receives, and [`feed`] derives
//! the part that all agents share. [`collector`] delivers reports to the leader. [`leader_probe`] detects an unreachable
//! leader.

mod assignments;
pub(crate) mod collector;
mod encoded;
pub(crate) mod feed;
mod kernel_key;
mod leader_probe;
mod session;
mod told;
mod withheld;

use std::collections::BTreeMap;
use std::future::{Ready, ready};
use std::sync::{Arc, Mutex, PoisonError};

use axum::routing::{MethodRouter, post};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::sync::CancellationToken;
use tonic::server::{Grpc, StreamingService};
use tonic::{Request, Response, Status, Streaming};
use tonic_prost::ProstCodec;

use swarmlet_core::model::NodeId;
use swarmlet_proto::convert::LenientReader;
use swarmlet_proto::identity::PeerIdentity;
use swarmlet_proto::transport::Caller;
use swarmlet_proto::v1;

use crate::dialer::Dialer;
use crate::leader::reports::Intake;
use crate::raft::Raft;
use collector::Collector;
use encoded::Encoded;
use feed::Feed;
use session::Session;

/// Maximum number of messages that wait to be sent to an agent. A slow agent delays only its own session: unsent data
/// is computed again from the latest state.
const WAITING: usize = 8;

#[derive(Clone)]
pub(crate) struct DispatcherService {
    pub(crate) raft: Raft,
    pub(crate) dialer: Dialer,
    pub(crate) feed: Feed,
    pub(crate) collector: Collector,
    pub(crate) intake: Intake,
    pub(crate) sessions: Sessions,
    pub(crate) stop: CancellationToken,
}

type SessionStream = ReceiverStream<Result<Encoded, Status>>;

impl StreamingService<v1::AgentMessage> for DispatcherService {
    type Response = Encoded;
    type ResponseStream = SessionStream;
    type Future = Ready<Result<Response<SessionStream>, Status>>;

    fn call(&mut self, request: Request<Streaming<v1::AgentMessage>>) -> Self::Future {
        ready(self.session(request))
    }
}

impl DispatcherService {
    pub(crate) const PATH: &str = "/swarmlet.v1.Dispatcher/Session";

    /// Replaces the generated server, which would encode the table for each session.
    pub(crate) fn into_route(self) -> MethodRouter {
        post(move |request: axum::extract::Request| async move {
            Grpc::new(ProstCodec::default())
                .streaming(self, request)
                .await
        })
    }

    fn session(
        &self,
        request: Request<Streaming<v1::AgentMessage>>,
    ) -> Result<Response<SessionStream>, Status> {
        let peer = request
            .extensions()
            .get::<PeerIdentity>()
            .cloned()
            .ok_or_else(|| Status::unauthenticated("a session needs a certificate"))?;
        let caller = request.extensions().get::<Caller>();
        let caller = caller.ok_or_else(|| Status::internal("the caller's address is unknown"))?;
        let (sender, receiver) = mpsc::channel(WAITING);
        let session = Session {
            node: peer.node.clone(),
            raft: self.raft.clone(),
            dialer: self.dialer.clone(),
            feed: self.feed.clone(),
            collector: self.collector.clone(),
            intake: self.intake.clone(),
            address: caller.address.ip(),
            outbound: sender,
            reader: LenientReader::default(),
        };
        let inbound = request.into_inner();
        let (sessions, stop) = (self.sessions.clone(), self.stop.clone());
        tokio::spawn(async move { session.run(inbound, &sessions, stop).await });
        Ok(Response::new(ReceiverStream::new(receiver)))
    }
}

/// The sessions of this manager. Each node has one; a newer session replaces the older one.
#[derive(Clone, Default)]
pub(crate) struct Sessions {
    inner: Arc<Mutex<Table>>,
}

#[derive(Default)]
struct Table {
    last: u64,
    live: BTreeMap<NodeId, Live>,
}

struct Live {
    number: u64,
    replaced: CancellationToken,
    /// The channel to the agent, set once the agent was welcomed.
    outbound: Option<Outbound>,
}

/// The channel to an agent.
type Outbound = mpsc::Sender<Result<Encoded, Status>>;

/// A session's entry among the live sessions. Dropping it removes the entry.
pub(crate) struct Place {
    node: NodeId,
    number: u64,
    /// Cancelled when a later session of the same node starts.
    pub(crate) replaced: CancellationToken,
    sessions: Sessions,
    collector: Collector,
}

impl Sessions {
    fn open(&self, node: &NodeId, collector: &Collector) -> Place {
        let replaced = CancellationToken::new();
        let mut table = self.lock();
        table.last += 1;
        let number = table.last;
        let entry = Live {
            number,
            replaced: replaced.clone(),
            outbound: None,
        };
        if let Some(earlier) = table.live.insert(node.clone(), entry) {
            earlier.replaced.cancel();
        }
        collector.opened(node);
        Place {
            node: node.clone(),
            number,
            replaced,
            sessions: self.clone(),
            collector: collector.clone(),
        }
    }

    /// Sends an agent a message outside of its assignments. Returns whether the message was queued. An agent whose
    /// queue is full counts as unreachable.
    pub(crate) fn tell(&self, node: &NodeId, message: v1::ManagerMessage) -> bool {
        let outbound = {
            let table = self.lock();
            table.live.get(node).and_then(|live| live.outbound.clone())
        };
        outbound.is_some_and(|outbound| outbound.try_send(Ok(message.into())).is_ok())
    }

    fn lock(&self) -> std::sync::MutexGuard<'_, Table> {
        self.inner.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Place {
    /// Records that the agent was welcomed and can receive messages.
    fn welcomed(&self, outbound: &Outbound) {
        let mut table = self.sessions.lock();
        if let Some(live) = table.live.get_mut(&self.node)
            && live.number == self.number
        {
            live.outbound = Some(outbound.clone());
        }
    }
}

impl Drop for Place {
    fn drop(&mut self) {
        let mut table = self.sessions.lock();
        let live = table.live.get(&self.node);
        if live.is_some_and(|live| live.number == self.number) {
            table.live.remove(&self.node);
            self.collector.closed(&self.node);
        }
    }
}
