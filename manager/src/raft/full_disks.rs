//! Carries out the decisions of [`swarmlet_core::disk_space`]: a leader hands over, or says why nothing is written. A follower
//! that stores no entries gives up its sessions with nodes.

use std::time::Duration;

use swarmlet_core::command::Command;
use swarmlet_core::disk_space::{self, FOLLOWER_FLOOR_BYTES, FullDisks, Lead};
use swarmlet_proto::beat;
use tokio::time::{sleep, timeout};

use super::Raft;
use super::error::ProposeError;
use super::leadership::{DEADLINE, Office};

/// Time between two decisions. Reports of free space arrive with each heartbeat.
const INTERVAL: Duration = Duration::from_millis(125);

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

    /// Whether this manager has no room for the entries that the others commit, so that its state gets ever older.
    pub(crate) fn is_left_behind(&self) -> bool {
        let leadership = *self.inner.leadership.borrow();
        let free_bytes = self.inner.space.free_bytes();
        free_bytes.is_some_and(|free| free < FOLLOWER_FLOOR_BYTES)
            && leadership.leader.is_some()
            && !leadership.is_self
            && self.inner.liveness.disks.full().is_empty()
    }

    /// Resolves while this manager [is left behind](Self::is_left_behind).
    pub(crate) async fn left_behind(&self) {
        // The sender lives as long as this handle.
        let _ = self.inner.left_behind.subscribe().wait_for(|is| *is).await;
    }

    /// Watches the disks. Never returns.
    pub(super) async fn watch_disks(self) {
        loop {
            beat::next(INTERVAL).await;
            let (sender, now) = (&self.inner.left_behind, self.is_left_behind());
            sender.send_if_modified(|before| std::mem::replace(before, now) != now);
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
    pub(super) async fn check_disks(&self, commands: &[Command]) -> Result<(), ProposeError> {
        let own = self.inner.space.for_proposal().await;
        // The first entry of a cluster has no hosts to name.
        if self.state().cluster().is_none() {
            return own;
        }
        let full = match self.judge_disks() {
            None | Some(Lead::Keep) => return own.map_err(|_| self.not_leader()),
            Some(Lead::Stuck { .. }) if self.stores_removals(commands).await => return Ok(()),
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

    /// Whether these are removals, which the only manager stores in the headroom of its log.
    async fn stores_removals(&self, commands: &[Command]) -> bool {
        let state = self.state();
        self.voters().len() == 1
            && !commands.is_empty()
            && commands.iter().all(|it| disk_space::is_removal(&state, it))
            && self.inner.space.has_headroom().await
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

    /// Refuses a current read that could not finish: it needs an entry of this leader, which too few managers can store.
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
