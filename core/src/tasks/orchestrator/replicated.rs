//! Replicated services: a number of equal tasks, one in each slot.

use super::reconcile_slot::{self, SlotPlan};
use super::slot::{self, Slot};
use super::{Pass, side_by_side, surplus, updater};
use crate::model::Service;

pub(super) fn reconcile(pass: &mut Pass<'_>, service: &Service, replicas: u32) {
    let slots = slot::of(pass.state, &service.id);
    let wanted = replicas as usize;
    let occupied: Vec<(u32, &Slot<'_>)> = slots
        .iter()
        .filter(|(_, slot)| slot.is_occupied())
        .map(|(&number, slot)| (number, slot))
        .collect();
    let missing = wanted.saturating_sub(occupied.len());
    // The volume of the last primary has the newest data, so its slot is filled first.
    let first = service.primary.task.as_ref().map(|_| service.primary.slot);
    let numbers = first
        .into_iter()
        .chain((1..).filter(|number| Some(*number) != first));
    let free = numbers.filter(|number| !slots.get(number).is_some_and(Slot::is_occupied));
    let surplus = surplus::slots(
        pass.state,
        pass.now,
        service,
        &slots,
        occupied.len().saturating_sub(wanted),
    );
    // Slots that this pass removes do not count for an update.
    let kept: Vec<(u32, &Slot<'_>)> = occupied
        .into_iter()
        .filter(|(number, _)| !surplus.contains(number))
        .collect();
    if let Some(release) = service.undecided_release() {
        let others = slots.iter();
        let others =
            others.filter(|&(number, slot)| surplus.contains(number) || !slot.is_occupied());
        let slots = side_by_side::Slots {
            kept,
            others: others.map(|(_, slot)| slot).collect(),
            missing: free.take(missing).collect(),
        };
        return side_by_side::reconcile(pass, service, release, &slots);
    }
    let plan = SlotPlan {
        surplus,
        missing: free.take(missing).map(|number| (number, None)).collect(),
        rollout: updater::rollout(pass.state, pass.now, service, &kept, wanted),
    };
    reconcile_slot::reconcile(pass, service, &slots, plan);
}
