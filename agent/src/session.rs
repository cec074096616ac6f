//! Keeps a session with a manager: with any of them, one at a time.
//!
//! ```text
//!   choose ──> connect ──> hello ──> welcome ──> serve ──┐
//!     ^                                                  │ error, end, silence
//!     └────────────── pause with jitter <────────────────┘
//! ```
//!
//! Received messages go to the worker and the router. Their reports are read from watch channels, which hold only the
//! latest value. After a lost session, the next session sends everything again, and nothing accumulates in between.

mod description;
mod farewell;
mod link;
mod order;
mod receive;
mod requests;
mod rewind;
mod serve;
mod volumes;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use swarmlet_core::endpoints::Table;
use swarmlet_core::expulsion::{Expulsion, ExpulsionStep};
use swarmlet_core::model::{NodeDescription, Role, Version};
use swarmlet_proto::ANSWER_LIMIT_BYTES;
use swarmlet_proto::convert::LenientReader;
use swarmlet_proto::transport::{IdentityStore, channel};
use swarmlet_proto::v1;
use swarmlet_proto::v1::dispatcher_client::DispatcherClient;
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, sleep, timeout};
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::sync::CancellationToken;
use tonic::Streaming;

use self::description::{describe_network, redescribe};
pub(crate) use self::farewell::Farewell;
use self::link::{Link, SessionError};
use self::order::{BACKOFF, jittered, order};
use self::requests::send_requests;
use self::serve::{send_heartbeats, send_usage};
use self::volumes::send_volumes;
use crate::bulk::Carrier;
use crate::cause::chain;
use crate::connection::Connection;
use crate::description::{NodeFacts, describe};
use crate::diagnosis::{Told, Views};
use crate::executor::Executor;
use crate::membership::{Membership, Past};
use crate::network::NetworkSupport;
use crate::publisher::Publisher;
use crate::random::random;
use crate::routing::SinkReport;
use crate::runtime::Runtime;
use crate::store::Store;
use crate::worker::{Assignments, Outbox, WorkerHandle};

/// Time limit for a manager's answer to the hello. The kernel of a stopped manager process still accepts connections,
/// so connecting proves nothing.
const WELCOME_DEADLINE: Duration = Duration::from_secs(3);

/// Shortest and longest heartbeat interval that a manager may request.
const HEARTBEAT: (Duration, Duration) = (Duration::from_millis(50), Duration::from_secs(60));

/// How long the first session waits until it is known whether the host can have a container network. The kernel answers
/// within milliseconds.
const NETWORK_DEADLINE: Duration = Duration::from_secs(1);

/// What a session needs.
pub(crate) struct Session {
    /// A random number that distinguishes this agent from one on a copy of this host.
    pub(crate) agent: u64,
    pub(crate) identities: IdentityStore,
    pub(crate) facts: NodeFacts,
    pub(crate) runtime: Arc<dyn Runtime>,
    /// Whether containers of this host can be in networks.
    pub(crate) network: watch::Receiver<Option<NetworkSupport>>,
    pub(crate) store: Store,
    pub(crate) worker: WorkerHandle,
    pub(crate) managers: Vec<SocketAddr>,
    /// Further addresses, to try if none of `managers` answers.
    pub(crate) suggested: watch::Receiver<Vec<SocketAddr>>,
    pub(crate) membership: Membership,
    pub(crate) statuses: watch::Receiver<Outbox>,
    /// Whether the engine answers.
    pub(crate) engine: watch::Receiver<bool>,
    pub(crate) reports: watch::Receiver<SinkReport>,
    pub(crate) tables: watch::Sender<Option<Arc<Table>>>,
    /// The version of the session's welcome, until its first table has arrived: see [`rewind`].
    pub(crate) confirmed: Option<Version>,
    pub(crate) connected: watch::Sender<Connection>,
    /// What the node observes about itself and the other nodes.
    pub(crate) views: Views,
    /// What the managers report about the other nodes.
    pub(crate) told: watch::Sender<Told>,
    /// The volumes that the manager of this session wants removed or stamped.
    pub(crate) volumes: watch::Sender<volumes::Wanted>,
    /// Sends logs to managers that request them.
    pub(crate) publisher: Publisher,
    pub(crate) sink: Arc<dyn crate::TableSink>,
    pub(crate) executor: Executor,
    pub(crate) carrier: Carrier,
    pub(crate) farewell: Farewell,
    /// Decodes leniently, because the manager may run another version.
    pub(crate) reader: LenientReader,
    pub(crate) expulsion: Expulsion,
    /// When the agent started.
    pub(crate) started: Instant,
    /// The last logged error of each manager, since the last session.
    pub(crate) logged: BTreeMap<SocketAddr, String>,
}

impl Session {
    /// Keeps a session until `stop` is cancelled.
    pub(crate) async fn run(mut self, stop: CancellationToken) {
        let farewell = self.farewell.clone();
        // However this function ends, callers that wait for the farewell must continue.
        let _said = farewell.said.drop_guard();
        let mut pause = BACKOFF.first;
        loop {
            let suspects = self.views.suspects.borrow().clone();
            let mut answered = false;
            let known = order(&self.managers, self.facts.advertise, &suspects, random());
            let suggested = self.suggested.borrow().clone();
            for manager in followed_by(known, suggested) {
                let ended = tokio::select! {
                    () = stop.cancelled() => return,
                    ended = self.with(manager) => ended,
                };
                answered = self.connected.borrow().manager.is_some();
                self.note(manager, &ended);
                if farewell.wanted.is_cancelled() {
                    return;
                }
                if answered {
                    pause = BACKOFF.first;
                    // The list of managers may have changed, and needs a new order.
                    break;
                }
            }
            self.note_round(answered);
            if let Some(reason) = self.membership.end_round() {
                self.note_expelled(reason);
                self.wind_down().await;
            }
            tokio::select! {
                () = stop.cancelled() => return,
                () = farewell.wanted.cancelled() => return,
                () = sleep(jittered(pause, random())) => {}
            }
            pause = BACKOFF.after(pause);
        }
    }

    /// Records whether any manager has answered in a round through all of them.
    fn note_round(&self, answered: bool) {
        // A refusal is an answer, too: the node was removed, and its tasks run elsewhere.
        let alone = !answered && !self.membership.is_refused();
        self.connected.send_if_modified(|connection| {
            let before = std::mem::replace(&mut connection.alone, alone);
            before != alone
        });
    }

    /// Takes the next step for a node that was removed from the swarm.
    async fn wind_down(&mut self) {
        let Some(step) = self.expulsion.next(self.started.elapsed()) else {
            return;
        };
        let node = self.identities.identity().node.clone();
        self.tables.send_modify(|table| {
            *table = table
                .take()
                .map(|table| Arc::new(step.table(&table, &node)));
        });
        if step == ExpulsionStep::Stop {
            tracing::warn!(
                "this node was removed from its swarm: stopping its tasks and closing its ports"
            );
            let none = Assignments {
                complete: true,
                ..Assignments::default()
            };
            self.worker.assign(none).await;
        }
    }

    /// Records why the node is no longer accepted. Each reason is recorded and logged once.
    fn note_expelled(&self, reason: String) {
        self.connected.send_if_modified(|connection| {
            let news = connection.expelled.as_ref() != Some(&reason);
            if news {
                tracing::error!("{reason}");
                connection.expelled = Some(reason);
            }
            news
        });
    }

    fn note(&mut self, manager: SocketAddr, ended: &SessionError) {
        if let SessionError::Status(status) = ended {
            self.membership.refused(status);
        }
        let error = format!("{manager}: {}", chain(ended));
        if self.connected.borrow().manager.is_some() {
            self.logged.clear();
        }
        // Managers that stay unreachable would fill the log.
        if self.logged.insert(manager, error.clone()).as_ref() != Some(&error) {
            tracing::warn!(error, "no session with a manager");
        }
        let error = Some(error.as_str());
        self.connected.send_if_modified(|connection| {
            let news = connection.manager.is_some() || connection.error.as_deref() != error;
            if news {
                connection.manager = None;
                connection.error = error.map(str::to_owned);
            }
            news
        });
    }

    /// Runs one session. Returns why it ended.
    async fn with(&mut self, manager: SocketAddr) -> SessionError {
        // A task that is placed before the managers know of the node's container network has no addresses.
        let known = self.network.wait_for(Option::is_some);
        if timeout(NETWORK_DEADLINE, known).await.is_err() {
            tracing::warn!("it is unknown yet whether this host can have a container network");
        }
        let mut description = describe(&self.facts, &*self.runtime).await;
        describe_network(&mut description, &self.network);
        match self.open(manager, &description).await {
            Ok((link, inbound, heartbeat)) => {
                let describing = redescribe(
                    &link,
                    self.facts.clone(),
                    self.runtime.clone(),
                    self.engine.clone(),
                    self.network.clone(),
                    description,
                );
                let farewell = self.farewell.wanted.clone();
                let measuring = send_usage(
                    &link,
                    self.runtime.kind(),
                    self.sink.clone(),
                    self.statuses.clone(),
                    &farewell,
                );
                let sink = self.sink.clone();
                self.volumes.send_replace(volumes::Wanted::default());
                let listing = send_volumes(
                    &link,
                    self.runtime.clone(),
                    self.volumes.subscribe(),
                    &farewell,
                );
                tokio::select! {
                    ended = listing => ended,
                    ended = self.serve(&link, inbound) => ended,
                    ended = describing => ended,
                    ended = measuring => ended,
                    ended = send_requests(&link, sink.as_ref(), &farewell) => ended,
                    ended = send_heartbeats(&link, heartbeat, &farewell) => ended,
                }
            }
            Err(error) => error,
        }
    }

    async fn open(
        &mut self,
        manager: SocketAddr,
        description: &NodeDescription,
    ) -> Result<(Link, Streaming<v1::ManagerMessage>, Duration), SessionError> {
        let channel = channel(manager, &self.identities, Role::Manager);
        // Room for a few messages. When the channel is full, the sender waits until its deadline.
        let (sender, outbound) = mpsc::channel(16);
        let link = Link(sender);
        link.send(v1::agent_message::Kind::Hello(v1::Hello {
            description: Some(v1::NodeDescription::from(description)),
            agent: self.agent,
        }))
        .await?;
        let mut client =
            DispatcherClient::new(channel).max_decoding_message_size(ANSWER_LIMIT_BYTES);
        let answer = async {
            let mut inbound = client
                .session(ReceiverStream::new(outbound))
                .await?
                .into_inner();
            let first = inbound.message().await?.ok_or(SessionError::Ended)?;
            Ok::<_, SessionError>((inbound, first))
        };
        let (inbound, first) = timeout(WELCOME_DEADLINE, answer)
            .await
            .map_err(|_| SessionError::Silent)??;
        let Some(v1::manager_message::Kind::Welcome(welcome)) = first.kind else {
            return Err(SessionError::Message(
                "the session does not begin with a welcome",
            ));
        };
        let known = self.connected.borrow().spec.clone();
        let spec = welcome
            .spec
            .and_then(|spec| self.reader.node_spec(spec, known.as_ref()));
        match self.membership.welcomed(welcome.incarnation) {
            Ok(None) => {}
            // Stored before any message of the session is processed, so that a restarted agent does not return to the
            // earlier incarnation.
            Ok(Some(later)) => {
                if let Err(error) = self.store.save_incarnation(later).await {
                    tracing::warn!(%error, "cannot save the cluster's incarnation");
                }
            }
            Err(Past) => return Err(SessionError::Past),
        }
        tracing::info!(%manager, "connected to a manager");
        self.expulsion = Expulsion::default();
        self.confirmed = (welcome.version > 0).then_some(Version(welcome.version));
        self.connected.send_replace(Connection {
            manager: Some(manager),
            error: None,
            alone: false,
            spec,
            raft_id: None,
            expelled: None,
        });
        let heartbeat = Duration::from_millis(welcome.heartbeat_ms).clamp(HEARTBEAT.0, HEARTBEAT.1);
        Ok((link, inbound, heartbeat))
    }
}

/// Appends the addresses that a list does not have yet.
pub(crate) fn followed_by(mut known: Vec<SocketAddr>, further: Vec<SocketAddr>) -> Vec<SocketAddr> {
    for address in further {
        if !known.contains(&address) {
            known.push(address);
        }
    }
    known
}

#[cfg(test)]
mod tests;
