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

use super::{confirmed, is_on_ready_node};
use crate::model::{HealthTest, PrimaryClaim, PrimaryNote, Service, Task, Timestamp};
use crate::state::State;

/// Without a health check, a failing command may only mean that the server has not started yet.
const UNCHECKED_START: Duration = Duration::from_secs(10);

/// Updates the empty and the lost volumes of a note.
pub(super) fn advance(state: &State, service: &Service, now: Timestamp, note: &mut PrimaryNote) {
    let empty = &mut note.status.empty_volumes;
    let members = || state.tasks_of(&service.id).filter(|task| task.is_member());
    let Some(primary) = confirmed(state, service) else {
        // A user who has given up the data of all other members starts again.
        let has_data = |name: String| !empty.contains(&name) && state.volume(&name).is_some();
        let has_last_primary = members().any(|task| task.slot == service.primary.slot);
        if has_last_primary && !members().flat_map(slot_volumes).any(has_data) {
            empty.clear();
        }
        return;
    };
    for task in members().filter(|task| task.is_live() && task.slot != primary.slot) {
        let volumes = slot_volumes(task);
        let is_gone = |name: &String| state.volume(name).is_none() || is_lost(state, name);
        if task.node.is_none() && volumes.iter().all(is_gone) {
            note.lost_volumes
                .extend(volumes.iter().filter(|name| is_lost(state, name)).cloned());
            empty.extend(volumes);
        } else if is_healthy_standby(state, task) && standby_from(service, task) <= now {
            empty.retain(|name| !volumes.contains(name));
        }
    }
    empty.sort();
    empty.dedup();
}

/// Why a member must not get a node now.
pub(crate) fn reason_not_to_place(state: &State, task: &Task) -> Option<String> {
    let service = state.service(&task.service)?;
    (service.primary.is_copying(task) && confirmed(state, service).is_none())
        .then(|| "waits for a primary from which it can copy the data".to_owned())
}

pub(super) fn deadlines(state: &State, service: &Service) -> impl Iterator<Item = Timestamp> {
    let copying = state
        .tasks_of(&service.id)
        .filter(|task| service.primary.is_copying(task));
    copying.map(|task| standby_from(service, task))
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
