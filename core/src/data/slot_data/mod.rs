//! Passes *slot data* from a task to its successor: what it has changed in an anonymous volume, such as an image's `VOLUME`,
//! or in a writable copy of a relative file. Compose keeps the same.
//!
//! ```text
//! task changes data ─▶ its node reports the path ─▶ updates prefer that node, and stop first by default
//!        │ ends
//!        ▼
//! left copy: a volume SERVICE.SLOT.PATH ─┬▶ the next task of the slot on that node takes it
//!                                        └▶ the leader has it deleted after a week
//! ```
//!
//! The node moves the files: see `agent/src/runtime/docker/slot_data.rs`. The data of a known database gets a named volume
//! instead: see `databases.rs`.
//!
//! # Invariants
//!
//! - Slot data ties no task, keeps no host, and is in no backup.
//! - It passes on only after its task has stopped. Only a file also passes to a later service of the same name.
//! - A volume or a file that no task has changed comes from the new image or the new upload.
//!
//! # Failures
//!
//! | event | result |
//! |---|---|
//! | an update begins before the node has reported the first change | the successor [waits](Succession::AwaitsData) on that node, the report arrives, and the old task stops first |
//! | the node has no room for both tasks | the successor waits for the place of its predecessor |
//! | the node is lost or drained, or the service keeps failing there | the successor starts fresh elsewhere, and the copy stays |
//! | a later task returns to that node | it [ignores](Succession::StartsFresh) the copy if a task elsewhere has had slot data since |
//! | the user asks for start-first, or for a canary | the successor starts fresh, and the copy stays |
//! | the service is scaled to 0 and back | the reported copy attracts the task |
//! | the stack is deleted with its volumes | the copies belong to it |

mod databases;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::time::Duration;

use crate::command::Command;
use crate::data::teardown::{self, Remains};
use crate::model::{
    LocalKind, Node, NodeId, ReportedVolume, Service, ServiceSpec, Succession, Task, TaskState,
    Timestamp, printable,
};
use crate::rules::{SLOT_DATA, is_in_force};
use crate::state::State;

pub(crate) use databases::{add_known_mounts, dropped_database};

/// How long a node keeps what a task has left behind.
pub const KEPT_FOR: Duration = Duration::from_secs(7 * 24 * 3600);

/// When a copy that a task has left behind is deleted. `None` for any other volume.
#[must_use]
pub fn expiry(state: &State, copy: &ReportedVolume) -> Option<Timestamp> {
    let left = copy.left.as_ref()?;
    state
        .volume(&copy.name)
        .is_none()
        .then(|| left.at.after(KEPT_FOR))
}

/// Names the volumes of databases, and deletes the copies that have expired.
#[must_use]
pub fn advance(state: &State, now: Timestamp) -> Vec<Command> {
    // A node that is away may have replaced its copy meanwhile.
    let expired = teardown::copies(state).filter(|(list, copy)| {
        expiry(state, copy).is_some_and(|at| at <= now)
            && state.node(&list.node).is_some_and(Node::is_ready)
            && !list.is_given_up(&copy.name)
    });
    let remains = Remains {
        copies: expired.collect(),
        ..Remains::default()
    };
    let mut commands = remains.removals(state, now);
    commands.extend(databases::name_volumes(state));
    commands
}

/// The [`Task::succession`] that its node gets.
#[must_use]
pub fn succession(state: &State, task: &Task) -> Option<Succession> {
    if task.status.state >= TaskState::Running || !is_in_force(state, SLOT_DATA) {
        return None;
    }
    if last_writer(state, task).is_some_and(|writer| writer.node != task.node) {
        return Some(Succession::StartsFresh);
    }
    let is_awaited = |old: &Task| old.node == task.node && old.may_have_slot_data();
    let service = state.service(&task.service)?;
    (service.is_updating()
        && predecessor(state, service, task).is_some_and(is_awaited)
        && !service.states_overlap())
    .then_some(Succession::AwaitsData)
}

/// The latest other task of a slot that has had slot data, or may still write some when it stops.
fn last_writer<'a>(state: &'a State, task: &Task) -> Option<&'a Task> {
    let slot = state.tasks_in(&task.service, task.slot);
    let may_write =
        |other: &Task| other.status.state == TaskState::Running && other.may_have_slot_data();
    let others = slot.filter(|other| other.id != task.id);
    let writers = others.filter(|other| other.has_slot_data() || may_write(other));
    writers.max_by_key(|other| recency(other))
}

/// Orders the tasks of a slot by their last write. An old task outlives a successor that has started first and failed.
fn recency(task: &Task) -> (bool, Timestamp) {
    (task.is_live(), task.status.at)
}

/// The live task that an update replaces with this one.
pub(crate) fn predecessor<'a>(
    state: &'a State,
    service: &Service,
    task: &Task,
) -> Option<&'a Task> {
    let mut slot = state.tasks_in(&task.service, task.slot);
    slot.find(|old| {
        old.id != task.id && old.is_live() && old.node.is_some() && service.is_outdated(old)
    })
}

/// Finds the nodes that have the slot data of tasks.
pub(crate) struct DataNodes<'a> {
    state: &'a State,
    /// The newest left copy of each name.
    copies: BTreeMap<&'a str, (Timestamp, &'a NodeId)>,
}

impl<'a> DataNodes<'a> {
    pub(crate) fn new(state: &'a State) -> Self {
        let mut copies = BTreeMap::new();
        for (list, copy) in teardown::copies(state) {
            if let Some(left) = &copy.left {
                let found = (left.at, &list.node);
                let newest = copies.entry(copy.name.as_str()).or_insert(found);
                *newest = found.max(*newest);
            }
        }
        Self { state, copies }
    }

    /// The node that a task prefers. A task that a rebalance moves has none.
    pub(crate) fn of(&self, task: &Task) -> Option<&'a NodeId> {
        let state = self.state;
        let mut slot = state.tasks_in(&task.service, task.slot);
        if slot.any(|other| other.moving && other.is_live()) {
            return None;
        }
        // The first change may not have been reported yet.
        let slot = state.tasks_in(&task.service, task.slot);
        let started =
            slot.filter(|other| other.status.container.is_some() && other.may_have_slot_data());
        let Some(last) = started.max_by_key(|other| recency(other)) else {
            return self.with_copy(task);
        };
        let node = state.node(last.node.as_ref()?)?;
        (last.has_slot_data() || !node.has_full_disk()).then_some(&node.id)
    }

    fn with_copy(&self, task: &Task) -> Option<&'a NodeId> {
        if self.copies.is_empty() {
            return None;
        }
        let newest = task.spec.containers.iter().filter_map(|container| {
            let prefix = task.name_of(container.owner(&task.service_name)) + ".";
            let later = self.copies.range(prefix.as_str()..);
            let own = later.take_while(|(name, _)| name.starts_with(&prefix));
            own.map(|(_, copy)| *copy).max()
        });
        newest.max().map(|(_, node)| node)
    }
}

/// A note for each changed relative file that tasks ignore, because they have changed their own copy. `new_files` are the
/// configs that change.
pub(crate) fn ignored_uploads(
    state: &State,
    spec: &ServiceSpec,
    new_files: &[String],
) -> Vec<String> {
    let service = state.service_named(&spec.name);
    let tasks = service
        .into_iter()
        .flat_map(|service| state.tasks_of(&service.id));
    let live = tasks.filter(|task| task.is_live());
    let mut notes = Vec::new();
    for task in live {
        for (container, path) in task.slot_data() {
            let Some(next) = spec.task.counterpart(container) else {
                continue;
            };
            let is_file = next
                .local_path(path)
                .is_some_and(|local| local.kind == LocalKind::Writable);
            let mut files = next.files();
            if is_file
                && files.any(|(_, file)| file.target == path && new_files.contains(&file.name))
            {
                let name = task.name_of(container.owner(&task.service_name));
                notes.push(format!(
                    "note: task {name} has changed {}, so its successor keeps that file, and ignores your new version: to \
                     always use your version, mount it with :ro\n",
                    printable(path)
                ));
            }
        }
    }
    notes
}
