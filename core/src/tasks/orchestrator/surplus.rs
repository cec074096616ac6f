//! Chooses the slots to remove when a service is scaled down.
//!
//! Slots without a running task are removed first, then those whose task gets no traffic, then those that may only run
//! between two failures of an update. The others are removed one by one, from the fullest group of each
//! placement preference, and within the group from the node with the most tasks of the service. Among equals, the
//! highest number is removed. An even distribution therefore stays even. A service with the strategy `binpack`
//! instead removes tasks from the node that has the fewest. The slot of a primary is removed last, and no slot during a switchover.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};

use super::slot::{self, Slot};
use crate::model::{Service, Strategy, Task, Timestamp};
use crate::state::State;
use crate::{primary, scheduler};

/// Chooses `count` of the occupied slots.
pub(super) fn slots(
    state: &State,
    now: Timestamp,
    service: &Service,
    slots: &BTreeMap<u32, Slot<'_>>,
    count: usize,
) -> BTreeSet<u32> {
    let mut gone = BTreeSet::new();
    if count == 0 {
        return gone;
    }
    let placement = &service.spec.task.placement;
    let is_doubtful = |task: &Task| {
        let may_fail = service.is_held() || (service.is_updating() && task.restart.failures > 0);
        may_fail && !slot::is_steady(service, task, now)
    };
    let (mut idle, mut doubtful) = (Vec::new(), Vec::new());
    let mut root = Group::default();
    let occupied = || slots.iter().filter(|(_, slot)| slot.is_occupied());
    // The stopped primary may have to start again. If another member takes over, its slot is the first to go.
    let is_switching =
        primary::switchover(state, service, now).is_some_and(|wait| !wait.has_failed);
    if is_switching && count < occupied().count() {
        return gone;
    }
    let mut kept = possible_primaries(state, service);
    kept.truncate(occupied().count().saturating_sub(count));
    for (&number, slot) in occupied().filter(|(number, _)| !kept.contains(number)) {
        let task = slot.serving(state);
        let node = task.and_then(|task| task.node.as_ref());
        match node.and_then(|id| state.node(id)) {
            Some(_) if task.is_some_and(|task| gets_no_traffic(service, task, now)) => {
                idle.push(number)
            }
            Some(_) if task.is_some_and(is_doubtful) => doubtful.push(number),
            Some(node) => {
                let mut path = scheduler::path(placement, node);
                path.push(node.id.as_str().into());
                root.add(&path, number);
            }
            None => {
                gone.insert(number);
            }
        }
    }
    while gone.len() > count {
        // The slots with the lowest numbers stay longest.
        gone.pop_first();
    }
    let missing = count - gone.len();
    gone.extend(doubtful.into_iter().chain(idle).rev().take(missing));
    root.arrange(placement.strategy());
    while gone.len() < count {
        let Some(number) = root.take(placement.strategy()) else {
            break;
        };
        gone.insert(number);
    }
    gone
}

/// The slots that have the primary or may have it, the most likely first. A failover is recorded a round after its claim.
fn possible_primaries(state: &State, service: &Service) -> Vec<u32> {
    let claimants =
        primary::claimants(state, service).filter(|task| !service.primary.is_copying(task));
    let tasks = primary::serving(state, service)
        .into_iter()
        .chain(claimants)
        .chain(primary::reachable(state, &service.primary));
    let mut seen = BTreeSet::new();
    tasks
        .map(|task| task.slot)
        .filter(|slot| seen.insert(*slot))
        .collect()
}

/// Whether the balancers spare a running task, or it is a member that could not become the primary.
fn gets_no_traffic(service: &Service, task: &Task, now: Timestamp) -> bool {
    let is_closed = task.answering_targets().next().is_none() && !task.closed_ports(now).is_empty();
    let is_avoided = service
        .failed_requests
        .avoided
        .iter()
        .any(|avoided| avoided.task == task.id);
    !task.is_healthy() || is_closed || is_avoided || service.primary.is_copying(task)
}

/// Slots grouped by placement preferences. Nodes are the last level.
#[derive(Debug, Default)]
struct Group<'a> {
    size: usize,
    /// On the lowest level: the slots in ascending order.
    numbers: Vec<u32>,
    /// On higher levels: the groups, and their order.
    names: BTreeMap<Cow<'a, str>, usize>,
    groups: Vec<Self>,
    order: BTreeSet<(usize, u32, usize)>,
}

impl<'a> Group<'a> {
    fn add(&mut self, path: &[Cow<'a, str>], number: u32) {
        self.size += 1;
        let Some((value, rest)) = path.split_first() else {
            self.numbers.push(number);
            return;
        };
        let index = *self.names.entry(value.clone()).or_insert_with(|| {
            self.groups.push(Self::default());
            self.groups.len() - 1
        });
        self.groups[index].add(rest, number);
    }

    fn arrange(&mut self, strategy: Strategy) {
        for (index, group) in self.groups.iter_mut().enumerate() {
            group.arrange(strategy);
            self.order.extend(group.key(strategy, index));
        }
    }

    /// The sort key of a group: the next slot is taken from the group with the greatest key.
    fn key(&self, strategy: Strategy, index: usize) -> Option<(usize, u32, usize)> {
        let highest = self.highest()?;
        let is_node = self.groups.is_empty();
        let size = match strategy {
            Strategy::Binpack if is_node => usize::MAX - self.size,
            Strategy::Spread | Strategy::Binpack => self.size,
        };
        Some((size, highest, index))
    }

    /// The slot that is removed next.
    fn highest(&self) -> Option<u32> {
        let here = self.numbers.last().copied();
        here.or_else(|| self.order.last().map(|&(_, highest, _)| highest))
    }

    fn take(&mut self, strategy: Strategy) -> Option<u32> {
        let taken = match self.order.pop_last() {
            Some((_, _, index)) => {
                let group = &mut self.groups[index];
                let taken = group.take(strategy);
                self.order.extend(group.key(strategy, index));
                taken
            }
            None => self.numbers.pop(),
        };
        self.size -= usize::from(taken.is_some());
        taken
    }
}
