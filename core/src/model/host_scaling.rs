//! How the number of hosts follows the tasks. `core/src/nodes/hosts/mod.rs` has the design.

use serde::Serialize;

use super::cluster::Cluster;
use super::id::NodeId;
use super::time::Timestamp;

/// In which directions the leader changes its Auto Scaling group.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum ScaleHosts {
    /// It adds hosts.
    Grow,
    /// It also removes them.
    Both,
}

/// The leader's last decision about the group.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HostScaling {
    /// What happens.
    pub phase: HostPhase,
    /// The number of hosts that the group should have; zero if the group cannot be read.
    pub capacity: u32,
    /// The node that is to leave.
    pub leaving: Option<NodeId>,
    /// A sentence for people.
    pub reason: String,
    /// When it was decided.
    pub since: Timestamp,
}

impl Cluster {
    /// Whether the leader empties this node in order to terminate its host.
    pub(crate) fn is_spare(&self, node: &NodeId) -> bool {
        self.host_scaling
            .as_ref()
            .is_some_and(|it| it.leaving.as_ref() == Some(node))
    }
}

/// What happens to the group.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum HostPhase {
    /// Nothing.
    Steady,
    /// Tasks wait for hosts that are on their way.
    Growing,
    /// No further host can be expected.
    Stuck,
    /// A host leaves.
    Shrinking,
    /// AWS has refused to terminate a host.
    Refused,
}
