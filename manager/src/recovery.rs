//! Disaster recovery: one manager continues without the others, which are permanently lost.

use std::net::SocketAddr;
use std::time::Duration;

use swarmlet_core::model::NodeId;
use swarmlet_core::recovery::Survivor;
use tokio::time::timeout;

use crate::clock;
use crate::error::ManagerError;
use crate::manager::{Manager, ManagerConfig};
use crate::raft::{self, RaftError};

/// How long to wait before deciding that there is no leader. An election takes two seconds at most, and a lost leader
/// is noticed sooner.
const LEADER_WAIT: Duration = Duration::from_secs(3);

/// Why this manager must not continue alone.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum NotAlone {
    /// The swarm has a leader.
    #[error(
        "the swarm has a leader (the manager at {0}), so no recovery is needed: remove lost managers with `swarmlet \
         node rm --force ID`; or demote them with `swarmlet node demote ID`"
    )]
    Leader(SocketAddr),
    /// This is the only manager, and it leads.
    #[error(
        "this is the only manager of its swarm and its leader, so no recovery is needed; if its \
         address has changed or it was restored, specify its address with --advertise-addr"
    )]
    OnlyManager,
    /// Enough managers are reachable to elect a leader soon.
    #[error(
        "{present} of {voters} managers are reachable, and {needed} are enough to elect a leader: wait until a leader \
         appears in `swarmlet node ls`; then remove lost managers with `swarmlet node rm --force ID`"
    )]
    Majority {
        /// Number of reachable managers.
        present: usize,
        /// Number of managers.
        voters: usize,
        /// Number of managers needed for a majority.
        needed: usize,
    },
    /// Another manager has already recovered the swarm.
    #[error("{0}")]
    Superseded(raft::Superseded),
}

impl Manager {
    /// Checks whether this manager may continue without the others. It may do so only without a leader, and if too
    /// few managers answer to elect one. `moves` says that the user has named its address, as after a restore, which
    /// is also allowed for the only manager of a cluster.
    ///
    /// # Errors
    /// [`NotAlone`] says why recovery is not allowed.
    pub async fn may_go_on_alone(&self, moves: bool) -> Result<(), NotAlone> {
        let raft = self.raft();
        let check = raft.check_quorum().await;
        if let Some(superseded) = raft.superseded() {
            // A manager that was left behind may recover only if no manager of the later incarnation is reachable.
            return if check.superseded {
                Err(NotAlone::Superseded(superseded))
            } else {
                Ok(())
            };
        }
        if check.voters <= 1 {
            return if moves {
                Ok(())
            } else {
                Err(NotAlone::OnlyManager)
            };
        }
        let mut leadership = raft.watch_leadership();
        // Reachable managers with a majority elect a leader. Without a majority, the leader that is still known may
        // have just been lost.
        let settled = leadership.wait_for(|now| now.leader.is_some() == check.has_quorum);
        // After a timeout the leadership is taken as it is.
        let _ = timeout(LEADER_WAIT, settled).await;
        let leader = raft.watch_leadership().borrow().leader;
        match leader {
            Some(leader) => Err(NotAlone::Leader(leader.address)),
            None if check.has_quorum => Err(NotAlone::Majority {
                present: check.present,
                voters: check.voters,
                needed: check.needed,
            }),
            None => Ok(()),
        }
    }

    /// Rewrites the stored state of a manager that is not running. At its next start the manager is the only voter,
    /// with the address from `config` and the state that it has on disk. Returns the host names of the managers that
    /// were left behind.
    ///
    /// # Errors
    /// [`ManagerError::Raft`]. Nothing has changed then.
    pub async fn go_on_alone(
        config: ManagerConfig,
        raft_id: u64,
        node: NodeId,
    ) -> Result<Vec<String>, ManagerError> {
        let survivor = Survivor {
            node,
            address: config.address,
            now: clock::now(),
        };
        let dir = config.raft(raft_id).dir;
        // Runs in its own task, because the store may panic on bytes that it did not write.
        let rewritten =
            tokio::task::spawn_blocking(move || raft::go_on_alone(&dir, raft_id, &survivor)).await;
        let state = match rewritten {
            Ok(rewritten) => rewritten?,
            Err(error) => return Err(RaftError::Failed(error.to_string()).into()),
        };
        let incarnation = state.cluster().map_or(0, |cluster| cluster.incarnation);
        let mut left_behind: Vec<String> = state
            .nodes()
            .filter(|node| node.superseded && node.version == state.version())
            .map(|node| node.description.hostname.clone())
            .collect();
        left_behind.sort_unstable();
        tracing::warn!(
            incarnation,
            ?left_behind,
            "this manager continues the cluster without the other managers"
        );
        Ok(left_behind)
    }
}
