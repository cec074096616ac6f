//! `volume ls/inspect/rm`.

use clap::{Args, Subcommand};

use super::{Filter, InspectFlags, ListFlags};

/// Commands on volumes.
#[derive(Debug, Subcommand)]
pub(crate) enum VolumeCommand {
    /// List volumes, with the node that has the data of each
    #[command(visible_alias = "list")]
    Ls(VolumeLsArgs),
    /// Show details of volumes, as JSON or readable text
    Inspect(VolumeInspectArgs),
    /// Choose the copy of a volume that tasks use
    ///
    /// No data is copied or deleted. The command is refused while a task uses another copy.
    Use(VolumeUseArgs),
    /// Give volumes up: tasks that wait for their data start elsewhere, with empty volumes
    ///
    /// Without --node, the data is not deleted. It stays on its node, as a volume of the container engine.
    #[command(visible_alias = "remove")]
    Rm(VolumeRmArgs),
    #[command(flatten)]
    Data(super::VolumeDataCommand),
}

/// `volume ls`.
#[derive(Debug, Args)]
pub(crate) struct VolumeLsArgs {
    /// Show only volumes with name=, node=
    #[arg(short, long, value_name = "KEY=VALUE")]
    pub(crate) filter: Vec<Filter>,
    /// List every named volume that the engine of a node has, once per node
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
    /// Delete the copy on this node, with its data; refused for the copy that tasks use
    #[arg(long, value_name = "NODE")]
    pub(crate) node: Option<String>,
    /// Name of the volume
    #[arg(required = true, value_name = "VOLUME")]
    pub(crate) volumes: Vec<String>,
}
