//! The service `Logs`: merges container logs from all nodes, ordered by time.
//!
//! ```text
//!  command line ─ReadLogs─▶ Reader ──tickets──▶ (own sessions | AskAgents) ──▶ agents
//!       ▲                    │  ▲                                               │
//!       └───── lines ────────┘  └────────── PublishLogs, with a ticket ─────────┘
//! ```
//!
//! Any manager can answer from its own applied state, but agents keep their sessions only with a leader. The manager requests the
//! logs from the agents ([`asking`]). Each agent opens its own connection and shows its ticket
//! ([`tickets`](crate::tickets)). [`reader`] merges the lines by time. Nothing is read ahead of the client: at most one
//! message per node waits here.
//!
//! A ticket reaches its node through the manager that has the node's session. The agent (`agent/src/publisher`) reads
//! from its runtime, and buffers only a few messages of 64 KiB. If it sends lines of other tasks, the manager closes
//! the connection.

mod asking;
mod inbound;
mod lines;
mod reader;
mod source;

use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::{Stream, StreamExt, stream};
use swarmlet_core::logs::{Labelled, Target};
use swarmlet_core::model::{ErrorKind, NodeId};
use swarmlet_core::state::State;
use swarmlet_proto::error_kind;
use swarmlet_proto::identity::PeerIdentity;
use swarmlet_proto::v1;
use swarmlet_proto::v1::logs_server::Logs;
use swarmlet_proto::v1::publish_logs_request::Kind;
use tokio::sync::{Semaphore, mpsc, oneshot};
use tokio::time::timeout;
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::sync::CancellationToken;
use tonic::{Request, Response, Status, Streaming};

use crate::control::resolve;
use crate::current::is_current;
use crate::dialer::Dialer;
use crate::dispatcher::Sessions;
use crate::raft::Raft;
use crate::status;
use crate::tickets::Tickets;
use inbound::Inbound;
use lines::Outbox;
use reader::Reader;

/// Maximum number of concurrent readers. Each needs a connection from every node, and a person reads one log at a
/// time.
const MAX_READERS: usize = 64;

/// Maximum number of messages that wait for a client. The reader pauses when the queue is full.
const WAITING: usize = 4;

/// Size limit of an agent's message. It holds one long line or many short ones.
pub(crate) const MAX_MESSAGE_BYTES: usize = 1 << 20;

/// Time limit for an agent to show its ticket.
const TICKET_WAIT: Duration = Duration::from_secs(5);

/// The service. Clones are handles to the same service.
#[derive(Clone)]
pub(crate) struct LogsService {
    pub(crate) node: NodeId,
    pub(crate) raft: Raft,
    pub(crate) dialer: Dialer,
    pub(crate) sessions: Sessions,
    pub(crate) tickets: Tickets<Inbound>,
    pub(crate) readers: Arc<Semaphore>,
    pub(crate) stop: CancellationToken,
}

impl LogsService {
    pub(crate) fn new(
        node: NodeId,
        raft: Raft,
        dialer: Dialer,
        sessions: Sessions,
        stop: CancellationToken,
    ) -> Self {
        Self {
            node,
            raft,
            dialer,
            sessions,
            tickets: Tickets::default(),
            readers: Arc::new(Semaphore::new(MAX_READERS)),
            stop,
        }
    }
}

#[tonic::async_trait]
impl Logs for LogsService {
    type ReadLogsStream = Pin<Box<dyn Stream<Item = Result<v1::ReadLogsResponse, Status>> + Send>>;

    async fn read_logs(
        &self,
        request: Request<v1::ReadLogsRequest>,
    ) -> Result<Response<Self::ReadLogsStream>, Status> {
        let request = request.into_inner();
        let Ok(place) = self.readers.clone().try_acquire_owned() else {
            return Err(Status::resource_exhausted(format!(
                "{MAX_READERS} log readers are already connected: close one, or use another manager"
            )));
        };
        let is_current = is_current(&self.raft, &self.dialer).await;
        let (target, unknown) = match target(&self.raft.state(), &request) {
            Err(status) if request.with_removed && status.code() == tonic::Code::NotFound => {
                (Target::Named(request.target.clone()), Some(status))
            }
            target => (target?, None),
        };
        let (sender, receiver) = mpsc::channel(WAITING);
        let mut outbox = Outbox::new(sender);
        if !is_current {
            outbox.warn(format!(
                "logs of new tasks may be missing, because this manager is out of date: {}",
                status::why_outdated(&self.raft)
            ));
        }

        let reader = Reader::new(self.clone(), target, request, unknown, outbox);
        let stop = self.stop.clone();
        tokio::spawn(async move {
            let _place = place;
            tokio::select! {
                () = stop.cancelled() => {}
                () = reader.run() => {}
            }
        });
        // Without an error, the client would take the log for complete.
        let stop = self.stop.clone();
        let cut_off = stream::iter([Err(stopping())])
            .filter(move |_| std::future::ready(stop.is_cancelled()));
        let messages = ReceiverStream::new(receiver).chain(cut_off);
        Ok(Response::new(Box::pin(messages)))
    }

    async fn ask_agents(
        &self,
        request: Request<v1::AskAgentsRequest>,
    ) -> Result<Response<v1::AskAgentsResponse>, Status> {
        let mut node_ids = Vec::new();
        for wanted in request.into_inner().wanted {
            let node = NodeId::parse(&wanted.node_id)
                .map_err(|error| Status::invalid_argument(error.to_string()))?;
            let told = wanted
                .wanted
                .is_some_and(|wanted| self.sessions.tell(&node, asking::message(wanted)));
            node_ids.extend(told.then_some(wanted.node_id));
        }
        Ok(Response::new(v1::AskAgentsResponse { node_ids }))
    }

    async fn publish_logs(
        &self,
        request: Request<Streaming<v1::PublishLogsRequest>>,
    ) -> Result<Response<v1::PublishLogsResponse>, Status> {
        let peer = request.extensions().get::<PeerIdentity>().cloned();
        let peer =
            peer.ok_or_else(|| Status::unauthenticated("sending logs requires a certificate"))?;
        let mut messages = request.into_inner();
        let first = timeout(TICKET_WAIT, messages.message()).await;
        let first = first.map_err(|_| Status::deadline_exceeded("no ticket within 5 s"))??;
        let Some(Kind::Ticket(ticket)) = first.and_then(|first| first.kind) else {
            return Err(Status::invalid_argument("logs must begin with a ticket"));
        };
        let reader = self.tickets.take(&ticket, &peer.node)?;
        let (done, over) = oneshot::channel();
        let inbound = Inbound::new(messages, done);
        if reader.send(inbound).is_err() {
            return Ok(Response::new(v1::PublishLogsResponse {}));
        }
        tokio::select! {
            // Nothing is ever sent here: the sender is dropped when the reader ends.
            _ = over => Ok(Response::new(v1::PublishLogsResponse {})),
            () = self.stop.cancelled() => Err(stopping()),
        }
    }
}

fn stopping() -> Status {
    Status::unavailable("this manager is stopping")
}

/// Finds the services or the task that the user wants to read.
fn target(state: &State, request: &v1::ReadLogsRequest) -> Result<Target, Status> {
    let text = request.target.as_str();
    let task = || resolve::task(state, text).map(|task| Target::Task(task.id.clone()));
    let sidecar = || match resolve::with_sidecar(state, text) {
        Some(service) => Ok(Target::Sidecar(service.id.clone(), text.to_owned())),
        None => task(),
    };
    match request.kind() {
        v1::LogTarget::Task => task(),
        v1::LogTarget::Requests => Ok(Target::Requests),
        v1::LogTarget::ServiceOrTask => match resolve::service(state, text) {
            Ok(service) => Ok(Target::Service(service.id.clone())),
            Err(status) if status.code() == tonic::Code::NotFound => sidecar().map_err(|status| {
                if status.code() == tonic::Code::NotFound {
                    status::no_such("task or service", text)
                } else {
                    status
                }
            }),
            Err(status) => Err(status),
        },
        v1::LogTarget::Label => {
            let invalid = || Status::invalid_argument(format!("not a label KEY=VALUE: {text}"));
            let (key, value) = text.split_once('=').ok_or_else(invalid)?;
            Ok(Target::Labelled(Labelled {
                key: key.to_owned(),
                value: value.to_owned(),
                names: request.service_names.iter().cloned().collect(),
            }))
        }
        v1::LogTarget::Unspecified => Err(error_kind::attach(
            Status::invalid_argument("the request does not specify the kind of its target"),
            &ErrorKind::UnknownValue,
        )),
    }
}
