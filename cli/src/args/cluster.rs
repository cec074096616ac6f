//! `cluster` and `join-token`.

use std::time::Duration;

use clap::{Args, Subcommand, ValueEnum};
use swarmlet_core::model::{Cidr, Role};

use super::cluster_backup::{ClusterBackupArgs, ClusterRestoreArgs};

/// `swarmlet cluster`.
#[derive(Debug, Subcommand)]
pub(crate) enum ClusterCommand {
    /// Back up services, secrets, configs, networks and certificates, without stopping anything
    Backup(ClusterBackupArgs),
    /// Print the key that opens the cluster's backups
    BackupKey {
        /// Replace the key, and print the new one; it also opens all earlier backups
        #[arg(long)]
        rotate: bool,
    },
    /// List backups, or make a scheduled one now
    #[command(subcommand)]
    Backups(super::BackupsCommand),
    /// Show the settings as JSON
    Inspect,
    /// Return this cluster to a backup, or bring a lost cluster back on a new host
    Restore(ClusterRestoreArgs),
    /// Change settings
    Update(ClusterUpdateArgs),
}

/// `cluster update`.
#[derive(Debug, Args)]
#[group(required = true, multiple = true)]
pub(crate) struct ClusterUpdateArgs {
    /// Number of managers that the leader keeps in different zones: 1, 3, 5 or 7; 0 to choose them by hand
    #[arg(long, value_name = "N")]
    pub(crate) managers: Option<u32>,
    /// Number of ended tasks to keep for each slot
    #[arg(long, value_name = "N")]
    pub(crate) task_history_limit: Option<u32>,
    /// IPv4 block from which new networks get their subnets; existing networks keep theirs
    #[arg(long, value_name = "CIDR", value_parser = crate::values::address_pool)]
    pub(crate) default_addr_pool: Option<Cidr>,
    /// Post failures as JSON to this URL, such as a webhook of Slack; `-` reads it from standard input, `none` stops
    #[arg(long, value_name = "URL", help_heading = "Notifications")]
    pub(crate) notify: Option<String>,
    /// Post a test message, and show the result
    #[arg(long, help_heading = "Notifications")]
    pub(crate) notify_test: bool,
    /// Request this URL every minute while the cluster has a quorum; `-` reads it from standard input, `none` stops
    #[arg(long, value_name = "URL", help_heading = "Notifications")]
    pub(crate) notify_ping: Option<String>,
    /// Back up the cluster and its marked volumes to s3://BUCKET/PREFIX or a directory on the managers; none to stop
    #[arg(long, value_name = "DESTINATION", help_heading = "Scheduled backups")]
    pub(crate) backup_to: Option<String>,
    /// Time between two scheduled backups; 24h at first
    #[arg(long, value_name = "DURATION", value_parser = crate::values::duration, help_heading = "Scheduled backups")]
    pub(crate) backup_interval: Option<Duration>,
    /// Time of day at which a scheduled backup begins; none for any time
    #[arg(long, value_name = "HH:MM", help_heading = "Scheduled backups")]
    pub(crate) backup_at: Option<String>,
    /// Time zone of --backup-at, such as Europe/Berlin; UTC at first
    #[arg(long, value_name = "ZONE", help_heading = "Scheduled backups")]
    pub(crate) backup_timezone: Option<String>,
    /// Rehearse the restore of each new backup of a volume, as `volume verify` does
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true", help_heading = "Scheduled backups")]
    pub(crate) backup_verify: Option<bool>,
    /// End the warning about a set that the destination has lost
    #[arg(long, help_heading = "Scheduled backups")]
    pub(crate) backup_accept_loss: bool,
    /// Write to the directory on the leader's own disk, although it was on a mount that is gone
    #[arg(long, help_heading = "Scheduled backups")]
    pub(crate) backup_accept_unmounted: bool,
    /// Number of complete scheduled backups to keep; 7 at first
    #[arg(long, value_name = "N", help_heading = "Scheduled backups")]
    pub(crate) backup_keep: Option<u32>,
    /// Let the leader add hosts to its Auto Scaling group when tasks lack room; `both` also removes spare hosts
    #[arg(long, value_name = "MODE", value_parser = ["off", "grow", "both"], help_heading = "Number of hosts")]
    pub(crate) scale_hosts: Option<String>,
    /// Time for which a host must be spare before it is removed; 15m at first
    #[arg(long, value_name = "DURATION", value_parser = crate::values::duration, help_heading = "Number of hosts")]
    pub(crate) shrink_after: Option<Duration>,
    /// Let EC2 instances with this IAM role join, and become managers
    #[arg(long, value_name = "NAME", help_heading = "IAM roles")]
    pub(crate) manager_role_add: Vec<String>,
    /// Let EC2 instances with this IAM role join as workers
    #[arg(long, value_name = "NAME", help_heading = "IAM roles")]
    pub(crate) worker_role_add: Vec<String>,
    /// Remove an IAM role; nodes that have joined stay
    #[arg(long, value_name = "NAME", help_heading = "IAM roles")]
    pub(crate) role_rm: Vec<String>,
}

/// `swarmlet join-token`.
#[derive(Debug, Args)]
pub(crate) struct JoinTokenArgs {
    /// Replace the token; nodes that already joined are not affected
    #[arg(long)]
    pub(crate) rotate: bool,
    /// Print only the token
    #[arg(short, long)]
    pub(crate) quiet: bool,
    /// Role of the nodes that join with the token
    #[arg(value_enum)]
    pub(crate) role: RoleArg,
}

/// Role of a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum RoleArg {
    /// Runs tasks
    Worker,
    /// Runs tasks and keeps a replica of the cluster's state
    Manager,
}

impl From<RoleArg> for Role {
    fn from(arg: RoleArg) -> Self {
        match arg {
            RoleArg::Worker => Self::Worker,
            RoleArg::Manager => Self::Manager,
        }
    }
}
