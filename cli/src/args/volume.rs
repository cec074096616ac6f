//! `volume ls/inspect/rm`.

use clap::{Args, Subcommand};

use super::{Filter, InspectFlags, ListFlags};

/// Commands on volumes.
#[derive(Debug, Subcommand)]
pub(crate) enum VolumeCommand {
    /// List volumes, and the node that stores each volume
    #[command(visible_alias = "list")]
    Ls(VolumeLsArgs),
    /// Show details of volumes, as JSON or readable text
    Inspect(VolumeInspectArgs),
    /// Choose which node's copy of a volume tasks use
    ///
    /// No data is copied or deleted. The command fails while a task uses another copy.
    Use(VolumeUseArgs),
    /// Forget volumes, so that their tasks start with empty volumes
    ///
    /// Tasks that are waiting for the data then start on another node. Without --node, the data is not deleted: it
    /// remains on its node as a Docker volume.
    #[command(visible_alias = "remove")]
    Rm(VolumeRmArgs),
    #[command(flatten)]
    Data(super::VolumeDataCommand),
}

/// `volume ls`.
#[derive(Debug, Args)]
pub(crate) struct VolumeLsArgs {
    /// Filter by name= or node=
    #[arg(short, long, value_name = "KEY=VALUE")]
    pub(crate) filter: Vec<Filter>,
    /// List every named Docker volume on every node
    #[arg(long)]
    pub(crate) copies: bool,
    #[command(flatten)]
    pub(crate) printed: ListFlags,
}

/// `volume inspect`.
#[derive(Debug, Args)]
pub(crate) struct VolumeInspectArgs {
    #[command(flatten)]
    pub(crate) printed: InspectFlags,
    /// Name of the volume
    #[arg(required = true, value_name = "VOLUME")]
    pub(crate) volumes: Vec<String>,
}

/// `volume use`.
#[derive(Debug, Args)]
pub(crate) struct VolumeUseArgs {
    /// Name of the volume
    pub(crate) volume: String,
    /// The node that has the copy
    pub(crate) node: String,
}

/// `volume rm`.
#[derive(Debug, Args)]
pub(crate) struct VolumeRmArgs {
    /// Delete the copy on this node, including its data
    ///
    /// The copy that tasks use cannot be deleted.
    #[arg(long, value_name = "NODE")]
    pub(crate) node: Option<String>,
    /// Name of the volume
    #[arg(required = true, value_name = "VOLUME")]
    pub(crate) volumes: Vec<String>,
}

/// The flag of the commands that replace or remove tasks.
#[derive(Debug, Clone, Copy, Args)]
pub(crate) struct DataLossFlag {
    /// Continue even if tasks lose the data in their anonymous volumes, or a database starts empty or gets a second server
    #[arg(long, help_heading = "Data")]
    pub(crate) allow_data_loss: bool,
}
