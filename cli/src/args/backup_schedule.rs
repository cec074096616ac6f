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
    /// Make a scheduled backup now, of the cluster and its marked volumes
    ///
    /// The leader makes the backup, and continues if you interrupt the command.
    Run(BackupsRunArgs),
}

/// `cluster backups ls`.
#[derive(Debug, Args)]
pub(crate) struct BackupsLsArgs {
    #[command(flatten)]
    pub(crate) printed: ListFlags,
    /// Where to look instead of the destination of scheduled backups; a directory is one on the leader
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
