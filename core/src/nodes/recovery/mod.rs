//! Disaster recovery: how a cluster that has permanently lost most of its managers continues with a single one.
//!
//! Without a majority no log entry can be committed, so recovery is not a command. The surviving manager takes its
//! own copy of the state, and [`go_on_alone`] rewrites it. Services, tasks, workers, tokens and certificates stay
//! unchanged. The other managers lose their role and are marked as superseded: their states may have diverged, so
//! none of them may rejoin with its old state. Of two states, the one with the greater incarnation is the later
//! one.

use std::net::SocketAddr;
use std::sync::Arc;

use crate::model::{ManagerInfo, Node, NodeId, NodeState, Role, Timestamp, Version};
use crate::scheduler::possible_writers;
use crate::state::State;

/// How far recovery advances the version. The lost managers may have used versions that the survivor does not
/// know, and a new state must never look older than one of theirs. At a hundred changes per second, this number
/// lasts for four months.
const VERSIONS: u64 = 1_000_000_000;

/// The manager that continues the cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Survivor {
    /// Its node.
    pub node: NodeId,
    /// The address at which other nodes will reach it.
    pub address: SocketAddr,
    /// The current time of its clock.
    pub now: Timestamp,
}

/// Why a manager cannot continue the cluster alone.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum RecoveryError {
    /// It never received the cluster's state.
    #[error("this manager has no copy of the cluster's state yet")]
    NoState,
    /// Its copy of the state is from before it became a manager.
    #[error("this manager's copy of the cluster's state is from before this node became a manager")]
    NoManager,
}

/// Returns the state with which the survivor continues. If two survivors of the same cluster do this, the later
/// one has the greater incarnation.
///
/// # Errors
/// [`RecoveryError`] if the state is missing or too old.
pub fn go_on_alone(state: &State, survivor: &Survivor) -> Result<State, RecoveryError> {
    let mut cluster = state.cluster().cloned().ok_or(RecoveryError::NoState)?;
    let own = state
        .node(&survivor.node)
        .and_then(|node| node.manager.as_ref())
        .ok_or(RecoveryError::NoManager)?;
    let raft_id = own.raft_id;
    let version = Version(state.version().0 + VERSIONS);
    cluster.incarnation = (cluster.incarnation + 1).max(survivor.now.0);
    cluster.recoveries.push(Timestamp(cluster.incarnation));
    cluster.version = version;

    let now = state.time().max(survivor.now);
    let mut next = state.clone().at(now);
    next.version = version;
    next.suspend_expiries();
    next.cluster = Some(Arc::new(cluster));
    for node in state.nodes().filter(|node| node.manager.is_some()) {
        let mut node = node.clone();
        node.version = version;
        if node.id == survivor.node {
            node.manager = Some(ManagerInfo {
                raft_id,
                address: survivor.address,
            });
            // The survivor may have been about to be demoted, which would leave the cluster without a manager.
            node.spec.role = Role::Manager;
        } else {
            leave_behind(state, &mut node, now);
        }
        next.nodes.insert(node.id.clone(), Arc::new(node));
    }
    Ok(next)
}

/// Marks a lost manager as down, so that its tasks are replaced at once. One with a single writer becomes unknown instead,
/// so that the other nodes first try whether its host answers.
fn leave_behind(state: &State, node: &mut Node, now: Timestamp) {
    let has_writers = possible_writers(state, node).next().is_some();
    node.manager = None;
    node.spec.role = Role::Worker;
    node.superseded = true;
    if !(has_writers && node.host_answers()) {
        node.problems.clear();
    }
    node.port_problems.clear();
    let absent = if has_writers {
        NodeState::Unknown
    } else {
        NodeState::Down
    };
    if node.status.state != NodeState::Down && node.status.state != absent {
        node.status.state = absent;
        node.status.since = now;
    }
    node.status.message = "the swarm continues without this manager since `swarmlet init \
         --force-new-cluster`; if the node comes back, run `swarmlet leave --force` on it and join \
         it again"
        .to_owned();
}

#[cfg(test)]
mod tests;
