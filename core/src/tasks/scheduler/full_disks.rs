//! Keeps new tasks away from nodes with a full disk.
//!
//! Such a disk may still have a gigabyte free, so this is no filter: a task that no other node can take gets the node, and
//! no task has to leave it. Nor is it a part of the rank, because placement preferences come before the rank.

use std::borrow::Cow;

use super::census::{Count, FAULTY};
use super::filter::{Refusal, Refusals};
use super::rank::Rank;
use super::tree::Tree;
use super::{excludes, fits_in_place_of};
use crate::model::{Node, NodeId, Task, UpdateOrder};
use crate::state::State;

/// The rank and the index of a suitable node.
type Ranked = (Rank, usize);

/// The nodes for a group of tasks: the usual ones, and those of last resort.
#[derive(Debug, Default)]
pub(super) struct Trees<'a> {
    /// The node with their data, which comes before the placement preferences.
    with_data: Tree<'a>,
    usual: Tree<'a>,
    last_resort: Tree<'a>,
    /// Suitable nodes on which the service keeps failing, with their paths.
    faulty: Vec<(Vec<Cow<'a, str>>, Ranked)>,
    /// The number of suitable nodes that are avoided for their disks.
    pub(super) full: usize,
}

impl<'a> Trees<'a> {
    /// As [`Tree::add`]. `data` is the node whose directories may have the data of the tasks, which is never avoided.
    pub(super) fn add(
        &mut self,
        path: &[Cow<'a, str>],
        (node, count): (&Node, Count),
        data: Option<&NodeId>,
        mut ranked: Option<Ranked>,
    ) {
        if ranked.is_some() && node.has_full_disk() && data != Some(&node.id) {
            self.full += 1;
            self.last_resort.add(path, count.stays, ranked.take());
        } else if count.failures >= FAULTY {
            self.faulty
                .extend(ranked.take().map(|ranked| (path.to_vec(), ranked)));
        } else if data == Some(&node.id) {
            self.with_data.add(&[], 0, ranked.take());
        }
        self.usual.add(path, count.stays, ranked);
    }

    /// As [`Tree::arrange`].
    pub(super) fn arrange(&mut self) {
        // A task that fails on all nodes with room must get to try a full one.
        let tree = match self.full {
            0 => &mut self.usual,
            _ => &mut self.last_resort,
        };
        for (path, ranked) in self.faulty.drain(..) {
            tree.add(&path, 0, Some(ranked));
        }
        self.usual.arrange();
        self.last_resort.arrange();
    }

    /// As [`Tree::next`].
    pub(super) fn next(
        &mut self,
        state: &State,
        task: &Task,
        place: &mut dyn FnMut(usize) -> Option<Rank>,
    ) -> Option<usize> {
        let found = self
            .with_data
            .next(place)
            .or_else(|| self.usual.next(place));
        if found.is_some() || self.skipped(state, task) > 0 {
            return found;
        }
        self.last_resort.next(place)
    }

    /// The refusals for a task without a node, including the full nodes that it has not tried.
    pub(super) fn with_skipped(&self, state: &State, task: &Task, refusals: &Refusals) -> Refusals {
        let mut all = refusals.clone();
        for _ in 0..self.skipped(state, task) {
            all.count(Refusal::FullDisk);
        }
        all
    }

    fn skipped(&self, state: &State, task: &Task) -> usize {
        if self.full > 0 && awaits_place(state, task) {
            self.full
        } else {
            0
        }
    }
}

/// Whether a node does not get a task even as the last resort.
pub(super) fn is_skipped(state: &State, node: &Node, task: &Task) -> bool {
    node.has_full_disk() && awaits_place(state, task)
}

/// Whether a task of an update takes the place of its predecessor instead of a full node. This holds only where the updater
/// would stop the predecessor for it, so that the task never waits for ever.
fn awaits_place(state: &State, task: &Task) -> bool {
    let Some(service) = state.service(&task.service) else {
        return false;
    };
    let has_bounds = service.update_bounds(1).is_some();
    if !service.is_updating() || service.release().is_some() || has_bounds {
        return false;
    }
    let must_start_first = service.update_config().order.is_some()
        && service.update_order() == UpdateOrder::StartFirst;
    state.tasks_of(&task.service).any(|old| {
        let node = old.node.as_ref().and_then(|id| state.node(id));
        old.slot == task.slot
            && old.is_live()
            && service.is_outdated(old)
            && node.is_some_and(|node| !node.has_full_disk())
            && (!must_start_first || excludes(state, old, task))
            && fits_in_place_of(state, task, old)
    })
}

#[cfg(test)]
mod tests;
