//! `join-token`.

use clap::{Args, ValueEnum};
use swarmlet_core::model::Role;

/// `swarmlet join-token`.
#[derive(Debug, Args)]
pub(crate) struct JoinTokenArgs {
    /// Replace the token; nodes that already joined are not affected
    #[arg(long)]
    pub(crate) rotate: bool,
    /// Print only the token
    #[arg(short, long)]
    pub(crate) quiet: bool,
    /// Role of the nodes that join with the token
    #[arg(value_enum)]
    pub(crate) role: RoleArg,
}

/// Role of a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum RoleArg {
    /// Runs tasks
    Worker,
    /// Runs tasks and keeps a replica of the swarm's state
    Manager,
}

impl From<RoleArg> for Role {
    fn from(arg: RoleArg) -> Self {
        match arg {
            RoleArg::Worker => Self::Worker,
            RoleArg::Manager => Self::Manager,
        }
    }
}
