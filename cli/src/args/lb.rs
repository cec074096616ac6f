//! `lb`: the stand-alone balancer, and commands for this node's balancer.

use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Subcommand};

use super::Format;
use crate::values;

/// `swarmlet lb`.
#[derive(Debug, Args)]
#[command(
    args_conflicts_with_subcommands = true,
    subcommand_negates_reqs = true,
    // Without arguments, show the complete help instead of an error about --config.
    arg_required_else_help = true
)]
pub(crate) struct LbArgs {
    #[command(subcommand)]
    pub(crate) command: Option<LbCommand>,
    /// Run a stand-alone balancer with this TOML file
    ///
    /// The file defines the listeners and endpoints. SIGHUP reloads it.
    #[arg(
        long,
        value_name = "FILE",
        required_unless_present = "control",
        conflicts_with_all = ["ingress_addr", "detached"]
    )]
    pub(crate) config: Option<PathBuf>,
    /// Replace a running balancer without refusing connections
    ///
    /// The old balancer is found at the file's control socket, and exits after its last connection closes.
    #[arg(long, requires = "config")]
    pub(crate) takeover: bool,
    /// Socket on which the balancer receives its table from the daemon
    #[arg(long, value_name = "PATH", hide = true, conflicts_with = "config")]
    pub(crate) control: Option<PathBuf>,
    /// Address on which published ports listen [default: all, IPv4 and IPv6]
    #[arg(long, value_name = "ADDRESS", hide = true)]
    pub(crate) ingress_addr: Vec<IpAddr>,
    /// Address on which to accept relays of other nodes; without it, there is no container network
    #[arg(long, value_name = "ADDRESS", hide = true, requires = "control")]
    pub(crate) relay_addr: Option<SocketAddr>,
    /// Run in a separate session, so that the balancer outlives the daemon
    #[arg(long, hide = true)]
    pub(crate) detached: bool,
}

/// Commands for a running balancer.
#[derive(Debug, Subcommand)]
pub(crate) enum LbCommand {
    /// Show the listeners and endpoints of this node's balancer
    Status(LbStatusArgs),
    /// Restart this node's balancer without refusing connections
    Restart(LbRestartArgs),
}

/// `swarmlet lb status`.
#[derive(Debug, Args)]
pub(crate) struct LbStatusArgs {
    /// Print as table or json
    #[arg(long, value_enum, default_value = "table")]
    pub(crate) format: Format,
    /// Query the balancer at this control socket instead of the daemon's
    #[arg(long, value_name = "PATH")]
    pub(crate) control: Option<PathBuf>,
}

/// `swarmlet lb restart`.
#[derive(Debug, Args)]
pub(crate) struct LbRestartArgs {
    /// Time for the old process to finish its connections [default: no limit]
    #[arg(long, value_name = "DURATION", value_parser = values::duration)]
    pub(crate) drain_timeout: Option<Duration>,
}
