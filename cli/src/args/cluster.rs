//! `cluster` and `join-token`.

use std::time::Duration;

use clap::{Args, Subcommand, ValueEnum};
use swarmlet_core::model::{Cidr, Role};

use super::cluster_backup::{ClusterBackupArgs, ClusterRestoreArgs};

/// `swarmlet cluster`.
#[derive(Debug, Subcommand)]
pub(crate) enum ClusterCommand {
    /// Back up services, secrets, configs, networks and certificates
    ///
    /// Nothing is stopped. The data of volumes is not included.
    Backup(ClusterBackupArgs),
    /// Print the key that decrypts the cluster's backups
    BackupKey {
        /// Replace the key, and print the new key
        ///
        /// The new key also decrypts all earlier backups.
        #[arg(long)]
        rotate: bool,
    },
    /// List backup sets, or run the scheduled backup now
    #[command(subcommand)]
    Backups(super::BackupsCommand),
    /// Show the cluster's settings as JSON
    Inspect,
    /// Restore this cluster from a backup, or a lost cluster on a new host
    Restore(ClusterRestoreArgs),
    /// Change the cluster's settings
    Update(Box<ClusterUpdateArgs>),
}

/// `cluster update`.
#[derive(Debug, Args)]
#[group(required = true, multiple = true)]
pub(crate) struct ClusterUpdateArgs {
    /// Number of managers to maintain: 1, 3, 5 or 7; 0 to choose them manually
    ///
    /// The leader spreads the managers across zones.
    #[arg(long, value_name = "N")]
    pub(crate) managers: Option<u32>,
    /// Number of stopped tasks to keep for each slot
    #[arg(long, value_name = "N")]
    pub(crate) task_history_limit: Option<u32>,
    /// IPv4 address pool for new networks
    ///
    /// Existing networks keep their subnets.
    #[arg(long, value_name = "CIDR", value_parser = crate::values::address_pool)]
    pub(crate) default_addr_pool: Option<Cidr>,
    /// Networks that may read /metrics on nodes with a public address
    ///
    /// Separate networks with commas. They replace the earlier list. `none` allows only the cluster.
    #[arg(long, value_name = "NETWORKS", value_delimiter = ',')]
    pub(crate) metrics_allow: Option<Vec<String>>,
    /// Networks outside the cluster that may connect to task ports
    ///
    /// Separate networks with commas. They replace the earlier list. `none` allows only the cluster.
    #[arg(long, value_name = "NETWORKS", value_delimiter = ',')]
    pub(crate) task_ports_allow: Option<Vec<String>>,
    /// Post failures as JSON to this URL, such as a Slack webhook
    ///
    /// `-` reads the URL from standard input. `none` turns notifications off.
    #[arg(long, value_name = "URL", help_heading = "Notifications")]
    pub(crate) notify: Option<String>,
    /// Post a test message, and show the result
    #[arg(long, help_heading = "Notifications")]
    pub(crate) notify_test: bool,
    /// Request this URL every minute while the cluster has a quorum
    ///
    /// `-` reads the URL from standard input. `none` turns the requests off.
    #[arg(long, value_name = "URL", help_heading = "Notifications")]
    pub(crate) notify_ping: Option<String>,
    /// Schedule backups to s3://BUCKET/PREFIX or a directory on the managers
    ///
    /// They include the cluster and the volumes that have backups enabled. `none` turns scheduled backups off.
    #[arg(long, value_name = "DESTINATION", help_heading = "Scheduled backups")]
    pub(crate) backup_to: Option<String>,
    /// Time between scheduled backups (initially 24h)
    #[arg(long, value_name = "DURATION", value_parser = crate::values::duration, help_heading = "Scheduled backups")]
    pub(crate) backup_interval: Option<Duration>,
    /// Time of day for scheduled backups; `none` for any time
    #[arg(long, value_name = "HH:MM", help_heading = "Scheduled backups")]
    pub(crate) backup_at: Option<String>,
    /// Time zone of --backup-at, such as Europe/Berlin (initially UTC)
    #[arg(long, value_name = "ZONE", help_heading = "Scheduled backups")]
    pub(crate) backup_timezone: Option<String>,
    /// Test-restore every new volume backup (true), some dumps of PostgreSQL and MariaDB (auto, initially), or none (false)
    #[arg(long, value_name = "WHEN", num_args = 0..=1, require_equals = true, default_missing_value = "true", value_parser = ["true", "false", "auto"], hide_possible_values = true, help_heading = "Scheduled backups")]
    pub(crate) backup_verify: Option<String>,
    /// Dismiss the warning about a backup set missing from the destination
    #[arg(long, help_heading = "Scheduled backups")]
    pub(crate) backup_accept_loss: bool,
    /// Write backups to the leader's local disk if the directory's mount is gone
    #[arg(long, help_heading = "Scheduled backups")]
    pub(crate) backup_accept_unmounted: bool,
    /// Number of complete backup sets to keep (initially 7)
    #[arg(long, value_name = "N", help_heading = "Scheduled backups")]
    pub(crate) backup_keep: Option<u32>,
    /// Add hosts to the Auto Scaling group when tasks need more capacity
    ///
    /// `both` also removes hosts that are not needed.
    #[arg(long, value_name = "MODE", value_parser = ["off", "grow", "both"], help_heading = "Number of hosts")]
    pub(crate) scale_hosts: Option<String>,
    /// Remove a host after it has been unneeded for this long (initially 15m)
    #[arg(long, value_name = "DURATION", value_parser = crate::values::duration, help_heading = "Number of hosts")]
    pub(crate) shrink_after: Option<Duration>,
    /// Let EC2 instances with this IAM role join and become managers
    #[arg(long, value_name = "NAME", help_heading = "IAM roles")]
    pub(crate) manager_role_add: Vec<String>,
    /// Let EC2 instances with this IAM role join as workers
    #[arg(long, value_name = "NAME", help_heading = "IAM roles")]
    pub(crate) worker_role_add: Vec<String>,
    /// Remove an IAM role; nodes that already joined are not affected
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
