//! Removes this node from its cluster.

use std::net::SocketAddr;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use swarmlet_manager::Manager;

use super::Node;
use crate::layout::Layout;
use crate::record::Leaving;

/// How long a leaving manager tries to notify the others.
const LEAVE_VOTERS: Duration = Duration::from_secs(15);

/// Time limit for the answer about the node's last copies of blobs. A manager answers after at most 20 s.
const HAND_OVER: Duration = Duration::from_secs(25);

impl Node {
    /// Removes this node from the voters if it is one, or returns why it must not leave.
    ///
    /// # Errors
    /// Docker's message about leaving managers.
    pub(crate) async fn may_leave(&self, how: Leaving) -> Result<()> {
        let force = how == Leaving::Forced;
        if force {
            // Advice for emergencies relies on this. Tasks may end as soon as the other managers know of the departure.
            self.agent.keep_volumes();
        }
        self.hand_over_blobs(how).await?;
        const MANAGER: &str = "You are attempting to leave the swarm on a node that is \
             participating as a manager.";
        let Some(manager) = &self.manager else {
            return Ok(());
        };
        if manager.raft().superseded().is_some() {
            // The node was removed from the cluster long ago.
            return Ok(());
        }
        let voters = manager.raft().voters();
        // After a crash during `leave`, the others may already have removed the node.
        let votes = self
            .record
            .raft_id
            .is_some_and(|id| voters.contains_key(&id));
        if votes && voters.len() == 1 {
            if force {
                return Ok(());
            }
            bail!(
                "{MANAGER} Removing the last manager erases all current state of the swarm. Use \
                 `--force` to ignore this message."
            );
        }
        let Err(reason) = leave_voters(manager, &self.record.managers).await else {
            return Ok(());
        };
        if force {
            tracing::warn!(
                reason,
                "leaving although the other managers could not be notified"
            );
            return Ok(());
        }
        bail!(
            "{MANAGER} The other managers could not remove it: {reason}. If it leaves anyway, the \
             swarm may lose its quorum. The only way to restore a swarm that has lost consensus is \
             to reinitialize it. Use `--force` to suppress this message."
        )
    }

    /// The local volumes of the node's tasks that stay on the host.
    pub(crate) async fn volumes(&self) -> Vec<String> {
        if self.identities.identity().drill().is_some() {
            return Vec::new();
        }
        Vec::from_iter(self.agent.volumes().await)
    }

    /// Has the last copies of stored images moved to other nodes. A node that reaches no manager cannot know of any.
    async fn hand_over_blobs(&self, how: Leaving) -> Result<()> {
        match tokio::time::timeout(HAND_OVER, self.agent.hand_over_blobs()).await {
            Ok(Ok(0)) => {}
            Ok(Ok(_)) if how != Leaving::Forced => bail!(
                "this node has the last copy of a stored image, so it did not leave the cluster: try again once \
                 `swarmlet image ls` shows more copies; to leave anyway and lose the image, pass --force"
            ),
            Ok(Ok(blobs)) => tracing::warn!(blobs, "leaving with the last copies of blobs"),
            Ok(Err(_)) | Err(_) => tracing::warn!("no manager has taken over the node's blobs"),
        }
        Ok(())
    }

    /// Removes the node for good: its tasks, its balancer, and its files.
    pub(crate) async fn leave(self, layout: &Layout) -> Result<()> {
        let tasks = self.agent.leave().await;
        self.balancer.stop().await;
        crate::earlier_node::stop_balancers(layout).await;
        self.stop_manager().await;
        layout.wipe()?;
        swarmlet_primitives::drill::set(None);
        tracing::info!("left the swarm");
        tasks.context("the node left the swarm, but cleanup did not finish")
    }
}

/// Removes a manager from the voters. If this manager does not have the cluster's state yet, it
/// asks the managers in `known`.
///
/// # Errors
/// Why the other managers have not confirmed it.
pub(super) async fn leave_voters(manager: &Manager, known: &[SocketAddr]) -> Result<(), String> {
    match tokio::time::timeout(LEAVE_VOTERS, manager.leave(known)).await {
        Ok(Ok(())) => Ok(()),
        Ok(Err(error)) => Err(format!("{:#}", anyhow::Error::new(error))),
        Err(_) => Err("the other managers do not respond".to_owned()),
    }
}
