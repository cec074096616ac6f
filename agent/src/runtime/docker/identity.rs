//! Determines which containers belong to tasks.
//!
//! Labels are not enough: `docker commit` copies them into an image, and every container of that image inherits them.
//! So the container must also have the identifier that the task's container had when it was last seen. If no such
//! container exists, the one with the task's name is used. The name alone is not enough either, because
//! `docker rename` changes it.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bollard::models::ContainerSummary;
use swarmlet_core::model::TaskId;

use super::cache::Summary;
use super::label;
use crate::runtime::ContainerProcesses;
use crate::task_use::all_processes;

/// A shorter identifier could also occur in the control group of any other process.
const ID_LENGTH: usize = 64;

/// A container that has the labels of a task.
#[derive(Debug, Clone)]
pub(super) struct Labelled {
    pub(super) id: String,
    pub(super) summary: Summary,
    pub(super) task: TaskId,
    /// Whether it has the name of the task's container.
    named: bool,
}

impl Labelled {
    /// Reads an entry of the engine's list; `None` if the container belongs to no task.
    ///
    /// # Errors
    /// The name of a required field that is missing.
    pub(super) fn read(found: ContainerSummary) -> Result<Option<Self>, &'static str> {
        let summary = Summary::of(&found)?;
        let id = found.id.ok_or("a container without an identifier")?;
        let labels = found.labels.ok_or("a container without labels")?;
        let task = labels.get(label::TASK).map(|task| TaskId::parse(task));
        let Some(Ok(task)) = task else {
            return Ok(None);
        };
        let name = labels
            .get(label::TASK_NAME)
            .map(|name| format!("/{name}.{task}"));
        let names = found.names.unwrap_or_default();
        Ok(Some(Self {
            id,
            summary,
            task,
            named: name.is_some_and(|name| names.contains(&name)),
        }))
    }
}

/// The last known identifier of each task's container. Clones share it.
#[derive(Debug, Clone, Default)]
pub(super) struct Identities(Arc<Mutex<BTreeMap<TaskId, String>>>);

impl Identities {
    /// Records an identifier from an earlier run of the agent, unless a newer one is known.
    pub(super) fn recognize(&self, task: &TaskId, container: &str) {
        let mut known = self.lock();
        known
            .entry(task.clone())
            .or_insert_with(|| container.to_owned());
    }

    /// Records the identifier of a container that was created.
    pub(super) fn note(&self, task: &TaskId, container: &str) {
        self.lock().insert(task.clone(), container.to_owned());
    }

    pub(super) fn forget(&self, task: &TaskId) {
        self.lock().remove(task);
    }

    pub(super) fn of(&self, task: &TaskId) -> Option<String> {
        self.lock().get(task).cloned()
    }

    /// Finds the processes of the containers by their control groups, whose paths contain the identifiers. This blocks.
    pub(super) fn processes(&self) -> Vec<ContainerProcesses> {
        let known = self.lock().clone().into_iter();
        let mut containers: Vec<_> = known
            .filter(|(_, id)| id.len() == ID_LENGTH)
            .map(|(task, id)| ContainerProcesses {
                task,
                id,
                pids: Vec::new(),
            })
            .collect();
        for pid in all_processes() {
            let groups = fs::read_to_string(format!("/proc/{pid}/cgroup")).unwrap_or_default();
            if let Some(container) = containers.iter_mut().find(|one| groups.contains(&one.id)) {
                container.pids.push(pid);
            }
        }
        containers.retain(|container| !container.pids.is_empty());
        containers
    }

    /// Keeps the tasks' own containers, removes copies, and records the identifiers.
    pub(super) fn own(&self, mut labelled: Vec<Labelled>) -> Vec<Labelled> {
        let mut known = self.lock();
        let is_known = |found: &Labelled| known.get(&found.task) == Some(&found.id);
        let there: BTreeSet<TaskId> = labelled
            .iter()
            .filter(|found| is_known(found))
            .map(|found| found.task.clone())
            .collect();
        labelled.retain(|found| match there.contains(&found.task) {
            true => is_known(found),
            false => found.named,
        });
        for found in &labelled {
            known.insert(found.task.clone(), found.id.clone());
        }
        labelled
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<TaskId, String>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
