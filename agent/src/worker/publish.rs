//! Tells the managers, the balancer and the host which tasks run here.

use swarmlet_core::model::{TaskId, TaskState};

use super::task_state::Entry;
use super::{Worker, outbox};
use crate::packet_filter::GuardedTasks;

impl Worker {
    /// Tells the router which of the node's own endpoints accept connections.
    pub(super) fn publish_own(&self) {
        // The known status of a task is more reliable than the fact that its container was found.
        let is_seen = |id: &TaskId| self.entries.get(id).is_some_and(Entry::is_seen);
        let strangers = self.strangers.iter().filter(|(id, _)| !is_seen(id));
        let strangers = strangers.map(|(id, container)| (id.clone(), container.address));
        let entries = self.entries.values();
        let known = entries.filter_map(|entry| Some((entry.id.clone(), entry.serving()?)));
        let serving = strangers.chain(known).collect();
        let entries = self.entries.values();
        let claims = entries.filter_map(|entry| Some((entry.id.clone(), entry.local_claim()?)));
        let looked = self.has_looked();
        // Stays true once it was true, even if the engine becomes unavailable later.
        self.local_endpoints
            .send_if_modified(|own| own.replace(own.complete || looked, serving, claims.collect()));
    }

    /// Tells the host which containers it connects.
    pub(super) fn publish_own_tasks(&self) {
        let entries = self.entries.values();
        let tasks = entries.filter_map(|entry| Some((entry.id.clone(), entry.own_task()?)));
        let tasks = tasks.collect();
        let looked = self.has_looked();
        self.own_tasks
            .send_if_modified(|own| own.replace(own.complete || looked, tasks));
    }

    /// Tells the packet filter which ports and containers it guards.
    pub(super) fn publish_guarded(&self) {
        let Some(filter) = &self.filter else { return };
        let mut guarded = GuardedTasks::default();
        for (id, ports) in self.ports.held() {
            let entry = self.entries.get(id);
            guarded.add_ports(entry.and_then(|entry| entry.task.as_ref()), ports);
        }
        for (task, address) in self.entries.values().filter_map(Entry::container_address) {
            guarded.add_container(task, address);
        }
        filter.set_tasks(guarded);
    }

    /// Tells the evictor how much memory each container reserves.
    pub(super) fn publish_reservations(&self) {
        let tasks = self
            .entries
            .values()
            .filter_map(|entry| entry.task.as_ref());
        let reserved = tasks.flat_map(|task| {
            let sidecars = task.spec.sidecars().map(|sidecar| &sidecar.resources);
            let resources = [&task.spec.resources].into_iter().chain(sidecars);
            task.part_ids()
                .zip(resources.map(|part| part.reservations.memory_bytes))
        });
        let reserved = reserved.filter(|(_, bytes)| *bytes > 0);
        self.reservations.send_replace(reserved.collect());
    }

    /// Whether the agent has seen all containers of this node since it started, except those that the runtime cannot
    /// inspect.
    fn has_looked(&self) -> bool {
        let mut entries = self.entries.values();
        self.listed && entries.all(|entry| entry.is_seen() || !entry.is_unclear())
    }

    pub(super) fn publish(&mut self, id: &TaskId) {
        let Some(entry) = self.entries.get(id) else {
            return;
        };
        // An end would count against the restart policy. The farewell follows, and the managers then move the task.
        let is_withheld = !self.stopping_writers.is_empty();
        if is_withheld || entry.task.is_none() || self.published.get(id) == Some(&entry.status) {
            return;
        }
        tracing::debug!(task = %id, state = %entry.status.state, error = ?entry.status.error, "task");
        self.published.insert(id.clone(), entry.status.clone());
        let mut status = entry.status.clone();
        // Only managers give a task up. A restored cluster may have forgotten that, and must learn of the end.
        if status.state == TaskState::Orphaned {
            status.state = TaskState::Shutdown;
        }
        if let Some(task) = &entry.task
            && (entry.attempt > 0 || task.status.state == TaskState::Running)
        {
            status = swarmlet_core::primary::status_after_restart(task, status);
        }
        outbox::publish(&self.outbox, id, &status);
        self.changed();
    }
}
