//! `up`, `down`, `context`: clusters on other machines.

use std::path::PathBuf;

use clap::{Args, Subcommand};

use crate::remote::SshHost;

/// `swarmlet up`.
#[derive(Debug, Args)]
pub(crate) struct UpArgs {
    /// Hosts as for ssh, whose configuration applies; the user must be root, or use sudo without a password
    #[arg(required = true, value_name = "[USER@]HOST[:PORT]")]
    pub(crate) hosts: Vec<SshHost>,
    /// Program for hosts that cannot run this one, such as hosts with another processor
    #[arg(long, value_name = "PATH")]
    pub(crate) binary: Vec<PathBuf>,
    /// Install and start Docker on new hosts that lack it, from the packages of their system
    #[arg(long)]
    pub(crate) docker: bool,
    /// Create a separate cluster, even if commands already use one
    #[arg(long)]
    pub(crate) new_cluster: bool,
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

/// `swarmlet context`.
#[derive(Debug, Subcommand)]
pub(crate) enum ContextCommand {
    /// Show where commands connect to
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
