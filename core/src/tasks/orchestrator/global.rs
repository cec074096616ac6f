//! Global services: one task on each node that is up, is not drained, and meets the constraints.
//!
//! ```text
//! node joins, comes back, becomes active, is labelled → it gets a task
//! node is down, drained, removed, relabelled          → its task ends and is not replaced
//! node is down, its host answers, no other has a task → its task stays
//! no node can run a new version                       → the old tasks stay, and the update fails at its deadline
//! node is paused by a user                            → its task stays unchanged
//! ```
//!
//! Each node has one slot. The slot's number has no meaning, except that all tasks of a slot are for the same
//! node. A node that a user has paused accepts no new tasks. An update therefore skips it, and updates its task once
//! the node is active again.

use std::collections::{BTreeMap, BTreeSet};

use super::reconcile_slot::{self, SlotPlan};
use super::slot::{self, Slot};
use super::{Pass, updater};
use crate::model::{Availability, Node, NodeId, NodeState, Service, Task};
use crate::rules::work::is_counted_start;
use crate::scheduler::{self, keeps, keeps_last, takes, wanted};
use crate::state::State;

pub(super) fn reconcile(pass: &mut Pass<'_>, service: &Service) {
    let slots = slot::of(pass.state, &service.id);
    let homes = Homes::of(pass.state, service, &slots);
    let open: Vec<(u32, &Slot<'_>)> = homes
        .slots
        .iter()
        .filter(|(home, _)| is_open(pass.state, service, home))
        .filter_map(|(_, number)| Some((*number, slots.get(number)?)))
        .collect();
    let missing = homes.missing(pass.state, service, &slots);
    // The update cannot complete while it spares tasks.
    let wanted = open.len() + missing.len() + homes.spared;
    let plan = SlotPlan {
        rollout: updater::rollout(pass.state, pass.now, service, &open, wanted),
        surplus: homes.surplus,
        missing: missing
            .into_iter()
            .map(|(number, home)| (number, Some(home.clone())))
            .collect(),
    };
    reconcile_slot::reconcile(pass, service, &slots, plan);
}

/// Why no node can run a task of a global service. Returns `None` if some nodes can, and for other modes, whose
/// pending tasks contain the reason themselves.
#[must_use]
pub fn nowhere(state: &State, service: &Service) -> Option<String> {
    let nobody = service.spec.mode.is_global() && wanted(state, service) == 0;
    nobody.then(|| scheduler::refusals(state, &service.spec.task))
}

/// Whether an update may replace a task. If the task's node accepts no new tasks, it may not.
pub(crate) fn takes_part(state: &State, service: &Service, task: &Task) -> bool {
    let mut home = task.home.iter();
    home.all(|home| is_open(state, service, home))
}

/// Maps the slots of a global service to nodes.
pub(super) struct Homes<'a> {
    /// The slot of each node that keeps its task.
    pub(super) slots: BTreeMap<&'a NodeId, u32>,
    /// Slots of nodes that do not keep their task, and additional slots of the same node.
    pub(super) surplus: BTreeSet<u32>,
    /// The number of slots that stay only because no node can run the new version.
    spared: usize,
}

impl<'a> Homes<'a> {
    pub(super) fn of(state: &'a State, service: &Service, slots: &BTreeMap<u32, Slot<'a>>) -> Self {
        let mut homes = Self {
            slots: BTreeMap::new(),
            surplus: BTreeSet::new(),
            spared: 0,
        };
        for (&number, slot) in slots.iter().filter(|(_, slot)| slot.is_occupied()) {
            let stays = |node: &Node| {
                keeps(node, service)
                    || keeps_last(state, node, service)
                    || has_counted_start(state, service, slot)
            };
            let node = slot.home.and_then(|id| state.node(id));
            match node.filter(|node| stays(node) || is_spared(state, service, node, slot)) {
                Some(node) if !homes.slots.contains_key(&node.id) => {
                    homes.slots.insert(&node.id, number);
                    homes.spared += usize::from(!stays(node));
                }
                _ => {
                    homes.surplus.insert(number);
                }
            }
        }
        homes
    }

    /// The nodes without a task, each with its slot. A node keeps the slot of its earlier tasks if there are any.
    /// Otherwise it gets the lowest free number.
    pub(super) fn missing(
        &self,
        state: &'a State,
        service: &Service,
        slots: &BTreeMap<u32, Slot<'a>>,
    ) -> Vec<(u32, &'a NodeId)> {
        let former: BTreeMap<&NodeId, u32> = slots
            .iter()
            .filter(|(_, slot)| !slot.is_occupied())
            .filter_map(|(&number, slot)| Some((slot.home?, number)))
            .collect();
        let mut free = (1..).filter(|number| !slots.contains_key(number));
        state
            .nodes()
            .filter(|node| takes(node, service) && !self.slots.contains_key(&node.id))
            .filter_map(|node| {
                let number = former.get(&node.id).copied().or_else(|| free.next())?;
                Some((number, &node.id))
            })
            .collect()
    }
}

/// Whether work has begun in a slot, or has ended there. Without its slot, the node would begin it again when it returns.
fn has_counted_start(state: &State, service: &Service, slot: &Slot<'_>) -> bool {
    let mut tasks = slot.settled.iter().chain(&slot.finished);
    tasks.any(|task| is_counted_start(state, task) && !service.is_outdated(task))
}

/// Whether a node keeps a task of an earlier version, because the new version excludes every node that could run it.
fn is_spared(state: &State, service: &Service, node: &Node, slot: &Slot<'_>) -> bool {
    let suits = |task: &Task| service.is_outdated(task) && scheduler::suits(node, &task.spec);
    !service.spec.mode.is_job()
        && node.spec.availability != Availability::Drain
        && node.status.state != NodeState::Down
        && slot.members().any(suits)
        && wanted(state, service) == 0
}

/// Whether a node's task may be replaced by another one on the same node.
fn is_open(state: &State, service: &Service, home: &NodeId) -> bool {
    state.node(home).is_some_and(|node| takes(node, service))
}
