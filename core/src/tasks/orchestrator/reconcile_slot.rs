//! Decides what one slot of a service needs: keep a task, stop a surplus one, create a successor, or take the next
//! step of an update. The rules are the same for replicated and global services.

use std::collections::{BTreeMap, BTreeSet};

use super::member_stops::{self, StartHold};
use super::slot::{self, Slot};
use super::task_list::TaskList;
use super::updater::{Phase, Rollout};
use super::{OUTDATED, Pass, ports, reap, restart};
use crate::command::Command;
use crate::model::{NodeId, Service, Task, TaskState, UpdateOrder};
use crate::notices;
use crate::restart_policy::is_over;

/// What a service's slots need.
pub(super) struct SlotPlan {
    /// Slots to remove.
    pub(super) surplus: BTreeSet<u32>,
    /// Slots that need their first task. For global services, with the node of the slot.
    pub(super) missing: Vec<(u32, Option<NodeId>)>,
    /// The decisions of the service's update.
    pub(super) rollout: Rollout,
}

/// Takes the next steps of the plan.
pub(super) fn reconcile(
    pass: &mut Pass<'_>,
    service: &Service,
    slots: &BTreeMap<u32, Slot<'_>>,
    plan: SlotPlan,
) {
    for (&number, slot) in slots {
        if plan.surplus.contains(&number) {
            remove(pass, service, slot);
        } else if slot.is_occupied() {
            reconcile_slot(pass, service, number, slot, &plan.rollout);
        }
        reap::history(pass, service, slot);
    }
    for (number, home) in plan.missing {
        let first = restart::Plan::fresh().with_version(plan.rollout.fallback);
        // The last task of the slot may have been stopped without a successor, as for the removal of its node.
        let has_writer =
            plan.rollout.has_one_writer && slots.get(&number).is_some_and(Slot::has_writer);
        pass.create(service, first.behind(has_writer), number, home.as_ref());
    }
    if let Phase::Ends(command) = plan.rollout.phase {
        pass.decisions.push(command.into());
    }
}

/// Stops all tasks of a slot.
pub(super) fn remove(pass: &mut Pass<'_>, service: &Service, slot: &Slot<'_>) {
    for task in slot.members() {
        if task.is_live() {
            pass.give_up(service, task, None);
        } else {
            pass.retire(task);
        }
    }
}

fn reconcile_slot(
    pass: &mut Pass<'_>,
    service: &Service,
    number: u32,
    slot: &Slot<'_>,
    rollout: &Rollout,
) {
    let (old, new) = slot.by_version(service);
    let stays = slot::best(&new).or(slot::best(&old));
    let outgoing = slot.outgoing(pass.state, service);
    let may_stop = |task: &&Task| {
        !service.spec.has_primary()
            || (!pass.is_second_stop(task)
                && member_stops::may_leave_node(pass.state, service, task, pass.now))
    };
    let outgoing: TaskList<'_> = outgoing.iter().copied().filter(may_stop).collect();
    for task in &outgoing {
        pass.give_up(service, task, stays);
    }
    // A task that cannot wait for its replacement still gets its grace period.
    for task in &slot.displaced {
        if notices::is_last_call(pass.state, task, pass.now)
            && !outgoing.iter().any(|other| other.id == task.id)
        {
            pass.stop(task, notices::LAST_CALL);
        }
    }
    match (slot::best(&old), slot::best(&new)) {
        (None, Some(stays)) => settle(pass, slot, stays, rollout),
        (None, None) => renew(pass, service, number, slot, rollout),
        (Some(old), None) => replace(pass, service, number, (slot, old), rollout),
        (Some(old), Some(new)) => swap(pass, service, number, slot, (old, new), rollout),
    }
}

/// The slot has the task that it needs.
fn settle(pass: &mut Pass<'_>, slot: &Slot<'_>, stays: &Task, rollout: &Rollout) {
    for task in &slot.finished {
        pass.retire(task);
    }
    serve(pass, slot, stays, rollout);
}

/// Starts the best task of the slot as soon as the update allows it.
fn serve(pass: &mut Pass<'_>, slot: &Slot<'_>, stays: &Task, rollout: &Rollout) {
    // A task that a hold displaces is told to stop only in this pass, and the hold may end before the task has.
    let is_held = |task: &&Task| pass.state.hold_of(task).is_some();
    let waits =
        rollout.waits && (slot.is_left_by_another(stays) || slot.displaced.iter().any(is_held));
    let has_writer = rollout.has_one_writer && slot.has_writer();
    let is_due = stays.desired < TaskState::Running && stays.restart.not_before <= pass.now;
    if is_due && !waits && !has_writer {
        match member_stops::start_hold(pass.state, stays, pass.now) {
            None => start(pass, stays),
            Some(StartHold::Takeover) => {}
            Some(StartHold::WrongNode) => {
                pass.stop(stays, "the former primary starts again on its own node")
            }
        }
    }
}

/// Starts a task that was only prepared so far.
pub(super) fn start(pass: &mut Pass<'_>, task: &Task) {
    if task.desired < TaskState::Running {
        let (id, desired) = (task.id.clone(), TaskState::Running);
        pass.decisions
            .push(Command::SetDesired { id, desired }.into());
    }
}

/// The slot has only an outdated task, which stays until the update reaches it.
fn replace(
    pass: &mut Pass<'_>,
    service: &Service,
    number: u32,
    (slot, old): (&Slot<'_>, &Task),
    rollout: &Rollout,
) {
    if slot.is_overtaken(service, old) {
        return;
    }
    if !rollout.replace.contains(&number) {
        serve(pass, slot, old, rollout);
    }
    let (past, failed): (Vec<&Task>, Vec<&Task>) =
        slot.finished.iter().partition(|task| service.is_past(task));
    for task in past {
        pass.retire(task);
    }
    let last = slot::last(&failed);
    match (&rollout.phase, last) {
        (Phase::Ends(_), _) => {}
        (Phase::Idle, _) => {
            for task in failed {
                pass.retire(task);
            }
        }
        (Phase::Active, Some(last)) => {
            for task in failed.iter().filter(|task| task.id != last.id) {
                pass.retire(task);
            }
            if let Some(plan) = restart::Plan::after(last, &service.spec.task.restart, pass) {
                pass.create(service, plan.behind(rollout.waits), number, slot.home);
            }
        }
        (Phase::Active, None) if rollout.replace.contains(&number) => {
            let plan = restart::Plan::update(old).behind(rollout.waits);
            pass.create(service, plan, number, slot.home);
        }
        (Phase::Active, None) => {}
    }
}

/// The slot has one task of each version.
fn swap(
    pass: &mut Pass<'_>,
    service: &Service,
    number: u32,
    slot: &Slot<'_>,
    (old, new): (&Task, &Task),
    rollout: &Rollout,
) {
    for task in &slot.finished {
        pass.retire(task);
    }
    let lacks_port = |task| super::kept_ports::lacking(service, task).is_some();
    let is_worse = !slot::is_steady(service, new, pass.now)
        || (ports::is_deaf(new) && !ports::is_deaf(old))
        || (lacks_port(new) && !lacks_port(old));
    let is_doubtful = service.is_held() && old.is_healthy() && is_worse;
    let takes_over = new.status.state == TaskState::Running && !is_doubtful;
    match rollout.phase {
        Phase::Active => {
            if rollout.stop.contains(&number) && !pass.is_second_stop(old) {
                pass.stop(old, OUTDATED);
            } else if is_second_writer(service, old, new) {
                pass.stop(new, "the task that it replaces has not stopped yet");
            }
            if rollout.promote.contains(&number) {
                start(pass, new);
            }
        }
        Phase::Ends(_) => {}
        // The update is paused: the task that serves stays, and the other one is removed.
        Phase::Idle if takes_over => pass.stop(old, OUTDATED),
        Phase::Idle => pass.stop(new, "the update is paused"),
    }
}

/// Whether a new task is about to start on the data of an old one that must stop first. It was told to start while the old
/// task had to leave its node, and that node is back. The update creates another task when it reaches the slot.
fn is_second_writer(service: &Service, old: &Task, new: &Task) -> bool {
    service.update_order() == UpdateOrder::StopFirst
        && service.update_bounds(1).is_none()
        && new.desired == TaskState::Running
        && new.status.state < TaskState::Starting
        && old.node.is_some()
        && new.data_written_with(old).is_some()
}

/// The slot needs a new task.
fn renew(pass: &mut Pass<'_>, service: &Service, number: u32, slot: &Slot<'_>, rollout: &Rollout) {
    if slot.displaced.len() > 1 {
        // One of the displaced tasks must go first.
        return;
    }
    let has_writer = rollout.has_one_writer && slot.has_writer();
    // A slot that the update has reached keeps trying the new version.
    let fallback = |before: &Task| rollout.fallback.filter(|_| service.is_outdated(before));
    let Some(last) = slot::last(&slot.finished) else {
        if let Some(task) = slot.displaced.first() {
            let plan = restart::Plan::replace(task, pass).behind(has_writer);
            pass.create(
                service,
                plan.with_version(fallback(task)),
                number,
                slot.home,
            );
        }
        return;
    };
    for task in slot.finished.iter().filter(|task| task.id != last.id) {
        pass.retire(task);
    }
    let policy = &service.spec.task.restart;
    let version = fallback(last);
    let plan = if service.is_past(last) && version.is_none() {
        // Failures of the old version are no reason to delay the new one.
        let wanted = !is_over(last, policy) || rollout.replace.contains(&number);
        wanted.then(|| restart::Plan::update(last))
    } else {
        restart::Plan::after(last, policy, pass).map(|plan| plan.with_version(version))
    };
    if let Some(plan) = plan {
        let is_other = |task: &&Task| task.spec_version != service.spec_version;
        let waits = rollout.waits && slot.leaving.iter().any(is_other);
        pass.create(service, plan.behind(waits || has_writer), number, slot.home);
    }
}
