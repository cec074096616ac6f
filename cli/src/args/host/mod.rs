//! The commands that work on the machine on which they run. They exist only on Linux.

mod balancer;
mod daemon;
mod doctor;
mod install;
mod membership;

use clap::{ArgMatches, Subcommand};

pub(crate) use daemon::{DaemonArgs, DaemonFlags, DemoArgs, RuntimeArg, ShimArgs, WhoamiArgs};
pub(crate) use doctor::DoctorArgs;
pub(crate) use install::{InstallArgs, UninstallArgs};
pub(crate) use membership::{InitArgs, JoinArgs, LeaveArgs};

#[derive(Debug, Subcommand)]
pub(crate) enum HostCommand {
    /// Create a cluster, with this node as its first manager
    Init(Box<InitArgs>),
    /// Join a cluster as a worker or manager
    Join(Box<JoinArgs>),
    /// Leave the cluster
    Leave(LeaveArgs),
    /// Check this host, its node and its cluster, and suggest fixes
    Doctor(Box<DoctorArgs>),
    /// Run a demo cluster of three nodes on this machine
    Demo(DemoArgs),
    /// Install swarmlet on this machine as a systemd service
    Install(InstallArgs),
    /// Uninstall swarmlet, and stop its daemon, balancer and tasks
    Uninstall(UninstallArgs),
    /// Run this node's daemon in the foreground
    Daemon(Box<DaemonArgs>),
    /// Stop the daemon, balancer and tasks of this machine's node (used when a package is removed)
    #[command(hide = true)]
    Halt,
    /// Connect standard input and output with this node's daemon (used by commands on other machines)
    #[command(hide = true)]
    DialStdio {
        /// Name of the user in the record of changes [default: the account that has run sudo]
        #[arg(long = "as", value_name = "NAME", value_parser = swarmlet_proto::user::parse_name)]
        name: Option<String>,
        /// What the user may do
        #[arg(long, value_enum, default_value = "admin")]
        role: UserRoleArg,
    },
    /// Answer HTTP requests with the host name
    #[command(hide = true)]
    Whoami(WhoamiArgs),
    /// Supervise a task of the process runtime (started by the agent)
    #[command(hide = true)]
    Shim(ShimArgs),
    /// Connect containers to the Docker API (started by the agent)
    #[command(hide = true)]
    SocketRelay,
    /// Serve the credentials of IAM roles on loopback (started by the agent)
    #[command(hide = true)]
    CredentialServer,
    /// Be a container of `swarmlet selftest`
    #[command(hide = true)]
    SelftestTask {
        /// What this process does
        #[arg(value_enum)]
        role: SelftestRole,
    },
}

#[derive(Debug, Clone, Copy, clap::ValueEnum)]
pub(crate) enum SelftestRole {
    /// Answer other containers
    Server,
    /// Only wait, so that probes can run
    Client,
    /// Run the steps from standard input
    Probe,
}

#[derive(Debug, Clone, Copy, clap::ValueEnum)]
pub(crate) enum UserRoleArg {
    /// Lists, events, logs, top and ui
    #[value(alias = "viewer")]
    View,
    /// Everything
    Admin,
}

impl HostCommand {
    /// The name of the command, unless it is hidden.
    pub(crate) fn name(&self) -> Option<&'static str> {
        Some(match self {
            Self::Init(_) => "init",
            Self::Join(_) => "join",
            Self::Leave(_) => "leave",
            Self::Doctor(_) => "doctor",
            Self::Demo(_) => "demo",
            Self::Install(_) => "install",
            Self::Uninstall(_) => "uninstall",
            Self::Daemon(_) => "daemon",
            _ => return None,
        })
    }

    /// Notes the daemon's settings as the user wrote them. `matches` are those of the command.
    pub(crate) fn note_written(&mut self, matches: &ArgMatches) {
        match self {
            Self::Init(args) => args.daemon.note_written(matches),
            Self::Join(args) => args.daemon.note_written(matches),
            Self::Doctor(args) => args.daemon.note_written(matches),
            Self::Daemon(args) => args.flags.note_written(matches),
            _ => {}
        }
    }
}
