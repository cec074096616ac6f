//! Restarts tasks after the host got a new address.
//!
//! Containers that continue to run have their ports bound to the old address, where other nodes cannot reach them.

use std::net::IpAddr;

use swarmlet_core::model::{TaskId, TaskState};
use swarmlet_proto::clock::now;
use tokio::time::Instant;

use super::Worker;
use super::task_state::Entry;
use crate::runtime::ContainerState;

impl Worker {
    /// Restarts the next task whose ports are bound to an address that the host had before. Only one at a time, because
    /// until then the tasks still serve the clients of this host.
    pub(super) fn rebind(&mut self, moment: Instant) {
        let restarts = |id: &TaskId| self.entries.get(id).is_some_and(Entry::is_starting);
        let confirmed = self.complete || self.is_alone(moment);
        if !self.listed || !confirmed || self.rebinding.as_ref().is_some_and(restarts) {
            return;
        }
        let address = self.scope.advertise;
        let mut entries = self.entries.values_mut();
        let next = entries.find(|entry| entry.is_bound_elsewhere(address));
        self.rebinding = next.map(|entry| {
            tracing::info!(task = %entry.id, %address, "restarting a task for the host's new address");
            entry.begin_again(now());
            entry.id.clone()
        });
    }
}

impl Entry {
    /// Whether the task's ports are bound to another address than `local`.
    fn is_bound_elsewhere(&self, local: IpAddr) -> bool {
        let Some(container) = &self.container else {
            return false;
        };
        let runs = matches!(container.state, ContainerState::Running(_));
        let bound = container.host_address;
        let is_elsewhere = bound.is_some_and(|bound| bound != local && !bound.is_unspecified());
        // The task of a job would lose its work.
        let task = self.task.as_ref();
        let is_service =
            task.is_some_and(|task| task.desired == TaskState::Running && !task.counts_starts);
        let is_settled = !self.look && self.step.is_none() && !self.is_former(container);
        runs && is_elsewhere
            && is_service
            && is_settled
            && !self.is_leaving()
            && !self.status.state.is_terminal()
    }

    /// Whether the task is not running yet, or not again.
    fn is_starting(&self) -> bool {
        self.status.state < TaskState::Running && !self.is_leaving()
    }
}
