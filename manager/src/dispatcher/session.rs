//! One agent's session: sends assignments, tables and managers, and receives heartbeats and reports.
//!
//! ```text
//! opened ──hello──► state is current ──► node is ready ──► Welcome, complete set, table, managers ──► differences …
//!     ends when: the agent goes · a later session replaces it · the node is removed or leaves · a full disk · shutdown
//! ```

use std::net::IpAddr;
use std::time::Duration;

use tokio::sync::mpsc;
use tokio::time::{Instant, sleep_until, timeout};
use tokio_util::sync::CancellationToken;
use tonic::{Status, Streaming};

use swarmlet_core::model::{ErrorKind, NodeDescription, NodeId, NodeState, Version, VolumeList};
use swarmlet_core::state::State;
use swarmlet_core::{schema, volumes};
use swarmlet_primitives::Pace;
use swarmlet_proto::convert::LenientReader;
use swarmlet_proto::error_kind;
use swarmlet_proto::v1;
use swarmlet_proto::v1::agent_message::Kind as From;
use swarmlet_proto::v1::manager_message::Kind as To;

use super::collector::Collector;
use super::encoded::Encoded;
use super::feed::Feed;
use super::told::{Told, removed};
use super::withheld::Withheld;
use super::{Place, Sessions};
use crate::clock;
use crate::current::catch_up;
use crate::dialer::Dialer;
use crate::leader::reports::Intake;
use crate::node_report::{self, NodeReport, Seen, Speaker};
use crate::raft::Raft;

/// Time limit for an agent's first message.
const HELLO_WAIT: Duration = Duration::from_secs(5);

/// How long a session waits until this manager's state is current. An election takes less time. After this limit the
/// agent should try another manager.
const CURRENT_WAIT: Duration = Duration::from_secs(5);

/// How long a welcome or a farewell waits until the leader has recorded the node. An election in between must not
/// keep the node from its tasks, or delay a node that leaves.
const NOTED_WAIT: Duration = Duration::from_secs(1);

/// Minimum time between two messages with differences; changes in between are combined. The first change after a
/// pause is sent immediately, so that no connection goes to a container that has died.
const INTERVAL: Duration = Duration::from_millis(50);

/// Sessions end after this manager has known no leader for this long. The time is longer than an election. It is
/// short enough for a node to reach the leader through another manager before the node counts as unknown.
const LEADERLESS: Duration = Duration::from_secs(2);

/// Number of heartbeats within the time after which a silent node counts as unknown. Two may be lost, and the third
/// still arrives in time.
const HEARTBEATS: u32 = 4;

/// Lower limit of the heartbeat interval, independent of the cluster's settings.
const MIN_HEARTBEAT: Duration = Duration::from_millis(100);

/// What a session needs.
pub(crate) struct Session {
    pub(crate) node: NodeId,
    pub(crate) raft: Raft,
    pub(crate) dialer: Dialer,
    pub(crate) feed: Feed,
    pub(crate) collector: Collector,
    pub(crate) intake: Intake,
    /// The host from which the session comes.
    pub(crate) address: IpAddr,
    pub(crate) outbound: mpsc::Sender<Result<Encoded, Status>>,
    /// Decodes leniently, because the node may run another version.
    pub(crate) reader: LenientReader,
}

impl Session {
    /// Runs the session to its end and tells the agent why it ended.
    pub(crate) async fn run(
        &self,
        mut inbound: Streaming<v1::AgentMessage>,
        sessions: &Sessions,
        stop: CancellationToken,
    ) {
        let end = tokio::select! {
            () = stop.cancelled() => Err(Status::unavailable("this manager is stopping")),
            () = self.outbound.closed() => Ok(()),
            leader = self.collector.leader_probe().lost() => Err(Status::unavailable(format!(
                "this manager cannot reach the leader at {leader}"
            ))),
            // The agent would get no further assignments or tables, although it counts as ready.
            () = self.raft.left_behind() => Err(Status::unavailable(
                "the disk of this manager is full, so its state is outdated"
            )),
            end = self.talk(&mut inbound, sessions) => end,
        };
        let reason = end.as_ref().err().map(Status::message);
        // Without a leader no session starts, and each agent tries again every second.
        if end.as_ref().err().and_then(error_kind::of) != Some(ErrorKind::NoLeader) {
            tracing::info!(node = %self.node, reason, "session ended");
        }
        if let Err(status) = end {
            // This fails if the agent has disconnected or reads nothing. Then it cannot be told.
            let _ = self.outbound.try_send(Err(status));
        }
    }

    async fn talk(
        &self,
        inbound: &mut Streaming<v1::AgentMessage>,
        sessions: &Sessions,
    ) -> Result<(), Status> {
        let hello = timeout(HELLO_WAIT, inbound.message()).await;
        let Ok(Some(v1::AgentMessage {
            kind: Some(From::Hello(hello)),
        })) = hello.map_err(|_| Status::deadline_exceeded("no hello within 5 s"))?
        else {
            return Err(Status::invalid_argument(
                "a session must begin with a hello",
            ));
        };
        let description = hello
            .description
            .ok_or_else(|| Status::invalid_argument("the hello has no node description"))?;
        let speaker = Speaker {
            agent: hello.agent,
            address: self.address,
        };
        let confirmed = timeout(CURRENT_WAIT, self.current(speaker))
            .await
            .map_err(|_| Status::unavailable("this manager's state is not current"))??;
        tracing::info!(node = %self.node, "session started");
        let report = NodeReport {
            description: self.description(description),
            speaker: Some(speaker),
            ..NodeReport::default()
        };
        // Opened only after the check, or a copy of the node would end the original's session.
        let place = sessions.open(&self.node, &self.collector);
        self.collector.report(&self.node, report);
        tokio::select! {
            () = place.replaced.cancelled() => {
                Err(Status::aborted("a newer session of this node replaced it"))
            }
            end = self.listen(inbound, speaker) => end,
            end = async {
                self.reaches(NodeState::Ready).await;
                self.tell(&place, confirmed).await
            } => end,
            status = self.leaderless() => Err(status),
        }
    }

    fn description(&self, description: v1::NodeDescription) -> Option<NodeDescription> {
        node_report::description(&self.reader, &self.raft.state(), &self.node, description)
    }

    /// Waits until the cluster counts the node as `wanted`. For a new session this is ready, so that the node can
    /// receive tasks when `swarmlet join` returns. For a leaving node it is down, so that the node stops its tasks
    /// only after the balancers send them no more connections.
    async fn reaches(&self, wanted: NodeState) {
        let mut states = self.raft.watch_state();
        let reached = states.wait_for(|state| {
            state
                .node(&self.node)
                .is_none_or(|node| node.status.state == wanted)
        });
        if timeout(NOTED_WAIT, reached).await.is_err() {
            tracing::debug!(node = %self.node, %wanted, "the session continues although the leader has not updated the node's state yet");
        }
    }

    /// Resolves once this manager has known no leader for [`LEADERLESS`]. The agent then knows that it is
    /// disconnected, and keeps its containers running itself.
    async fn leaderless(&self) -> Status {
        let mut leadership = self.raft.watch_leadership();
        let mut since = None;
        loop {
            // Failed elections keep changing the term, so only the leader counts.
            since = match leadership.borrow_and_update().leader {
                Some(_) => None,
                None => Some(since.unwrap_or_else(Instant::now)),
            };
            let patience = since.map(|since: Instant| since + LEADERLESS + self.raft.slack());
            tokio::select! {
                changed = leadership.changed() => if changed.is_err() {
                    return stopping();
                },
                () = sleep_until(patience.unwrap_or_else(Instant::now)), if patience.is_some() => {
                    return Status::unavailable("the managers have no leader");
                }
            }
        }
    }

    /// Waits until this manager has applied everything that was committed when the session started. A replica that
    /// has just restarted does not know the latest tasks, and its complete set would make the agent stop them.
    ///
    /// The leader is asked for the latest version, which is returned. It refuses an agent that runs on a copy of the
    /// node's host. Agents rely on this wait when they take a table with a lower version (`agent/src/session/rewind.rs`).
    async fn current(&self, speaker: Speaker) -> Result<Version, Status> {
        if self.raft.watch_leadership().borrow().is_self {
            self.intake.admit(&self.node, speaker)?;
        }
        let request = v1::ReadVersionRequest {
            node_id: self.node.to_string(),
            speaker: Some(speaker.into()),
        };
        let version = catch_up(&self.raft, &self.dialer, request).await?;
        self.feed.reached(version).await;
        Ok(version)
    }

    async fn listen(
        &self,
        inbound: &mut Streaming<v1::AgentMessage>,
        speaker: Speaker,
    ) -> Result<(), Status> {
        let mut withheld = Withheld::default();
        let mut listed = None;
        while let Some(message) = inbound.message().await? {
            let mut report = NodeReport {
                speaker: Some(speaker),
                ..NodeReport::default()
            };
            match message.kind {
                Some(From::Heartbeat(beat)) => {
                    report.clock_ahead_ms = node_report::ahead_ms(beat.sent_at_ms, clock::now());
                    report.host = beat.host;
                    report.statuses = withheld.due(&self.raft.state());
                    report.volumes = self.unrecorded(listed.as_ref());
                }
                Some(From::Volumes(list)) => {
                    listed = node_report::volumes(&self.reader, list);
                    report.volumes.clone_from(&listed);
                }
                Some(From::Cpu(cpu)) => {
                    report.cpu = Some(node_report::cpu(&self.raft.state(), &self.node, cpu));
                }
                Some(From::Requests(requests)) => {
                    report.requests = node_report::requests(&self.raft.state(), requests.tasks);
                }
                Some(From::Observation(observation)) => {
                    report.observation = Some(Seen::now(node_report::observation(
                        &self.reader,
                        observation,
                    )));
                }
                Some(From::Statuses(batch)) => {
                    let state = self.raft.state();
                    report.statuses = node_report::statuses(&self.reader, batch);
                    // A node may report only on its own tasks. This also limits the reports that wait for the leader
                    // to the number of the node's tasks.
                    report.statuses.retain(|id, _| {
                        state
                            .task(id)
                            .is_some_and(|task| task.node.as_ref() == Some(&self.node))
                    });
                    withheld.note(&state, &report.statuses);
                }
                Some(From::Table(table)) => {
                    let mut table = node_report::table(&self.reader, table);
                    let state = self.raft.state();
                    table.draining.retain(|id, _| state.task(id).is_some());
                    // The table is from before a restore, and says nothing about the drains of this state.
                    if table.version > state.version().0 {
                        table.version = 0;
                    }
                    report.table = Some(table);
                }
                Some(From::Description(description)) => {
                    report.description = self.description(description);
                }
                Some(From::Leaving(v1::Leaving {})) => {
                    report.leaving = true;
                    self.collector.report(&self.node, report);
                    self.reaches(NodeState::Down).await;
                    return Ok(());
                }
                Some(From::Hello(_)) => {
                    return Err(Status::invalid_argument("a second hello in one session"));
                }
                // A newer agent may send messages that this manager does not know. They still count as heartbeats.
                None => {}
            }
            self.collector.report(&self.node, report);
        }
        Ok(())
    }

    /// The node's last list of volumes, while the state differs from it: the schema may not have allowed it, or an
    /// earlier list may have overtaken it.
    fn unrecorded(&self, list: Option<&VolumeList>) -> Option<VolumeList> {
        let state = self.raft.state();
        let command = volumes::report(&state, &self.node, list?)?;
        let is_early = schema::is_early(&state, schema::FEATURES, schema::Asked::Command(&command));
        list.filter(|_| !is_early).cloned()
    }

    async fn tell(&self, place: &Place, confirmed: Version) -> Result<(), Status> {
        let mut states = self.raft.watch_state();
        let mut feed = self.feed.subscribe();

        // In this order, a removed node never gets the key that its removal has made.
        let common = feed.borrow_and_update().clone();
        let state = states.borrow_and_update().clone();
        self.send(To::Welcome(self.welcome(&state, confirmed)?).into())
            .await?;
        let (mut told, messages) = Told::first(&state, common, &self.node)?;
        for message in messages {
            self.send(message).await?;
        }
        place.welcomed(&self.outbound);
        let mut pace = Pace::new(INTERVAL, Instant::now());
        loop {
            tokio::select! {
                changed = states.changed() => changed.map_err(|_| stopping())?,
                changed = feed.changed() => changed.map_err(|_| stopping())?,
            }
            let wait = feed.borrow().until_due(self.raft.now());
            sleep_until(pace.next().max(Instant::now() + wait)).await;
            let state = states.borrow_and_update().clone();
            if !wait.is_zero() {
                // Relays refuse a container that their table lacks, so a task must not be a whole period ahead of it.
                self.feed.reached(state.version()).await;
            }
            let common = feed.borrow_and_update().clone();
            if self.raft.state().node(&self.node).is_none() {
                return Err(removed(&self.node));
            }
            let news = told.news(&state, &common)?;
            let has_news = !news.is_empty();
            for message in news {
                self.send(message).await?;
            }
            if has_news {
                pace.note(Instant::now());
            }
        }
    }

    fn welcome(&self, state: &State, confirmed: Version) -> Result<v1::Welcome, Status> {
        let node = state.node(&self.node).ok_or_else(|| removed(&self.node))?;
        let cluster = state.cluster();
        let spec = cluster
            .map(|cluster| cluster.spec.clone())
            .unwrap_or_default();
        let heartbeat = (spec.node_unknown_after / HEARTBEATS).max(MIN_HEARTBEAT);
        Ok(v1::Welcome {
            heartbeat_ms: u64::try_from(heartbeat.as_millis()).unwrap_or(u64::MAX),
            spec: Some((&node.spec).into()),
            incarnation: cluster.map_or(0, |cluster| cluster.incarnation),
            version: confirmed.0,
        })
    }

    async fn send(&self, message: Encoded) -> Result<(), Status> {
        self.outbound
            .send(Ok(message))
            .await
            .map_err(|_| Status::cancelled("the agent went away"))
    }
}

fn stopping() -> Status {
    Status::unavailable("this manager is stopping")
}
