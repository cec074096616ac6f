//! Decides each step of `swarmlet reboot`. The command reads the cluster, calls [`Run::next`], and carries the step out.
//!
//! One host after the other has its *turn*: workers first, then managers, the leader, and the command's own host.
//!
//! ```text
//! no obstacle ─▶ claimed ─▶ draining ────────────────▶ rebooting ────────▶ recovering ─────────▶ next host, or rebalance
//!                no other   tasks move, balancers      a new boot ID,      replicas are healthy,
//!                claim      notice, `--run` succeeds   the node is ready   balancers notice
//! ```
//!
//! The turn and the finished work are node labels (`record.rs`). They change in one write with the availability, and
//! only if the node is unchanged. So any computer can continue a run, even on a cluster of an older release.
//! `obstacle.rs` says whether a host may go down and whether it is back, and `impact.rs` what users will notice.
//!
//! # Invariants
//!
//! - At most one node is past its claim. Its turn ends only when the replicas that were healthy are so again.
//! - A manager goes down only while all others vote. A replica goes down only while those on other nodes are healthy.
//!   Both are checked before the drain, before `--run`, and before the reboot.
//! - The boot ID is recorded before the reboot, and a host obeys only while it has that ID. No host reboots twice, unless it
//!   says that later updates require it.
//! - A container counts as healthy after a reboot only once its node has reported a new process.
//! - A node ends with its earlier availability, unless a user has chosen another one meanwhile.
//!
//! # Failures
//!
//! | event | effect |
//! |---|---|
//! | the command is interrupted, a wait times out, or `--run` fails | the host keeps its turn, and the next run begins there |
//! | the command is interrupted during `--run` | the host completes it. The next run waits for that, and runs it again. |
//! | the run is repeated with another `--run` | finished hosts are drained for it, and reboot again only if they require it |
//! | a second run starts | it takes over the turn that its plan has shown. A run that sees any other turn stops. |
//! | a record is older than four days | only its earlier availability counts. No other record depends on a clock. |
//! | the command's manager reboots, or the quorum is lost | the command connects again, and decides nothing without a leader |
//! | the command's own host reboots | that host is the last one, and stays drained until the command is repeated |
//! | a deployment, a job, a backup, a move or a restore is under way | the drain waits. After it, only the last three delay the reboot: an update may need the drained node. |
//! | a user ends the drain, or removes the node | the run stops |
//! | a user removes the label of the turn | the run stops, and the next one begins anew |
//! | a task that can run nowhere else ends during the drain | it starts again on the drained node (`scheduler/filter.rs`) |
//! | the cloud announces the termination of the host | it does not reboot, so that its volumes can move |
//! | the node was paused | it is active until the replicas that need it have started |
//! | the cluster has one node | it is not drained, which would only lengthen the outage |

mod impact;
mod obstacle;
mod record;
mod replicas;
mod run;
#[cfg(test)]
mod simulation;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::time::Duration;

use crate::model::{Availability, Node, NodeId, NodeSpec, ServiceId};
use crate::state::State;

pub use impact::{Impact, impacts};
pub use obstacle::{Obstacle, before_drain};
use record::TURN_LABEL;
pub use record::{Phase, Turn};
pub use run::Run;

/// The cluster as its leader reports it to a client.
#[derive(Debug, Clone)]
pub struct ClusterView {
    /// Nodes, services, tasks, volumes, operations, deployments and the backup schedule.
    pub state: State,
    /// The manager that has answered.
    pub leader: NodeId,
    /// The voters that the leader reaches, including itself.
    pub voters: BTreeSet<NodeId>,
}

/// What a host reports through SSH.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BootFacts {
    /// The node of its daemon.
    pub node: NodeId,
    /// The kernel draws a new one at each boot.
    pub boot_id: String,
    /// Whether its updates need a reboot, or it cannot tell.
    pub requires_reboot: bool,
    /// Whether its updates are known to need a reboot.
    pub is_reboot_due: bool,
    /// Whether a command of `--run`, or a package manager, is still running.
    pub is_busy: bool,
}

/// What the user has asked for.
#[derive(Debug, Clone, Default)]
pub struct RebootOptions {
    /// `--run`.
    pub command: Option<String>,
    /// `--if-required`.
    pub if_required: bool,
    /// How long an external balancer needs to notice a change of a health page.
    pub balancer_delay: Duration,
    /// The boot ID of the computer that runs the command.
    pub own_boot_id: String,
}

/// What the command does next.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Step {
    /// Replace the node's specification, unless the node has changed since the view. The outcome may stay unknown.
    Update(NodeId, NodeSpec),
    /// Ask the host, and pass its answer to [`Run::note_facts`].
    Inspect(NodeId),
    /// Run the user's command on the host. A failure ends the run.
    Execute(NodeId),
    /// Reboot the host if it has this boot ID.
    Reboot(NodeId, String),
    /// Look at the cluster again after a pause.
    Wait(Obstacle),
    /// Rebalance these services.
    Rebalance(Vec<ServiceId>),
    /// Exit with success.
    Finish,
}

/// Why a run cannot continue. Most variants have a host name.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum RebootError {
    /// A second run has claimed or taken over a turn.
    #[error(
        "another reboot command is working on {0}: let it finish; if it has stopped, repeat this command"
    )]
    OtherRun(String),
    /// A host has its turn, but is not among those of this run.
    #[error(
        "the reboot of {0} is unfinished: add that host to this command; to give its reboot up and keep its present \
         availability, run `swarmlet node update --label-rm {TURN_LABEL} {0}`"
    )]
    Unfinished(String),
    /// A user or a later version has written the label.
    #[error(
        "cannot read the label {TURN_LABEL} of {0}: unless a newer version of swarmlet is rebooting that host, run \
         `swarmlet node update --label-rm {TURN_LABEL} {0}`"
    )]
    Unreadable(String),
    /// A user has intervened.
    #[error(
        "another command has ended the drain or the reboot of {0}: to continue, repeat this command"
    )]
    Cancelled(String),
    /// A host's node is not in the state.
    #[error("node {0} is not part of the cluster: list only the other hosts")]
    Removed(NodeId),
}

/// Whether the cluster has only one node, which is not drained for its reboot.
#[must_use]
pub fn is_single_node(state: &State) -> bool {
    state.nodes().count() == 1
}

fn is_drained(state: &State, node: &Node) -> bool {
    node.spec.availability == Availability::Drain || is_single_node(state)
}

fn hostname(node: &Node) -> String {
    node.description.hostname.clone()
}
