//! The latest status of every task, to be sent to a manager.
//!
//! This is a map behind a watch channel, not a queue. However long no manager is reachable, it holds only one status
//! per task. After a reconnect, everything is sent again.

use std::collections::BTreeMap;

use swarmlet_core::model::{ContainerStatus, TaskId, TaskStatus};
use tokio::sync::watch;

/// The latest statuses, each with the number of its change.
#[derive(Debug, Default)]
pub(crate) struct Outbox {
    latest: u64,
    statuses: BTreeMap<TaskId, (u64, TaskStatus)>,
}

impl Outbox {
    /// Returns the statuses that changed after number `sent`, and the number up to which they go.
    pub(crate) fn since(&self, sent: u64) -> (Vec<(TaskId, TaskStatus)>, u64) {
        let news = self
            .statuses
            .iter()
            .filter(|(_, (number, _))| *number > sent)
            .map(|(task, (_, status))| (task.clone(), status.clone()))
            .collect();
        (news, self.latest)
    }

    /// The containers that have a process.
    pub(crate) fn running(&self) -> Vec<(TaskId, ContainerStatus)> {
        self.statuses
            .iter()
            .flat_map(|(task, (_, status))| crate::task_use::running(task, status))
            .collect()
    }

    fn put(&mut self, task: &TaskId, status: &TaskStatus) {
        self.latest += 1;
        self.statuses
            .insert(task.clone(), (self.latest, status.clone()));
    }
}

pub(super) fn publish(outbox: &watch::Sender<Outbox>, task: &TaskId, status: &TaskStatus) {
    outbox.send_modify(|outbox| outbox.put(task, status));
}

/// Removes a task that is no longer assigned to this node.
pub(super) fn forget(outbox: &watch::Sender<Outbox>, task: &TaskId) {
    // Receivers are not woken, because there is nothing to send.
    outbox.send_if_modified(|outbox| {
        outbox.statuses.remove(task);
        false
    });
}
