//! `volume backup/restore/export/verify/move`.

use std::path::{Component, PathBuf};
use std::time::Duration;

use clap::builder::{NonEmptyStringValueParser, PathBufValueParser, TypedValueParser};
use clap::{Args, Subcommand};
use swarmlet_core::model::{Location, Timestamp};
use swarmlet_core::moment::typed;
use swarmlet_core::wal::Target;

use super::WaitFlags;
use crate::values::{duration, moment};

/// Commands on the data of volumes.
#[derive(Debug, Subcommand)]
pub(crate) enum VolumeDataCommand {
    /// Write an encrypted backup of a volume
    ///
    /// The tasks that use the volume stop while the last changes are read, unless you pass --live or --dump. They start
    /// again even if the backup fails.
    Backup(VolumeBackupArgs),
    /// Replace the data of a volume with a backup or a tar archive
    ///
    /// Nothing changes until all data is on the node and verified. The volume does not have to exist, and its host may
    /// be lost. A dump is loaded into an empty volume while clients cannot reach the service, and the previous data is
    /// kept. With --path, only one file or folder is restored.
    Restore(Box<VolumeRestoreArgs>),
    /// Write the content of a backup to standard output
    ///
    /// The output is the plain dump, or a tar archive of the files. It is not encrypted, and is complete only if the
    /// command succeeds.
    Export(VolumeExportArgs),
    /// Test a backup by restoring it to a temporary volume
    ///
    /// The temporary volume is removed afterwards, and no task stops. A dump is loaded by a task that has no network,
    /// other volumes, host paths or sidecars.
    Verify(VolumeVerifyArgs),
    /// Move a volume and its tasks to another node
    ///
    /// The tasks stop only while the last changes are copied. Volumes that the same task uses move together. The old
    /// copy is kept.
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
    /// Copy the files without stopping a task; not for databases
    #[arg(long, conflicts_with = "dump")]
    pub(crate) live: bool,
    /// Back up a dump instead of files: postgres, mariadb or a shell command
    ///
    /// The command runs in a task that uses the volume, and its output is stored.
    #[arg(long, value_name = "COMMAND")]
    pub(crate) dump: Option<String>,
    /// Shell command that loads the dump; saved in the backup for restores
    #[arg(long, value_name = "COMMAND", requires = "dump", value_parser = command)]
    pub(crate) load: Option<String>,
    /// Do not ask before replacing a file, or stopping a database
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
    /// Backup or tar archive to read [default: the cluster's backup destination]
    ///
    /// Specify a file on this computer, - for standard input, or a backup in a bucket. A prefix selects its newest
    /// backup.
    #[arg(value_name = "FILE|s3://BUCKET/PREFIX")]
    pub(crate) location: Option<Location>,
    /// Use the backup from this backup set, such as 20261226T031500Z
    ///
    /// `cluster backups ls` lists the backup sets.
    #[arg(long, value_name = "SET", help_heading = "The backup")]
    pub(crate) set: Option<String>,
    /// Use the state at this time, such as 10m, 2026-11-23T12:00:00Z or latest
    ///
    /// It needs `x-backup: postgres-continuous`. 10m means 10 minutes ago. Times from psql and from the log of
    /// PostgreSQL work too. The default time zone is UTC.
    #[arg(long, value_name = "TIME", value_parser = target, conflicts_with = "set", help_heading = "The backup")]
    pub(crate) at: Option<ExactTarget>,
    /// File that contains the backup key, for a backup of another cluster
    #[arg(long, value_name = "PATH", help_heading = "The backup")]
    pub(crate) key_file: Option<PathBuf>,
}

/// The value of `--at`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct ExactTarget {
    pub(crate) target: Target,
    /// The microseconds that follow its time.
    pub(crate) extra_us: u32,
}

fn target(text: &str) -> Result<ExactTarget, String> {
    if text == "latest" {
        return Ok(ExactTarget {
            target: Target::Latest,
            extra_us: 0,
        });
    }
    let microseconds = match typed(text).map_err(|unclear| unclear.to_string())? {
        Some(nanoseconds) => nanoseconds / 1000,
        None => moment(text).map_err(|error| format!("{error}, or latest"))? / 1000,
    };
    Ok(ExactTarget {
        target: Target::Time(Timestamp(microseconds / 1000)),
        extra_us: u32::try_from(microseconds % 1000).unwrap_or_default(),
    })
}

/// How a backup becomes the files of a volume.
#[derive(Debug, Args)]
pub(crate) struct LoadFlags {
    /// How to load a dump: postgres, mariadb or a shell command
    ///
    /// The default is the command saved in the backup, or the volume's backup setting.
    #[arg(long, value_name = "COMMAND", value_parser = command, help_heading = "The backup")]
    pub(crate) load_with: Option<String>,
    /// With postgres or mariadb: skip objects that fail to load
    ///
    /// This applies to indexes, views, grants and other objects. Rows are never skipped.
    #[arg(long, help_heading = "The backup")]
    pub(crate) skip_failed: bool,
    /// Accept a restore that leaves the volume almost empty
    ///
    /// This also accepts a file backup without the data of the image's VOLUME.
    #[arg(long, help_heading = "The backup")]
    pub(crate) allow_empty: bool,
}

/// `volume export`.
#[derive(Debug, Args)]
pub(crate) struct VolumeExportArgs {
    #[command(flatten)]
    pub(crate) saved: SavedVolume,
    /// Do not show progress
    #[arg(short, long)]
    pub(crate) quiet: bool,
}

/// `volume verify`.
#[derive(Debug, Args)]
pub(crate) struct VolumeVerifyArgs {
    #[command(flatten)]
    pub(crate) saved: SavedVolume,
    #[command(flatten)]
    pub(crate) loading: LoadFlags,
    /// Node for the temporary volume
    ///
    /// The default is the node with the fewest tasks that can run the volume's services.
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
    #[command(flatten)]
    pub(crate) loading: LoadFlags,
    /// Restore only this file or folder, without stopping a task
    ///
    /// The path begins at the top of the volume. Nothing is deleted, and links are not followed.
    #[arg(long, value_name = "PATH", value_parser = PathBufValueParser::new().try_map(inner_path))]
    #[arg(conflicts_with_all = ["node", "load", "load_with", "skip_failed", "allow_empty", "no_safety_dump"])]
    pub(crate) path: Option<PathBuf>,
    /// Add the files that only the unused copy on this node has, instead of reading a backup
    ///
    /// Use it when a lost host has returned. No file is overwritten, and no task stops.
    #[arg(long, value_name = "NODE", value_parser = NonEmptyStringValueParser::new())]
    #[arg(help_heading = "The backup", conflicts_with_all = ["location", "set", "at", "from", "path", "node", "load", "load_with"])]
    pub(crate) add_missing_from: Option<String>,
    /// Use the backup of this other volume
    #[arg(long, value_name = "VOLUME", value_parser = NonEmptyStringValueParser::new(), help_heading = "The backup")]
    pub(crate) from: Option<String>,
    /// Node to restore the volume to [default: the volume's node]
    ///
    /// If the volume's node is down or removed, the default is a node that can run the volume's services.
    #[arg(long, value_name = "NODE")]
    pub(crate) node: Option<String>,
    /// Pipe a dump to this shell command in the running task
    ///
    /// The dump is loaded on top of the existing data. Clients can still reach the task, unless its service has a
    /// primary.
    #[arg(long, value_name = "COMMAND", conflicts_with_all = ["node", "load_with", "skip_failed", "allow_empty"])]
    pub(crate) load: Option<String>,
    /// For a service with a primary: do not dump the present data first
    ///
    /// The present data is lost. Use this only if it is too damaged to be dumped.
    #[arg(long, help_heading = "The present data")]
    pub(crate) no_safety_dump: bool,
    /// For a backup of files: do not keep the present files in NAME-before-TIME
    #[arg(long, conflicts_with_all = ["path", "add_missing_from", "load", "load_with", "at"])]
    #[arg(help_heading = "The present data")]
    pub(crate) allow_data_loss: bool,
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
    /// Node to move the volume to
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
    /// Cancel, and restart the tasks, if they are stopped longer than this
    #[arg(long, value_name = "DURATION", default_value = "1h", value_parser = duration, help_heading = "Stopping the tasks")]
    pub(crate) max_stop: Duration,
    /// How long to wait for jobs, steps and `run` commands using the volume
    ///
    /// After this time, they are stopped and fail.
    #[arg(long, value_name = "DURATION", default_value = "30m", value_parser = duration, help_heading = "Stopping the tasks")]
    max_wait: Duration,
    /// Exit when the data is transferred, before the tasks are running again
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

fn inner_path(path: PathBuf) -> Result<PathBuf, &'static str> {
    let is_inside = path
        .components()
        .all(|name| matches!(name, Component::Normal(_) | Component::CurDir));
    is_inside.then_some(path).ok_or(
        "expected a path from the top of the volume, without a leading / or \"..\", such as images/logo.png",
    )
}
