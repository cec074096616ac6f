//! `init`, `join`, `leave`.

use std::path::PathBuf;

use clap::Args;
use swarmlet_core::model::{Cidr, ClusterSpec};

use super::daemon::DaemonFlags;
use crate::args::node::AvailabilityArg;

/// `swarmlet init`.
#[derive(Debug, Args)]
pub(crate) struct InitArgs {
    /// Address, interface or network at which other nodes reach this node
    ///
    /// The default is the address of --listen-addr, or the machine's only address.
    #[arg(
        long,
        value_name = "ADDRESS[:PORT]",
        help_heading = "Addresses and ports"
    )]
    pub(crate) advertise_addr: Option<String>,
    /// Availability of the node for tasks
    #[arg(long, value_enum, default_value = "active", help_heading = "Node")]
    pub(crate) availability: AvailabilityArg,
    /// Number of stopped tasks to keep for each slot, for `service ps`
    #[arg(
        long,
        default_value_t = 5,
        value_name = "N",
        conflicts_with = "force_new_cluster",
        help_heading = "Cluster"
    )]
    pub(crate) task_history_limit: u32,
    /// How long a node can be Unknown before its tasks move to other nodes
    #[arg(
        long,
        value_name = "DURATION",
        default_value = "3s",
        value_parser = crate::values::duration,
        conflicts_with = "force_new_cluster",
        help_heading = "Cluster"
    )]
    pub(crate) node_replace_delay: std::time::Duration,
    /// IPv4 address pool for container networks
    #[arg(
        long,
        value_name = "CIDR",
        default_value = ClusterSpec::DEFAULT_ADDRESS_POOL,
        value_parser = crate::values::address_pool,
        conflicts_with = "force_new_cluster",
        help_heading = "Cluster"
    )]
    pub(crate) default_addr_pool: Cidr,
    /// Number of managers to maintain; 0 to choose them manually
    ///
    /// The leader chooses them from the nodes that join with the manager token.
    #[arg(
        long,
        default_value_t = 0,
        value_name = "N",
        conflicts_with = "force_new_cluster",
        help_heading = "Cluster"
    )]
    pub(crate) managers: u32,
    /// Recover from a permanent loss of quorum
    ///
    /// This node becomes the only manager. Services, tasks, workers and tokens are kept.
    #[arg(long, conflicts_with = "availability", help_heading = "Cluster")]
    pub(crate) force_new_cluster: bool,
    #[command(flatten)]
    pub(crate) daemon: DaemonFlags,
}

/// `swarmlet join`.
#[derive(Debug, Args)]
pub(crate) struct JoinArgs {
    /// Managers to contact, by name or address, tried in order [default port: 2377]
    #[arg(required_unless_present = "aws", value_name = "HOST[:PORT]")]
    pub(crate) remotes: Vec<String>,
    /// Join token from `swarmlet join-token`; it determines the node's role
    #[arg(long, required_unless_present_any = ["token_file", "aws"], help_heading = "Token")]
    pub(crate) token: Option<String>,
    /// Read the token from a file, to hide it from other users of this machine
    #[arg(
        long,
        value_name = "PATH",
        conflicts_with = "token",
        help_heading = "Token"
    )]
    pub(crate) token_file: Option<PathBuf>,
    /// On EC2: join this cluster, or create it if it does not exist
    ///
    /// The instance authenticates with its IAM role.
    #[arg(long, value_name = "NAME", conflicts_with_all = ["remotes", "token", "token_file"], help_heading = "AWS")]
    pub(crate) aws: Option<swarmlet_aws::ClusterName>,
    /// With --aws: number of managers, if this host creates the cluster
    #[arg(
        long,
        default_value_t = 3,
        value_name = "N",
        conflicts_with = "remotes",
        help_heading = "AWS"
    )]
    pub(crate) managers: u32,
    /// With --aws: IPv4 pool for networks, if this host creates the cluster
    #[arg(
        long,
        value_name = "CIDR",
        default_value = ClusterSpec::DEFAULT_ADDRESS_POOL,
        value_parser = crate::values::address_pool,
        conflicts_with = "remotes",
        help_heading = "AWS"
    )]
    pub(crate) default_addr_pool: Cidr,
    /// With --aws: restore a lost cluster from the newest backup here
    ///
    /// The restore starts only after EC2 confirms that all managers are terminated.
    #[arg(
        long,
        value_name = "s3://BUCKET/PREFIX",
        requires = "aws",
        conflicts_with = "remotes",
        help_heading = "AWS"
    )]
    pub(crate) restore_from: Option<swarmlet_core::model::Location>,
    /// With --aws: destination for daily backups of a new cluster
    ///
    /// If this host creates the cluster, it schedules the backups and stores the backup key.
    #[arg(
        long,
        value_name = "s3://BUCKET/PREFIX",
        requires = "aws",
        conflicts_with = "remotes",
        help_heading = "AWS"
    )]
    pub(crate) backup_to: Option<swarmlet_core::model::Location>,
    /// With --aws: how long to keep trying
    #[arg(
        long,
        value_name = "DURATION",
        default_value = "1h",
        value_parser = crate::values::duration,
        conflicts_with = "remotes",
        help_heading = "AWS"
    )]
    pub(crate) wait_timeout: std::time::Duration,
    /// Address, interface or network at which other nodes reach this node
    ///
    /// The default is the address of --listen-addr, or the local address of the connection to the manager.
    #[arg(
        long,
        value_name = "ADDRESS[:PORT]",
        help_heading = "Addresses and ports"
    )]
    pub(crate) advertise_addr: Option<String>,
    /// Availability of the node for tasks
    #[arg(long, value_enum, default_value = "active", help_heading = "Node")]
    pub(crate) availability: AvailabilityArg,
    #[command(flatten)]
    pub(crate) daemon: DaemonFlags,
}

/// `swarmlet leave`.
#[derive(Debug, Args)]
pub(crate) struct LeaveArgs {
    /// Let a manager leave even if the cluster loses its quorum or its state; also works without a daemon, and stops what
    /// an earlier node has left running
    #[arg(short, long)]
    pub(crate) force: bool,
    /// Leave only if the node's files are damaged or gone, or if the cluster has removed the node
    #[arg(long, requires = "force")]
    pub(crate) if_broken: bool,
}
