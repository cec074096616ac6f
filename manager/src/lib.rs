//! The control plane of swarmlet: the part that runs on manager nodes.
//!
//! A [`Manager`] consists of these parts. The daemon serves its `routes` on the cluster port.
//!
//! - [`raft`]: the replicated state
//! - `leader`: the control loop that turns the state into decisions, on one manager at a time
//! - `dispatcher`: sends assignments and endpoint tables to agents and receives their reports
//! - `ca`: admits nodes and signs their certificates
//! - `acme`: orders the certificates of published names
//! - `roles`, `notices` and `instances`: replace managers and hosts that go away
//! - `aws`: roles of tasks, and the number of hosts
//! - `notifier`: posts failures to the user's URL
//! - `cluster_backup`, `cluster_restore` and `returning`: back up the state, and restore it with its volumes
//! - `control`: the API of the command line
//! - `logs`: collects container logs from the agents, which show `tickets`
//! - `events`: tells what happened to the cluster
//! - `exec`: connects the command line with commands in containers
//! - `volumes`: backs up, restores and moves volumes, over the streams of `bulk`
//! - `images`: stores images on the nodes, over the same streams
//! - `peer`: calls between managers
//! - `access`: checks who may call an RPC, and `forward`: sends calls to the leader once `request` has read them.
//!   Both run in front of all services.
//!
//! Start reading at [`Manager`] (`manager.rs`), then `access.rs`, then `leader/mod.rs`.
//!
//! This crate must not know how containers run, how connections are balanced or what the command line looks like. It
//! makes no decisions itself: decisions are functions of `swarmlet-core`, called with the state and the time.

mod access;
mod acme;
mod aws;
mod builds;
mod bulk;
mod ca;
mod cleanup;
mod cluster_backup;
mod cluster_restore;
mod consistency;
mod control;
#[cfg(test)]
mod crowd;
mod current;
mod dialer;
mod dispatcher;
mod error;
mod evacuation;
mod events;
mod exec;
mod forward;
mod images;
mod instances;
mod leader;
mod logs;
mod manager;
mod managers;
mod membership;
mod named_object;
mod node_report;
mod notices;
mod notifier;
mod one_off;
mod peer;
mod propose;
pub mod raft;
mod random;
mod recovery;
mod request;
mod returning;
mod revocation;
mod roles;
mod scheduled;
mod speaker;
mod status;
mod tickets;
mod volumes;

pub use ca::CaError;
pub use cluster_backup::{Backup, BackupSource};
pub use cluster_restore::{RestoreMode, check_confirmed};
pub use control::ResolveImage;
pub use error::ManagerError;
pub use manager::{Manager, ManagerConfig};
pub use membership::BootstrapRequest;
pub use random::NoRandomness;
pub use recovery::NotAlone;
pub use scheduled::watch_backup_destination;
pub use volumes::{VolumeBackup, VolumeDone, VolumeError, VolumeMove, VolumeRestore, Volumes};

use swarmlet_proto::clock;
