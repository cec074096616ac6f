//! The service `Exec`: runs commands in containers on any node, and copies files from and to them.
//!
//! ```text
//!  command line ──Run──▶ this manager ──ticket──▶ (own session | AskAgent) ──▶ agent
//!       ▲                  │  ▲                                                 │
//!       └──── messages ────┘  └───────────────── Serve, with the ticket ────────┘
//! ```
//!
//! Any manager can do this from its own applied state, without a leader. The agent opens a separate
//! connection, as for logs, and [`relay`] passes the messages on in both directions. Nothing is read ahead: at most a few
//! messages per direction wait here, and neither direction delays the other. `core::exec` chooses the task, and
//! `agent/src/executor.rs` runs the command.

mod relay;
mod target;

use std::sync::Arc;
use std::time::Duration;

use swarmlet_core::exec::Chosen;
use swarmlet_core::model::{ErrorKind, NodeId, NodeState};
use swarmlet_proto::error_kind;
use swarmlet_proto::identity::PeerIdentity;
use swarmlet_proto::v1;
use swarmlet_proto::v1::exec_client::ExecClient;
use swarmlet_proto::v1::exec_server::Exec;
use swarmlet_proto::v1::{exec_input, exec_output, manager_message};
use tokio::sync::{Semaphore, mpsc};
use tokio::time::{Instant, sleep, timeout};
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::sync::CancellationToken;
use tonic::{Request, Response, Status, Streaming};

use crate::current::is_current;
use crate::dialer::Dialer;
use crate::dispatcher::Sessions;
use crate::managers::ask_others;
use crate::raft::Raft;
use crate::status;
use crate::tickets::Tickets;
use relay::{Inbound, Relay};

/// Maximum number of concurrent commands. People use a few terminals at a time, and scripts can use other managers.
const MAX_COMMANDS: usize = 64;

/// The same for connections of `swarmlet forward`, so that a pool of connections blocks no command.
const MAX_FORWARDS: usize = 128;

/// Maximum number of messages that wait in each direction.
const WAITING: usize = 4;

/// Time limit for the first message of a connection.
const FIRST_WAIT: Duration = Duration::from_secs(5);

/// Time limit for an agent to connect. It needs one handshake, so an agent that takes longer is cut off.
const OPEN_WAIT: Duration = Duration::from_secs(5);

/// How long a node may look for another manager when it has lost its own, and the pause between two attempts to reach it.
const SESSION_WAIT: (Duration, Duration) = (Duration::from_secs(5), Duration::from_millis(250));

/// The service. Clones are handles to the same service.
#[derive(Clone)]
pub(crate) struct ExecService {
    node: NodeId,
    raft: Raft,
    dialer: Dialer,
    sessions: Sessions,
    tickets: Tickets<Inbound>,
    places: Arc<Semaphore>,
    forwards: Arc<Semaphore>,
    stop: CancellationToken,
}

impl ExecService {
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
            places: Arc::new(Semaphore::new(MAX_COMMANDS)),
            forwards: Arc::new(Semaphore::new(MAX_FORWARDS)),
            stop,
        }
    }

    /// Takes one of the limited places for a command or a forwarded connection.
    fn admit(&self, start: &v1::ExecInput) -> Result<tokio::sync::OwnedSemaphorePermit, Status> {
        let (places, limit, what) = match start.kind {
            Some(exec_input::Kind::Forward(_)) => {
                (&self.forwards, MAX_FORWARDS, "forwarded connections")
            }
            _ => (&self.places, MAX_COMMANDS, "commands"),
        };
        let Ok(place) = places.clone().try_acquire_owned() else {
            return Err(Status::resource_exhausted(format!(
                "{limit} {what} already run through this manager: close one, or use another manager"
            )));
        };
        Ok(place)
    }

    /// Asks the agent of a node to connect, and waits until it has.
    async fn connect(&self, node: &NodeId, hostname: &str) -> Result<Inbound, Status> {
        let state = self.raft.state();
        let own = state.node(&self.node);
        let Some(manager) = own.and_then(|node| node.manager.as_ref()) else {
            return Err(Status::unavailable(
                "this manager is not part of the swarm yet: use another manager",
            ));
        };
        let stub = self.tickets.issue(node).map_err(status::of_randomness)?;
        let wanted = v1::ExecWanted {
            ticket: stub.ticket.clone(),
            address: manager.address.to_string(),
        };
        if !self.reach(node, wanted).await {
            return Err(Status::unavailable(format!(
                "node {hostname} is not connected to a manager: run `swarmlet doctor`; or use `docker` on that host"
            )));
        }
        match timeout(OPEN_WAIT, stub.brought()).await {
            Ok(Some(inbound)) => Ok(inbound),
            Ok(None) | Err(_) => Err(Status::unavailable(format!(
                "node {hostname} did not connect within {} s: see `swarmlet node ls`",
                OPEN_WAIT.as_secs()
            ))),
        }
    }

    /// Sends a request over any manager's session with a node. Returns whether there is one.
    async fn reach(&self, node: &NodeId, wanted: v1::ExecWanted) -> bool {
        let deadline = Instant::now() + SESSION_WAIT.0;
        loop {
            if self.tell(node, &wanted) || self.tell_through_others(node, wanted.clone()).await {
                return true;
            }
            let state = self.raft.state();
            let known = state.node(node).map(|node| node.status.state);
            if matches!(known, None | Some(NodeState::Down)) || Instant::now() >= deadline {
                return false;
            }
            sleep(SESSION_WAIT.1).await;
        }
    }

    /// Sends a request over this manager's own session with a node, if it has one.
    fn tell(&self, node: &NodeId, wanted: &v1::ExecWanted) -> bool {
        let message = v1::ManagerMessage {
            kind: Some(manager_message::Kind::Exec(wanted.clone())),
        };
        self.sessions.tell(node, message)
    }

    async fn tell_through_others(&self, node: &NodeId, wanted: v1::ExecWanted) -> bool {
        let request = v1::AskAgentRequest {
            node_id: node.to_string(),
            wanted: Some(wanted),
        };
        let state = self.raft.state();
        let answers = ask_others(&state, &self.node, &self.dialer, |channel| {
            let request = request.clone();
            async move { ExecClient::new(channel).ask_agent(request).await }
        });
        // A manager that does not answer has no working session either.
        answers.await.iter().any(|answer| answer.told)
    }
}

#[tonic::async_trait]
impl Exec for ExecService {
    type RunStream = ReceiverStream<Result<v1::ExecOutput, Status>>;
    type ServeStream = ReceiverStream<Result<v1::ExecInput, Status>>;

    async fn run(
        &self,
        request: Request<Streaming<v1::ExecInput>>,
    ) -> Result<Response<Self::RunStream>, Status> {
        let mut input = request.into_inner();
        let mut start = first(&mut input).await?.unwrap_or_default();
        let place = self.admit(&start)?;
        if !is_current(&self.raft, &self.dialer).await {
            tracing::debug!("the task for a command is chosen from a state that may be outdated");
        }
        let state = self.raft.state();
        let is_forward = matches!(start.kind, Some(exec_input::Kind::Forward(_)));
        let (chosen, name) = match &mut start.kind {
            Some(exec_input::Kind::Start(command)) => (
                target::choose(&state, &command.target, &self.node)?,
                &mut command.target,
            ),
            Some(exec_input::Kind::Copy(name)) => {
                (target::choose_for_copy(&state, name, &self.node)?, name)
            }
            Some(exec_input::Kind::Forward(it)) => (
                target::choose_for_forward(&state, &it.target, &self.node)?,
                &mut it.target,
            ),
            Some(exec_input::Kind::Attach(attach)) => {
                let chosen = target::choose_for_attach(&state, &attach.task_id)?;
                attach.grace_ns = target::grace_ns(chosen.task);
                (chosen, &mut attach.task_id)
            }
            _ => {
                let status = Status::invalid_argument("the first message must start a command");
                return Err(error_kind::attach(status, &ErrorKind::UnknownCall));
            }
        };
        let (container, task_name) = target::container(chosen.task, name);
        let forwarded = is_forward.then(|| name.clone());
        let loses_role =
            target::loses_role(self.raft.watch_state(), forwarded, chosen.task.id.clone());
        *name = container.to_string();
        let hostname = chosen.node.description.hostname.clone();
        let agent = self.connect(&chosen.node.id, &hostname).await?;
        let (output, receiver) = mpsc::channel(WAITING);
        let relay = Relay {
            input,
            output: output.clone(),
            agent,
            hostname,
        };
        let (place_of, stop) = (place_of(&chosen, task_name), self.stop.clone());
        tokio::spawn(async move {
            let _place = place;
            tokio::select! {
                () = stop.cancelled() => {}
                () = relay.run(start, place_of) => {}
                // A client that is too slow for the reason sees the end of the stream.
                Some(status) = loses_role => drop(output.try_send(Err(status))),
            }
        });
        Ok(Response::new(ReceiverStream::new(receiver)))
    }

    async fn ask_agent(
        &self,
        request: Request<v1::AskAgentRequest>,
    ) -> Result<Response<v1::AskAgentResponse>, Status> {
        let request = request.into_inner();
        let node = NodeId::parse(&request.node_id)
            .map_err(|error| Status::invalid_argument(error.to_string()))?;
        let wanted = request
            .wanted
            .ok_or_else(|| Status::invalid_argument("the request is missing"))?;
        let told = self.tell(&node, &wanted);
        Ok(Response::new(v1::AskAgentResponse { told }))
    }

    async fn serve(
        &self,
        request: Request<Streaming<v1::ExecOutput>>,
    ) -> Result<Response<Self::ServeStream>, Status> {
        let peer = request.extensions().get::<PeerIdentity>().cloned();
        let peer =
            peer.ok_or_else(|| Status::unauthenticated("this call requires a certificate"))?;
        let mut messages = request.into_inner();
        let first = first(&mut messages).await?;
        let Some(exec_output::Kind::Ticket(ticket)) = first.and_then(|first| first.kind) else {
            return Err(Status::invalid_argument(
                "the first message must be a ticket",
            ));
        };
        let client = self.tickets.take(&ticket, &peer.node)?;
        let (replies, receiver) = mpsc::channel(WAITING);
        // If the client has just disconnected, the receiver ends at once, which tells the agent.
        drop(client.send(Inbound { messages, replies }));
        Ok(Response::new(ReceiverStream::new(receiver)))
    }
}

/// Receives the first message of a connection.
async fn first<T>(messages: &mut Streaming<T>) -> Result<Option<T>, Status> {
    let first = timeout(FIRST_WAIT, messages.message()).await;
    first.map_err(|_| {
        let limit = FIRST_WAIT.as_secs();
        Status::deadline_exceeded(format!("no message within {limit} s"))
    })?
}

fn place_of(chosen: &Chosen<'_>, task_name: String) -> v1::ExecPlace {
    v1::ExecPlace {
        task_name,
        hostname: chosen.node.description.hostname.clone(),
        candidates: u32::try_from(chosen.candidates).unwrap_or(u32::MAX),
    }
}
