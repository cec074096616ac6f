//! `network create/ls/inspect/rm`.

use clap::builder::{PossibleValuesParser, TypedValueParser};
use clap::{Args, Subcommand};
use swarmlet_core::model::{Cidr, Forward};

use super::{Filter, InspectFlags, ListFlags};
use crate::values::key_value;

/// Commands on networks.
#[derive(Debug, Subcommand)]
pub(crate) enum NetworkCommand {
    /// Create a network for containers on all nodes
    Create(NetworkCreateArgs),
    /// List networks
    #[command(visible_alias = "list")]
    Ls(NetworkLsArgs),
    /// Show details of networks, as JSON or readable text
    Inspect(NetworkInspectArgs),
    /// Remove networks that no service uses
    #[command(visible_alias = "remove")]
    Rm(NetworkRmArgs),
}

/// `network create`.
#[derive(Debug, Args)]
pub(crate) struct NetworkCreateArgs {
    /// Prevent connections to and from outside the network
    #[arg(long)]
    pub(crate) internal: bool,
    /// IPv4 subnet, such as 10.5.0.0/24 [default: from the address pool]
    #[arg(long, value_name = "CIDR")]
    pub(crate) subnet: Option<Cidr>,
    /// How connections between containers are forwarded
    ///
    /// `auto` uses the kernel path within a node. `kernel` also uses it between nodes, without encryption.
    #[arg(
        long,
        value_name = "MODE",
        default_value_t = Forward::Auto,
        value_parser = PossibleValuesParser::new(["auto", "proxy", "kernel"]).try_map(|text| text.parse::<Forward>())
    )]
    pub(crate) forward: Forward,
    /// Label of the network
    #[arg(long, value_name = "KEY=VALUE", value_parser = key_value)]
    pub(crate) label: Vec<(String, String)>,
    /// Driver option: com.docker.network.driver.mtu=N, or encrypted
    ///
    /// Networks are encrypted by default.
    #[arg(short, long, value_name = "KEY[=VALUE]")]
    pub(crate) opt: Vec<String>,
    /// Ignored; `overlay` is accepted for compatibility with Docker Swarm
    #[arg(short, long, value_name = "DRIVER", value_parser = ["overlay"])]
    pub(crate) driver: Option<String>,
    /// Name of the network
    #[arg(value_name = "NAME")]
    pub(crate) name: String,
}

/// `network ls`.
#[derive(Debug, Args)]
pub(crate) struct NetworkLsArgs {
    /// Filter by id=, name=, label=, driver=, scope=, type= or dangling=
    #[arg(short, long, value_name = "KEY=VALUE")]
    pub(crate) filter: Vec<Filter>,
    /// Do not shorten ids
    #[arg(long)]
    pub(crate) no_trunc: bool,
    #[command(flatten)]
    pub(crate) printed: ListFlags,
}

/// `network inspect`.
#[derive(Debug, Args)]
pub(crate) struct NetworkInspectArgs {
    #[command(flatten)]
    pub(crate) printed: InspectFlags,
    /// Id, id prefix or name
    #[arg(required = true, value_name = "NETWORK")]
    pub(crate) networks: Vec<String>,
}

/// `network rm`.
#[derive(Debug, Args)]
pub(crate) struct NetworkRmArgs {
    /// Succeed if a network does not exist
    #[arg(short, long)]
    pub(crate) force: bool,
    /// Id, id prefix or name
    #[arg(required = true, value_name = "NETWORK")]
    pub(crate) networks: Vec<String>,
}
