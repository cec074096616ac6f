//! Options that only container engines have, named as in Docker.
//!
//! `service create` has [`NewEngineFlags`] and `service update` has [`EngineEditFlags`] for lists. They
//! share [`EngineFlags`]. Options with a single value are in the table of settings.

use std::net::IpAddr;

use clap::Args;
use swarmlet_core::model::{Device, ExtraHost, Ulimit};

use crate::values::{Gpus, gpus, key_value};

/// Engine options that `service create` and `service update` share.
#[derive(Debug, Clone, Args)]
pub(crate) struct EngineFlags {
    /// Add a Linux capability such as NET_ADMIN, or ALL
    #[arg(long, value_name = "CAPABILITY")]
    pub(crate) cap_add: Vec<String>,
    /// Drop a Linux capability, or ALL
    #[arg(long, value_name = "CAPABILITY")]
    pub(crate) cap_drop: Vec<String>,
    /// GPUs for each container: all, a number, or device=ID; 0 for none [default: 0]
    #[arg(long, value_name = "GPUS", value_parser = gpus)]
    pub(crate) gpus: Option<Gpus>,
}

/// Lists of engine options for a new service.
#[derive(Debug, Clone, Args)]
pub(crate) struct NewEngineFlags {
    /// Add a device: HOST[:CONTAINER[:PERMISSIONS]], or a CDI device name
    #[arg(long, value_name = "DEVICE")]
    pub(crate) device: Vec<Device>,
    /// DNS server for names that are not services [default: the node's]
    #[arg(long, value_name = "ADDRESS")]
    pub(crate) dns: Vec<IpAddr>,
    /// DNS resolver option, such as ndots:2
    #[arg(long, value_name = "OPTION")]
    pub(crate) dns_option: Vec<String>,
    /// DNS search domain, or . for none [default: the node's]
    #[arg(long, value_name = "DOMAIN")]
    pub(crate) dns_search: Vec<String>,
    /// Additional group for the container's user
    #[arg(long, value_name = "NAME|GID")]
    pub(crate) group: Vec<String>,
    /// Add an entry to /etc/hosts; the address host-gateway means the node
    #[arg(long, value_name = "NAME:ADDRESS")]
    pub(crate) host: Vec<ExtraHost>,
    /// Security option, such as no-new-privileges or seccomp=FILE
    #[arg(long, value_name = "NAME=VALUE")]
    pub(crate) security_opt: Vec<String>,
    /// Kernel parameter of the container, such as net.core.somaxconn=1024
    #[arg(long, value_name = "NAME=VALUE", value_parser = key_value)]
    pub(crate) sysctl: Vec<(String, String)>,
    /// Resource limit (ulimit), such as nofile=1024:4096
    #[arg(long, value_name = "NAME=SOFT[:HARD]")]
    pub(crate) ulimit: Vec<Ulimit>,
}

/// Changes to lists of engine options.
#[derive(Debug, Clone, Args)]
pub(crate) struct EngineEditFlags {
    /// Add or replace a device; see `service create --device`
    #[arg(long, value_name = "DEVICE")]
    pub(crate) device_add: Vec<Device>,
    /// Remove a device by its path
    #[arg(long, value_name = "PATH")]
    pub(crate) device_rm: Vec<String>,
    /// Add a DNS server
    #[arg(long, value_name = "ADDRESS")]
    pub(crate) dns_add: Vec<IpAddr>,
    /// Remove a DNS server
    #[arg(long, value_name = "ADDRESS")]
    pub(crate) dns_rm: Vec<IpAddr>,
    /// Add a DNS resolver option
    #[arg(long, value_name = "OPTION")]
    pub(crate) dns_option_add: Vec<String>,
    /// Remove a DNS resolver option
    #[arg(long, value_name = "OPTION")]
    pub(crate) dns_option_rm: Vec<String>,
    /// Add a DNS search domain
    #[arg(long, value_name = "DOMAIN")]
    pub(crate) dns_search_add: Vec<String>,
    /// Remove a DNS search domain
    #[arg(long, value_name = "DOMAIN")]
    pub(crate) dns_search_rm: Vec<String>,
    /// Add the container's user to a group
    #[arg(long, value_name = "NAME|GID")]
    pub(crate) group_add: Vec<String>,
    /// Remove an additional group from the container's user
    #[arg(long, value_name = "NAME|GID")]
    pub(crate) group_rm: Vec<String>,
    /// Add an entry to /etc/hosts
    #[arg(long, value_name = "NAME:ADDRESS")]
    pub(crate) host_add: Vec<ExtraHost>,
    /// Remove an entry from /etc/hosts
    #[arg(long, value_name = "NAME[:ADDRESS]")]
    pub(crate) host_rm: Vec<String>,
    /// Add or replace a security option
    #[arg(long, value_name = "NAME=VALUE")]
    pub(crate) security_opt_add: Vec<String>,
    /// Remove a security option
    #[arg(long, value_name = "NAME[=VALUE]")]
    pub(crate) security_opt_rm: Vec<String>,
    /// Add or change a kernel parameter of the container
    #[arg(long, value_name = "NAME=VALUE", value_parser = key_value)]
    pub(crate) sysctl_add: Vec<(String, String)>,
    /// Remove a kernel parameter of the container
    #[arg(long, value_name = "NAME")]
    pub(crate) sysctl_rm: Vec<String>,
    /// Add or change a resource limit (ulimit)
    #[arg(long, value_name = "NAME=SOFT[:HARD]")]
    pub(crate) ulimit_add: Vec<Ulimit>,
    /// Remove a resource limit (ulimit)
    #[arg(long, value_name = "NAME")]
    pub(crate) ulimit_rm: Vec<String>,
}
