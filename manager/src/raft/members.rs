//! Changes the set of voters. New managers start as learners and become voters once they have caught up.
//!
//! Each step is checked before it is taken: the managers that answer now must still be a majority of the voters
//! afterwards.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use openraft::ChangeMembers;
use openraft::error::{ChangeMembershipError, ClientWriteError, RaftError};
use openraft::raft::ClientWriteResponse;
use tokio::sync::Mutex;
use tokio::time::Instant;

use super::batch::from_fatal;
use super::error::{Leader, MembersError, ProposeError};
use super::handover::HandOver;
use super::leadership::{self, DEADLINE, Metrics, Office, has_quorum, quorum};
use super::peer_liveness::PeerLiveness;
use super::types::{Consensus, Peer, TypeConfig};

/// Time limit for a new manager to catch up: enough for a snapshot of a large cluster over a slow link, and the start
/// of a process.
const CATCH_UP: Duration = Duration::from_secs(60);
/// How many entries a learner may lag behind when it becomes a voter. New entries arrive all the time, so waiting for
/// a lag of zero might never end.
const LAG: u64 = 64;

/// Interval for checking whether enough other managers have answered. It is well below the heartbeat interval.
const CONTACT_POLL: Duration = Duration::from_millis(20);

/// Changes the voters, one change at a time.
pub(crate) struct Members {
    raft: Consensus,
    liveness: Arc<PeerLiveness>,
    hand_over: HandOver,
    one_at_a_time: Mutex<()>,
}

type Written = Result<ClientWriteResponse<TypeConfig>, RaftError<u64, ClientWriteError<u64, Peer>>>;

impl Members {
    pub(crate) fn new(hand_over: HandOver) -> Self {
        Self {
            raft: hand_over.raft.clone(),
            liveness: Arc::clone(&hand_over.liveness),
            hand_over,
            one_at_a_time: Mutex::new(()),
        }
    }

    /// The voters and their addresses.
    pub(crate) fn voters(&self) -> BTreeMap<u64, SocketAddr> {
        voters(&self.raft.metrics().borrow())
    }

    /// Makes a manager a voter and waits until it is one. Succeeds if it already is a voter.
    ///
    /// Once it has caught up, `replaced` may name a voter that leaves in the same joint change, and a step to take before.
    /// A leader that is named transfers its leadership instead.
    pub(crate) async fn add<F>(
        &self,
        raft_id: u64,
        address: SocketAddr,
        replaced: impl FnOnce() -> Option<(u64, F)>,
    ) -> Result<(), MembersError>
    where
        F: Future<Output = Result<(), MembersError>>,
    {
        let _guard = self.one_at_a_time.lock().await;
        self.settle().await?;
        let voters = voters(&self.metrics()?);
        if voters.get(&raft_id) == Some(&address) {
            return Ok(());
        }
        let taken = |(id, at): &(&u64, &SocketAddr)| **id == raft_id || **at == address;
        if let Some((id, at)) = voters.iter().find(taken) {
            return Err(MembersError::Taken {
                raft_id: *id,
                address: *at,
            });
        }
        // A learner from a failed attempt may have another address.
        let peer = Peer { address };
        let nodes = BTreeMap::from([(raft_id, peer)]);
        self.change(ChangeMembers::SetNodes(nodes)).await?;
        if let Err(error) = self.catch_up(raft_id, address).await {
            // Otherwise the leader would try to reach it forever.
            let forget = ChangeMembers::RemoveNodes(BTreeSet::from([raft_id]));
            if let Err(error) = self.change(forget).await {
                tracing::warn!(raft_id, %error, "the new manager remains a learner");
            }
            return Err(error);
        }
        let (old, first) = replaced().unzip();
        let after = voters
            .into_keys()
            .filter(|id| Some(*id) != old)
            .chain([raft_id])
            .collect();
        self.check_quorum(&after).await?;
        if old == Some(self.hand_over.raft_id) {
            return Err(self.resign().await);
        }
        if let Some(first) = first {
            first.await?;
        }
        self.change(ChangeMembers::ReplaceAllVoters(after)).await
    }

    /// Changes the address at which the other managers call one of them.
    pub(crate) async fn relocate(
        &self,
        raft_id: u64,
        address: SocketAddr,
    ) -> Result<(), MembersError> {
        let _guard = self.one_at_a_time.lock().await;
        self.settle().await?;
        let nodes = BTreeMap::from([(raft_id, Peer { address })]);
        self.change(ChangeMembers::SetNodes(nodes)).await
    }

    /// Removes a manager from the voters. Succeeds if it is not a voter. A leader does not remove itself: it
    /// transfers its leadership, and then refuses like any manager that does not lead.
    pub(crate) async fn remove(&self, raft_id: u64) -> Result<(), MembersError> {
        let _guard = self.one_at_a_time.lock().await;
        self.settle().await?;
        let metrics = self.metrics()?;
        let id = BTreeSet::from([raft_id]);
        if !voters(&metrics).contains_key(&raft_id) {
            let membership = metrics.membership_config.membership();
            if membership.get_node(&raft_id).is_none() {
                return Ok(());
            }
            return self.change(ChangeMembers::RemoveNodes(id)).await;
        }
        self.may_remove(raft_id).await?;
        if raft_id == self.hand_over.raft_id {
            return Err(self.resign().await);
        }
        self.change(ChangeMembers::RemoveVoters(id)).await
    }

    /// Checks whether a manager could be removed from the voters now.
    pub(crate) async fn may_remove(&self, raft_id: u64) -> Result<(), MembersError> {
        let mut after: BTreeSet<u64> = voters(&self.metrics()?).into_keys().collect();
        if !after.remove(&raft_id) {
            return Ok(());
        }
        if after.is_empty() {
            return Err(MembersError::LastVoter(raft_id));
        }
        self.check_quorum(&after).await
    }

    /// Transfers leadership to another manager.
    pub(crate) async fn hand_over(&self) -> Result<(), MembersError> {
        let _guard = self.one_at_a_time.lock().await;
        self.hand_over.run().await?;
        Ok(())
    }

    /// Transfers leadership to another manager, and returns the error for a manager that does not lead.
    async fn resign(&self) -> MembersError {
        match self.hand_over.run().await {
            Ok(leader) => ProposeError::NotLeader { leader }.into(),
            Err(error) => error.into(),
        }
    }

    /// Completes a change that a previous leader left unfinished. If that change removes this manager, another
    /// manager must complete it.
    async fn settle(&self) -> Result<(), MembersError> {
        let metrics = self.metrics()?;
        let configs = metrics.membership_config.membership().get_joint_config();
        match configs.as_slice() {
            [_, goal] if !goal.contains(&self.hand_over.raft_id) => Err(self.resign().await),
            [_, goal] => {
                self.change(ChangeMembers::ReplaceAllVoters(goal.clone()))
                    .await
            }
            _ => Ok(()),
        }
    }

    /// Waits until a learner has the leader's entries.
    async fn catch_up(&self, raft_id: u64, address: SocketAddr) -> Result<(), MembersError> {
        let mut metrics = self.raft.metrics();
        let until = Instant::now() + CATCH_UP;
        loop {
            let lag = {
                let now = metrics.borrow_and_update();
                leading(&now, &self.liveness)?;
                lag(&now, raft_id)
            };
            if lag.is_some_and(|lag| lag <= LAG) {
                return Ok(());
            }
            match tokio::time::timeout_at(until, metrics.changed()).await {
                Ok(Ok(())) => {}
                Ok(Err(_)) => return Err(ProposeError::Stopped.into()),
                Err(_) => {
                    return Err(MembersError::NotCaughtUp {
                        raft_id,
                        address,
                        waited_s: CATCH_UP.as_secs(),
                    });
                }
            }
        }
    }

    /// Counts only managers that answer from now on. A manager that died a moment ago has also answered recently, and
    /// a change that relied on it could not be undone without it.
    async fn check_quorum(&self, after: &BTreeSet<u64>) -> Result<(), MembersError> {
        let asked = Instant::now();
        let reachable = loop {
            let reachable = self.liveness.since(asked);
            if has_quorum(after, &reachable) {
                return Ok(());
            }
            if asked.elapsed() > self.liveness.patience() {
                break reachable;
            }
            tokio::time::sleep(CONTACT_POLL).await;
        };
        Err(MembersError::LossOfQuorum {
            voters: after.len(),
            needed: quorum(after.len()),
            reachable: after.intersection(&reachable).count(),
        })
    }

    /// Returns the library's current metrics, if this manager leads.
    fn metrics(&self) -> Result<Metrics, MembersError> {
        let metrics = self.raft.metrics().borrow().clone();
        leading(&metrics, &self.liveness)?;
        Ok(metrics)
    }

    async fn change(&self, change: ChangeMembers<u64, Peer>) -> Result<(), MembersError> {
        // The change writes two entries, one after the other, and so needs twice the time.
        let written: Written = tokio::time::timeout(
            2 * (DEADLINE + self.liveness.slack.get()),
            self.raft.change_membership(change, false),
        )
        .await
        .map_err(|_| ProposeError::NoQuorum)?;
        match written {
            Ok(_) => Ok(()),
            Err(RaftError::Fatal(fatal)) => Err(from_fatal(fatal).into()),
            Err(RaftError::APIError(ClientWriteError::ForwardToLeader(forward))) => {
                let leader = forward.leader_id.zip(forward.leader_node);
                Err(ProposeError::NotLeader {
                    leader: leader.map(|(raft_id, peer)| Leader {
                        raft_id,
                        address: peer.address,
                    }),
                }
                .into())
            }
            Err(RaftError::APIError(ClientWriteError::ChangeMembershipError(error))) => {
                Err(refused(&error))
            }
        }
    }
}

/// The managers that vote, with their addresses. While the voters change, these are the managers that vote before and
/// after the change. A new manager does not count earlier: until then, the loss of an old one can cost the quorum.
pub(crate) fn voters(metrics: &Metrics) -> BTreeMap<u64, SocketAddr> {
    let membership = metrics.membership_config.membership();
    let configs = membership.get_joint_config();
    membership
        .voter_ids()
        .filter(|id| configs.iter().all(|config| config.contains(id)))
        .filter_map(|id| Some((id, membership.get_node(&id)?.address)))
        .collect()
}

/// Fails unless this manager leads and reaches a quorum.
fn leading(metrics: &Metrics, liveness: &PeerLiveness) -> Result<(), ProposeError> {
    match leadership::office(metrics, liveness) {
        Office::Leader => Ok(()),
        Office::Isolated => Err(ProposeError::NoQuorum),
        Office::Follower => Err(ProposeError::NotLeader {
            leader: leadership::leadership(metrics, liveness).leader,
        }),
    }
}

/// Returns how many entries a learner lags behind; `None` before its first answer.
fn lag(metrics: &Metrics, raft_id: u64) -> Option<u64> {
    let matched = (*metrics.replication.as_ref()?.get(&raft_id)?)?;
    Some(metrics.last_log_index?.saturating_sub(matched.index))
}

fn refused(error: &ChangeMembershipError<u64>) -> MembersError {
    match error {
        ChangeMembershipError::InProgress(_) => MembersError::InProgress,
        // The changes made here cannot cause either error.
        ChangeMembershipError::EmptyMembership(_) | ChangeMembershipError::LearnerNotFound(_) => {
            ProposeError::Storage(error.to_string()).into()
        }
    }
}
