//! Sends Raft messages to other managers.
//!
//! Each manager has two connections, so that heartbeats and votes never wait behind a large message.
//! [`super::replication`] adapts the calls to the library's time limits.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use openraft::error::{NetworkError, RPCError, RaftError, RemoteError, Unreachable};
use openraft::raft::{VoteRequest, VoteResponse};
use serde::Serialize;
use serde::de::DeserializeOwned;
use swarmlet_proto::v1::raft_client::RaftClient;
use swarmlet_proto::{expelled, v1};
use tokio::sync::Semaphore;
use tokio::time::{Instant, timeout};
use tonic::transport::Channel;
use tonic::{Code, Request, Status};

use super::election::Question;
use super::fingerprint::{Excerpt, Query};
use super::handover::Summons;
use super::incarnation::Incarnation;
use super::peer_disks;
use super::peer_liveness::PeerLiveness;
use super::server::MESSAGE_LIMIT_BYTES;
use super::time::Time;
use super::types::Peer;
use super::wire::{self, Ends};

/// A larger message takes the second connection. This size takes 13 ms at 10 Mbit/s.
const SMALL_BYTES: usize = 16 << 10;

/// How long a small call continues after its caller has given up. A late answer shows that the manager is only slow.
pub(super) const LATE: Duration = Duration::from_secs(4);

/// The least slack while a large message is on its way. It fills the queues of a slow link before delays can repeat.
const LARGE_SLACK: Duration = Duration::from_secs(2);
/// The connections are replaced after calls were unanswered for this time and the slack. TCP retries ever more rarely
/// after a cut, and would stay silent for seconds after the cut is over.
const REDIAL_AFTER: Duration = Duration::from_millis(1_200);

/// Creates a new channel to an address. The channel connects on first use.
pub(crate) type Dialer = Arc<dyn Fn(SocketAddr) -> Channel + Send + Sync>;

/// Creates clients. Clients of the same manager share its connections.
#[derive(Clone)]
pub(crate) struct Network {
    dialer: Dialer,
    pub(super) liveness: Arc<PeerLiveness>,
    incarnation: Arc<Incarnation>,
    time: Arc<Time>,
    lines: Arc<Mutex<Lines>>,
    /// Each large message holds a permit while it is on its way.
    large: Arc<Semaphore>,
}

/// One line for each manager and each address that it has had.
type Lines = BTreeMap<(u64, SocketAddr), Arc<Mutex<Line>>>;

/// The connections to one manager.
pub(super) struct Line {
    small: Channel,
    large: Channel,
    pub(super) dialed: Instant,
    /// Start of the first call after the last answer.
    silent_since: Option<Instant>,
    /// A vote that was asked for ahead of the library: see [`Client::canvass`].
    pub(super) ballot: Option<(VoteRequest<u64>, VoteResponse<u64>)>,
}

/// Sends messages to one manager.
#[derive(Clone)]
pub(crate) struct Client {
    pub(super) target: u64,
    address: SocketAddr,
    line: Arc<Mutex<Line>>,
    pub(super) network: Network,
}

/// The RPC to call.
#[derive(Clone, Copy)]
pub(super) enum Call {
    Append,
    PreVote,
    TakeOver,
    Compare,
    Vote,
    Snapshot,
}

impl Network {
    pub(crate) fn new(
        dialer: Dialer,
        liveness: Arc<PeerLiveness>,
        incarnation: Arc<Incarnation>,
        time: Arc<Time>,
    ) -> Self {
        Self {
            dialer,
            liveness,
            incarnation,
            time,
            lines: Arc::default(),
            large: Arc::new(Semaphore::new(Semaphore::MAX_PERMITS)),
        }
    }

    pub(crate) fn client(&self, target: u64, node: &Peer) -> Client {
        let address = node.address;
        let mut lines = self.lines.lock().unwrap_or_else(PoisonError::into_inner);
        let line = lines
            .entry((target, address))
            .or_insert_with(|| Arc::new(Mutex::new(self.dial(address))));
        Client {
            target,
            address,
            line: Arc::clone(line),
            network: self.clone(),
        }
    }

    fn dial(&self, address: SocketAddr) -> Line {
        Line {
            small: (self.dialer)(address),
            large: (self.dialer)(address),
            dialed: Instant::now(),
            silent_since: None,
            ballot: None,
        }
    }

    /// The slack that followers must give this leader.
    pub(super) fn slack(&self) -> Duration {
        let own = self.liveness.slack.own();
        if self.large.available_permits() < Semaphore::MAX_PERMITS {
            own.max(LARGE_SLACK)
        } else {
            own
        }
    }
}

impl Client {
    /// Asks for a vote, and keeps the answer for the library, which would not wait as long. To the library it is an answer
    /// that was delayed on its way. Returns whether the vote was granted.
    pub(crate) async fn canvass(&self, request: VoteRequest<u64>, deadline: Duration) -> bool {
        let answer: Result<VoteResponse<u64>, RPCError<u64, Peer, RaftError<u64>>> =
            self.call(Call::Vote, &request, deadline).await;
        answer.is_ok_and(|answer| self.line().ballot.insert((request, answer)).1.vote_granted)
    }

    /// Asks whether the manager would vote for this one; see [`super::election`].
    pub(crate) async fn would_grant(
        &self,
        question: Question,
        deadline: Duration,
    ) -> Result<bool, RPCError<u64, Peer, RaftError<u64>>> {
        self.call(Call::PreVote, question, deadline).await
    }

    /// Asks the manager to take over leadership; see [`super::handover`].
    pub(crate) async fn take_over(
        &self,
        summons: Summons,
        deadline: Duration,
    ) -> Result<bool, RPCError<u64, Peer, RaftError<u64>>> {
        self.call(Call::TakeOver, summons, deadline).await
    }

    /// Requests the manager's state after an entry; see [`super::fingerprint`].
    pub(crate) async fn compare(
        &self,
        query: Query,
        deadline: Duration,
    ) -> Result<Option<Excerpt>, RPCError<u64, Peer, RaftError<u64>>> {
        self.call(Call::Compare, query, deadline).await
    }

    /// Sends one message and waits for the answer until `deadline`.
    pub(super) async fn call<Q, A, E>(
        &self,
        call: Call,
        request: Q,
        deadline: Duration,
    ) -> Result<A, RPCError<u64, Peer, RaftError<u64, E>>>
    where
        Q: Serialize,
        A: DeserializeOwned,
        E: std::error::Error + DeserializeOwned,
    {
        let ends = Ends {
            raft_id: self.target,
            incarnation: self.network.incarnation.own(),
        };
        let body = wire::encode(ends, &request).map_err(|e| NetworkError::new(&e))?;
        let answer = self.send(call, body, deadline).await.map_err(|status| {
            if let Some(incarnation) = expelled::superseded_by(&status) {
                self.network.incarnation.heard(incarnation, self.address);
            }
            tracing::debug!(raft_id = self.target, address = %self.address, %status, "cannot reach a manager");
            RPCError::Unreachable(Unreachable::new(&status))
        })?;
        let answer: Result<A, RaftError<u64, E>> =
            wire::decode(ends, &answer).map_err(|e| NetworkError::new(&e))?;
        let peer = Peer {
            address: self.address,
        };
        let answer =
            answer.map_err(|error| RemoteError::new_with_node(self.target, peer, error))?;
        // Only an answer from its Raft node counts. A manager with failed storage still accepts connections.
        self.network.liveness.answered(self.target);
        Ok(answer)
    }

    async fn send(&self, call: Call, body: Bytes, deadline: Duration) -> Result<Bytes, Status> {
        let late = || Status::new(Code::DeadlineExceeded, "no response before the deadline");
        if body.len() > SMALL_BYTES {
            // A message for a lost manager fills no queue. Repetitions for a full one must not delay elections.
            let counts = self.network.liveness.takes_entries(self.target);
            let _counted = counts.then(|| self.network.large.try_acquire());
            let channel = self.connected().large.clone();
            return timeout(deadline, self.exchange(channel, call, body))
                .await
                .map_err(|_| late())?;
        }
        let (this, channel, sent) = (self.clone(), self.connected().small.clone(), Instant::now());
        let exchange = tokio::spawn(timeout(deadline.max(LATE), async move {
            let answer = this.exchange(channel, call, body).await?;
            if matches!(call, Call::Append | Call::PreVote | Call::Vote) {
                this.network.liveness.slack.note(sent);
            }
            Ok(answer)
        }));
        match timeout(deadline, exchange).await {
            Ok(Ok(Ok(answer))) => answer,
            _ => Err(late()),
        }
    }

    async fn exchange(&self, channel: Channel, call: Call, body: Bytes) -> Result<Bytes, Status> {
        let message = v1::RaftMessage {
            body,
            // Only a leader sends appends, and its heartbeats are appends, too.
            time_ms: matches!(call, Call::Append).then(|| self.network.time.now().0),
            slack_ms: self.network.slack().as_millis().try_into().unwrap_or(0),
        };
        let (mut message, liveness) = (Request::new(message), &self.network.liveness);
        if matches!(call, Call::Append) {
            liveness.disks.add_full(message.metadata_mut());
        }
        let mut client = RaftClient::new(channel)
            .max_decoding_message_size(MESSAGE_LIMIT_BYTES)
            .max_encoding_message_size(MESSAGE_LIMIT_BYTES);
        let answer = match call {
            Call::Append => client.append(message).await,
            Call::PreVote => client.pre_vote(message).await,
            Call::TakeOver => client.take_over(message).await,
            Call::Compare => client.compare(message).await,
            Call::Vote => client.vote(message).await,
            Call::Snapshot => client.snapshot(message).await,
        };
        match &answer {
            Ok(answer) => liveness.disks.hear_answer(self.target, answer.metadata()),
            // The manager still follows. A leader that counted it as lost could not say why nothing is written.
            Err(refusal) if peer_disks::is_refusal(refusal) => {
                liveness.disks.hear_refusal(self.target, refusal);
                liveness.answered(self.target);
            }
            Err(status) => return Err(status.clone()),
        }
        self.line().silent_since = None;
        Ok(answer?.into_inner().body)
    }

    /// Returns the line for a call, with new connections if the last calls were all unanswered.
    fn connected(&self) -> MutexGuard<'_, Line> {
        let patience = REDIAL_AFTER + self.network.slack();
        let mut line = self.line();
        if line.silent_since.get_or_insert_with(Instant::now).elapsed() > patience {
            *line = self.network.dial(self.address);
        }
        line
    }

    pub(super) fn line(&self) -> MutexGuard<'_, Line> {
        self.line.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
