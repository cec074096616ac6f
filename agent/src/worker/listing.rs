//! Lists all containers, and handles an engine that does not answer.

use std::collections::BTreeSet;
use std::time::Duration;

use swarmlet_core::model::TaskId;
use tokio::time::Instant;

use super::task_state::Entry;
use super::{Done, Worker, now, owner};
use crate::runtime::{Container, Listed, RuntimeError};

/// Pause before listing again if the engine did not answer. Five seconds after the engine's return, all tasks should
/// be in their desired state.
const LIST_AGAIN: Duration = Duration::from_millis(500);

/// An engine that takes longer for a list counts as hanging. The worker still waits for the list, because a slow
/// engine must not get a second request.
const HANGS: Duration = Duration::from_secs(2);

impl Worker {
    /// Requests a list of all containers. If a list is already running, another one follows it.
    pub(super) fn list(&mut self) {
        if self.listing.is_some() {
            self.list_again = true;
            return;
        }
        let (runtime, scope) = (self.runtime.clone(), self.scope.clone());
        let handle = self
            .calls
            .spawn(async move { Done::Listed(runtime.list(&scope).await) });
        self.listing = Some(handle.id());
        self.list_due = Some(Instant::now() + HANGS);
    }

    /// Starts lists that are due, and handles lists that take too long.
    pub(super) fn attend_list(&mut self, moment: Instant) {
        if self.list_due.is_none_or(|due| due > moment) {
            return;
        }
        self.list_due = None;
        if self.listing.is_some() {
            self.engine_answers(false);
        } else {
            self.list();
        }
    }

    fn engine_answers(&self, answers: bool) {
        self.engine.send_if_modified(|before| {
            let news = *before != answers;
            if news && answers {
                tracing::info!("the container engine responds again");
            } else if news {
                tracing::warn!("the container engine does not respond; its tasks remain unchanged");
            }
            *before = answers;
            news
        });
    }

    /// Handles the result of a list; `None` if it was cancelled.
    pub(super) fn listed(&mut self, listed: Option<Result<Listed, RuntimeError>>) {
        self.listing = None;
        self.list_due = None;
        match listed {
            Some(Ok(listed)) => {
                self.engine_answers(true);
                self.found(listed);
            }
            Some(Err(error)) => {
                tracing::debug!(%error, "cannot list the containers");
                self.engine_is_away();
            }
            None => self.engine_is_away(),
        }
        if std::mem::take(&mut self.list_again) {
            self.list();
        }
    }

    /// Records that the state of all containers is unknown until a list succeeds.
    fn engine_is_away(&mut self) {
        self.listed = false;
        self.list_due = Some(Instant::now() + LIST_AGAIN);
        self.engine_answers(false);
    }

    /// Compares all containers with their known state, and inspects those that differ, because a list may be older
    /// than the last step.
    fn found(&mut self, mut listed: Listed) {
        self.listed = true;
        self.strangers.clear();
        self.found_groups(&mut listed);
        let has_container = |entry: &&Entry| entry.container.is_some() && !entry.has_sidecars();
        let known = self.entries.values().filter(has_container);
        let mut missing: BTreeSet<TaskId> = known.map(|entry| entry.id.clone()).collect();
        for task in listed.tasks() {
            missing.remove(task);
        }
        for container in listed.containers {
            match self.entries.get_mut(&container.task) {
                Some(entry) => entry.look |= entry.container.as_ref() != Some(&container),
                None if self.complete => {
                    self.remove_stranger(container.task.clone(), Some(container));
                }
                None if container.is_running() => {
                    self.strangers.insert(container.task.clone(), container);
                }
                None => {}
            }
        }
        for (task, error) in listed.unclear {
            if self.complete && !self.entries.contains_key(&task) {
                self.remove_stranger(task.clone(), None);
            }
            if let Some(entry) = self.entries.get_mut(&task) {
                entry.not_inspected(&error, Instant::now(), now());
            }
        }
        for id in missing {
            if let Some(entry) = self.entries.get_mut(&id) {
                entry.look = true;
            }
        }
    }

    /// Compares the containers of the tasks with sidecars, and takes them out of the list.
    fn found_groups(&mut self, listed: &mut Listed) {
        for entry in self.entries.values_mut().filter(|one| one.has_sidecars()) {
            let (ids, all) = (entry.part_ids(), &mut listed.containers);
            let found = ids.iter().filter_map(|id| {
                let position = all.iter().position(|one| one.task == *id)?;
                Some(all.swap_remove(position))
            });
            let found: Vec<Container> = found.collect();
            entry.look |= found != entry.group.containers;
            for (task, _) in &mut listed.unclear {
                if ids.contains(task) {
                    *task = entry.id.clone();
                }
            }
        }
    }

    /// Removes all containers whose tasks no manager has assigned.
    pub(super) fn remove_strangers(&mut self) {
        for (task, container) in std::mem::take(&mut self.strangers) {
            if owner(&self.entries, &task).is_some() {
                self.strangers.insert(task, container);
            } else {
                self.remove_stranger(task, Some(container));
            }
        }
    }

    /// Removes a container without a task; `None` if it could not be inspected yet.
    fn remove_stranger(&mut self, task: TaskId, container: Option<Container>) {
        tracing::info!(%task, "removing a container without a task");
        let entry = Entry::stray(task.clone(), container, now());
        self.entries.insert(task, entry);
    }
}
