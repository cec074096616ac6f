//! The command line as defined for clap: its syntax and its help texts.
//!
//! Each group of commands has a file. Nothing here calls the cluster. [`crate::values`]
//! parses the values of flags, and [`crate::commands`] implements the commands.

mod backup_schedule;
mod certificate;
mod cluster;
mod cluster_backup;
mod cp;
mod engine;
mod events;
mod examples;
mod exec;
mod file;
mod forward;
mod help;
#[cfg(target_os = "linux")]
pub(crate) mod host;
mod image;
mod import;
mod lb;
mod logs;
#[cfg(test)]
#[cfg(target_os = "linux")]
mod man;
mod network;
mod node;
mod plan;
mod printed;
#[cfg(test)]
#[cfg(target_os = "linux")]
mod reference;
mod remote;
mod route;
mod run;
mod selftest;
mod service;
mod settings;
mod stack;
mod stats;
mod table;
mod top;
mod topics;
mod update;
mod volume;
mod volume_data;
mod wait;

use std::path::PathBuf;

use clap::{Args, Parser, Subcommand, ValueEnum};

use crate::remote::{SocketFrom, SshHost, Target};

pub(crate) use backup_schedule::BackupsCommand;
pub(crate) use certificate::{AuthorityArgs, CertificateCommand, RenewArgs};
pub(crate) use cluster::{ClusterCommand, ClusterUpdateArgs, JoinTokenArgs, RoleArg};
pub(crate) use cluster_backup::{ClusterBackupArgs, ClusterRestoreArgs};
pub(crate) use cp::CpArgs;
pub(crate) use engine::{EngineEditFlags, EngineFlags, NewEngineFlags};
pub(crate) use events::EventsArgs;
pub(crate) use examples::with_examples;
pub(crate) use exec::ExecArgs;
pub(crate) use file::{
    ConfigCommand, FileCreateArgs, FileInspectArgs, FileLsArgs, FileRmArgs, SecretCommand,
};
pub(crate) use forward::{ForwardArgs, ForwardedPort};
pub(crate) use help::with_help_layout;
pub(crate) use image::{BuildFlags, ImageCommand, ImagePushArgs};
pub(crate) use import::{ImportCommand, ImportSwarmArgs};
pub(crate) use lb::{LbArgs, LbCommand, LbRestartArgs, LbStatusArgs};
pub(crate) use logs::{
    LogFlags, ServiceLogsArgs, StackLogsArgs, TaskCommand, TaskLogsArgs, TaskStartArgs,
};
pub(crate) use network::{
    NetworkCommand, NetworkCreateArgs, NetworkInspectArgs, NetworkLsArgs, NetworkRmArgs,
};
pub(crate) use node::{
    NodeCommand, NodeInspectArgs, NodeLsArgs, NodePsArgs, NodeRmArgs, NodeRoleArgs, NodeUpdateArgs,
};
pub(crate) use plan::DryRunFlags;
pub(crate) use printed::{
    InspectArgs, InspectFlags, ListFlags, ObjectType, OutputFormat, TaskListFlags,
};
pub(crate) use remote::{ContextCommand, DownArgs, RebootArgs, UpArgs};
pub(crate) use route::{RouteCommand, RouteLogsArgs};
pub(crate) use run::RunArgs;
pub(crate) use selftest::SelftestArgs;
pub(crate) use service::{
    CreateArgs, PromoteArgs, RebalanceArgs, ScaleArgs, ServiceCommand, ServiceInspectArgs,
    ServiceLsArgs, ServicePsArgs, ServiceRestartArgs, ServiceRmArgs, ServiceRunsArgs,
};
pub(crate) use settings::{ImageFlags, ServiceFlags};
pub(crate) use stack::{
    ComposeFlags, ProjectFlags, ResolveImage, StackCommand, StackDeployArgs, StackHistoryArgs,
    StackLsArgs, StackPsArgs, StackRmArgs, StackRollbackArgs, StackServicesArgs, UnguardedFlag,
};
pub(crate) use stats::StatsArgs;
pub(crate) use top::{TopArgs, UiArgs};
pub(crate) use update::{ServiceRollbackArgs, ServiceUpdateArgs};
pub(crate) use volume::{VolumeCommand, VolumeInspectArgs, VolumeLsArgs, VolumeRmArgs};
pub(crate) use volume_data::{
    LoadFlags, SavedVolume, StopFlags, VolumeBackupArgs, VolumeDataCommand, VolumeExportArgs,
    VolumeMoveArgs, VolumeRestoreArgs, VolumeVerifyArgs,
};
pub(crate) use wait::WaitFlags;

pub(crate) const DEFAULT_SOCKET: &str = "/run/swarmlet/swarmlet.sock";

/// Run containers on a cluster of Linux hosts.
///
/// Every host accepts connections to published ports and forwards them to the containers.
#[derive(Debug, Parser)]
#[command(
    name = "swarmlet",
    version,
    propagate_version = true,
    max_term_width = 100
)]
pub(crate) struct Cli {
    #[command(flatten)]
    pub(crate) global: Global,
    #[command(subcommand)]
    pub(crate) command: Command,
}

/// Flags of every command.
#[derive(Debug, Clone, Args)]
pub(crate) struct Global {
    /// Socket of this node's daemon
    #[arg(
        long,
        global = true,
        env = "SWARMLET_SOCKET",
        value_name = "PATH",
        default_value = DEFAULT_SOCKET,
        hide_env_values = true,
        hide_short_help = true,
        help_heading = "Global options"
    )]
    pub(crate) socket: PathBuf,
    /// Cluster to connect to: ssh://[USER@]HOST[:PORT] or aws://NAME
    ///
    /// Repeat it to specify fallback hosts. It must come before the command. Without it, commands use `SWARMLET_HOST`, or the hosts that
    /// `swarmlet up` or `swarmlet context use` has saved, or this machine.
    // Not global: `service create` has a flag with this name, as in Docker.
    #[arg(
        short = 'H',
        long = "host",
        value_name = "URL",
        help_heading = "Global options"
    )]
    pub(crate) hosts: Vec<SshHost>,
    /// Reach the cluster through AWS Systems Manager; only for `service update --image` and --image-definitions
    #[cfg(target_os = "linux")]
    #[arg(
        long,
        value_name = "ssm:CLUSTER",
        conflicts_with = "hosts",
        hide_short_help = true,
        help_heading = "Global options"
    )]
    pub(crate) via: Option<String>,
    /// Not an argument: how the socket was chosen.
    #[arg(skip)]
    pub(crate) socket_from: SocketFrom,
    /// Not an argument: whether the command has `--quiet`.
    #[arg(skip)]
    pub(crate) is_quiet: bool,
    /// Not an argument: the notes about flags of Docker that have no effect.
    #[arg(skip)]
    pub(crate) notes: Vec<String>,
}

impl Global {
    /// The daemon that the command talks to.
    pub(crate) fn target(self) -> Target {
        Target {
            hosts: self.hosts,
            socket: self.socket,
            socket_from: self.socket_from,
        }
    }
}

/// Every command.
#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Install swarmlet on hosts over SSH, and join them into a cluster
    ///
    /// Checks all hosts before it changes any. You can run it again, also to add hosts. Later commands on this
    /// computer use the new cluster. To start an application, as with `docker compose up`, use `stack deploy`.
    Up(UpArgs),
    /// Remove swarmlet, its state and its containers from hosts
    ///
    /// To remove only an application, as with `docker compose down`, use `stack rm`.
    Down(DownArgs),
    /// Drain and reboot hosts, one at a time
    ///
    /// Prints a plan, and asks. The next host goes down only after all replicas are healthy again. After a failure or an
    /// interruption, repeat the command: it continues, and reboots no host twice.
    Reboot(RebootArgs),
    #[cfg(target_os = "linux")]
    #[command(flatten)]
    Host(host::HostCommand),
    /// Check the hosts and the cluster, and suggest fixes
    #[cfg(not(target_os = "linux"))]
    Doctor {
        /// Print as table or json
        #[arg(long, value_enum, default_value = "table")]
        format: Format,
    },
    /// Test containers, networks and ports on all hosts
    ///
    /// Takes about two minutes for three hosts, and is safe in production: it deploys a temporary stack on
    /// free ports, changes no other service, and removes everything. The exit code is 1 if a check fails.
    Selftest(SelftestArgs),
    /// Show or rotate a join token
    JoinToken(JoinTokenArgs),
    /// Show the cluster, role, address, runtime and daemon of this node
    Info(InfoArgs),
    /// Show what happened in the cluster, and why
    ///
    /// Each manager keeps the latest 10,000 events.
    Events(EventsArgs),
    /// Show services, hosts, balancer and events, live in the terminal
    ///
    /// Services with problems come first. Press l to read the log of the failed task.
    Top(TopArgs),
    /// Serve a read-only web dashboard on this computer
    Ui(UiArgs),
    /// Show the CPU and memory usage of each task
    ///
    /// CPU is in cores. PEAK is the most memory that one task of the service has used in the last day.
    Stats(StatsArgs),
    /// Choose the cluster that commands connect to
    #[command(subcommand)]
    Context(ContextCommand),
    /// Show or change the cluster's settings, back it up or restore it
    #[command(subcommand)]
    Cluster(ClusterCommand),
    /// List, drain, promote and remove nodes
    #[command(subcommand)]
    Node(NodeCommand),
    /// Manage container networks
    #[command(subcommand)]
    Network(NetworkCommand),
    /// Manage secrets, such as passwords and keys
    #[command(subcommand)]
    Secret(SecretCommand),
    /// Manage configuration files for containers
    #[command(subcommand)]
    Config(ConfigCommand),
    /// List, back up, restore and move volumes
    #[command(subcommand)]
    Volume(VolumeCommand),
    /// Manage the images that the cluster stores
    #[command(subcommand)]
    Image(ImageCommand),
    /// Manage TLS certificates
    #[command(subcommand)]
    Certificate(CertificateCommand),
    /// Show HTTP routes and their latest requests
    #[command(subcommand)]
    Route(RouteCommand),
    /// Create, scale and update services, and read their logs
    #[command(subcommand)]
    Service(ServiceCommand),
    /// Deploy applications from Compose files
    #[command(subcommand)]
    Stack(StackCommand),
    /// Convert services of Docker Swarm or Amazon ECS to a Compose file
    #[command(subcommand)]
    Import(ImportCommand),
    /// Show objects in the format of `docker inspect`
    Inspect(InspectArgs),
    /// Show the logs of a task, or start one without a manager
    #[command(subcommand)]
    Task(TaskCommand),
    /// Run a command in the container of a running task, on any node
    ///
    /// The exit code is that of the command, or 126 or 127 if the command cannot be started or does
    /// not exist, as in Docker.
    ///
    /// With a terminal (-it), ctrl-c goes to the command. Without one, it stops only this client: the
    /// command reads end-of-file, and continues to run in the container, as in Docker.
    Exec(ExecArgs),
    /// Run a one-time command in a new task of a service
    ///
    /// The task has the image, networks, secrets and volumes of the service, but gets no traffic.
    /// It is stopped and removed when the command or this client ends. The
    /// exit code is that of the command, or 1 if it cannot be started.
    ///
    /// While a task writes to one of the volumes, COMMAND is required.
    Run(RunArgs),
    /// Copy files between this computer and a container
    ///
    /// The rules are those of `docker cp`. The image needs no shell and no tar. If no task of the
    /// service is running, the latest container is used.
    Cp(CpArgs),
    /// Forward local ports to a task, until you press Ctrl-C
    ///
    /// The ports need not be published. Each connection goes to a task that runs at that moment.
    Forward(ForwardArgs),
    /// Print a shell completion script
    Completion(CompletionArgs),
    /// Manage this node's load balancer, or run a stand-alone one
    Lb(LbArgs),
}

impl Command {
    /// Whether the command has `--dry-run`.
    pub(crate) fn is_dry_run(&self) -> bool {
        let flags = match self {
            Self::Stack(StackCommand::Deploy(args)) => &args.plan,
            Self::Stack(StackCommand::Rollback(args)) => &args.plan,
            Self::Service(ServiceCommand::Create(args)) => &args.flags.plan,
            Self::Service(ServiceCommand::Update(args)) => &args.flags.plan,
            Self::Service(ServiceCommand::Rollback(args)) => &args.plan,
            Self::Service(ServiceCommand::Scale(args)) => &args.plan,
            Self::Service(ServiceCommand::Rebalance(args)) => &args.plan,
            Self::Service(ServiceCommand::Restart(args)) => &args.plan,
            Self::Node(NodeCommand::Update(args)) => &args.plan,
            _ => return false,
        };
        flags.dry_run
    }
}

/// How data is printed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum Format {
    /// Columns of text
    Table,
    /// One JSON object per line
    Json,
}

/// `swarmlet info`.
#[derive(Debug, Args)]
pub(crate) struct InfoArgs {
    /// Print as table or json, or with a Go template
    #[arg(short, long, default_value = "table")]
    pub(crate) format: OutputFormat,
}

/// `swarmlet completion`.
#[derive(Debug, Args)]
pub(crate) struct CompletionArgs {
    /// Shell to print the script for
    #[arg(value_enum)]
    pub(crate) shell: clap_complete::Shell,
}

/// A filter of a list, `KEY=VALUE`. One with an empty key passes everything.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Filter {
    /// The attribute to compare.
    pub(crate) key: String,
    /// The expected value.
    pub(crate) value: String,
}

impl std::str::FromStr for Filter {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let (key, value) = text
            .split_once('=')
            .filter(|(key, _)| !key.trim().is_empty())
            .or(text.is_empty().then_some(("", "")))
            .ok_or("invalid filter: expected KEY=VALUE")?;
        let (key, value) = (key.trim().to_lowercase(), value.trim());
        // Tables show `Running`, and Docker accepts that.
        let value = if key == "desired-state" {
            value.to_lowercase()
        } else {
            value.to_owned()
        };
        Ok(Self { key, value })
    }
}

#[cfg(test)]
mod tests;
