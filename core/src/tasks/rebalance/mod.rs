//! Moves tasks of a service to nodes that have fewer of them. A user requests this, usually after a node has
//! joined.
//!
//! ```text
//! request ── marks a task ──► its replacement runs ──► it drains, stops ── marks the next …
//!                           │ no node for the replacement, or it failed
//!                           ▼
//!                           the task stays, and the rebalance ends
//! ```
//!
//! A marked task is treated like a task on a drained node: it continues until its replacement runs, so the service
//! never has too few tasks. The update setting `parallelism` also limits how many tasks move at the same time.
//! Each move spreads the service more evenly. The number of moves is limited from the start, so that the rebalance
//! always ends.

use crate::command::Command;
use crate::decision::{Decision, Effect};
use crate::model::{Service, ServiceId, Task};
use crate::orchestrator::slot::{self, Slot};
use crate::scheduler::{self, Displacement};
use crate::state::State;

/// Move limit, as a multiple of the expected number of moves. If tasks cannot be divided evenly, the scheduler may
/// place the remainder in another zone than expected, and then balances the nodes of that zone.
const SLACK: u32 = 2;

/// The command that starts a rebalance of a service, and the number of tasks that would move. Returns `None` if
/// the service is already balanced or does not exist.
#[must_use]
pub fn start(state: &State, id: &ServiceId) -> Option<(Command, u32)> {
    let service = state.service(id).filter(|service| !service.removing)?;
    let moves = scheduler::moves(state, service, usize::MAX).len();
    let moves = u32::try_from(moves).unwrap_or(u32::MAX);
    let command = Command::StartRebalance {
        id: id.clone(),
        expected: service.version,
        moves: moves.saturating_mul(SLACK),
    };
    (moves > 0).then_some((command, moves))
}

/// Continues every rebalance that is in progress.
#[must_use]
pub fn advance(state: &State) -> Vec<Decision> {
    let services = state.services().filter(|service| !service.removing);
    services.flat_map(|service| one(state, service)).collect()
}

fn one(state: &State, service: &Service) -> Vec<Decision> {
    let Some(rebalance) = service.rebalance else {
        return Vec::new();
    };
    let slots = slot::of(state, &service.id);
    let end = Command::EndRebalance {
        id: service.id.clone(),
    };
    if slots.values().any(is_stuck) {
        // The tasks that have not moved stay, and their replacements are removed.
        return vec![end.into()];
    }
    if slots.values().any(is_unplaced) {
        // The next move depends on where this replacement is placed.
        return Vec::new();
    }
    let moving = state
        .tasks_of(&service.id)
        .filter(|task| task.moving && task.is_live())
        .count();
    let seats = match service.spec.update.parallelism() {
        0 => usize::MAX,
        parallelism => parallelism as usize,
    };
    let most = seats
        .saturating_sub(moving)
        .min(rebalance.moves_left as usize);
    let moves = scheduler::moves(state, service, most);
    if moves.is_empty() && moving == 0 {
        return vec![end.into()];
    }
    let mark = |task: &Task| {
        let command = Command::MoveTask {
            id: task.id.clone(),
            expected: task.version,
        };
        Decision::new(command, Effect::Moved, Displacement::Rebalance)
    };
    moves.into_iter().map(mark).collect()
}

/// Whether the slot's task moves, but its replacement found no node or failed.
fn is_stuck(slot: &Slot<'_>) -> bool {
    slot.displaced.iter().any(|task| task.moving)
        && (!slot.finished.is_empty() || slot.settled.iter().any(|task| slot::is_refused(task)))
}

/// Whether the slot's task moves, and its replacement has no node yet.
fn is_unplaced(slot: &Slot<'_>) -> bool {
    slot.displaced.iter().any(|task| task.moving)
        && !slot.settled.iter().any(|task| task.node.is_some())
}

#[cfg(test)]
mod tests;
