//! Backups of the cluster's state: one sealed snapshot. `core::restore` decides what a restore changes.
//!
//! ```text
//! backup    any manager: state ─▶ sealed ─▶ the client's file, or a bucket
//!
//! restore   read to the end ─┬▶ same cluster: plan ─▶ save the present state ─▶ stage ─▶ one log entry
//!                            ╰▶ new host: first snapshot ─▶ node record ─▶ the leader fetches the volumes
//! ```
//!
//! `cluster_restore.rs` has the steps of both restores, and `returning.rs` those for the volumes.
//!
//! # Invariants
//!
//! - Nothing changes before the whole backup has been authenticated and decoded.
//! - The backup key leaves the managers only on the local socket, and for the group's parameter. Workers never see it.
//! - A restore does only what its dry run has listed, if the user confirmed that list.
//!
//! # Failures
//!
//! | event | effect |
//! |---|---|
//! | a backup is interrupted | the file or object is missing, or is the earlier one |
//! | there is no leader during a backup | it has this manager's copy of the state, and the command warns |
//! | the backup is truncated, altered, or of another cluster | refused; an older backup is never used instead |
//! | the client stops during a restore | the daemon continues |
//! | the manager stops while it stages | nothing has changed; the staged changes expire |
//! | the leader changes | each step is repeated; if the outcome of the last one is unknown, the state tells it |
//! | a new host stops before its node record is written | it is in no cluster, and the command can be repeated |
//! | a new host stops later | it restarts as a manager; the state lists the volumes that are still missing |
//! | the backup of a volume cannot be restored | its tasks wait; the leader reports it and tries again |
//! | a manager of the old cluster still runs | refused, unless it is a drill: see `predecessor.rs` |
//! | a manager of the old cluster comes back | it is refused as after `init --force-new-cluster` |

mod open;
mod predecessor;
mod relay;
mod rotation;
mod sealed;

pub use open::{Backup, BackupSource};
pub(crate) use predecessor::{drill_credentials, refuse_in_drill};
pub(crate) use relay::{Relay, RestoresService};
pub(crate) use rotation::repair_parameter;
pub(crate) use sealed::{key, write};
