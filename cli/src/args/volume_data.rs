//! `volume backup/restore/move`.

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Subcommand};
use swarmlet_core::model::Location;

use super::WaitFlags;
use crate::values::duration;

/// Commands on the data of volumes.
#[derive(Debug, Subcommand)]
pub(crate) enum VolumeDataCommand {
    /// Write an encrypted backup of a volume
    ///
    /// The tasks of the volume stop while its files are read, unless --dump is given. They start again in any case.
    Backup(VolumeBackupArgs),
    /// Replace the data of a volume with a backup or a tar archive
    ///
    /// Nothing changes before all data is on the node and verified. The volume need not exist.
    Restore(VolumeRestoreArgs),
    /// Move a volume and its tasks to another node
    ///
    /// The tasks stop only for the last changes. Volumes that a task uses together move together. The old data stays.
    Move(VolumeMoveArgs),
}

/// `volume backup`.
#[derive(Debug, Args)]
pub(crate) struct VolumeBackupArgs {
    /// Name of the volume
    pub(crate) volume: String,
    /// File on this computer, or a prefix in a bucket that the manager can write to
    #[arg(value_name = "FILE|s3://BUCKET/PREFIX")]
    pub(crate) location: Location,
    /// Store the output of this shell command, run in a task of the volume, instead of the files
    #[arg(long, value_name = "COMMAND")]
    pub(crate) dump: Option<String>,
    #[command(flatten)]
    pub(crate) stop: StopFlags,
}

/// `volume restore`.
#[derive(Debug, Args)]
pub(crate) struct VolumeRestoreArgs {
    /// Name of the volume
    pub(crate) volume: String,
    /// Backup or tar archive on this computer, - for standard input, or a backup in a bucket; a prefix means the newest
    #[arg(value_name = "FILE|s3://BUCKET/PREFIX")]
    pub(crate) location: Location,
    /// Node that gets the data [default: the node of the volume; if that is down or gone, one that can run its services]
    #[arg(long, value_name = "NODE")]
    pub(crate) node: Option<String>,
    /// For a backup made with --dump: the shell command that reads it, run in a task of the volume
    #[arg(long, value_name = "COMMAND", conflicts_with = "node")]
    pub(crate) load: Option<String>,
    /// File that contains the backup key, for a backup of another cluster
    #[arg(long, value_name = "PATH")]
    pub(crate) key_file: Option<PathBuf>,
    /// Replace existing data without asking
    #[arg(short, long)]
    pub(crate) yes: bool,
    #[command(flatten)]
    pub(crate) stop: StopFlags,
}

/// `volume move`.
#[derive(Debug, Args)]
pub(crate) struct VolumeMoveArgs {
    /// Name of the volume
    pub(crate) volume: String,
    /// The node that gets it
    pub(crate) node: String,
    /// Replace an unused copy of the volume on that node without asking
    #[arg(short, long)]
    pub(crate) yes: bool,
    #[command(flatten)]
    pub(crate) stop: StopFlags,
}

/// Flags of commands that stop the tasks of a volume for a while.
#[derive(Debug, Args)]
pub(crate) struct StopFlags {
    /// Give up, and start the tasks again, if they would have to wait for longer
    #[arg(long, value_name = "DURATION", default_value = "1h", value_parser = duration, help_heading = "Stopping the tasks")]
    pub(crate) max_stop: Duration,
    /// Exit when the data is complete, instead of waiting until the tasks run again
    #[arg(long, help_heading = "Stopping the tasks")]
    pub(crate) no_wait: bool,
    /// Do not show progress
    #[arg(short, long)]
    pub(crate) quiet: bool,
}

impl StopFlags {
    pub(crate) fn max_stop_ms(&self) -> u64 {
        u64::try_from(self.max_stop.as_millis()).unwrap_or(u64::MAX)
    }

    pub(crate) fn wait(&self) -> WaitFlags {
        WaitFlags {
            quiet: self.quiet,
            ..WaitFlags::default()
        }
    }
}
