//! `up`, `down`, `reboot`, `context`: clusters on other machines.

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Subcommand};
use swarmlet_core::model::Cidr;

use crate::remote::SshHost;
use crate::values::duration;

/// `swarmlet up`.
#[derive(Debug, Args)]
pub(crate) struct UpArgs {
    /// Hosts to connect to with ssh
    ///
    /// Your SSH configuration applies. The user must be root, or have sudo without a password.
    #[arg(required = true, value_name = "[USER@]HOST[:PORT]")]
    pub(crate) hosts: Vec<SshHost>,
    /// swarmlet binary for hosts that cannot run this one
    ///
    /// For example, hosts with a different CPU architecture need it.
    #[arg(long, value_name = "PATH")]
    pub(crate) binary: Vec<PathBuf>,
    /// Install and start Docker on new hosts that do not have it
    ///
    /// Docker is installed from the distribution's packages.
    #[arg(long)]
    pub(crate) docker: bool,
    /// Create a separate cluster instead of adding hosts to the current one
    #[arg(long)]
    pub(crate) new_cluster: bool,
    /// Interface or network over which new hosts reach each other
    ///
    /// The default is the network of the first host's SSH address.
    #[arg(long, value_name = "INTERFACE|CIDR", value_parser = interface_or_network)]
    pub(crate) advertise_addr: Option<String>,
    /// IPv4 address pool for the container networks of a new cluster
    ///
    /// The default is the same as for `init`.
    #[arg(long, value_name = "CIDR", value_parser = crate::values::address_pool)]
    pub(crate) default_addr_pool: Option<Cidr>,
}

/// The result is one word for a shell. An address becomes a network, so that no other host takes it for one of NAT.
fn interface_or_network(text: &str) -> Result<String, &'static str> {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "-_.".contains(c);
    let is_name = text.starts_with(char::is_alphabetic) && text.chars().all(is_plain);
    match text.parse::<Cidr>() {
        Ok(network) => Ok(network.to_string()),
        Err(_) if is_name => Ok(text.to_owned()),
        Err(_) => Err("expected an interface or a network, such as eth1 or 10.0.0.0/24"),
    }
}

/// `swarmlet down`.
#[derive(Debug, Args)]
pub(crate) struct DownArgs {
    /// Hosts to remove swarmlet from [default: all hosts that `swarmlet up` has saved]
    #[arg(value_name = "[USER@]HOST[:PORT]")]
    pub(crate) hosts: Vec<SshHost>,
    /// Do not ask for confirmation
    #[arg(short, long)]
    pub(crate) yes: bool,
}

/// `swarmlet reboot`.
#[derive(Debug, Args)]
pub(crate) struct RebootArgs {
    /// Hosts to reboot [default: the hosts that `swarmlet context show` lists]
    #[arg(value_name = "[USER@]HOST[:PORT]")]
    pub(crate) hosts: Vec<SshHost>,
    /// Shell command to run as root on each drained host
    ///
    /// It has no terminal and no input. After an interruption, it may run twice.
    #[arg(long, value_name = "COMMAND", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    pub(crate) run: Option<String>,
    /// Reboot only hosts whose updates require it
    ///
    /// With --run, every host is drained, and is checked after the command.
    #[arg(long)]
    pub(crate) if_required: bool,
    /// Time for an external load balancer to notice a change
    ///
    /// It applies after each drain, and after each return of a host. Without such a balancer, use 0s.
    #[arg(long, value_name = "DURATION", default_value = "1m", value_parser = duration)]
    pub(crate) balancer_delay: Duration,
    /// Maximum time for each drain, boot and recovery
    #[arg(long, value_name = "DURATION", default_value = "15m", value_parser = duration)]
    pub(crate) timeout: Duration,
    /// Do not ask for confirmation
    #[arg(short, long)]
    pub(crate) yes: bool,
}

/// `swarmlet context`.
#[derive(Debug, Subcommand)]
pub(crate) enum ContextCommand {
    /// Show which hosts commands connect to
    Show,
    /// Save the hosts that commands connect to by default
    Use(ContextUseArgs),
    /// Forget the saved hosts
    Rm,
}

/// `swarmlet context use`.
#[derive(Debug, Args)]
pub(crate) struct ContextUseArgs {
    /// Managers of a cluster, tried in this order; or aws://NAME
    #[arg(required = true, value_name = "ssh://[USER@]HOST[:PORT]")]
    pub(crate) hosts: Vec<SshHost>,
}
