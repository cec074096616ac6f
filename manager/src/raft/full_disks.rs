//! Carries out the decisions of [`swarmlet_core::disk_space`] on the leader: it hands over, or says why nothing is written.

use std::time::Duration;

use swarmlet_core::disk_space::{self, FullDisks, Lead};
use tokio::time::{sleep, timeout};

use super::Raft;
use super::error::ProposeError;
use super::leadership::{DEADLINE, Office};

/// Time between two decisions. Reports of free space arrive with each heartbeat.
const INTERVAL: Duration = Duration::from_millis(150);

/// Pause after a failed hand-over. Each attempt may interrupt the heartbeats.
const RETRY: Duration = Duration::from_secs(1);

impl Raft {
    /// The managers whose disks keep the leader from writing. Followers know them too, while they hear the leader.
    #[must_use]
    pub fn full_disks(&self) -> Option<FullDisks> {
        let full = self.inner.liveness.disks.full();
        let has_leader = self.inner.leadership.borrow().leader.is_some();
        (has_leader && !full.is_empty()).then(|| FullDisks::of(&self.state(), &full))
    }

    /// Watches the disks whenever this manager leads. Never returns.
    pub(super) async fn watch_disks(self) {
        loop {
            sleep(INTERVAL).await;
            match self.judge_disks() {
                None => {}
                Some(Lead::Keep) => self.announce(&[]),
                Some(Lead::Stuck { full }) => self.announce(&full),
                Some(Lead::HandOver { .. }) => {
                    tracing::warn!("the disk is full: this manager hands over its leadership");
                    if let Err(error) = self.inner.members.hand_over().await {
                        tracing::warn!(%error, "no other manager took over");
                        self.announce(&[self.raft_id()]);
                        sleep(RETRY).await;
                    }
                }
            }
        }
    }

    /// Refuses a proposal that the disks do not allow. During a hand-over, the caller is sent to the successor.
    pub(super) async fn check_disks(&self) -> Result<(), ProposeError> {
        let own = self.inner.space.for_proposal().await;
        // The first entry of a cluster has no hosts to name.
        if self.state().cluster().is_none() {
            return own;
        }
        let full = match self.judge_disks() {
            None | Some(Lead::Keep) => return own.map_err(|_| self.not_leader()),
            Some(Lead::Stuck { full }) => full,
            Some(Lead::HandOver { .. }) => {
                let mut leadership = self.watch_leadership();
                let resigned = leadership.wait_for(|now| !now.is_self);
                if timeout(DEADLINE + self.slack(), resigned).await.is_ok() {
                    return Err(self.not_leader());
                }
                vec![self.raft_id()]
            }
        };
        Err(ProposeError::DisksFull(FullDisks::of(&self.state(), &full)))
    }

    /// Resolves if a proposal is overdue because followers have turned out to be full.
    pub(super) async fn unstored(&self) -> ProposeError {
        sleep(DEADLINE).await;
        loop {
            if let Some(disks) = self.stuck() {
                return ProposeError::Unstored(disks);
            }
            sleep(INTERVAL).await;
        }
    }

    /// Refuses a current read that would wait in vain: it needs an entry of this leader, which too few managers can store.
    pub(super) fn check_first_entry(&self) -> Result<(), ProposeError> {
        let is_applied = {
            let metrics = self.inner.consensus.metrics();
            let metrics = metrics.borrow();
            let mut applied = metrics.last_applied.iter();
            applied.any(|entry| entry.leader_id == *metrics.vote.leader_id())
        };
        if is_applied {
            return Ok(());
        }
        self.stuck()
            .map(ProposeError::DisksFull)
            .map_or(Ok(()), Err)
    }

    fn stuck(&self) -> Option<FullDisks> {
        let Lead::Stuck { full } = self.judge_disks()? else {
            return None;
        };
        Some(FullDisks::of(&self.state(), &full))
    }

    /// `None` unless this manager leads and reaches a quorum.
    fn judge_disks(&self) -> Option<Lead> {
        (self.office() == Office::Leader).then(|| {
            let (raft_ids, own) = (self.voters().into_keys(), self.inner.space.free_bytes());
            disk_space::judge(self.raft_id(), &self.inner.liveness.voters(raft_ids, own))
        })
    }

    fn announce(&self, full: &[u64]) {
        if !self.inner.liveness.disks.set_full(full) {
            return;
        }
        if full.is_empty() {
            tracing::info!("the cluster can store changes again");
        } else {
            tracing::error!("{}", FullDisks::of(&self.state(), full));
        }
    }
}
