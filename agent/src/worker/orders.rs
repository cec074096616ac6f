//! What a user's command on this host asks of the worker: to start a writer without a manager, and to leave.

use swarmlet_core::local_start::{self, SuccessorEvidence};
use swarmlet_core::model::Task;
use tokio::sync::oneshot;

use super::Worker;
use super::task_state::Entry;
use crate::runtime::Container;

/// How far the start of a task has come.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum StartProgress {
    Running,
    /// With the task's last error, or its message.
    Starting(String),
}

/// Why `swarmlet task start` has not started a task.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum StartTaskError {
    /// The name matches no task of this node.
    #[error("this node has no task {name:?}: {}", waiting_list(.waiting))]
    NotFound {
        /// What the user has typed.
        name: String,
        /// The tasks that wait for a manager.
        waiting: Vec<String>,
    },
    /// The name matches several tasks.
    #[error("{name:?} matches several tasks of this node: specify one of {}", .tasks.join(", "))]
    Ambiguous {
        /// What the user has typed.
        name: String,
        /// Their names.
        tasks: Vec<String>,
    },
    /// The managers decide, or the task has ended for good.
    #[error(
        "task {0} is not waiting for a manager: to see whether this node reaches a manager, run `swarmlet info`; to \
         see why the task is not running, run `swarmlet service ps SERVICE`"
    )]
    NotWaiting(String),
    /// It was allowed to start, and the node keeps trying.
    #[error("the task was allowed to start, but is not running yet: {0}")]
    NotRunning(String),
}

impl Worker {
    /// Takes the user's word that a task has no successor. Repeating the call only reports the progress.
    pub(super) fn start_by_order(&mut self, name: &str) -> Result<StartProgress, StartTaskError> {
        let (waiting, is_alone) = (self.held_tasks(), self.session.borrow().alone);
        let is_meant = |task: &Task| {
            task.name() == name || task.service_name == name || task.id.as_str() == name
        };
        let entries = self
            .entries
            .values_mut()
            .filter(|entry| !entry.is_leaving());
        let mut found: Vec<_> = entries
            .filter(|entry| entry.task.as_ref().is_some_and(is_meant))
            .collect();
        // During an update, a slot also has a prepared task that is not meant to run yet.
        if found.iter().any(|entry| entry.is_held || entry.runs()) {
            found.retain(|entry| entry.is_held || entry.runs());
        }
        let name = name.to_owned();
        let entry = match &mut found[..] {
            [] => return Err(StartTaskError::NotFound { name, waiting }),
            [entry] => entry,
            several => {
                let tasks = several.iter().filter_map(|entry| entry.task.as_ref());
                let tasks = tasks
                    .map(|task| format!("{} ({})", task.name(), task.id))
                    .collect();
                return Err(StartTaskError::Ambiguous { name, tasks });
            }
        };
        if entry.runs() {
            return Ok(StartProgress::Running);
        }
        let is_ordered = is_alone && entry.evidence == SuccessorEvidence::NoSuccessor;
        if !entry.is_held && !is_ordered {
            return Err(StartTaskError::NotWaiting(name));
        }
        if entry.is_held {
            tracing::warn!(
                task = name,
                "a user starts a single writer without a manager"
            );
        }
        entry.evidence = SuccessorEvidence::NoSuccessor;
        let status = &entry.status;
        let progress = status.error.as_ref().unwrap_or(&status.message);
        Ok(StartProgress::Starting(progress.clone()))
    }

    /// Tells users which tasks wait for a manager.
    pub(super) fn report_held(&self) {
        match self.held_tasks().join(", ") {
            names if names.is_empty() => self.held.clear(),
            names => self.held.raise(names),
        }
    }

    fn held_tasks(&self) -> Vec<String> {
        let held = self.entries.values().filter(|entry| entry.is_held);
        held.filter_map(|entry| entry.task.as_ref().map(Task::name))
            .collect()
    }

    /// Stops the tasks whose successors would start on the same data as soon as the managers learn that the node leaves.
    pub(super) fn stop_writers(&mut self, done: oneshot::Sender<()>) {
        self.left = true;
        self.stopping_writers.push(done);
        let writers = self
            .entries
            .values_mut()
            .filter(|entry| entry.is_movable_writer());
        writers.for_each(Entry::unassign);
        self.changed();
    }

    pub(super) fn note_stopped_writers(&mut self) {
        if !self.stopping_writers.is_empty() && !self.entries.values().any(Entry::is_movable_writer)
        {
            for done in self.stopping_writers.drain(..) {
                // The caller may have stopped waiting.
                let _gone = done.send(());
            }
        }
    }
}

impl Entry {
    fn is_movable_writer(&self) -> bool {
        self.task
            .as_ref()
            .is_some_and(local_start::is_movable_writer)
    }

    pub(super) fn runs(&self) -> bool {
        self.container.as_ref().is_some_and(Container::is_running)
    }
}

fn waiting_list(tasks: &[String]) -> String {
    if tasks.is_empty() {
        return "run this command on the host where `swarmlet doctor` reports the task".to_owned();
    }
    format!(
        "specify a task that is waiting for a manager ({})",
        tasks.join(", ")
    )
}
