//! Counts the tasks of one service on each node.

use std::collections::BTreeMap;
use std::time::Duration;

use super::displaced::is_displaced;
use crate::model::{NodeId, ServiceId, Task, TaskState, Timestamp, Version};
use crate::state::{Load, State};

/// For how long a failure counts against a node (this and the next number are swarmkit's).
const FAULT_WINDOW: Duration = Duration::from_secs(5 * 60);

/// A node with this many failures of the same service and specification is chosen last.
pub(crate) const FAULTY: usize = 5;

/// The tasks of a service on one node.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Count {
    /// Tasks that have not ended.
    pub(super) live: usize,
    /// Live tasks that will stay. Tasks that an update or a drain will replace do not count. Otherwise, their
    /// replacements would avoid a node that is about to become empty.
    pub(super) stays: usize,
    /// Recent failures of tasks with the same specification.
    pub(super) failures: usize,
}

impl Count {
    /// Adds tasks that are in the node's load but were not counted, such as those that the current pass has placed.
    pub(super) fn include_placed(&mut self, load: &Load, service: &ServiceId) {
        let placed = load.of_service(service).saturating_sub(self.live);
        self.live += placed;
        self.stays += placed;
    }
}

/// Counts the tasks of the service that `like` belongs to, by node.
pub(super) fn census<'a>(
    state: &'a State,
    now: Timestamp,
    like: &Task,
) -> BTreeMap<&'a NodeId, Count> {
    let service = state.service(&like.service);
    let mut counts: BTreeMap<&NodeId, Count> = BTreeMap::new();
    for task in state.tasks_of(&like.service) {
        let Some(node) = &task.node else { continue };
        let failed = is_recent_failure(task, like.spec_version, now);
        if !task.is_live() && !failed {
            continue;
        }
        let outdated = service.is_some_and(|service| service.is_outdated(task));
        let stays = task.is_live() && task.is_member() && !outdated && !is_displaced(state, task);
        let count = counts.entry(node).or_default();
        count.live += usize::from(task.is_live());
        count.stays += usize::from(stays);
        count.failures += usize::from(failed);
    }
    counts
}

/// The node on which the single task of a service ran last, if it writes to a directory of its node.
pub(super) fn place_of_data<'a>(state: &'a State, task: &Task) -> Option<&'a NodeId> {
    let service = state.service(&task.service)?;
    if service.spec.mode.replicas() != Some(1) || task.spec.written_paths().next().is_none() {
        return None;
    }
    let placed = state
        .tasks_of(&task.service)
        .filter(|other| other.node.is_some());
    let last = placed.max_by_key(|other| (other.created_at, &other.id))?;
    last.node.as_ref()
}

/// Whether a task counts against its node: it failed recently, and has the specification of this version.
pub(crate) fn is_recent_failure(task: &Task, version: Version, now: Timestamp) -> bool {
    matches!(task.status.state, TaskState::Failed | TaskState::Rejected)
        && task.spec_version == version
        && now.since(task.status.at) < FAULT_WINDOW
}

/// When the next failure stops being recent. Its task may then leave the history.
pub(crate) fn next_forgotten_failure(state: &State, now: Timestamp) -> Option<Timestamp> {
    let failed = state
        .tasks()
        .filter(|task| is_recent_failure(task, task.spec_version, now));
    failed.map(|task| task.status.at.after(FAULT_WINDOW)).min()
}
