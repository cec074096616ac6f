//! Jobs: tasks that run to completion once.
//!
//! ```text
//! slot:  open → live → complete: done, for as long as this version of the job is the newest
//!                    → failed → successor (after a back-off) → …, or given up by the policy
//!                    → its node is down, drained or excluded → stopped → open
//! ```
//!
//! A job with limited restarts never takes the last way: see `rules/work.rs`.
//!
//! Each version of a job is a separate run. `--force` starts one, and so does any change that affects the job's
//! tasks. Tasks of the previous run are stopped first. A slot never has two running tasks, not even during a
//! replacement, because both would do the same work.

use std::collections::BTreeMap;

use super::global::Homes;
use super::slot::{self, Slot};
use super::task_list::TaskList;
use super::{Pass, reap, reconcile_slot, restart};
use crate::model::{NodeId, Service, ServiceMode, Task};
use crate::restart_policy::is_over;
use crate::rules;
use crate::scheduler::is_displaced;
use crate::state::State;

pub(super) fn reconcile(pass: &mut Pass<'_>, service: &Service) {
    let slots = slots(pass.state, service);
    match service.spec.mode {
        ServiceMode::ReplicatedJob {
            max_concurrent,
            total_completions,
        } => replicated(pass, service, &slots, (max_concurrent, total_completions)),
        ServiceMode::GlobalJob {} => global(pass, service, &slots),
        // These modes are not jobs.
        ServiceMode::Replicated { .. } | ServiceMode::Global {} => {}
    }
}

/// The slots of a job. A task may complete after it was told to stop, before its node knew about that. Its work is
/// done and must not be repeated, so the task counts as completed.
fn slots<'a>(state: &'a State, service: &Service) -> BTreeMap<u32, Slot<'a>> {
    let mut slots = slot::of(state, &service.id);
    for (&number, slot) in &mut slots {
        let goes_on = match service.spec.mode.replicas() {
            Some(total) => number <= total,
            None => slot.home.is_some_and(|home| state.node(home).is_some()),
        };
        if goes_on {
            let (completed, past): (TaskList<'_>, TaskList<'_>) = std::mem::take(&mut slot.past)
                .into_iter()
                .partition(|task| rules::slot::has_completed(service, task));
            slot.finished.extend(completed);
            slot.past = past;
        }
    }
    slots
}

/// Runs a number of completions, with a limit on concurrent tasks. Slots start in their order.
fn replicated(
    pass: &mut Pass<'_>,
    service: &Service,
    slots: &BTreeMap<u32, Slot<'_>>,
    (max_concurrent, total): (u32, u32),
) {
    for (&number, slot) in slots {
        if number > total {
            reconcile_slot::remove(pass, service, slot);
            reap::history(pass, service, slot);
        } else {
            tend(pass, service, number, slot);
            reap::past(pass, service, slot, reap::limit(pass));
        }
    }
    let busy = slots.values().filter(|slot| is_busy(service, slot)).count();
    let most = match max_concurrent {
        0 => usize::MAX,
        limit => limit as usize,
    };
    let nothing = Slot::default();
    let open = (1..=total)
        .map(|number| (number, slots.get(&number).unwrap_or(&nothing)))
        .filter(|(_, slot)| is_open(service, slot));
    for (number, slot) in open.take(most.saturating_sub(busy)) {
        begin(pass, service, number, slot, None);
    }
}

/// Runs one completion on each node. Completed tasks still count if their node is drained later.
fn global(pass: &mut Pass<'_>, service: &Service, slots: &BTreeMap<u32, Slot<'_>>) {
    let homes = Homes::of(pass.state, service, slots);
    for (&number, slot) in slots {
        if homes.surplus.contains(&number) {
            let known = slot
                .home
                .is_some_and(|home| pass.state.node(home).is_some());
            for task in slot.members() {
                if task.is_live() {
                    pass.give_up(service, task, None);
                } else if !known || !rules::slot::has_completed(service, task) {
                    pass.retire(task);
                }
            }
        } else {
            tend(pass, service, number, slot);
        }
        reap::history(pass, service, slot);
    }
    for (number, home) in homes.missing(pass.state, service, slots) {
        if slots.get(&number).is_none_or(|slot| is_open(service, slot)) {
            let nothing = Slot::default();
            let slot = slots.get(&number).unwrap_or(&nothing);
            begin(pass, service, number, slot, Some(home));
        }
    }
}

/// Handles the existing tasks of a slot.
fn tend(pass: &mut Pass<'_>, service: &Service, number: u32, slot: &Slot<'_>) {
    let (current, outdated): (Vec<&Task>, Vec<&Task>) = slot
        .members()
        .partition(|task| task.spec_version == service.spec_version);
    let beside = !slot.leaving.is_empty() || outdated.iter().any(|task| task.is_live());
    for task in outdated {
        end(pass, service, task, None);
    }
    let done = current
        .iter()
        .find(|task| rules::slot::has_completed(service, task));
    if let Some(done) = done {
        for task in current.iter().filter(|task| task.id != done.id) {
            end(pass, service, task, Some(done));
        }
        return;
    }
    let (live, finished): (Vec<&Task>, Vec<&Task>) =
        current.into_iter().partition(|task| task.is_live());
    if live.is_empty() {
        follow(pass, service, number, slot, &finished);
        return;
    }
    for task in finished {
        pass.retire(task);
    }
    let settled: Vec<&Task> = live
        .iter()
        .copied()
        .filter(|task| !is_displaced(pass.state, task))
        .collect();
    let stays = slot::best(&settled);
    let alone = live.len() == 1 && !beside;
    for task in live {
        if stays.is_none_or(|stays| stays.id != task.id) {
            pass.give_up(service, task, stays);
        } else if alone && task.restart.not_before <= pass.now {
            reconcile_slot::start(pass, task);
        }
    }
}

/// Creates a successor for the task that failed last, if the restart policy wants one.
fn follow(
    pass: &mut Pass<'_>,
    service: &Service,
    number: u32,
    slot: &Slot<'_>,
    finished: &[&Task],
) {
    let Some(last) = newest(finished.iter().copied()) else {
        return;
    };
    for task in finished.iter().filter(|task| task.id != last.id) {
        pass.retire(task);
    }
    if let Some(plan) = restart::Plan::after(last, &service.spec.task.restart, pass) {
        let beside = !slot.leaving.is_empty();
        pass.create(service, plan.behind(beside), number, slot.home);
    }
}

/// Creates the first task of a slot in this run, or the replacement of a task whose node did not keep it.
fn begin(
    pass: &mut Pass<'_>,
    service: &Service,
    number: u32,
    slot: &Slot<'_>,
    home: Option<&NodeId>,
) {
    let before = slot.past.iter().copied();
    let before = newest(before.filter(|task| task.spec_version == service.spec_version));
    let plan = match before {
        Some(task) => restart::Plan::replace(task, pass),
        None => restart::Plan::fresh(),
    };
    pass.create(service, plan, number, home);
}

fn end(pass: &mut Pass<'_>, service: &Service, task: &Task, stays: Option<&Task>) {
    if task.is_live() {
        pass.give_up(service, task, stays);
    } else {
        pass.retire(task);
    }
}

/// Whether a slot has no task of the current run, and no other task still runs in it.
fn is_open(service: &Service, slot: &Slot<'_>) -> bool {
    let current = |task: &Task| task.spec_version == service.spec_version;
    slot.leaving.is_empty() && !slot.members().any(|task| task.is_live() || current(task))
}

/// Whether a slot has a task that runs, is about to run, or has not stopped yet.
fn is_busy(service: &Service, slot: &Slot<'_>) -> bool {
    let policy = &service.spec.task.restart;
    let goes_on = |task: &Task| {
        task.is_live()
            || (task.spec_version == service.spec_version
                && !rules::slot::has_completed(service, task)
                && !is_over(task, policy))
    };
    !slot.leaving.is_empty() || slot.members().any(goes_on)
}

fn newest<'a>(tasks: impl Iterator<Item = &'a Task>) -> Option<&'a Task> {
    tasks.max_by_key(|task| (task.status.at, task.created_at, &task.id))
}
