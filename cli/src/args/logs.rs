//! `service logs`, `stack logs` and `task logs`.

use clap::{Args, Subcommand};

use super::{Format, ProjectFlags};
use crate::values::{Tail, moment, tail};

/// Commands on tasks.
#[derive(Debug, Subcommand)]
pub(crate) enum TaskCommand {
    /// Show the logs of a task
    Logs(TaskLogsArgs),
    /// Start a task on this host that is waiting for a manager
    ///
    /// After a reboot, a task that is the only writer of shared storage waits for a manager, because another node may
    /// have taken it over. Make sure that no other host runs the task: two writers can destroy the data.
    Start(TaskStartArgs),
}

/// `task start`.
#[derive(Debug, Args)]
pub(crate) struct TaskStartArgs {
    /// Name of a task or its service, as `swarmlet doctor` shows it on this host
    #[arg(value_name = "TASK", required = true)]
    pub(crate) tasks: Vec<String>,
}

/// `service logs`.
#[derive(Debug, Args)]
pub(crate) struct ServiceLogsArgs {
    #[command(flatten)]
    pub(crate) flags: LogFlags,
    /// Id, id prefix or name of a service or task
    #[arg(value_name = "SERVICE|TASK")]
    pub(crate) target: String,
    #[command(flatten)]
    pub(crate) project: ProjectFlags,
}

/// `stack logs`.
#[derive(Debug, Args)]
pub(crate) struct StackLogsArgs {
    #[command(flatten)]
    pub(crate) flags: LogFlags,
    /// Name of the stack [default: from the Compose file in this directory]
    #[arg(value_name = "STACK")]
    pub(crate) name: Option<String>,
    /// Services to show, by their names in the Compose file or in the cluster [default: all]
    #[arg(value_name = "SERVICE")]
    pub(crate) services: Vec<String>,
    #[command(flatten)]
    pub(crate) project: ProjectFlags,
}

/// `task logs`.
#[derive(Debug, Args)]
pub(crate) struct TaskLogsArgs {
    #[command(flatten)]
    pub(crate) flags: LogFlags,
    /// Id, id prefix or name (SERVICE.SLOT.ID) of a task
    #[arg(value_name = "TASK")]
    pub(crate) target: String,
    #[command(flatten)]
    pub(crate) project: ProjectFlags,
}

/// Selection and format of the lines.
#[derive(Debug, Clone, Args)]
pub(crate) struct LogFlags {
    /// Follow the log output, including that of new tasks
    #[arg(short, long, help_heading = "Selection")]
    pub(crate) follow: bool,
    /// Show lines since a time, such as 42m or 2026-11-23T12:00:00Z
    ///
    /// 42m means 42 minutes ago. The default time zone is UTC.
    #[arg(long, value_name = "TIME", value_parser = moment, help_heading = "Selection")]
    pub(crate) since: Option<u64>,
    /// Show lines up to a time
    #[arg(long, value_name = "TIME", value_parser = moment, help_heading = "Selection")]
    pub(crate) until: Option<u64>,
    /// Number of lines to show from the end of each task's log
    #[arg(short = 'n', long, value_name = "N", default_value = "all", value_parser = tail, help_heading = "Selection")]
    pub(crate) tail: Tail,
    /// Show the timestamp of each line
    #[arg(short, long, help_heading = "Output")]
    pub(crate) timestamps: bool,
    /// Show the extra attributes that the logging driver adds to each line
    #[arg(long, help_heading = "Output")]
    pub(crate) details: bool,
    /// Show the lines without formatting
    #[arg(long, help_heading = "Output")]
    pub(crate) raw: bool,
    /// Do not shorten task ids
    #[arg(long, help_heading = "Output")]
    pub(crate) no_trunc: bool,
    /// Do not show task ids
    #[arg(long, help_heading = "Output")]
    pub(crate) no_task_ids: bool,
    /// Show ids instead of the names of services and nodes
    #[arg(long, help_heading = "Output")]
    pub(crate) no_resolve: bool,
    /// Print as table (lines of text) or json
    #[arg(
        long,
        value_enum,
        default_value = "table",
        conflicts_with = "raw",
        help_heading = "Output"
    )]
    pub(crate) format: Format,
}
