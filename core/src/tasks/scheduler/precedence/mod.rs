//! Decides which of two waiting tasks gets a place that both could use.
//!
//! A task whose data is on a node can run nowhere else. If another task took its place during a restart, an update or a
//! backup, it would wait for ever. Tasks therefore get their places in this order:
//!
//! 1. Jobs that a task with data waits for, such as its steps and its loader. They give the place back.
//! 2. Tasks with data whose slots have had a place. The slot that had one last goes first.
//! 3. Other tasks with data, and then the rest, each by age.
//!
//! If a task with data fits on its node but cannot be placed yet, its place is kept.

#[cfg(test)]
mod tests;

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use super::{accepts, admit, filter, tied_volumes};
use crate::command::Command;
use crate::decision::Decision;
use crate::model::{Node, NodeId, ServiceId, Task, TaskState, Timestamp};
use crate::rules::placement;
use crate::state::{Load, State};

/// Tasks are placed in the ascending order of their turns.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Turn<'a> {
    class: Class,
    created_at: Timestamp,
    service: &'a ServiceId,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Class {
    Awaited,
    /// With the time until which its slot had a place.
    Returning(Reverse<Timestamp>),
    WithData,
    Other,
}

pub(super) fn turn<'a>(state: &State, task: &'a Task) -> Turn<'a> {
    Turn {
        class: class(state, task),
        created_at: task.created_at,
        service: &task.service,
    }
}

fn class(state: &State, task: &Task) -> Class {
    let service = state.service(&task.service);
    let awaits = |other: &Task| waits_for(state, other, task) && is_tied(state, other);
    if service.is_some_and(|service| service.spec.mode.is_job())
        && state.unplaced_tasks().any(awaits)
    {
        return Class::Awaited;
    }
    if !is_tied(state, task) {
        return Class::Other;
    }
    let slot = state.tasks_in(&task.service, task.slot);
    let left_at = slot
        .filter(|other| other.node.is_some())
        .map(|other| match other.is_live() {
            true => Timestamp(u64::MAX),
            false => other.status.at,
        });
    left_at
        .max()
        .map_or(Class::WithData, |at| Class::Returning(Reverse(at)))
}

/// Whether a task is still wanted, and has data on a node.
fn is_tied(state: &State, task: &Task) -> bool {
    task.is_live() && task.is_member() && node_of_data(state, task).is_some()
}

/// Whether `job` is a one-off of the task's service, or a job that this service depends on.
fn waits_for(state: &State, task: &Task, job: &Task) -> bool {
    let (Some(service), Some(job)) = (state.service(&task.service), state.service(&job.service))
    else {
        return false;
    };
    let mut dependencies = service.spec.depends_on.iter();
    match &job.spec.one_off {
        Some(one_off) => one_off.parent == service.id,
        None => {
            service.waiting
                && job.spec.mode.is_job()
                && dependencies.any(|dependency| dependency.service == job.spec.name)
        }
    }
}

fn node_of_data<'a>(state: &'a State, task: &Task) -> Option<&'a Node> {
    let volumes = tied_volumes(state, task);
    match volumes.iter().find_map(|name| state.volume(name)) {
        Some(volume) => state.node(&volume.node),
        None => crate::host_paths::node_of(state, task),
    }
}

/// The places that one pass keeps for tasks with data.
#[derive(Default)]
pub(super) struct KeptPlaces<'a> {
    /// Those that are not ready to be placed in this pass. The last one has the earliest turn.
    absent: Vec<(Class, Task)>,
    /// The slots that got a place in this pass, or for which one is kept.
    served: BTreeSet<(ServiceId, u32)>,
    /// The nodes with a kept place, and the name of the task for which it is kept.
    kept: Vec<(&'a Node, String)>,
}

impl<'a> KeptPlaces<'a> {
    /// Finds the tasks that are in their back-off, and those that the `earlier` decisions of the round create.
    pub(super) fn new(state: &State, earlier: &[Decision], now: Timestamp) -> Self {
        let unplaced = state.unplaced_tasks();
        let in_back_off = unplaced.filter(|task| task.restart.not_before > now);
        let created = earlier.iter().filter_map(|it| stand_in(state, it));
        let tasks = in_back_off.cloned().chain(created);
        let tied = tasks.filter(|task| is_tied(state, task));
        let mut absent = Vec::from_iter(tied.map(|task| (class(state, &task), task)));
        absent.sort_by_key(|(class, _)| Reverse(*class));
        Self {
            absent,
            ..Self::default()
        }
    }

    /// Keeps the places of absent tasks whose turn comes before that of `next`. One of the same slot comes after it.
    pub(super) fn keep_before(
        &mut self,
        state: &'a State,
        next: &Task,
        loads: &mut BTreeMap<&'a NodeId, Load>,
    ) {
        if self.absent.is_empty() {
            return;
        }
        let next = class(state, next);
        while let Some((_, task)) = self.absent.pop_if(|(class, _)| *class < next) {
            self.keep(state, &task, loads);
        }
    }

    /// Keeps the places of the tasks of a group that the `decisions` about it have not placed.
    pub(super) fn keep_unplaced(
        &mut self,
        state: &'a State,
        group: &[&Task],
        decisions: &[Decision],
        loads: &mut BTreeMap<&'a NodeId, Load>,
    ) {
        let placed = decisions.iter().filter_map(|it| match &it.command {
            Command::AssignTask { id, .. } => Some(id),
            _ => None,
        });
        let placed = BTreeSet::from_iter(placed);
        for task in group.iter().filter(|task| is_tied(state, task)) {
            if placed.contains(&task.id) {
                self.served.insert((task.service.clone(), task.slot));
            } else {
                self.keep(state, task, loads);
            }
        }
    }

    /// A move may end on its target, or back on its source.
    fn keep(&mut self, state: &'a State, task: &Task, loads: &mut BTreeMap<&'a NodeId, Load>) {
        let slot = (task.service.clone(), task.slot);
        let is_wanted = state.service(&task.service).is_some_and(|it| !it.removing);
        if !is_wanted || self.served.contains(&slot) {
            return;
        }
        let source = node_of_data(state, task);
        let target = state
            .hold_of(task)
            .and_then(|hold| state.node(hold.target.as_ref()?))
            .filter(|target| source.is_none_or(|source| source.id != target.id));
        for node in source.into_iter().chain(target) {
            let is_there = |other: &Task| other.is_live() && other.node.as_ref() == Some(&node.id);
            if filter::staying(state, node, task).is_err()
                || state.tasks_in(&task.service, task.slot).any(is_there)
            {
                continue;
            }
            let load = loads
                .entry(&node.id)
                .or_insert_with(|| state.load(&node.id).into_owned());
            let mut others = state.tasks_on(&node.id).chain(state.unplaced_tasks());
            // A job that the task waits for may be using a part of its place.
            if placement::fits(node, load, load.of_service(&task.service), task).is_ok()
                || others.any(|job| job.is_live() && waits_for(state, task, job))
            {
                load.add(task);
                self.served.insert(slot.clone());
                self.kept.push((node, task.name()));
            }
        }
    }

    /// Names a kept place that a refused task would have got otherwise.
    pub(super) fn explain(&self, state: &State, task: &Task) -> Option<String> {
        let mut kept = self.kept.iter();
        let (node, name) = kept.find(|(node, _)| admit(state, node, task).is_ok())?;
        Some(format!(
            "the place on {} is kept for {name}, which needs a volume there",
            node.description.hostname
        ))
    }
}

/// The tasks of which each one alone keeps a task with data from its node. The last one was created last.
pub(super) fn occupants<'a>(state: &'a State, task: &Task) -> Vec<&'a Task> {
    let Some(node) = node_of_data(state, task) else {
        return Vec::new();
    };
    let fits =
        |load: &Load| placement::fits(node, load, load.of_service(&task.service), task).is_ok();
    let mut load = state.load(&node.id).into_owned();
    if fits(&load) || !accepts(state, node, task) {
        return Vec::new();
    }
    let is_in_the_way = |other: &&Task| {
        load.remove(other);
        let would_fit = fits(&load);
        load.add(other);
        would_fit
    };
    let mut found = Vec::from_iter(state.tasks_on(&node.id).filter(is_in_the_way));
    found.sort_by_key(|other| other.created_at);
    found
}

/// Tells a wait for the own predecessor from a place that another service has taken.
pub(super) fn name_occupant(task: &Task, occupants: &[&Task]) -> Option<String> {
    let mut own = occupants.iter().filter(|it| it.service == task.service);
    if own.any(|it| it.slot == task.slot) {
        return Some("it starts once its predecessor has stopped".to_owned());
    }
    let other = occupants.iter().rfind(|it| it.service != task.service)?;
    Some(format!("{} has its place", other.name()))
}

/// A stand-in for the task that a decision creates as the successor of another one.
fn stand_in(state: &State, decision: &Decision) -> Option<Task> {
    let Command::CreateTask { task: new } = &decision.command else {
        return None;
    };
    let slot = state.tasks_in(&new.service, new.slot);
    let mut task = slot.max_by_key(|task| task.created_at)?.clone();
    (task.node, task.draining) = (None, None);
    (task.status.state, task.desired) = (TaskState::Pending, TaskState::Running);
    Some(task)
}
