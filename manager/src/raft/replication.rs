//! The calls of the consensus library.
//!
//! The library drops an append after one heartbeat interval, sends it again, and sends no heartbeats meanwhile. Entries
//! that need longer would never arrive. So an append runs in its own task, and a repeated call waits for that task and
//! sends a heartbeat instead. Waiting longer in one call is no option: the library stops until its calls have ended
//! whenever the voters change.

use std::time::Duration;

use openraft::EntryPayload;
use openraft::error::{InstallSnapshotError, NetworkError, RPCError, RaftError};
use openraft::network::{Backoff, RPCOption, RaftNetwork, RaftNetworkFactory};
use openraft::raft::{
    AppendEntriesRequest, AppendEntriesResponse, InstallSnapshotRequest, InstallSnapshotResponse,
    VoteRequest, VoteResponse,
};
use tokio::task::JoinHandle;
use tokio::time::{Instant, timeout};

use super::network::{Call, Client, LATE, Network};
use super::types::{LogId, Peer, TypeConfig, Vote};
use super::wire;

/// Pause after a manager could not be reached, and between the heartbeats during a snapshot. It must be well below the
/// shortest election timeout. Otherwise a restarted follower would start an election before its leader tries it again.
const PAUSE: Duration = Duration::from_millis(150);

/// An append is sent again after this time, the slack, and the time for its bytes.
const RESEND_AFTER: Duration = Duration::from_millis(500);

/// A twenty-fifth of a link of 10 Mbit/s.
const SLOWEST_BYTES_PER_SECOND: f64 = 50e3;

type Append = AppendEntriesRequest<TypeConfig>;
type Appended = Result<AppendEntriesResponse<u64>, RPCError<u64, Peer, RaftError<u64>>>;

/// The library makes a new one for each confirmation of a read, which therefore never gets an earlier call's answer.
pub(crate) struct Replicator {
    client: Client,
    /// Of entries, and of a heartbeat: the library sends one between two calls whenever it has committed something.
    flights: [Option<Flight>; 2],
}

/// An append whose answer the library has not taken yet.
struct Flight {
    vote: Vote,
    previous: Option<LogId>,
    /// `None` for a heartbeat.
    last: Option<LogId>,
    sent: Instant,
    limit: Duration,
    answer: JoinHandle<Appended>,
}

impl RaftNetworkFactory<TypeConfig> for Network {
    type Network = Replicator;

    async fn new_client(&mut self, target: u64, node: &Peer) -> Replicator {
        Replicator {
            client: self.client(target, node),
            flights: [None, None],
        }
    }
}

impl Replicator {
    /// Whether the answer to an earlier append is still expected, and also answers this one.
    fn continues(&self, flight: &Flight, request: &Append) -> bool {
        let is_expected =
            self.client.line().dialed <= flight.sent && flight.sent.elapsed() < flight.limit;
        (flight.vote, flight.previous) == (request.vote, request.prev_log_id)
            && (is_expected || flight.answer.is_finished())
    }
}

impl Client {
    fn launch(&self, request: Append) -> Flight {
        let sizes = request.entries.iter().map(|entry| match &entry.payload {
            EntryPayload::Normal(payload) => payload.0.len(),
            EntryPayload::Blank | EntryPayload::Membership(_) => 0,
        });
        let transfer =
            Duration::from_secs_f64(sizes.sum::<usize>() as f64 / SLOWEST_BYTES_PER_SECOND);
        let limit = RESEND_AFTER + self.network.slack() + transfer;
        Flight {
            vote: request.vote,
            previous: request.prev_log_id,
            last: request.entries.last().map(|entry| entry.log_id),
            sent: Instant::now(),
            limit,
            answer: tokio::spawn(self.clone().append(request, limit.max(LATE))),
        }
    }

    /// Tells the manager that its leader lives. An append after no entry fits every log, and changes none.
    fn pulse(&self, vote: Vote, leader_commit: Option<LogId>) {
        let request = Append {
            vote,
            prev_log_id: None,
            entries: Vec::new(),
            leader_commit,
        };
        tokio::spawn(self.clone().append(request, LATE));
    }

    async fn append(self, request: Append, deadline: Duration) -> Appended {
        let (vote, sent) = (request.vote, Instant::now());
        let answer = self.call(Call::Append, request, deadline).await?;
        if !matches!(answer, AppendEntriesResponse::HigherVote(_)) {
            self.network.liveness.follows(self.target, vote, sent);
        }
        Ok(answer)
    }
}

impl Drop for Flight {
    fn drop(&mut self) {
        // Entries would take the link from their repetition. A late answer to a heartbeat still confirms the leader.
        if self.last.is_some() {
            self.answer.abort();
        }
    }
}

impl RaftNetwork<TypeConfig> for Replicator {
    async fn append_entries(&mut self, request: Append, _: RPCOption) -> Appended {
        let wanted = request.entries.last().map(|entry| entry.log_id);
        let kind = usize::from(wanted.is_none());
        let flight = match self.flights[kind]
            .take()
            .filter(|it| self.continues(it, &request))
        {
            Some(flight) => {
                // The follower commits only entries that it has accepted from this leader.
                self.client.pulse(request.vote, request.leader_commit);
                flight
            }
            None => self.client.launch(request),
        };
        let flight = self.flights[kind].insert(flight);
        let (last, answer) = (flight.last, (&mut flight.answer).await);
        self.flights[kind] = None;
        Ok(match answer.map_err(|error| NetworkError::new(&error))?? {
            AppendEntriesResponse::Success if last < wanted => {
                AppendEntriesResponse::PartialSuccess(last)
            }
            answer => answer,
        })
    }

    async fn install_snapshot(
        &mut self,
        request: InstallSnapshotRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<
        InstallSnapshotResponse<u64>,
        RPCError<u64, Peer, RaftError<u64, InstallSnapshotError>>,
    > {
        let (vote, sent) = (request.vote, Instant::now());
        let call = self.client.call(
            Call::Snapshot,
            wire::Chunk::from(request),
            option.hard_ttl(),
        );
        let mut call = std::pin::pin!(call);
        loop {
            self.client.pulse(vote, None);
            match timeout(PAUSE, &mut call).await {
                Ok(answer) => return answer,
                Err(error) if self.client.line().dialed > sent => {
                    return Err(NetworkError::new(&error).into());
                }
                Err(_) => {}
            }
        }
    }

    async fn vote(
        &mut self,
        request: VoteRequest<u64>,
        option: RPCOption,
    ) -> Result<VoteResponse<u64>, RPCError<u64, Peer, RaftError<u64>>> {
        let ballot = self.client.line().ballot.take();
        match ballot.filter(|(asked, _)| *asked == request) {
            Some((_, answer)) => Ok(answer),
            None => {
                self.client
                    .call(Call::Vote, request, option.hard_ttl())
                    .await
            }
        }
    }

    fn backoff(&self) -> Backoff {
        Backoff::new(std::iter::repeat(PAUSE))
    }
}
