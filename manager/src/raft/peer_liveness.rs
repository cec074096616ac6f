//! Records when each of the other managers last answered.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use swarmlet_core::disk_space::Voter;
use tokio::time::Instant;

use super::peer_disks::PeerDisks;
use super::slack::Slack;
use super::types::Vote;

/// Shared by all clients of the other managers. The clients write, everything else reads.
#[derive(Debug)]
pub(crate) struct PeerLiveness {
    own: u64,
    /// A manager that is silent for longer than this counts as unreachable.
    patience: Duration,
    answered: Mutex<BTreeMap<u64, Instant>>,
    /// The vote and the start of the latest append that each manager has accepted.
    followed: Mutex<BTreeMap<u64, (Vote, Instant)>>,
    pub(crate) slack: Slack,
    pub(crate) disks: PeerDisks,
}

impl PeerLiveness {
    pub(crate) fn new(own: u64, patience: Duration) -> Self {
        Self {
            own,
            patience,
            answered: Mutex::default(),
            followed: Mutex::default(),
            slack: Slack::default(),
            disks: PeerDisks::default(),
        }
    }

    /// Records that a manager has just answered.
    pub(crate) fn answered(&self, raft_id: u64) {
        self.lock().insert(raft_id, Instant::now());
    }

    /// A manager that is silent for longer than this counts as unreachable.
    pub(crate) fn patience(&self) -> Duration {
        self.patience + self.slack.get()
    }

    /// Records that a manager has accepted the vote of an append that was sent at this time.
    pub(crate) fn follows(&self, raft_id: u64, vote: Vote, sent: Instant) {
        let mut followed = self.followed.lock().unwrap_or_else(PoisonError::into_inner);
        if followed.get(&raft_id).is_none_or(|(_, at)| *at < sent) {
            followed.insert(raft_id, (vote, sent));
        }
    }

    /// Returns the managers that had no later vote at `moment`, including this one.
    pub(crate) fn following(&self, vote: Vote, moment: Instant) -> BTreeSet<u64> {
        let followed = self.followed.lock().unwrap_or_else(PoisonError::into_inner);
        let current = followed
            .iter()
            .filter(|(_, (its, sent))| *its == vote && *sent > moment);
        current
            .map(|(raft_id, _)| *raft_id)
            .chain([self.own])
            .collect()
    }

    /// Returns the managers that answered recently, including this one.
    pub(crate) fn reachable(&self) -> BTreeSet<u64> {
        let (now, patience) = (Instant::now(), self.patience());
        self.those(|at| now.duration_since(at) <= patience)
    }

    /// Returns the managers that answered after `moment` and have room for entries, including this one.
    pub(crate) fn since(&self, moment: Instant) -> BTreeSet<u64> {
        let answered = self.voters(self.those(|at| at > moment), None).into_iter();
        answered
            .filter(Voter::can_store)
            .map(|voter| voter.raft_id)
            .collect()
    }

    /// Whether another manager answered recently and has room for entries.
    pub(crate) fn takes_entries(&self, raft_id: u64) -> bool {
        let found = self.voters([raft_id], None);
        found
            .iter()
            .all(|voter| voter.is_reachable && voter.can_store())
    }

    /// Describes managers for the decisions about full disks.
    pub(crate) fn voters(
        &self,
        raft_ids: impl IntoIterator<Item = u64>,
        own_free_bytes: Option<u64>,
    ) -> Vec<Voter> {
        let reachable = self.reachable();
        let voter = |raft_id| Voter {
            raft_id,
            is_reachable: reachable.contains(&raft_id),
            free_bytes: if raft_id == self.own {
                own_free_bytes
            } else {
                self.disks.free_bytes(raft_id)
            },
        };
        raft_ids.into_iter().map(voter).collect()
    }

    fn those(&self, counts: impl Fn(Instant) -> bool) -> BTreeSet<u64> {
        self.lock()
            .iter()
            .filter(|(_, at)| counts(**at))
            .map(|(raft_id, _)| *raft_id)
            .chain([self.own])
            .collect()
    }

    fn lock(&self) -> std::sync::MutexGuard<'_, BTreeMap<u64, Instant>> {
        self.answered.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
