//! Keeps the tasks of both versions while a release is undecided.
//!
//! Every slot keeps an old task, and the release's share of the slots gets a new one as well. The two are restarted and
//! moved independently, each with its version. After the verdict, the updater finds slots with a task of each version,
//! as in a start-first update, and stops the outdated one.

use super::reconcile_slot::{remove, start};
use super::slot::{self, Slot};
use super::{Pass, fallback, ports, reap, restart};
use crate::apply::update::can_run_previous;
use crate::model::{NodeState, Release, Service, Task, TaskState, Timestamp, Version};
use crate::notices;
use crate::scheduler::is_evicted;
use crate::state::State;

/// The slots of a replicated service in this pass.
pub(super) struct Slots<'a, 'b> {
    pub(super) kept: Vec<(u32, &'b Slot<'a>)>,
    /// Surplus slots, and those that only have a history.
    pub(super) others: Vec<&'b Slot<'a>>,
    pub(super) missing: Vec<u32>,
}

/// The members of a slot that have one of the two versions.
struct Side<'a> {
    settled: Vec<&'a Task>,
    displaced: Vec<&'a Task>,
    finished: Vec<&'a Task>,
}

pub(super) fn reconcile(
    pass: &mut Pass<'_>,
    service: &Service,
    release: &Release,
    slots: &Slots<'_, '_>,
) {
    // Something that the old version needs may have been removed.
    let stable = can_run_previous(pass.state, service).then_some(release.stable);
    let earlier = || fallback::version(pass.state, service, pass.now);
    let stable = stable.or_else(|| service.waiting.then(earlier).flatten());
    let has_new = |slot: &Slot<'_>| slot.members().any(|task| !service.is_outdated(task));
    let paired = slots.kept.iter().filter(|(_, slot)| has_new(slot)).count();
    let replicas = service.spec.mode.replicas().unwrap_or(0);
    let mut lacking = release.new_slots(replicas).saturating_sub(paired);
    for &(number, slot) in &slots.kept {
        let old = Side::of(slot, |task| service.is_outdated(task));
        let new = Side::of(slot, |task| !service.is_outdated(task));
        let is_chosen = !has_new(slot) && lacking > 0 && !service.waiting;
        lacking -= usize::from(is_chosen);
        let next_old = old.keep(pass, service, stable);
        let mut next_new = None;
        if !service.is_updating() && !old.settled.is_empty() {
            new.give_up(pass);
        } else if is_chosen {
            next_new = slot.members().next().map(restart::Plan::update);
        } else if has_new(slot) {
            next_new = new.keep(pass, service, None);
        }
        // A task is refused if its slot has changed, so a pass creates only one.
        if let Some(plan) = next_old.filter(|_| stable.is_some()).or(next_new) {
            pass.create(service, plan, number, None);
        }
        reap::history(pass, service, slot);
    }
    for slot in &slots.others {
        remove(pass, service, slot);
        reap::history(pass, service, slot);
    }
    for &number in &slots.missing {
        let first = restart::Plan::fresh().with_version(stable);
        pass.create(service, first, number, None);
    }
}

/// The number of slots whose new task is healthy, has run for the monitor time, and has opened the ports of the old tasks.
pub(crate) fn ready_slots(state: &State, service: &Service, now: Timestamp) -> usize {
    let lacks_ports = lacks_ports(state, service, now);
    let is_ready = |task: &Task| {
        let node = task.node.as_ref().and_then(|id| state.node(id));
        !service.is_outdated(task)
            && node.is_some_and(|node| node.status.state == NodeState::Ready)
            && slot::is_steady(service, task, now)
            && !lacks_ports(task)
    };
    let slots = slot::of(state, &service.id);
    let ready = slots.values().filter(|slot| slot.members().any(is_ready));
    ready.count()
}

/// Returns a test for new tasks that run, but are not ready because they have not opened the ports of the old tasks.
pub(crate) fn lacks_ports(
    state: &State,
    service: &Service,
    now: Timestamp,
) -> impl Fn(&Task) -> bool {
    let expected = ports::expected(state, service, now);
    let must_answer = ports::old_task_answers(state, service);
    move |task| {
        ports::deadline(task, &expected).is_some_and(|deadline| deadline > now)
            || (must_answer && ports::is_deaf(task))
            || super::kept_ports::lacking(service, task).is_some()
    }
}

impl<'a> Side<'a> {
    fn of(slot: &Slot<'a>, belongs: impl Fn(&Task) -> bool) -> Self {
        let own = |task: &&'a Task| belongs(task);
        Self {
            settled: slot.settled.iter().copied().filter(own).collect(),
            displaced: slot.displaced.iter().copied().filter(own).collect(),
            finished: slot.finished.iter().copied().filter(own).collect(),
        }
    }

    /// Keeps one task running. Returns the plan for a further task, if one is needed. `version` is `None` for the current
    /// one.
    fn keep(
        &self,
        pass: &mut Pass<'_>,
        service: &Service,
        version: Option<Version>,
    ) -> Option<restart::Plan> {
        // The canary of an earlier attempt is outdated as well, and gives way to the deployed version.
        let settled = self.settled.iter();
        let deployed = slot::best(settled.filter(|task| slot::was_deployed(service, task)));
        if let Some(stays) = deployed.or(slot::best(&self.settled)) {
            self.settle(pass, service, stays);
            return None;
        }
        let plan = if let Some(leaves) = slot::best(&self.displaced) {
            for task in self.displaced.iter().filter(|task| task.id != leaves.id) {
                pass.give_up(service, task, None);
            }
            self.retire_except(pass, slot::last(&self.finished));
            match slot::last(&self.finished) {
                Some(last) => restart::Plan::after(last, &service.spec.task.restart, pass)?,
                None => restart::Plan::replace(leaves, pass),
            }
        } else {
            let last = slot::last(&self.finished);
            self.retire_except(pass, last);
            // Failures from before the update was continued are no reason to delay it.
            match last.filter(|last| service.is_outdated(last) || !service.is_past(last)) {
                Some(last) => restart::Plan::after(last, &last.spec.restart, pass)?,
                None => restart::Plan::fresh(),
            }
        };
        Some(plan.with_version(version))
    }

    fn settle(&self, pass: &mut Pass<'_>, service: &Service, stays: &Task) {
        self.retire_except(pass, None);
        for task in self.settled.iter().filter(|task| task.id != stays.id) {
            pass.give_up(service, task, Some(stays));
        }
        for task in &self.displaced {
            let is_over = stays.status.state == TaskState::Running
                || (slot::is_refused(stays) && is_evicted(pass.state, task))
                || pass.state.hold_of(task).is_some()
                || notices::is_last_call(pass.state, task, pass.now);
            if is_over {
                pass.give_up(service, task, Some(stays));
            }
        }
        if stays.restart.not_before <= pass.now {
            start(pass, stays);
        }
    }

    fn retire_except(&self, pass: &mut Pass<'_>, kept: Option<&Task>) {
        for task in &self.finished {
            if kept.is_none_or(|kept| kept.id != task.id) {
                pass.retire(task);
            }
        }
    }

    fn give_up(&self, pass: &mut Pass<'_>) {
        self.retire_except(pass, None);
        for task in self.settled.iter().chain(&self.displaced) {
            pass.stop(task, "the update is paused");
        }
    }
}
