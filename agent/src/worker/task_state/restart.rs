//! Restarts a task in place.
//!
//! When a task ends on its own, the managers replace it with a new task. While no manager answers, the node restarts
//! the task in place, with the same ports:
//!
//! ```text
//!  ended on its own, no session ──> plan ──(pause of the restart policy)──> Remove ──> Prepare …
//!                                   └── a manager answers: it learns of the end, and decides
//! ```
//!
//! A task that was stopped by a shutdown of the engine or the machine is restarted in place, once a manager has
//! confirmed that it still belongs to this node, or if no manager answers. So is a task whose ports are bound to an
//! address that the host had before. `core::local_start` decides about the first two cases.

use std::time::Duration;

use swarmlet_core::local_start::{self, ManagerContact, StartCause, StartDecision};
use swarmlet_core::model::{Task, TaskState, TaskStatus, Timestamp};
use swarmlet_core::orchestrator::restart_in_place;
use tokio::time::Instant;

use super::Entry;
use crate::runtime::ContainerState;

/// Whether a task that has ended is restarted in place.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Again {
    /// Not decided yet.
    Open,
    /// Restarted at this time.
    At(Instant),
    /// The restart policy allows no restart.
    Never,
}

impl Entry {
    /// Plans the restart of a task that ended on its own, as its restart policy says, while no manager is
    /// there to create a new task. `now` and `moment` are the same point in time.
    pub(in crate::worker) fn restart_in_place(
        &mut self,
        contact: ManagerContact,
        now: Timestamp,
        moment: Instant,
        seed: u64,
    ) {
        let ended = self.status.state.is_terminal() && self.status.state <= TaskState::Rejected;
        if !ended || !contact.is_alone || self.is_leaving() || self.look || self.step.is_some() {
            return;
        }
        let Some(task) = &self.task else { return };
        match self.again {
            Again::Never => {}
            Again::At(at) if at > moment => {}
            Again::At(_) => self.begin_again_after(StartCause::Exit, contact, now),
            Again::Open => {
                let ended = Task {
                    status: self.status.clone(),
                    restart: self.history,
                    ..task.clone()
                };
                self.again = match restart_in_place(&ended, self.ran_for, now, seed) {
                    None => Again::Never,
                    Some(history) => {
                        self.history = history;
                        Again::At(moment + history.not_before.since(now))
                    }
                };
            }
        }
    }

    /// Restarts a task that was stopped by a shutdown of the engine or the machine. The task has not ended, so its
    /// restart policy does not apply, and managers do not replace it. Work that counts its starts fails instead.
    pub(in crate::worker) fn resume(&mut self, contact: ManagerContact, now: Timestamp) {
        let interrupted = self.container.as_ref().is_some_and(|container| {
            matches!(container.state, ContainerState::Interrupted { .. })
                && !self.is_former(container)
        });
        let waits = self.look || self.step.is_some();
        if interrupted && !waits && !self.is_leaving() && !self.status.state.is_terminal() {
            self.begin_again_after(StartCause::Shutdown, contact, now);
        }
    }

    fn begin_again_after(&mut self, cause: StartCause, contact: ManagerContact, now: Timestamp) {
        match self.decide_start(cause, contact) {
            Some(StartDecision::Start) => self.begin_again(now),
            Some(StartDecision::Fail) => {
                let error = Some(local_start::INTERRUPTED.to_owned());
                self.end(TaskState::Failed, "failed", error, now);
            }
            Some(StartDecision::AskManagers | StartDecision::Hold) | None => {}
        }
    }

    /// Whether the container may start now.
    pub(in crate::worker) fn may_start(
        &mut self,
        cause: StartCause,
        contact: ManagerContact,
    ) -> bool {
        self.decide_start(cause, contact) == Some(StartDecision::Start)
    }

    /// Also notes whether the task is held.
    fn decide_start(
        &mut self,
        cause: StartCause,
        contact: ManagerContact,
    ) -> Option<StartDecision> {
        let task = self.task.as_ref();
        let decision = task.map(|task| local_start::decide(task, cause, contact, self.evidence));
        // A node that the managers refuse is about to remove its tasks, and no user may start them.
        self.is_held = decision == Some(StartDecision::Hold) && contact.is_alone;
        decision
    }

    /// Returns when the task is restarted in place.
    pub(in crate::worker) fn again_at(&self) -> Option<Instant> {
        match self.again {
            Again::At(at) => Some(at),
            Again::Open | Again::Never => None,
        }
    }

    pub(in crate::worker) fn begin_again(&mut self, now: Timestamp) {
        self.attempt += 1;
        self.again = Again::Open;
        self.failures = 0;
        self.refusals = 0;
        self.losses = 0;
        self.retry_at = None;
        // The image may have been removed meanwhile.
        self.prepared = false;
        self.ran_for = Duration::ZERO;
        self.ends_with = None;
        self.group.end = None;
        self.former = self.container.as_ref().map(|found| found.id.clone());
        self.status = TaskStatus {
            state: TaskState::Accepted,
            at: now,
            message: format!("restarting in place ({})", self.attempt),
            error: None,
            container: None,
            ports: Vec::new(),
        };
    }
}
