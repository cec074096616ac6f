//! Takes over the tasks that managers assign to the node.

use std::collections::BTreeSet;

use swarmlet_core::model::{Task, TaskId, TaskState, TaskStatus};
use swarmlet_proto::clock::now;

use super::handle::Assignments;
use super::task_state::Entry;
use super::{Worker, outbox, recognize};

impl Worker {
    /// Takes over assignments, the complete set or changes.
    pub(super) fn assign(&mut self, assignments: Assignments) {
        let unused = &assignments.remove_files;
        self.files
            .take(assignments.complete, assignments.files, unused);
        if assignments.complete {
            let readable = assignments.update.iter().map(|task| &task.id);
            let unreadable = assignments.unreadable.iter().map(|(id, _)| id);
            let named: BTreeSet<&TaskId> = readable.chain(unreadable).collect();
            for gone in self.rejected.extract_if(.., |id| !named.contains(id)) {
                outbox::forget(&self.outbox, &gone);
            }
            for entry in self.entries.values_mut() {
                if !named.contains(&entry.id) {
                    entry.unassign();
                }
            }
            (self.complete, self.is_confirmed) = (true, true);
            self.list();
        }
        for id in &assignments.remove {
            if self.rejected.remove(id) {
                outbox::forget(&self.outbox, id);
            }
            if let Some(entry) = self.entries.get_mut(id) {
                entry.unassign();
            }
        }
        if !self.left {
            for task in assignments.update {
                self.upsert(task);
            }
            for (id, reason) in assignments.unreadable {
                self.reject(id, reason);
            }
        }
        if assignments.complete {
            self.remove_strangers();
        }
        self.changed();
    }

    /// Reports to the managers that a task cannot run here. A task that already runs continues, because its container
    /// does not change.
    fn reject(&mut self, id: TaskId, reason: String) {
        if self.entries.contains_key(&id) || self.rejected.contains(&id) {
            return;
        }
        tracing::warn!(%id, reason, "a task was rejected");
        let status = TaskStatus {
            state: TaskState::Rejected,
            at: now(),
            message: "rejected".to_owned(),
            error: Some(reason),
            container: None,
            ports: Vec::new(),
        };
        outbox::publish(&self.outbox, &id, &status);
        self.rejected.insert(id);
    }

    fn upsert(&mut self, task: Task) {
        match self.entries.get_mut(&task.id) {
            Some(entry) => entry.update(task),
            None => {
                tracing::info!(task = %task.name(), id = %task.id, "a task was assigned");
                let mut entry = Entry::assigned(task, now());
                recognize(self.runtime.as_ref(), &mut entry);
                // Only a task that was started before may need an inspection. If an earlier agent created another
                // container, the first list finds it, and nothing is started before that list.
                entry.look = entry.status.state >= TaskState::Starting;
                self.entries.insert(entry.id.clone(), entry);
            }
        }
    }
}
