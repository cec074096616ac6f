//! `volume backup/restore/verify/move`.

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
    /// Nothing changes before all data is on the node and verified. The volume need not exist, and its host may be gone.
    /// A dump is loaded into an empty volume while no client reaches the service, and the earlier data is kept.
    Restore(VolumeRestoreArgs),
    /// Rehearse the restore of a volume, in a scratch volume that is then removed
    ///
    /// A dump is loaded by a task without a network, other volumes, paths of the host or sidecars. No task stops.
    Verify(VolumeVerifyArgs),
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
    /// Store the output of this shell command, run in a task of the volume, instead of the files; or postgres or mariadb
    #[arg(long, value_name = "COMMAND")]
    pub(crate) dump: Option<String>,
    /// Shell command that reads the dump; the backup carries it for its restore
    #[arg(long, value_name = "COMMAND", requires = "dump", value_parser = command)]
    pub(crate) load: Option<String>,
    /// Do not ask before the tasks of a volume stop that is marked with a dump
    #[arg(short, long)]
    pub(crate) yes: bool,
    #[command(flatten)]
    pub(crate) stop: StopFlags,
}

/// The backup that a command reads.
#[derive(Debug, Args)]
pub(crate) struct SavedVolume {
    /// Name of the volume
    pub(crate) volume: String,
    /// Backup or tar archive on this computer, - for standard input, or a backup in a bucket; a prefix means the newest
    /// [default: where the cluster has its backups]
    #[arg(value_name = "FILE|s3://BUCKET/PREFIX")]
    pub(crate) location: Option<Location>,
    /// Take the backup in this set, such as 20261226T031500Z; `cluster backups ls` lists the sets
    #[arg(long, value_name = "SET", help_heading = "The backup")]
    pub(crate) set: Option<String>,
    /// Load a dump with this shell command, or with postgres or mariadb [default: that of the backup, or of the volume]
    #[arg(long, value_name = "COMMAND", value_parser = command, help_heading = "The backup")]
    pub(crate) load_with: Option<String>,
    /// With postgres or mariadb: leave out indexes, views, grants and other objects that fail, but never rows
    #[arg(long, help_heading = "The backup")]
    pub(crate) skip_failed: bool,
    /// Accept a dump whose load leaves next to nothing in the volume, or files without the data of the image's VOLUME
    #[arg(long, help_heading = "The backup")]
    pub(crate) allow_empty: bool,
    /// File that contains the backup key, for a backup of another cluster
    #[arg(long, value_name = "PATH", help_heading = "The backup")]
    pub(crate) key_file: Option<PathBuf>,
}

/// `volume verify`.
#[derive(Debug, Args)]
pub(crate) struct VolumeVerifyArgs {
    #[command(flatten)]
    pub(crate) saved: SavedVolume,
    /// Node for the scratch volume [default: the one with the fewest tasks that can run the volume's services]
    #[arg(long, value_name = "NODE")]
    pub(crate) node: Option<String>,
    /// Do not show progress
    #[arg(short, long)]
    pub(crate) quiet: bool,
}

/// `volume restore`.
#[derive(Debug, Args)]
pub(crate) struct VolumeRestoreArgs {
    #[command(flatten)]
    pub(crate) saved: SavedVolume,
    /// Node that gets the data [default: the node of the volume; if that is down or gone, one that can run its services]
    #[arg(long, value_name = "NODE")]
    pub(crate) node: Option<String>,
    /// Pass a dump to this shell command in the running task, on top of its present data, while clients reach it
    #[arg(long, value_name = "COMMAND", conflicts_with_all = ["node", "load_with", "skip_failed", "allow_empty"])]
    pub(crate) load: Option<String>,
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
    /// How long jobs, steps and `run` commands on the volume may take to finish; they are then stopped, and fail
    #[arg(long, value_name = "DURATION", default_value = "30m", value_parser = duration, help_heading = "Stopping the tasks")]
    max_wait: Duration,
    /// Exit when the data is complete, instead of waiting until the tasks run again
    #[arg(long, help_heading = "Stopping the tasks")]
    pub(crate) no_wait: bool,
    /// Do not show progress
    #[arg(short, long)]
    pub(crate) quiet: bool,
}

impl StopFlags {
    pub(crate) fn max_wait_ms(&self) -> Option<u64> {
        u64::try_from(self.max_wait.as_millis()).ok()
    }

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

/// An empty command, as from a variable that is not set, would succeed without loading anything.
fn command(text: &str) -> Result<String, &'static str> {
    match text.trim() {
        "" => Err("expected a shell command, postgres or mariadb"),
        text => Ok(text.to_owned()),
    }
}
