//! `cluster backup` and `cluster restore`.

use std::path::PathBuf;

use clap::Args;
use swarmlet_core::model::Location;

/// `cluster backup`.
#[derive(Debug, Args)]
pub(crate) struct ClusterBackupArgs {
    /// File on this computer, or a prefix in a bucket that the manager can write to
    #[arg(value_name = "FILE|s3://BUCKET/PREFIX")]
    pub(crate) location: Location,
    /// Also save the images that the cluster stores, in the directory FILE.images; a bucket always gets those in use
    #[arg(long)]
    pub(crate) with_images: bool,
}

/// `cluster restore`.
#[derive(Debug, Args)]
pub(crate) struct ClusterRestoreArgs {
    /// File on this computer, or a backup set or prefix in a bucket or in a directory of the host; a prefix means its
    /// newest backup
    #[arg(value_name = "FILE|s3://BUCKET/PREFIX")]
    pub(crate) location: Location,
    /// Do not ask for confirmation
    #[arg(short, long)]
    pub(crate) yes: bool,
    /// On a new host: file that contains the backup key [default: the value of SWARMLET_BACKUP_KEY]
    #[arg(long, value_name = "PATH")]
    pub(crate) key_file: Option<PathBuf>,
    /// On a new host: address at which other nodes reach it [default: as for `init`]
    #[arg(long, value_name = "ADDRESS[:PORT]")]
    pub(crate) advertise_addr: Option<String>,
}
