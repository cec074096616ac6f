//! Keeps the traffic from a former primary that has never noticed its successor.
//!
//! After a promotion by hand, nothing demotes the old primary, and it passes its check when its host returns. It lacks all
//! writes since then. One late check of the real primary would leave it as the only task that passes.

use crate::model::{PrimaryClaim, Service, Task};
use crate::rules::{DEPOSED_PRIMARIES, is_in_force};
use crate::state::State;

/// The next [`deposed_slots`](crate::model::PrimaryStatus::deposed_slots), if the slot `primary` has the role from now on.
pub(super) fn slots(state: &State, service: &Service, primary: u32) -> Vec<u32> {
    let known = &service.primary;
    let mut slots = Vec::from_iter(known.deposed_slots.iter().copied().chain([known.slot]));
    slots.retain(|&slot| {
        slot != primary
            && is_in_force(state, DEPOSED_PRIMARIES)
            && may_be_primary(state, service, slot)
    });
    slots
}

/// Whether a task that alone passes must wait for an answer of the recorded primary.
pub(super) fn must_wait(state: &State, service: &Service, task: &Task) -> bool {
    let known = &service.primary;
    known.deposed_slots.contains(&task.slot) && may_be_primary(state, service, known.slot)
}

/// Whether a slot still has its data, and does not deny that it is the primary.
fn may_be_primary(state: &State, service: &Service, slot: u32) -> bool {
    let members = || {
        let tasks = state.tasks_in(&service.id, slot);
        tasks.filter(|task| task.is_member() && !service.primary.is_copying(task))
    };
    members().next().is_some()
        && members().all(|task| task.primary_claim() != Some(PrimaryClaim::Fails))
}
