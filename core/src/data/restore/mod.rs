//! Restores a backup of the cluster. A backup is a copy of the whole state.
//!
//! ```text
//! same cluster   plan ─▶ StageChange … ─▶ Restore            services, secrets, configs and networks return
//!                        (no effect)      (all or nothing)
//!
//! new host       on_new_host ─▶ first snapshot ─▶ next_return … ─▶ EndReturn      the whole state returns,
//!                               (new incarnation)  (one volume at a time)         then the data of volumes
//! ```
//!
//! # Invariants
//!
//! - On the same cluster, a restore is an ordinary change: versions grow, and an equal service keeps its tasks. Nodes,
//!   managers, join tokens, the cluster's settings and existing records of volumes stay. A revoked token or a removed
//!   node therefore never returns.
//! - Every volume of the backup has a record afterwards. A task waits for its data instead of starting without it.
//! - On a new host, the backup of a volume is used only while the volume's record names the node that had it, and that
//!   node is down. Data that was written after the backup is never replaced.
//!
//! `manager/src/cluster_backup/mod.rs` has the table of failures.

mod accepted;
mod changes;
mod members;
mod new_host;
mod same_cluster;
mod stranded;
#[cfg(test)]
mod tests;

pub use new_host::{NextReturn, lost_volumes, next_return, on_new_host};
pub use same_cluster::{Plan, plan};
pub use stranded::{Stranded, newer_secrets, stranded};

use crate::apply::Rejection;

/// Why a backup cannot be restored.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum RestoreError {
    /// One of the states is empty.
    #[error("the backup contains no cluster")]
    NoCluster,
    /// The backup has another cluster's identifier.
    #[error(
        "the backup belongs to another cluster ({0}): restore it on a host that is not part of a cluster"
    )]
    OtherCluster(String),
    /// The backup has a schema that this program does not know.
    #[error("the backup needs a newer version of swarmlet (schema {0}): upgrade this host first")]
    Newer(u32),
    /// A network cannot change while it exists.
    #[error(
        "network {0} has different settings than in the backup: remove its services and the network, then restore \
         again"
    )]
    OtherNetwork(String),
    /// The identifier of a service is not free yet.
    #[error("service {0} is still being removed: restore again when its tasks have stopped")]
    Removing(String),
    /// The present state does not allow one of the changes.
    #[error(transparent)]
    Rejected(#[from] Rejection),
}
