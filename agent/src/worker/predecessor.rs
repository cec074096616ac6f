//! A task waits for the container of its predecessor if both need the same data or the same ports of the host.
//!
//! A task whose health check fails counts as ended before its container has stopped, so that its successor can start
//! early. Two databases on the same files would destroy them.

use swarmlet_core::model::{Mount, PortMode, Succession, Task, Timestamp};

use super::task_state::Entry;

/// The error of a task that waits, shown by `service ps`.
const WAITS: &str = "the previous container is still stopping";

impl Entry {
    /// Whether the task must wait for the container of another one. `others` are all tasks of this node.
    pub(super) fn waits_for<'a>(
        &self,
        other: &Self,
        mut others: impl Iterator<Item = &'a Self>,
    ) -> bool {
        let Some(next) = &self.task else {
            return false;
        };
        if self.id == other.id || !other.may_run() {
            return false;
        }
        let Some(ended) = &other.task else {
            // The agent has lost its files, and the managers no longer know the task. Its container has its name.
            let container = other.container.as_ref();
            let is_same = container.is_some_and(|found| found.task_name == next.name());
            return is_same && excludes_others(next);
        };
        if (next.service == ended.service && next.slot == ended.slot)
            && other.keeps_slot_data_from(next)
        {
            return true;
        }
        if !other.is_ending() {
            return false;
        }
        if next.service == ended.service {
            return next.slot == ended.slot && excludes_others(next);
        }
        // A service may have been renamed, or removed and created again. A service that goes on here shares its data.
        let goes_on = |one: &Self| {
            let task = one.task.as_ref();
            task.is_some_and(|task| task.service == ended.service) && !one.is_ending()
        };
        let data = next.volumes();
        let is_same = ended.volumes().iter().any(|volume| data.contains(volume))
            || paths(next).any(|path| paths(ended).any(|other| path == other));
        is_same && !others.any(goes_on)
    }

    /// Whether the next task of its slot would start without its slot data. A program may write it only when it stops.
    fn keeps_slot_data_from(&self, next: &Task) -> bool {
        self.to_observed().is_some_and(|old| {
            if self.is_stopping() {
                return old.may_have_slot_data();
            }
            next.succession == Some(Succession::AwaitsData) && old.has_slot_data()
        })
    }

    fn to_observed(&self) -> Option<Task> {
        Some(Task {
            status: self.status.clone(),
            ..self.task.clone()?
        })
    }

    fn is_stopping(&self) -> bool {
        self.is_leaving() || self.status.state.is_terminal() || self.ends_with.is_some()
    }

    fn is_ending(&self) -> bool {
        let is_drained = |task: &Task| task.draining.is_some();
        self.is_stopping() || self.task.as_ref().is_some_and(is_drained)
    }

    pub(super) fn wait_for_predecessor(&mut self, now: Timestamp) {
        let message = self.status.message.clone();
        self.advance(self.status.state, &message, Some(WAITS.to_owned()), now);
    }
}

/// Whether only one container of the task's slot can run on the host at a time.
fn excludes_others(task: &Task) -> bool {
    let has_host_port = task.ports.iter().any(|port| port.mode == PortMode::Host);
    let mut mounts = task.spec.containers.iter().flat_map(|one| &one.mounts);
    has_host_port || mounts.any(Mount::is_written)
}

/// The directories of the host that a task writes to.
fn paths(task: &Task) -> impl Iterator<Item = &str> {
    let paths = task.spec.written_paths();
    // With a placeholder, the same text may stand for another directory.
    paths.filter(|path| !path.contains("{{"))
}

#[cfg(test)]
#[path = "predecessor_tests.rs"]
mod tests;
