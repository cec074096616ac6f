//! One slot of a service: its current members and its past tasks.

use std::collections::BTreeMap;

use super::task_list::TaskList;
use crate::model::{Node, NodeId, NodeState, Service, ServiceId, Task, TaskState, Timestamp};
use crate::scheduler::{Displacement, displacement, is_displaced, is_evicted, start_obstacle};
use crate::state::State;

/// The tasks of a slot, grouped by their role.
#[derive(Debug, Default)]
pub(crate) struct Slot<'a> {
    /// Members that have no node yet, or whose node keeps them.
    pub(crate) settled: TaskList<'a>,
    /// Members that must leave their node: it is down, drained or excluded by a constraint, or the task is marked
    /// to move.
    pub(crate) displaced: TaskList<'a>,
    /// Members that have ended and have no successor yet.
    pub(crate) finished: TaskList<'a>,
    /// Tasks that were told to stop but still run.
    pub(crate) leaving: TaskList<'a>,
    /// Ended tasks that are kept as history.
    pub(crate) past: TaskList<'a>,
    /// The node of the slot, if the service runs one task per node.
    pub(crate) home: Option<&'a NodeId>,
}

/// The slots of a service, ordered by number.
pub(crate) fn of<'a>(state: &'a State, service: &ServiceId) -> BTreeMap<u32, Slot<'a>> {
    let mut slots: BTreeMap<u32, Slot<'a>> = BTreeMap::new();
    for task in state.tasks_of(service) {
        slots.entry(task.slot).or_default().add(state, task);
    }
    slots
}

impl<'a> Slot<'a> {
    fn add(&mut self, state: &State, task: &'a Task) {
        self.home = task.home.as_ref();
        let live = task.is_live();
        match (task.is_member(), live) {
            (true, true) if is_displaced(state, task) => self.displaced.push(task),
            (true, true) => self.settled.push(task),
            (true, false) => self.finished.push(task),
            (false, false) => self.past.push(task),
            (false, true) => self.leaving.push(task),
        }
    }

    /// Whether the slot has any members.
    pub(crate) fn is_occupied(&self) -> bool {
        self.members().next().is_some()
    }

    pub(crate) fn members(&self) -> impl Iterator<Item = &'a Task> {
        self.settled
            .iter()
            .chain(&self.displaced)
            .chain(&self.finished)
            .copied()
    }

    /// The settled members, divided into those that are outdated and those that are not.
    pub(crate) fn by_version(&self, service: &Service) -> (TaskList<'a>, TaskList<'a>) {
        let settled = self.settled.iter().copied();
        settled.partition(|task| service.is_outdated(task))
    }

    /// Whether a task of another version must still stop in the slot. This includes a settled task from two
    /// updates ago, which is told to stop in the same pass.
    pub(crate) fn is_left_by_another(&self, task: &Task) -> bool {
        self.leaving
            .iter()
            .chain(&self.settled)
            .any(|other| other.spec_version != task.spec_version)
    }

    /// Whether a task may still write to the slot's data, after it was told to stop or must leave its node.
    ///
    /// A task on a node that is down counts until it is given up. If its successor were told to start before that, the
    /// node could return in between and keep the task.
    pub(crate) fn has_writer(&self) -> bool {
        let mut others = self.leaving.iter().chain(&self.displaced);
        others.any(|task| task.node.is_some())
    }

    /// The live members that this pass stops independently of any update, because another task of the slot stays
    /// or replaces them.
    pub(crate) fn outgoing(&self, state: &State, service: &Service) -> TaskList<'a> {
        let (old, new) = self.by_version(service);
        match (best(&old), best(&new)) {
            // After a release, each version may have a displaced task and a replacement.
            (Some(old), _) if self.is_overtaken(service, old) => std::iter::once(old).collect(),
            (Some(_), Some(_)) => TaskList::default(),
            (Some(stays), None) | (None, Some(stays)) => self.succeeded_by(state, service, stays),
            // The replacement was displaced as well. One of the two tasks is given up, and the next pass creates
            // another replacement.
            (None, None) => others(&self.displaced, best(&self.displaced)).collect(),
        }
    }

    /// Whether an outdated task was to replace a displaced one, but does not run yet. It is stopped, and the next
    /// replacement has the new version.
    pub(crate) fn is_overtaken(&self, service: &Service, old: &Task) -> bool {
        !self.displaced.is_empty() && old.status.state != TaskState::Running && !service.is_held()
    }

    /// Whether a task follows a failure in the slot. An update resets the count of failures, so the previous task is
    /// asked as well.
    pub(crate) fn is_retry(&self, task: &Task) -> bool {
        let former = self.leaving.iter().chain(&self.past).copied();
        let others = self.members().chain(former);
        let before =
            others.filter(|other| other.id != task.id && other.created_at <= task.created_at);
        let failed = |previous: &Task| match previous.status.state {
            TaskState::Failed | TaskState::Rejected => true,
            TaskState::Running => false,
            _ => previous.restart.failures > 0,
        };
        let previous = before.max_by_key(|other| (other.created_at, &other.id));
        task.restart.failures > 0 || previous.is_some_and(failed)
    }

    /// The members that a settled task makes unnecessary: other settled tasks, such as a replacement whose
    /// predecessor came back before it ran, and displaced tasks that it replaces.
    fn succeeded_by(&self, state: &State, service: &Service, stays: &'a Task) -> TaskList<'a> {
        let is_next = || {
            stays.status.state >= TaskState::Ready
                && (service.has_one_writer() || service.spec.has_primary())
                && start_obstacle(state, stays).is_none()
        };
        let takes_over =
            stays.status.state == TaskState::Running || (!self.displaced.is_empty() && is_next());
        let nowhere = is_refused(stays);
        // The loser of a release needs no replacement while the winner serves.
        let is_winner = |task: &&Task| {
            let node = task.node.as_ref().and_then(|id| state.node(id));
            !service.is_held()
                && !service.is_outdated(task)
                && task.is_healthy()
                && node.is_some_and(Node::is_ready)
        };
        let has_winner = self.displaced.iter().any(is_winner);
        // A task on a drained node continues for as long as no other node can run it. A constraint is strict: if
        // the node no longer meets it, the task ends even without a replacement. So does one whose volume is held.
        // A member with standbys is not needed on a drained node.
        let is_drained = |task| matches!(displacement(state, task), Some(Displacement::Drained(_)));
        let displaced = self.displaced.iter().copied();
        let relieved = displaced.filter(|task| {
            takes_over
                || (has_winner && service.is_outdated(task))
                || (nowhere && is_evicted(state, task))
                || (nowhere && service.spec.has_standbys() && is_drained(task))
                || state.hold_of(task).is_some()
        });
        // Tasks that serve are stopped last.
        others(&self.settled, Some(stays)).chain(relieved).collect()
    }

    /// The member that serves, if there is one on a ready node.
    pub(crate) fn serving(&self, state: &State) -> Option<&'a Task> {
        self.members().find(|task| {
            let node = task.node.as_ref().and_then(|id| state.node(id));
            task.status.state == TaskState::Running
                && node.is_some_and(|node| node.status.state == NodeState::Ready)
        })
    }
}

/// Whether a task is healthy, has run for the monitor time of its service, and is not suspect for its answers.
pub(crate) fn is_steady(service: &Service, task: &Task, now: Timestamp) -> bool {
    task.is_healthy()
        && task.status.at.after(service.update_config().monitor()) <= now
        && !service.failed_requests.is_suspect(&task.id)
}

/// Whether a task is outdated, and belongs to the last specification whose deployment completed.
pub(crate) fn was_deployed(service: &Service, task: &Task) -> bool {
    service.is_outdated(task)
        && service.previous_spec.as_ref().is_some_and(|previous| {
            previous.makes(&task.spec.with_sources_of(&previous.task), &task.ports)
        })
}

/// Whether no node can currently run the task.
pub(crate) fn is_refused(task: &Task) -> bool {
    task.status.state == TaskState::Pending && task.status.error.is_some()
}

fn others<'a>(members: &TaskList<'a>, stays: Option<&Task>) -> impl Iterator<Item = &'a Task> {
    let stays = stays.map(|task| task.id.clone());
    let members = members.iter().copied();
    members.filter(move |task| Some(&task.id) != stays.as_ref())
}

/// The task that ended last.
pub(crate) fn last<'f, 'a: 'f>(ended: impl IntoIterator<Item = &'f &'a Task>) -> Option<&'a Task> {
    let ended = ended.into_iter().copied();
    ended.max_by_key(|task| (task.status.at, task.created_at, &task.id))
}

/// The member that should stay: preferably one that runs, then the oldest.
pub(crate) fn best<'f, 'a: 'f>(
    members: impl IntoIterator<Item = &'f &'a Task>,
) -> Option<&'a Task> {
    members.into_iter().copied().min_by_key(|task| {
        (
            task.status.state != TaskState::Running,
            task.created_at,
            &task.id,
        )
    })
}
