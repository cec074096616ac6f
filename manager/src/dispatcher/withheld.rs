//! Repeats the statuses of which the leader has left out a part, once the schema allows that part.
//!
//! An agent sends a status only when it changes. Without this, a task that started while a manager ran version 0.1
//! would never show whether its ports answer.

use std::collections::BTreeMap;

use swarmlet_core::model::{TaskId, TaskStatus};
use swarmlet_core::schema;
use swarmlet_core::state::State;

/// The latest such statuses of one session. Empty except during an upgrade.
#[derive(Debug, Default)]
pub(super) struct Withheld(BTreeMap<TaskId, TaskStatus>);

impl Withheld {
    /// Takes statuses that are on their way to the leader.
    pub(super) fn note(&mut self, state: &State, statuses: &BTreeMap<TaskId, TaskStatus>) {
        for (task, status) in statuses {
            if schema::without_early_facts(state, status) == *status {
                self.0.remove(task);
            } else {
                self.0.insert(task.clone(), status.clone());
            }
        }
    }

    /// The statuses to send again. They stay due until the state has them, because a delivery may be lost.
    pub(super) fn due(&mut self, state: &State) -> BTreeMap<TaskId, TaskStatus> {
        self.0.retain(|id, status| {
            state.task(id).is_some_and(|task| {
                let known = &task.status;
                task.is_live() && known.state <= status.state && known.container != status.container
            })
        });
        if !schema::records_facts(state) {
            return BTreeMap::new();
        }
        let mut due = self.0.clone();
        // The rest of a status may wait for a later schema.
        due.retain(|id, status| {
            let allowed = schema::without_early_facts(state, status).container;
            state
                .task(id)
                .is_some_and(|task| task.status.container != allowed)
        });
        due
    }
}

#[cfg(test)]
mod tests;
