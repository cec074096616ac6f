//! Rebuilds the member of a removed host from the primary.
//!
//! ```text
//! node rm ─▶ the volume's record ends ─▶ placed with an empty volume ─▶ healthy standby ─▶ may become the primary
//!            └────────────────────── each step only while a primary serves ────────────┘
//! ```
//!
//! An empty database often declares itself the primary if it finds no other, and its peers may then copy from it. The
//! same rules therefore apply to a new slot, and after `volume rm`. No copy of a volume is deleted.

use std::time::Duration;

use super::{confirmed, has_fresh_reports, is_on_ready_node};
use crate::model::{
    HealthTest, PrimaryClaim, PrimaryNote, PrimaryStatus, Service, Task, Timestamp, Volume,
};
use crate::state::State;

/// Without a health check, a failing command may only mean that the server has not started yet.
const UNCHECKED_START: Duration = Duration::from_secs(10);

/// Updates the empty and the lost volumes of a note.
pub(super) fn advance(state: &State, service: &Service, now: Timestamp, note: &mut PrimaryNote) {
    let has_primary = has_source(state, service, now);
    let status = &mut note.status;
    if !has_primary && is_given_up(state, service) {
        *status = PrimaryStatus {
            version: status.version,
            vacant_since: status.vacant_since,
            ..PrimaryStatus::default()
        };
        return;
    }
    for task in members(state, service).filter(|task| task.is_live()) {
        let volumes = slot_volumes(task);
        let is_gone = |name: &String| state.volume(name).is_none() || is_lost(state, name);
        if starts_empty(state, service, task) {
            status.empty_volumes.extend(volumes);
        } else if !has_primary {
            // A removed host may have the last copy.
        } else if task.node.is_none()
            && volumes.iter().all(is_gone)
            && task.slot != service.primary.slot
        {
            note.lost_volumes
                .extend(volumes.iter().filter(|name| is_lost(state, name)).cloned());
            status.empty_volumes.extend(volumes);
        } else if is_healthy_standby(state, task) && standby_from(service, task) <= now {
            status.empty_volumes.retain(|name| !volumes.contains(name));
        }
    }
    status.empty_volumes.sort();
    status.empty_volumes.dedup();
}

/// The volumes of a task that an earlier service has left before their member was a healthy standby.
pub(super) fn partial_copies(state: &State, task: &Task) -> impl Iterator<Item = String> {
    let volumes = task.volumes().into_iter();
    volumes.filter(|name| {
        state
            .volume(name)
            .is_some_and(|volume| volume.is_partial_copy)
    })
}

/// Why a member must not get a node now.
pub(crate) fn reason_not_to_place(state: &State, task: &Task, now: Timestamp) -> Option<String> {
    let service = state.service(&task.service)?;
    let is_empty = service.primary.is_copying(task)
        || starts_empty(state, service, task)
        || (service.spec.has_primary() && partial_copies(state, task).next().is_some());
    if !is_empty || has_source(state, service, now) {
        return None;
    }
    let volumes = slot_volumes(task);
    let copy = volumes
        .iter()
        .filter(|name| service.primary.empty_volumes.contains(name))
        .find_map(|name| state.copies_of(name).next());
    let choice = copy.map(|(node, copy)| {
let (name, host) = (&copy.name, &node.description.hostname);
format!("; only if you have checked that its data on {host} is complete, run `swarmlet volume use {name} {host}`")
});
    Some(format!(
        "waits for a primary from which it can copy the data: bring back a member that has the data{}",
        choice.unwrap_or_default()
    ))
}

/// Whether the service is known to have a primary from which a member can copy.
fn has_source(state: &State, service: &Service, now: Timestamp) -> bool {
    confirmed(state, service).is_some_and(|primary| has_fresh_reports(state, primary, now))
}

/// If a volume belongs to a member: the filled volumes of the other members of its service.
pub(crate) fn other_copies_of<'a>(state: &'a State, name: &str) -> Vec<&'a Volume> {
    let mut copies = Vec::new();
    for service in state
        .services()
        .filter(|service| service.primary.task.is_some())
    {
        let (owners, others): (Vec<&Task>, Vec<&Task>) = members(state, service)
            .partition(|task| slot_volumes(task).iter().any(|own| own == name));
        if !owners.is_empty() {
            copies.extend(others.iter().flat_map(|task| data_of(state, service, task)));
        }
    }
    copies
}

pub(super) fn deadlines(state: &State, service: &Service) -> impl Iterator<Item = Timestamp> {
    let copying = state
        .tasks_of(&service.id)
        .filter(|task| service.primary.is_copying(task));
    copying.map(|task| standby_from(service, task))
}

fn members<'a>(state: &'a State, service: &Service) -> impl Iterator<Item = &'a Task> {
    state.tasks_of(&service.id).filter(|task| task.is_member())
}

/// The records of a member's volumes, except for those that are still empty.
fn data_of<'a>(
    state: &'a State,
    service: &Service,
    task: &Task,
) -> impl Iterator<Item = &'a Volume> {
    let filled = slot_volumes(task)
        .into_iter()
        .filter(|name| !service.primary.empty_volumes.contains(name));
    filled.filter_map(|name| state.volume(&name))
}

/// Whether a member is about to get new volumes, next to other members that have data.
fn starts_empty(state: &State, service: &Service, task: &Task) -> bool {
    if task.node.is_some() || !service.spec.has_primary() {
        return false;
    }
    let (missing, recorded): (Vec<String>, Vec<String>) = slot_volumes(task)
        .into_iter()
        .partition(|name| state.volume(name).is_none());
    // An update may add a further volume, which never had data.
    let was_used = |name: &String| {
        state
            .tasks_in(&service.id, task.slot)
            .any(|earlier| earlier.node.is_some() && earlier.volumes().contains(name))
    };
    // Before the first primary, only the volumes of an earlier service have data.
    let is_filled =
        |volume: &Volume| service.primary.task.is_some() || volume.created_at < service.created_at;
    let others = members(state, service).filter(|other| other.slot != task.slot);
    missing
        .iter()
        .any(|name| recorded.is_empty() || was_used(name))
        && others
            .flat_map(|other| data_of(state, service, other))
            .any(is_filled)
}

/// Whether a user has given up the data of all members. The service then starts as a new one.
fn is_given_up(state: &State, service: &Service) -> bool {
    members(state, service).any(|task| {
        [0, task.slot].contains(&service.primary.slot) && !slot_volumes(task).is_empty()
    }) && members(state, service).all(|task| data_of(state, service, task).next().is_none())
}

/// The local volumes that no other slot has.
fn slot_volumes(task: &Task) -> Vec<String> {
    let other_slot = Task {
        slot: 0,
        ..task.clone()
    };
    let shared = other_slot.volumes();
    let mut volumes = task.volumes();
    volumes.retain(|name| !shared.contains(name));
    volumes
}

/// Whether the node of a volume was removed. A host that has joined again may still report the volume.
fn is_lost(state: &State, name: &str) -> bool {
    state.volume(name).is_some_and(|volume| {
        let mut rejoined = state
            .nodes()
            .filter(|node| node.description.hostname == volume.hostname);
        !volume.is_per_node
            && state.operation_on(name).is_none()
            && state.node(&volume.node).is_none()
            && rejoined.all(|node| state.node_volumes(&node.id).is_some())
    })
}

fn is_healthy_standby(state: &State, task: &Task) -> bool {
    task.is_healthy()
        && task.primary_claim() == Some(PrimaryClaim::Fails)
        && is_on_ready_node(state, task)
}

/// From when a failing primary check shows that a running task is a standby.
fn standby_from(service: &Service, task: &Task) -> Timestamp {
    let has_health_check = task.spec.container().is_some_and(|container| {
        let mut health = container.health.iter();
        container.check.is_some() || health.any(|health| health.test != HealthTest::Disabled)
    });
    if has_health_check || service.spec.primary.http.is_some() {
        task.status.at
    } else {
        task.status.at.after(UNCHECKED_START)
    }
}
