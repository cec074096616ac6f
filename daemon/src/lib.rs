//! The daemon: starts and connects the manager, agent, runtime and balancer of a node.
//!
//! Start reading at [`run()`], then `daemon` (the requests that make or end a node), `node` (the
//! parts of a node) and `local_service` (the requests of the command line).
//!
//! This crate makes no decisions about the cluster, and does not know the command line.

mod address_wait;
mod admission;
mod advertise;
mod backups;
mod balancer;
mod core_dump;
mod daemon;
mod denied;
mod docker_api;
pub mod earlier_node;
mod ec2;
mod failure;
mod files;
mod force_new_cluster;
mod gate;
pub mod halt;
mod health;
mod http;
mod interfaces;
mod kernel_path;
mod layout;
mod local_balancer;
mod local_service;
pub mod log_file;
pub mod logging;
mod metrics;
mod network;
mod node;
mod pid_file;
mod ports;
mod record;
#[cfg(test)]
mod releases;
mod renew;
pub mod resolve;
mod role;
mod run;
mod sealed;
mod settings;
pub mod supervisor;
mod sysctl;
mod view;

pub use advertise::{advertise, is_own};
pub use daemon::{ACTIVE, Mode};
pub use failure::DaemonFailure;
pub use kernel_path::has_kernel_path;
pub use layout::{DEFAULT_DATA_DIR, Layout};
pub use network::supports_networks;
pub use record::{Interface, Leaving, NodeRecord, StoredRuntime, StoredSettings};
pub use run::run;
pub use settings::{Settings, address, generic_resources};
