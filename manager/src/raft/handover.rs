//! Transfers leadership to another manager.
//!
//! A leader that is to be removed first transfers its leadership, and the next leader removes it. Suppose it removed
//! itself and died while the final membership was only in its own log. After its return it would have the newest log
//! but no vote. The others would need its vote and not get it, because their logs are older. No manager could ever be
//! elected again.
//!
//! The consensus library cannot transfer leadership, and voters refuse a candidate while they hear the leader. So the
//! transfer works like this:
//!
//! ```text
//! writes wait ─→ the successor has all entries ─→ no heartbeat for a lease ─→ the successor starts an election
//! ```

use std::sync::Arc;
use std::time::Duration;

use openraft::ServerState;
use serde::{Deserialize, Serialize};
use swarmlet_core::disk_space;
use tokio::time::{sleep, timeout};

use super::batch::{Batcher, from_fatal};
use super::error::{Leader, ProposeError};
use super::leadership::DEADLINE;
use super::leadership::Metrics;
use super::members::voters;
use super::network::Network;
use super::peer_liveness::PeerLiveness;
use super::types::{Consensus, LogId, Peer, Vote};

/// The last heartbeat may still be on its way when heartbeats stop.
const LEASE_MARGIN: Duration = Duration::from_millis(20);

/// The leader's request to its successor.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Summons {
    /// The leader's own vote. A request from an earlier term is outdated.
    pub(crate) vote: Vote,
    /// The successor must have all entries up to this one.
    pub(crate) last_log: Option<LogId>,
}

/// Transfers leadership to another voter.
#[derive(Clone)]
pub(crate) struct HandOver {
    pub(crate) raft_id: u64,
    pub(crate) raft: Consensus,
    pub(crate) liveness: Arc<PeerLiveness>,
    pub(crate) network: Network,
    pub(crate) batcher: Batcher,
    /// How long voters refuse every candidate after they last heard the leader.
    pub(crate) lease: Duration,
}

impl HandOver {
    /// Returns the new leader; `None` if this manager stopped leading and the next leader is not known yet.
    ///
    /// # Errors
    ///
    /// [`ProposeError::NoQuorum`] if no successor took over in time. This manager then continues to lead.
    pub(crate) async fn run(&self) -> Result<Option<Leader>, ProposeError> {
        // New entries would keep the successor from catching up.
        let _no_writes = self.batcher.pause().await;
        let successor = timeout(DEADLINE, self.successor()).await;
        let (successor, peer) = successor.map_err(|_| ProposeError::NoQuorum)??;
        let _silence = Silence::begin(&self.raft);
        sleep(self.lease + LEASE_MARGIN).await;
        let vote = self.raft.with_raft_state(|state| *state.vote_ref()).await;
        let summons = Summons {
            vote: vote.map_err(from_fatal)?,
            last_log: self.raft.data_metrics().borrow().last_log,
        };
        let client = self.network.client(successor, &peer);
        match client.take_over(summons, self.lease).await {
            Ok(true) => {}
            Ok(false) => return Err(ProposeError::NoQuorum),
            Err(error) => {
                tracing::warn!(successor, %error, "the successor did not take over");
                return Err(ProposeError::NoQuorum);
            }
        }
        self.succeeded().await
    }

    /// Waits for a voter that answers, has all entries, and has room to lead.
    async fn successor(&self) -> Result<(u64, Peer), ProposeError> {
        let mut metrics = self.raft.metrics();
        loop {
            let found = self.find_successor(&metrics.borrow_and_update());
            if let Some(found) = found {
                return Ok(found);
            }
            metrics.changed().await.map_err(|_| ProposeError::Stopped)?;
        }
    }

    fn find_successor(&self, metrics: &Metrics) -> Option<(u64, Peer)> {
        let replication = metrics.replication.as_ref()?;
        let is_current = |raft_id: &u64| {
            let matched = replication.get(raft_id).copied().flatten();
            matched.map(|matched| matched.index) == metrics.last_log_index
        };
        // During a change, the successor must be a voter after the change as well.
        let voters = voters(metrics);
        let current = self
            .liveness
            .voters(voters.keys().copied().filter(is_current), None);
        let raft_id = disk_space::successor(self.raft_id, &current)?;
        let address = *voters.get(&raft_id)?;
        Some((raft_id, Peer { address }))
    }

    async fn succeeded(&self) -> Result<Option<Leader>, ProposeError> {
        let mut metrics = self.raft.metrics();
        let resigned = metrics.wait_for(|now| now.state != ServerState::Leader);
        match timeout(DEADLINE, resigned).await {
            Ok(Ok(_)) => {}
            Ok(Err(_)) => return Err(ProposeError::Stopped),
            Err(_) => return Err(ProposeError::NoQuorum),
        }
        let known = |now: &Metrics| {
            let raft_id = now.current_leader.filter(|id| *id != self.raft_id)?;
            let address = voters(now).get(&raft_id).copied()?;
            Some(Leader { raft_id, address })
        };
        let elected = timeout(self.lease, metrics.wait_for(|now| known(now).is_some())).await;
        let leader = elected
            .ok()
            .and_then(Result::ok)
            .and_then(|now| known(&now));
        tracing::info!(successor = ?leader, "this manager has handed over its leadership");
        Ok(leader)
    }
}

/// Suppresses the leader's heartbeats while it exists.
struct Silence<'a>(&'a Consensus);

impl<'a> Silence<'a> {
    fn begin(raft: &'a Consensus) -> Self {
        raft.runtime_config().heartbeat(false);
        Self(raft)
    }
}

impl Drop for Silence<'_> {
    fn drop(&mut self) {
        self.0.runtime_config().heartbeat(true);
    }
}
