//! The replicated log. This is the only module that knows the consensus library.
//!
//! A [`Raft`] accepts commands ([`Raft::propose`]) and replicates them to a majority of the managers. It applies them
//! with [`swarmlet_core::apply`] and publishes the resulting state ([`Raft::state`], [`Raft::watch_state`]). It must
//! not know what a command means, who may propose it, or when.
//!
//! ```text
//! propose ─→ batch ─→ openraft ─→ log ─────→ (sealed, one redb file, one sync per entry)
//!                        │  ╲──→ network ─→ server of another manager
//!                        ↓
//!                     machine ─→ watch_state
//!                        ╰────→ snapshot ──→ (sealed, every 10,000 entries or 32 MiB)
//! ```
//!
//! Guarantees:
//!
//! - A vote or an entry is on the disk before any other manager is told of it.
//! - A file that lost acknowledged data is refused at the start ([`storage`]). It is never repaired silently.
//! - A failed write stops this replica ([`Raft::failed`]). A failed sync is never repeated, because the operating
//!   system drops the pages of the first attempt.
//! - The outcome of a proposal that timed out is unknown: it may still be applied.
//! - A message from another incarnation of the cluster is refused ([`incarnation`]). So managers that were left behind by
//!   a disaster recovery ([`go_on_alone`]) have no influence any more.
//! - A leader never removes itself from the voters. It transfers its leadership first ([`handover`]).
//! - A leader with a full disk hands over. If no manager can write, each one knows whose disks are full ([`full_disks`]).
//! - A manager does not participate while another manager with the same number runs elsewhere ([`duplicate`]).
//! - A manager does not follow a leader that lacks entries which it has applied ([`lost_entries`]).
//! - Slow links and processors make the time limits longer, and cause no election ([`slack`], [`replication`]).
//! - No manager leads after its start without an election. Current reads ([`Raft::linearizable`]) always ask a
//!   quorum.

mod batch;
mod blocking;
mod compaction;
mod config;
mod disk_space;
mod duplicate;
mod election;
mod error;
mod events;
mod fingerprint;
mod full_disks;
mod handover;
mod incarnation;
mod leadership;
mod log;
mod lost_entries;
mod machine;
mod members;
mod network;
mod open;
mod peer_disks;
mod peer_liveness;
mod quorum_check;
mod recovery;
mod replication;
mod reserve;
mod seal;
mod server;
mod slack;
mod snapshot;
mod storage;
mod time;
mod types;
mod wire;
mod witness;

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use openraft::error::{CheckIsLeaderError, Fatal, InitializeError, RaftError as LibraryError};
use swarmlet_core::command::Proposal;
use swarmlet_core::decision::Decision;
use swarmlet_core::divergence::StateHash;
use swarmlet_core::events::{Begin, Page};
use swarmlet_core::model::{Timestamp, Version};
use swarmlet_core::state::State;
use swarmlet_proto::v1::raft_server::RaftServer;
use tokio::sync::watch;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

pub use self::batch::Committed;
pub use self::config::RaftConfig;
pub use self::error::{Leader, MembersError, ProposeError, RaftError};
pub use self::fingerprint::state_hash;
pub use self::incarnation::Superseded;
pub use self::leadership::Leadership;
pub use self::quorum_check::QuorumCheck;
pub use self::recovery::go_on_alone;
pub(crate) use self::recovery::start_from;
pub use self::server::RaftService;

use self::batch::{Batcher, from_fatal};
use self::disk_space::FreeSpace;
use self::election::Voter;
use self::error::failure;
use self::events::Events;
use self::fingerprint::{Comparison, Marks};
use self::incarnation::Incarnation;
use self::leadership::{Office, has_quorum, while_leading};
use self::members::Members;
use self::network::Network;
use self::peer_liveness::PeerLiveness;
use self::time::Time;
use self::types::{Consensus, Peer};

/// Pause between two looks at whether slow followers have confirmed the leader.
const CONFIRM_PAUSE: Duration = Duration::from_millis(20);

/// A manager's Raft node. Clones are handles to the same node.
#[derive(Clone)]
pub struct Raft {
    inner: Arc<Inner>,
}

struct Inner {
    raft_id: u64,
    consensus: Consensus,
    liveness: Arc<PeerLiveness>,
    incarnation: Arc<Incarnation>,
    network: Network,
    voter: Voter,
    batcher: Batcher,
    members: Members,
    marks: Marks,
    lost: lost_entries::LostEntries,
    events: Events,
    comparison: Comparison,
    space: Arc<FreeSpace>,
    left_behind: watch::Sender<bool>,
    time: Arc<Time>,
    state: watch::Receiver<Arc<State>>,
    leadership: watch::Receiver<Leadership>,
    stop: CancellationToken,
}

impl Raft {
    /// Creates a new cluster with this manager as its first one, listening at `address`. Returns once this manager
    /// leads.
    ///
    /// # Errors
    ///
    /// [`RaftError::AlreadyBootstrapped`] if its log is in use.
    pub async fn bootstrap(&self, address: SocketAddr) -> Result<(), RaftError> {
        let members = BTreeMap::from([(self.inner.raft_id, Peer { address })]);
        match self.inner.consensus.initialize(members).await {
            Ok(()) => {}
            Err(LibraryError::Fatal(fatal)) => return Err(failure(fatal)),
            Err(LibraryError::APIError(InitializeError::NotAllowed(_))) => {
                return Err(RaftError::AlreadyBootstrapped);
            }
            Err(LibraryError::APIError(error)) => return Err(RaftError::Failed(error.to_string())),
        }
        let mut leadership = self.watch_leadership();
        tokio::select! {
            error = self.failed() => Err(error),
            led = leadership.wait_for(|leadership| leadership.is_self) => {
                led.map(|_| ()).map_err(|_| RaftError::Stopped)
            }
        }
    }

    /// This manager's number among the voters.
    #[must_use]
    pub fn raft_id(&self) -> u64 {
        self.inner.raft_id
    }

    /// Proposes commands and waits until they are applied on this manager. Concurrent proposals share a log entry.
    /// Each command succeeds or fails individually.
    ///
    /// # Errors
    ///
    /// [`ProposeError`], which also says whether the outcome is unknown.
    pub async fn propose(
        &self,
        commands: Vec<impl Into<Decision>>,
    ) -> Result<Committed, ProposeError> {
        let proposal =
            swarmlet_core::decision::proposal(self.now(), commands.into_iter().map(Into::into));
        self.write(proposal).await
    }

    /// As [`propose`](Self::propose), for a proposal that may have no commands.
    pub(crate) async fn write(&self, proposal: Proposal) -> Result<Committed, ProposeError> {
        // An isolated leader would write entries that are never acknowledged.
        if self.office() == Office::Isolated {
            return Err(ProposeError::NoQuorum);
        }
        self.check_disks(&proposal.commands).await?;
        tokio::select! {
            biased;
            result = self.inner.batcher.propose(proposal) => result,
            error = self.unstored() => Err(error),
        }
    }

    /// The state after the last entry that was applied on this manager. It may be outdated on a follower, or on a
    /// former leader that does not know of its successor yet.
    #[must_use]
    pub fn state(&self) -> Arc<State> {
        Arc::clone(&self.inner.state.borrow())
    }

    /// Watches the state. A slow reader sees the latest state and may miss some in between.
    #[must_use]
    pub fn watch_state(&self) -> watch::Receiver<Arc<State>> {
        self.inner.state.clone()
    }

    /// The cursor with which a reader of events begins: the last log entry before them.
    #[must_use]
    pub fn begin_events(&self, begin: Begin) -> Version {
        self.inner.events.begin(begin)
    }

    /// The next events after a log entry. New ones are there before [`Self::watch_state`] reports the new state.
    #[must_use]
    pub fn events_after(&self, cursor: Version) -> Page {
        self.inner.events.after(cursor)
    }

    /// The cluster's time, for comparison with timestamps in the state. The managers' own clocks may differ.
    #[must_use]
    pub fn now(&self) -> Timestamp {
        self.inner.time.now()
    }

    /// Returns a state that contains every write acknowledged before this call.
    ///
    /// # Errors
    ///
    /// [`ProposeError::NotLeader`], or [`ProposeError::NoQuorum`] if too few managers confirm that this one leads.
    /// [`ProposeError::DisksFull`] if this manager has not been able to write since its election.
    pub async fn linearizable(&self) -> Result<Arc<State>, ProposeError> {
        self.check_first_entry()?;
        let began = Instant::now();
        let confirmed = async {
            match self.inner.consensus.ensure_linearizable().await {
                Ok(_) => Ok(()),
                Err(LibraryError::APIError(CheckIsLeaderError::QuorumNotEnough(_))) => {
                    self.confirmed_since(began).await
                }
                Err(LibraryError::APIError(CheckIsLeaderError::ForwardToLeader(_))) => {
                    Err(self.not_leader())
                }
                Err(LibraryError::Fatal(fatal)) => Err(from_fatal(fatal)),
            }
        };
        let confirmed = while_leading(self.watch_leadership(), confirmed).await;
        confirmed
            .unwrap_or(Err(ProposeError::NoQuorum))
            .map(|()| self.state())
    }

    /// Raft's read index for followers that need longer than the one heartbeat for which the library waits. A quorum must
    /// accept appends that were sent after `began`. All committed entries must be applied, and one of this leader.
    async fn confirmed_since(&self, began: Instant) -> Result<(), ProposeError> {
        let Inner {
            consensus,
            liveness,
            ..
        } = &*self.inner;
        let read = consensus.with_raft_state(|state| (*state.vote_ref(), state.committed));
        let (vote, committed) = read.await.map_err(from_fatal)?;
        loop {
            let metrics = consensus.metrics().borrow().clone();
            match leadership::office(&metrics, liveness) {
                Office::Leader if metrics.vote == vote => {}
                Office::Leader | Office::Follower => return Err(self.not_leader()),
                Office::Isolated => return Err(ProposeError::NoQuorum),
            }
            let following = liveness.following(vote, began);
            let configs = metrics.membership_config.membership().get_joint_config();
            let applied = metrics.last_applied;
            if configs.iter().all(|voters| has_quorum(voters, &following))
                && applied >= committed
                && applied.is_some_and(|entry| entry.leader_id == *vote.leader_id())
            {
                return Ok(());
            }
            tokio::time::sleep(CONFIRM_PAUSE).await;
        }
    }

    fn not_leader(&self) -> ProposeError {
        ProposeError::NotLeader {
            leader: self.inner.leadership.borrow().leader,
        }
    }

    /// How much longer than usual managers must be waited for at present.
    #[must_use]
    pub fn slack(&self) -> Duration {
        self.inner.liveness.slack.get()
    }

    /// Watches which manager leads.
    #[must_use]
    pub fn watch_leadership(&self) -> watch::Receiver<Leadership> {
        self.inner.leadership.clone()
    }

    /// The voters and their addresses.
    #[must_use]
    pub fn voters(&self) -> BTreeMap<u64, SocketAddr> {
        self.inner.members.voters()
    }

    /// The managers that answered recently, including this one. Only the leader contacts them continuously, so the
    /// result means nothing on a follower.
    #[must_use]
    pub fn reachable(&self) -> BTreeSet<u64> {
        self.inner.liveness.reachable()
    }

    /// Makes the manager at `address` a voter. Returns once it has caught up and is a voter.
    ///
    /// # Errors
    ///
    /// [`MembersError`] with the reason why the voters did not change.
    pub async fn add_voter(&self, raft_id: u64, address: SocketAddr) -> Result<(), MembersError> {
        self.replace_voter(raft_id, address, || None::<(_, std::future::Ready<_>)>)
            .await
    }

    /// Like [`add_voter`](Self::add_voter), but another voter may leave in the same change: see [`Members::add`].
    pub(crate) async fn replace_voter<F>(
        &self,
        raft_id: u64,
        address: SocketAddr,
        replaced: impl FnOnce() -> Option<(u64, F)>,
    ) -> Result<(), MembersError>
    where
        F: Future<Output = Result<(), MembersError>>,
    {
        self.inner.members.add(raft_id, address, replaced).await
    }

    /// Changes the address of a manager.
    ///
    /// # Errors
    ///
    /// [`MembersError`] with the reason why the old address stays.
    pub async fn relocate_voter(
        &self,
        raft_id: u64,
        address: SocketAddr,
    ) -> Result<(), MembersError> {
        self.inner.members.relocate(raft_id, address).await
    }

    /// Checks whether a manager could be removed from the voters now. The remaining managers must have a quorum.
    ///
    /// # Errors
    ///
    /// [`MembersError`] with the reason why it cannot be removed.
    pub async fn may_remove_voter(&self, raft_id: u64) -> Result<(), MembersError> {
        self.inner.members.may_remove(raft_id).await
    }

    /// Removes a manager from the voters. A leader that is asked to remove itself transfers its leadership and
    /// returns [`ProposeError::NotLeader`]; the caller must then ask the new leader.
    ///
    /// # Errors
    ///
    /// [`MembersError`] with the reason why the voters did not change.
    pub async fn remove_voter(&self, raft_id: u64) -> Result<(), MembersError> {
        self.inner.members.remove(raft_id).await
    }

    /// Resolves with the index of the next entry after `last` at which managers compare their states.
    pub async fn next_mark(&self, last: u64) -> u64 {
        self.inner.comparison.next(last).await
    }

    /// Returns the state hashes of all managers that answer, at an entry from [`Self::next_mark`].
    pub async fn state_hashes(&self, index: u64) -> BTreeMap<u64, StateHash> {
        self.inner.comparison.hashes(index).await
    }

    /// Replaces this manager's state with the state that manager `source` had at an entry from [`Self::next_mark`]. A
    /// leader transfers its leadership first.
    ///
    /// # Errors
    ///
    /// The reason why this manager keeps its state.
    pub async fn rebuild(&self, index: u64, source: u64) -> Result<(), String> {
        if self.office() != Office::Follower {
            let handed_over = self.inner.members.hand_over().await;
            handed_over.map_err(|error| error.to_string())?;
        }
        self.inner.comparison.rebuild(index, source).await
    }

    /// The incarnation of the cluster that this manager belongs to.
    #[must_use]
    pub fn incarnation(&self) -> u64 {
        self.inner.incarnation.own()
    }

    /// The later incarnation that this manager does not belong to, if there is one. This manager was left behind and
    /// no longer participates.
    #[must_use]
    pub fn superseded(&self) -> Option<Superseded> {
        self.inner.incarnation.superseded()
    }

    /// Asks all other voters whether they are reachable.
    pub async fn check_quorum(&self) -> QuorumCheck {
        let inner = &self.inner;
        quorum_check::ask(
            &inner.network,
            &inner.incarnation,
            &inner.consensus,
            inner.raft_id,
        )
        .await
    }

    /// The service that other managers call. It accepts any caller, so access must be checked in front of it.
    #[must_use]
    pub fn service(&self) -> RaftServer<RaftService> {
        RaftServer::new(self.receiver())
            .max_decoding_message_size(server::MESSAGE_LIMIT_BYTES)
            .max_encoding_message_size(server::MESSAGE_LIMIT_BYTES)
    }

    fn receiver(&self) -> RaftService {
        RaftService::new(&self.inner)
    }

    /// Resolves with the reason once this replica has stopped permanently, because its storage failed or an entry
    /// could not be applied. Never resolves after [`Raft::shutdown`].
    pub async fn failed(&self) -> RaftError {
        // This channel closes with the library's task. The full metrics would wake the caller for each message.
        let mut roles = self.inner.consensus.server_metrics();
        while roles.changed().await.is_ok() {}
        let running = self
            .inner
            .consensus
            .metrics()
            .borrow()
            .running_state
            .clone();
        match running {
            Ok(()) | Err(Fatal::Stopped) => std::future::pending().await,
            Err(fatal) => failure(fatal),
        }
    }

    /// Stops participating. Everything acknowledged is already on the disk.
    pub async fn shutdown(&self) {
        self.inner.stop.cancel();
        if let Err(error) = self.inner.consensus.shutdown().await {
            tracing::error!(%error, "the consensus task failed");
        }
    }

    fn office(&self) -> Office {
        leadership::office(
            &self.inner.consensus.metrics().borrow(),
            &self.inner.liveness,
        )
    }
}

impl std::fmt::Debug for Raft {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Raft({})", self.inner.raft_id)
    }
}
