//! `node ls/inspect/ps/update/rm`.

use clap::{Args, Subcommand, ValueEnum};
use swarmlet_core::model::Availability;

use super::RoleArg;
use super::{DryRunFlags, Filter, InspectFlags, ListFlags};
use crate::values::key_value;

/// Commands on nodes.
#[derive(Debug, Subcommand)]
pub(crate) enum NodeCommand {
    /// List nodes
    #[command(visible_alias = "list")]
    Ls(NodeLsArgs),
    /// Show details of nodes, as JSON or readable text
    Inspect(NodeInspectArgs),
    /// List the tasks on nodes
    Ps(NodePsArgs),
    /// Change a node's availability, labels or role
    Update(NodeUpdateArgs),
    /// Promote workers to managers
    Promote(NodeRoleArgs),
    /// Demote managers to workers
    Demote(NodeRoleArgs),
    /// Remove nodes that are down from the cluster
    #[command(visible_alias = "remove")]
    Rm(NodeRmArgs),
}

/// `node ls`.
#[derive(Debug, Args)]
pub(crate) struct NodeLsArgs {
    /// Show only matching nodes, such as role=manager
    ///
    /// The keys are id=, name=, role=, availability=, node.label=, label= (a Docker Engine label) and membership=.
    #[arg(short, long, value_name = "KEY=VALUE")]
    pub(crate) filter: Vec<Filter>,
    #[command(flatten)]
    pub(crate) printed: ListFlags,
}

/// `node inspect`.
#[derive(Debug, Args)]
pub(crate) struct NodeInspectArgs {
    #[command(flatten)]
    pub(crate) printed: InspectFlags,
    /// Id, id prefix, host name or "self"
    #[arg(required = true, value_name = "NODE")]
    pub(crate) nodes: Vec<String>,
}

/// `node ps`.
#[derive(Debug, Args)]
pub(crate) struct NodePsArgs {
    /// Filter by id=, name= or desired-state=
    #[arg(short, long, value_name = "KEY=VALUE")]
    pub(crate) filter: Vec<Filter>,
    #[command(flatten)]
    pub(crate) printed: super::TaskListFlags,
    /// Id, id prefix, host name or "self"
    #[arg(default_value = "self", value_name = "NODE")]
    pub(crate) nodes: Vec<String>,
}

/// `node update`.
#[derive(Debug, Args)]
pub(crate) struct NodeUpdateArgs {
    #[command(flatten)]
    pub(crate) plan: DryRunFlags,
    /// Availability of the node for tasks
    #[arg(long, value_enum)]
    pub(crate) availability: Option<AvailabilityArg>,
    /// Role of the node; both roles run tasks
    #[arg(long, value_enum)]
    pub(crate) role: Option<RoleArg>,
    /// Add or change a label of the node
    #[arg(long, value_name = "KEY=VALUE", value_parser = key_value)]
    pub(crate) label_add: Vec<(String, String)>,
    /// Remove a label of the node
    #[arg(long, value_name = "KEY")]
    pub(crate) label_rm: Vec<String>,
    /// Do not ask before draining a node whose tasks have volumes
    ///
    /// The command asks only in a terminal.
    #[arg(short, long, help_heading = "Drain")]
    pub(crate) yes: bool,
    /// Do not wait until the node's primaries have switched over and its standbys have stopped
    #[arg(short, long, help_heading = "Drain")]
    pub(crate) detach: bool,
    /// Id, id prefix, host name or "self"
    #[arg(value_name = "NODE")]
    pub(crate) node: String,
}

/// `node promote` and `node demote`.
#[derive(Debug, Args)]
pub(crate) struct NodeRoleArgs {
    /// Id, id prefix, host name or "self"
    #[arg(required = true, value_name = "NODE")]
    pub(crate) nodes: Vec<String>,
}

/// `node rm`.
#[derive(Debug, Args)]
pub(crate) struct NodeRmArgs {
    /// Also remove managers and nodes that are not down
    #[arg(short, long)]
    pub(crate) force: bool,
    /// Id, id prefix or host name
    #[arg(required = true, value_name = "NODE")]
    pub(crate) nodes: Vec<String>,
}

/// Whether a node takes tasks.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum AvailabilityArg {
    /// Accept new tasks
    Active,
    /// Keep the current tasks, but accept no new tasks
    Pause,
    /// Move the tasks to other nodes
    Drain,
}

impl From<AvailabilityArg> for Availability {
    fn from(argument: AvailabilityArg) -> Self {
        match argument {
            AvailabilityArg::Active => Self::Active,
            AvailabilityArg::Pause => Self::Pause,
            AvailabilityArg::Drain => Self::Drain,
        }
    }
}
