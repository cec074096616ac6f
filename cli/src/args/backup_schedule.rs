//! `cluster backups`.

use clap::{Args, Subcommand};
use swarmlet_core::model::Location;

use super::ListFlags;

/// Commands on backup sets.
#[derive(Debug, Subcommand)]
pub(crate) enum BackupsCommand {
    /// List backup sets, oldest first
    #[command(visible_alias = "list")]
    Ls(BackupsLsArgs),
    /// Run the scheduled backup now
    ///
    /// It includes the cluster and the volumes that have backups enabled. The leader runs the backup, and continues if
    /// you interrupt the command.
    Run(BackupsRunArgs),
}

/// `cluster backups ls`.
#[derive(Debug, Args)]
pub(crate) struct BackupsLsArgs {
    #[command(flatten)]
    pub(crate) printed: ListFlags,
    /// Location to list [default: the destination of scheduled backups]
    ///
    /// A directory is a path on the leader.
    #[arg(value_name = "s3://BUCKET/PREFIX|DIRECTORY")]
    pub(crate) location: Option<Location>,
}

/// `cluster backups run`.
#[derive(Debug, Args)]
pub(crate) struct BackupsRunArgs {
    /// Do not wait for the result
    #[arg(short, long)]
    pub(crate) detach: bool,
}
