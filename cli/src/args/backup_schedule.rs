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
    /// Remove a backup set that no other set needs
    ///
    /// If the set has the last backup of a volume or of the cluster, the command names it and asks, also in a script.
    #[command(visible_alias = "remove")]
    Rm(BackupsRmArgs),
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

/// `cluster backups rm`.
#[derive(Debug, Args)]
pub(crate) struct BackupsRmArgs {
    /// Do not ask for confirmation
    #[arg(short, long)]
    pub(crate) yes: bool,
    /// Location of the set as `ls` prints it, or only its last part
    #[arg(value_name = "SET")]
    pub(crate) set: String,
}
