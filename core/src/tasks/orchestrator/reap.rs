//! Deletes ended tasks and removed services.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use super::Pass;
use super::slot::Slot;
use crate::command::Command;
use crate::model::{ClusterSpec, NodeId, Service, Task};
use crate::scheduler::{self, FAULTY};
use crate::{primary, removal, removal_order};

/// Stops and deletes the tasks of a service that is being removed, and finally the service.
pub(super) fn service(pass: &mut Pass<'_>, service: &Service) {
    // A needed service stays even without tasks: it may connect a dependant with a service further down.
    if removal_order::is_needed(pass.state, service) {
        return;
    }
    let mut empty = true;
    for task in pass.state.tasks_of(&service.id) {
        empty = false;
        if task.is_live() {
            pass.stop(task, "the service was removed");
        } else {
            delete(pass, task);
        }
    }
    if empty && !removal::keeps_record(pass.state, service) {
        let id = service.id.clone();
        pass.decisions.push(Command::DeleteService { id }.into());
    }
}

/// Keeps the last ended tasks of a slot as history, and none if the slot is no longer used.
pub(super) fn history(pass: &mut Pass<'_>, service: &Service, slot: &Slot<'_>) {
    let kept = if slot.is_occupied() { limit(pass) } else { 0 };
    past(pass, service, slot, kept);
}

/// Number of ended tasks that are kept for each slot.
pub(super) fn limit(pass: &Pass<'_>) -> usize {
    let limit = pass.state.cluster().map_or_else(
        || ClusterSpec::default().task_history_limit,
        |cluster| cluster.spec.task_history_limit,
    );
    limit as usize
}

/// Keeps the given number of ended tasks in a slot. A slot in use also keeps its latest failures on each node,
/// beyond this number, because the scheduler counts them to avoid a node on which tasks keep failing. The back-off
/// ensures that there are only a few. A writer that may still run is kept for as long as its service.
pub(super) fn past(pass: &mut Pass<'_>, service: &Service, slot: &Slot<'_>, kept: usize) {
    // A job with triggers keeps its tasks by run.
    if slot.past.is_empty() || service.spec.is_triggered() {
        return;
    }
    let mut past: Vec<&Task> = slot.past.iter().copied().collect();
    past.sort_by_key(|task| Reverse((task.status.at, task.created_at, &task.id)));
    let mut failures: BTreeMap<&NodeId, usize> = BTreeMap::new();
    for (position, task) in past.into_iter().enumerate() {
        let mut counts = false;
        if let Some(node) = task.node.as_ref().filter(|_| slot.is_occupied())
            && scheduler::is_recent_failure(task, service.spec_version, pass.now)
        {
            let count = failures.entry(node).or_default();
            *count += 1;
            counts = *count <= FAULTY;
        }
        counts |=
            primary::watched_until(pass.state, service, task).is_some_and(|end| pass.now < end);
        if position >= kept && !counts && !scheduler::is_abandoned_writer(pass.state, task) {
            delete(pass, task);
        }
    }
}

fn delete(pass: &mut Pass<'_>, task: &Task) {
    let id = task.id.clone();
    pass.decisions.push(Command::DeleteTask { id }.into());
}
