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
    /// Also save the cluster's stored images, in the directory FILE.images
    ///
    /// A backup to a bucket always includes the images that are in use.
    #[arg(long)]
    pub(crate) with_images: bool,
}

/// `cluster restore`.
#[derive(Debug, Args)]
pub(crate) struct ClusterRestoreArgs {
    /// Backup file on this computer, or a backup set or prefix
    ///
    /// A backup set or prefix is in a bucket, or in a directory on the host. A prefix selects the latest state on a
    /// new host, and the last set on a running cluster.
    #[arg(value_name = "FILE|s3://BUCKET/PREFIX")]
    pub(crate) location: Location,
    /// Do not ask for confirmation
    #[arg(short, long)]
    pub(crate) yes: bool,
    /// On a new host: test the backup in an isolated copy of the cluster
    ///
    /// The real cluster may keep running. A drill only reads backups, and its tasks reach nothing outside it. To end it, run
    /// `swarmlet leave --force`.
    #[arg(long)]
    pub(crate) drill: bool,
    /// On a new host: file that contains the backup key
    ///
    /// By default, the key is read from SWARMLET_BACKUP_KEY.
    #[arg(long, value_name = "PATH")]
    pub(crate) key_file: Option<PathBuf>,
    /// On a new host: address that other nodes connect to
    ///
    /// The default is the same as for `init`.
    #[arg(long, value_name = "ADDRESS[:PORT]")]
    pub(crate) advertise_addr: Option<String>,
}
