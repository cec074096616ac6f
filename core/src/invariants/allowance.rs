//! The rule that updates and their retries do not take a service down.

use super::{Violation, ensure};
use crate::model::{FailureAction, Service, Task, TaskState, Timestamp};
use crate::orchestrator::slot::{self, Slot};
use crate::orchestrator::takes_part;
use crate::scheduler::{is_displaced, wanted};
use crate::state::State;

/// An update takes the last steady task from a slot only while the slots that fail are within its failure ratio. It does
/// not matter during which update they began to fail.
pub(super) fn step(before: &State, after: &State, service: &Service) -> Result<(), Violation> {
    let config = service.update_config();
    if config.failure_action() == FailureAction::Continue {
        return Ok(());
    }
    let now = after.time();
    let is_steady = |task: &Task| slot::is_steady(service, task, now);
    let members = |number| {
        let tasks = after.tasks_in(&service.id, number);
        tasks.filter(|task| task.is_member())
    };
    // Surplus slots and displaced tasks are given up for other reasons.
    let counts =
        |task: &Task| members(task.slot).next().is_some() && takes_part(before, service, task);
    let stopped = before.tasks_of(&service.id).find(|task| {
        let is_told = |later: &Task| later.is_live() && !later.is_member();
        task.is_member()
            && after.task(&task.id).is_some_and(is_told)
            && is_steady(task)
            && service.is_outdated(task)
            && !is_displaced(before, task)
            && counts(task)
            && !members(task.slot).any(is_steady)
    });
    let Some(stopped) = stopped else {
        return Ok(());
    };
    let slots = slot::of(before, &service.id);
    let slots = slots.values().filter(|slot| slot.members().any(counts));
    let failing = slots.filter(|slot| fails(service, slot, now)).count();
    let count = |slots: usize| u32::try_from(slots).unwrap_or(u32::MAX);
    let all = count(wanted(before, service));
    let ratio = config.max_failure_ratio();
    ensure(!ratio.is_exceeded(count(failing), all), || {
        format!(
            "the healthy task {} is stopped while {failing} of {all} slots fail",
            stopped.name()
        )
    })
}

/// Whether a task of the slot has failed, and none has run for the monitor time since.
fn fails(service: &Service, slot: &Slot<'_>, now: Timestamp) -> bool {
    slot.members().all(|task| match task.status.state {
        TaskState::Failed | TaskState::Rejected => true,
        _ if !task.is_live() || slot::is_refused(task) => false,
        _ => slot.is_retry(task) && !slot::is_steady(service, task, now),
    })
}
