//! The `image` commands, and the flags of builds.

use clap::{Args, Subcommand};

use super::ListFlags;

/// Commands on the images that the cluster stores.
#[derive(Debug, Subcommand)]
pub(crate) enum ImageCommand {
    /// Upload images from this computer's Docker to the cluster
    ///
    /// Only missing layers are sent. Services then use the image by its name, without a registry. Running services keep
    /// their version until they are deployed or updated.
    Push(ImagePushArgs),
    /// List the images that the cluster stores
    #[command(visible_alias = "list")]
    Ls(ImageLsArgs),
    /// Remove stored images that no service or deployment in the history uses
    #[command(visible_alias = "remove")]
    Rm(ImageRmArgs),
    /// Remove all stored images that no service or deployment in the history uses
    Prune,
}

/// `image push`.
#[derive(Debug, Args)]
pub(crate) struct ImagePushArgs {
    /// Do not show progress
    #[arg(short, long)]
    pub(crate) quiet: bool,
    /// Name of an image in the local Docker
    #[arg(required = true, value_name = "IMAGE")]
    pub(crate) images: Vec<String>,
}

/// `image ls`.
#[derive(Debug, Args)]
pub(crate) struct ImageLsArgs {
    #[command(flatten)]
    pub(crate) printed: ListFlags,
}

/// `image rm`.
#[derive(Debug, Args)]
pub(crate) struct ImageRmArgs {
    /// Name or ID of a stored image
    #[arg(required = true, value_name = "IMAGE")]
    pub(crate) images: Vec<String>,
}

/// Which images `stack deploy` builds, and where.
#[derive(Debug, Args)]
pub(crate) struct BuildFlags {
    /// Build a service with `build` and `image` even if a registry has that image
    #[arg(long)]
    pub(crate) build: bool,
    /// Build no image
    #[arg(long, conflicts_with_all = ["build", "build_on"])]
    pub(crate) no_build: bool,
    /// Build images on this node instead of on this computer
    #[arg(long, value_name = "NODE")]
    pub(crate) build_on: Option<String>,
}
