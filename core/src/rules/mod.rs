//! The rules by which `apply` accepts a command.
//!
//! Every manager applies the same log, and during an upgrade managers of two releases do so at
//! the same time. Both must arrive at the same state. Therefore [`apply`](crate::apply) uses the
//! model, the state and these rules only. It never calls a decider: each release may improve
//! those, and the leader alone runs them. `tests/simulated/frozen_rules.rs` checks the imports.
//!
//! The rules prevent states that must not exist: a node that is overbooked, two tasks with one
//! port, a slot that is filled twice. Whether a placement is wise (constraints, platforms,
//! spreading) is for the leader to decide; the next pass corrects what has changed since.
//!
//! A rule changes only together with [`Cluster::SCHEMA`](crate::model::Cluster::SCHEMA): states of
//! an older schema keep the old rule, because an older manager still applies it. The golden values
//! in `tests` fail when a rule changes by accident.

pub(crate) mod constraint;
pub(crate) mod defaults;
pub(crate) mod docker_socket;
pub(crate) mod file;
pub(crate) mod format_1;
pub(crate) mod guards;
pub(crate) mod handover;
pub(crate) mod host_paths;
pub(crate) mod kept_ports;
mod marks;
pub(crate) mod members;
pub(crate) mod network;
pub(crate) mod placement;
pub(crate) mod port_numbers;
pub(crate) mod private_ports;
pub(crate) mod protection;
pub(crate) mod release;
mod run;
pub(crate) mod slot;
pub(crate) mod slot_mounts;
pub(crate) mod sole_writer;
pub(crate) mod stamps;
#[cfg(test)]
mod tests;
mod version;
pub(crate) mod volume;
pub(crate) mod work;

pub(crate) use run::{STABLE_RUN, was_stable};

use crate::state::State;

/// The schema that brought the gates of deployments, the handover of ports, and start-first as a default.
pub(crate) const GATES: u32 = 3;

/// The schema in which the records of volumes name their data and their last backup.
pub(crate) const RECOVERY: u32 = 3;

/// The schema in which services record restores and stack rollbacks, removed services can be retained, and tasks count
/// their restarts in place.
pub(crate) const SERVICE_HISTORY: u32 = 5;

/// The schema in which stamps that agree end the doubt about a volume, and name its data.
pub(crate) const AGREEING_STAMPS: u32 = 4;

/// The schema in which services record their failed requests.
pub(crate) const FAILED_REQUESTS: u32 = 4;

/// The schema in which an outage may consist of unanswered requests.
pub(crate) const UNANSWERED_REQUESTS: u32 = 5;

/// The schema in which the schedule records what its destination has, and a rollback keeps `x-backup: false`.
pub(crate) const CHECKED_BACKUPS: u32 = 4;

/// The schema with live backups, and with the restored sizes of backups.
pub(crate) const LIVE_BACKUPS: u32 = 5;

/// The schema in which a record keeps, through moves, the time of its first copy.
pub(crate) const FILLED_VOLUMES: u32 = 6;

/// The schema in which a node that is drained for a reboot may start tasks.
pub(crate) const RESTARTS_BEFORE_REBOOT: u32 = 6;

/// The schema in which a service says that it waits for the dump of a restored cluster.
pub(crate) const AWAITED_DUMPS: u32 = 6;

/// The schema in which a service remembers its former primaries.
pub(crate) const DEPOSED_PRIMARIES: u32 = 6;

/// The schema in which a volume remembers the copy of its lost host.
pub(crate) const ABANDONED_COPIES: u32 = 6;

/// The schema in which stacks have instances, which can expire.
pub(crate) const STACK_INSTANCES: u32 = 6;

/// The schema in which a service counts the restarts of its tasks.
pub(crate) const COUNTED_RESTARTS: u32 = 6;

/// The schema in which nodes report what containers have changed, and what tasks have left behind.
pub(crate) const SLOT_DATA: u32 = 7;

/// The schema in which the latest state is recorded, and a restore repeats steps.
pub(crate) const WHOLE_RESTORES: u32 = 7;

/// The schema in which volumes get backups without a mark, and the schedule records its test restores.
pub(crate) const DEFAULT_BACKUPS: u32 = 7;

/// Whether every manager applies the rules that came with this schema.
pub(crate) fn is_in_force(state: &State, schema: u32) -> bool {
    let cluster = state.cluster();
    cluster.is_some_and(|cluster| cluster.schema >= schema)
}
