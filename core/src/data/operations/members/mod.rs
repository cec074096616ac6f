//! Backups and restores of a service with a [primary](crate::primary) and a volume for each slot.
//!
//! Its volumes are copies of the same data. They have one dump, which is named after the volume of slot 1, and all their
//! records name the same data and the same last backup. A restore is an operation of the kind `Load` on the primary's volume:
//!
//! ```text
//!                 Hold                Confirm                Install                   Succeed
//! dump on the node ──▶ clients are held ──▶ safety dump is stored ──▶ load into the primary ──▶ clients continue
//!    (Preparing)          (Stopping)             (Stopped)         (Stopped; data is incomplete)
//! ```
//!
//! `manager/src/volumes/primary.rs` drives it, and `model/dumps/postgres-primary.sh` loads. After a lost cluster,
//! `restore/members.rs` first gives empty volumes to the members.
//!
//! # Invariants
//!
//! - From `Install` on, the records of the volumes say that the data is incomplete. Only a successful restore ends that, so
//!   it outlasts the operation, a rebuilt member and a service that is removed and deployed again.
//! - Incomplete data gets no clients and no backup. A repeated restore keeps the safety dump of the first one.
//! - A dump or a load counts only if one task was the primary from its start to its end.
//! - A load stops no member, and excludes all other operations on their volumes.
//! - A move or a copy of files stops one member, and only while all others are healthy. `apply` checks this at `Hold`.
//! - No restore puts files under one member while others have data.
//!
//! # Failures
//!
//! | event | before `Install` | after it |
//! |---|---|---|
//! | the client ends | aborted; clients continue | the load continues |
//! | a command fails, the primary changes, or its daemon dies | aborted; clients continue | aborted; clients wait for the next restore |
//! | the driver dies or pauses | aborted after the lease | the same; from the clean-up on, the node runs no load for it |
//! | the leader changes | no effect | no effect |
//! | a host answers, but its daemon does not | refused, because its balancer would not hold clients | no effect |

#[cfg(test)]
mod simulation;
#[cfg(test)]
pub(crate) mod tests;

use super::plan::confirmed_primary;
use super::{Plan, Refused};
use crate::drain::ACKNOWLEDGE_WITHIN;
use crate::liveness;
use crate::model::{NodeState, Operation, OperationKind, OperationPhase, Task, Timestamp};
use crate::rules::members::keeps_primary;
pub use crate::rules::members::{MemberVolumes, backup_name, backup_record};
use crate::state::State;

/// The primary and its volume.
///
/// # Errors
/// There is no primary, or it is in doubt.
pub fn primary_of<'a>(
    state: &'a State,
    members: MemberVolumes<'_>,
) -> Result<(&'a Task, String), Refused> {
    let task = confirmed_primary(state, members.service)?;
    Ok((task, members.name(task.slot)))
}

/// The task that makes the dump of a volume, and its name for that volume.
///
/// # Errors
/// No task has complete and current data.
pub fn dump_source<'a>(state: &'a State, name: &str) -> Result<(&'a Task, String), Refused> {
    let Some(members) = MemberVolumes::of(state, name) else {
        return Ok((super::running_user(state, name)?, name.to_owned()));
    };
    match incomplete_data(members) {
        Some(problem) => Err(Refused(format!("{problem}: {}", restore_advice(members)))),
        None => primary_of(state, members),
    }
}

/// Checks a dump that began with the state `before`.
///
/// # Errors
/// A failover or a restore may have made it outdated or partial.
pub fn check_dump(before: &State, state: &State, name: &str) -> Result<(), Refused> {
    let Some((earlier, members)) =
        MemberVolumes::of(before, name).zip(MemberVolumes::of(state, name))
    else {
        return Ok(());
    };
    let has_loaded = |load: &Operation| {
        load.loads_primary()
            && load.is_copied
            && before.operation(&load.id).is_none_or(Operation::is_active)
    };
    let event = if members.incomplete().is_some() || members.operations().any(has_loaded) {
        "was restored"
    } else if members.service.primary.since != earlier.service.primary.since {
        "got another primary"
    } else {
        return Ok(());
    };
    let service = &members.service.spec.name;
    Err(Refused(format!(
        "service {service} {event} during the dump: try again"
    )))
}

/// Plans the load of a dump into the primary.
///
/// # Errors
/// There is no primary, or clients cannot be held.
pub fn plan_primary_load(state: &State, members: MemberVolumes<'_>) -> Result<Plan, Refused> {
    let (task, volume) = primary_of(state, members)?;
    super::plan::refuse(hinders_hold(state).filter(|_| members.incomplete().is_none()))?;
    Ok(Plan {
        kind: OperationKind::Load,
        volumes: vec![volume],
        source: task.node.clone(),
        target: task.node.clone(),
    })
}

/// Says that clients wait for a restore; `None` if the data is complete.
#[must_use]
pub fn incomplete_data(members: MemberVolumes<'_>) -> Option<String> {
    let cause = if members.incomplete()?.is_partly_loaded {
        "a dump is only partly loaded"
    } else {
        "its members started empty after the restore of the cluster"
    };
    Some(format!(
        "the clients of service {} wait, because {cause}",
        members.service.spec.name
    ))
}

/// How to complete [incomplete data](incomplete_data).
#[must_use]
pub fn restore_advice(members: MemberVolumes<'_>) -> String {
    let name = members.backup_name();
    match members
        .incomplete()
        .and_then(|incomplete| incomplete.safety_dump.as_ref())
    {
        Some(place) => format!("repeat the restore; {}", way_back(&name, place)),
        None => format!("restore a backup with `swarmlet volume restore {name}`"),
    }
}

/// How to restore a safety dump.
#[must_use]
pub fn way_back(name: &str, place: &str) -> String {
    let host = if place.starts_with('/') {
        "on a manager "
    } else {
        ""
    };
    let quote = if place.contains(' ') { "'" } else { "" };
    format!(
        "to return to the earlier data, {host}run `swarmlet volume restore {name} {quote}{place}{quote}`"
    )
}

/// Why a load cannot continue.
pub(super) fn obstacle(state: &State, load: &Operation) -> Option<String> {
    if !keeps_primary(state, load) {
        return Some("the primary has changed".to_owned());
    }
    hinders_hold(state).filter(|_| load.phase == OperationPhase::Stopping && !was_held(state, load))
}

/// From when each node has the table that holds the clients, or is no longer ready.
pub(super) fn held_from(state: &State, load: &Operation) -> Timestamp {
    load.held_at
        .after(liveness::grace(state) + ACKNOWLEDGE_WITHIN)
}

pub(super) fn are_clients_held(state: &State, load: &Operation, now: Timestamp) -> bool {
    let is_certain = state
        .nodes()
        .all(|node| node.status.state != NodeState::Unknown);
    was_held(state, load) || (is_certain && now >= held_from(state, load))
}

fn was_held(state: &State, load: &Operation) -> bool {
    MemberVolumes::of(state, &load.volumes.concat())
        .is_some_and(|members| members.incomplete().is_some())
}

/// A balancer outlives its daemon, and keeps its last table.
fn hinders_hold(state: &State) -> Option<String> {
    let host = &state
        .nodes()
        .find(|node| node.host_answers())?
        .description
        .hostname;
    Some(format!(
        "clients on {host} cannot be held, because that node is reachable but not ready: start swarmlet there, or shut \
         the host down"
    ))
}
