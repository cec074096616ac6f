//! State of one task on the node: the desired state, the observed container, and the next step.
//!
//! ```text
//!  assigned ──> Prepare ──> (desired Running) ──> Start ──> runs ──> ends on its own
//!     │            │                               │         │            │
//!     └────────────┴── desired Shutdown, or not assigned ────┴─> Stop ──> stays, until it
//!                                                                         is not assigned:
//!                                                                         Remove ──> forgotten
//! ```
//!
//! All functions here depend only on the entry and their arguments. They use no clock and no runtime.

mod connections;
pub(super) mod follow;
pub(super) mod group;
mod primary;
mod progress;
mod restart;

use std::time::Duration;

use swarmlet_core::local_start::SuccessorEvidence;
use swarmlet_core::model::{
    ContainerSpec, RestartHistory, Task, TaskId, TaskPort, TaskState, TaskStatus, Timestamp, cut,
};
use swarmlet_core::reprieve::Reprieve;
use tokio::time::Instant;

use self::follow::Checked;
use self::group::Group;
use self::restart::Again;
use crate::runtime::{Container, ContainerState};

/// A step for a task. Only one runs at a time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Step {
    Prepare,
    Start,
    Inspect,
    Stop,
    Remove,
}

/// The result of a step.
#[derive(Debug, Clone, PartialEq, Eq)]
#[allow(
    clippy::large_enum_variant,
    reason = "most steps find a container, and outcomes are never stored"
)]
pub(super) enum Outcome {
    Prepared,
    Found(Option<Container>),
    /// The containers of a task with sidecars.
    FoundAll(Vec<Container>),
    Removed,
}

/// A task, or a container that was found without a task.
pub(super) struct Entry {
    pub(super) id: TaskId,
    /// `None` for a container that belongs to no task.
    pub(super) task: Option<Task>,
    /// Whether the task is assigned to this node.
    pub(super) assigned: bool,
    pub(super) status: TaskStatus,
    pub(super) container: Option<Container>,
    /// For a task with sidecars, what `container` stands for.
    pub(super) group: Group,
    /// Whether the container must be inspected before the next decision.
    pub(super) look: bool,
    /// When this agent first began to start the task.
    pub(super) started_after: Option<Timestamp>,
    /// Whether everything needed for a start is there.
    prepared: bool,
    /// The step that is running.
    pub(super) step: Option<Step>,
    /// The next step is not tried before this time.
    pub(super) retry_at: Option<Instant>,
    failures: u32,
    refusals: u32,
    losses: u32,
    /// Whether the process of the last reported container was found running. Used until the container was inspected.
    pub(super) still_runs: bool,
    /// Whether this agent has already inspected the container, or found that there is none.
    seen: bool,
    /// Whether an event reported the container's end, and the container was not inspected since.
    suspect: bool,
    /// Number of restarts in place.
    pub(super) attempt: u32,
    /// Whether the agent knows that the task has no successor.
    pub(super) evidence: SuccessorEvidence,
    /// Whether the task would start, but waits for a manager because it may have a successor.
    pub(super) is_held: bool,
    /// The last result of the node's own health check.
    checked: Option<Checked>,
    /// The error of a task that has failed its health check, and ends once its container has stopped.
    pub(super) ends_with: Option<String>,
    /// Whether it continues although it is unhealthy.
    reprieve: Reprieve,
    /// Determines the pause before the next restart in place.
    history: RestartHistory,
    /// How long it had run when it ended.
    ran_for: Duration,
    again: Again,
    /// The container of the previous run, until it is removed. Its end is ignored.
    former: Option<String>,
}

impl Entry {
    /// Creates an entry for a task that was assigned or loaded from disk.
    pub(super) fn assigned(task: Task, now: Timestamp) -> Self {
        let mut entry = Self {
            id: task.id.clone(),
            assigned: true,
            status: task.status.clone(),
            container: None,
            group: Group::default(),
            look: true,
            started_after: None,
            prepared: false,
            step: None,
            retry_at: None,
            failures: 0,
            refusals: 0,
            losses: 0,
            still_runs: false,
            seen: false,
            suspect: false,
            attempt: task.status.restarts().max(task.restart.in_place),
            evidence: SuccessorEvidence::Missing,
            is_held: false,
            checked: None,
            ends_with: None,
            reprieve: Reprieve::Unused,
            history: task.restart,
            ran_for: Duration::ZERO,
            again: Again::Open,
            former: None,
            task: Some(task),
        };
        entry.advance(TaskState::Accepted, "accepted", None, now);
        entry
    }

    /// Creates an entry for a container without a task, which is stopped and removed. `None` if its state is unknown.
    pub(super) fn stray(id: TaskId, container: Option<Container>, now: Timestamp) -> Self {
        Self {
            id,
            task: None,
            assigned: false,
            status: TaskStatus {
                state: TaskState::Running,
                at: now,
                message: "without a task".to_owned(),
                error: None,
                container: None,
                ports: Vec::new(),
            },
            look: container.is_none(),
            started_after: None,
            prepared: false,
            step: None,
            retry_at: None,
            failures: 0,
            refusals: 0,
            losses: 0,
            still_runs: false,
            seen: container.is_some(),
            container,
            group: Group::default(),
            suspect: false,
            attempt: 0,
            evidence: SuccessorEvidence::Missing,
            is_held: false,
            checked: None,
            ends_with: None,
            reprieve: Reprieve::Unused,
            history: RestartHistory::default(),
            ran_for: Duration::ZERO,
            again: Again::Never,
            former: None,
        }
    }

    /// Takes a newer version of the task. This node's own observations are kept, unless the managers' version says
    /// that the task has ended: they may have given it up meanwhile. For a running task the managers only know what
    /// this node reported, which may be from before a restart in place.
    pub(super) fn update(&mut self, task: Task) {
        if task.status.state > self.status.state && task.status.state.is_terminal() {
            self.status = task.status.clone();
            self.again = Again::Never;
        }
        if self.attempt == 0 {
            self.history = task.restart;
        }
        if self
            .task
            .as_ref()
            .is_some_and(|old| old.desired != task.desired)
        {
            self.retry_at = None;
        }
        // The next inspection creates a volume that the leader has added.
        self.look |= self
            .task
            .as_ref()
            .is_some_and(|old| old.slot_volumes().count() != task.slot_volumes().count());
        self.assigned = true;
        self.task = Some(task);
    }

    /// Returns the task for storing on disk, with its observed status.
    pub(super) fn to_keep(&self) -> Option<Task> {
        let task = self.task.as_ref().filter(|_| self.assigned)?;
        Some(Task {
            status: self.status.clone(),
            restart: RestartHistory {
                in_place: self.attempt,
                ..self.history
            },
            ..task.clone()
        })
    }

    /// Records that the task is no longer assigned to this node.
    pub(super) fn unassign(&mut self) {
        if std::mem::take(&mut self.assigned) {
            self.retry_at = None;
        }
    }

    /// Returns how long the container may take to stop.
    pub(super) fn grace(&self) -> Duration {
        self.task
            .as_ref()
            .and_then(|task| task.spec.container())
            .map_or(ContainerSpec::DEFAULT_STOP_GRACE_PERIOD, |container| {
                container.settings.stop_grace_period()
            })
    }

    /// Returns the next step, if any. `None` while a step is running.
    pub(super) fn next(&self) -> Option<Step> {
        if self.step.is_some() {
            return None;
        }
        if self.look {
            return Some(Step::Inspect);
        }
        if self.is_leaving() || self.status.state.is_terminal() || self.ends_with.is_some() {
            return match &self.container {
                Some(container) if container.is_running() => Some(Step::Stop),
                Some(_) if self.is_forgotten() => Some(Step::Remove),
                _ => None,
            };
        }
        let desired = self.task.as_ref()?.desired;
        match self.container.as_ref().map(|container| &container.state) {
            Some(ContainerState::Running(_) | ContainerState::Paused) if self.has_lost_client() => {
                return Some(Step::Stop);
            }
            // A sidecar has not started yet.
            Some(ContainerState::Running(_))
                if self.group.can_continue && self.former.is_none() => {}
            // The container of the previous run still runs if its ports are bound to a former address of the host.
            Some(ContainerState::Running(_) | ContainerState::Paused) => {
                return self.former.as_ref().map(|_| Step::Stop);
            }
            // `resume` decides whether the task is started again.
            Some(ContainerState::Interrupted { .. }) if self.former.is_none() => return None,
            // This is the container of the previous run.
            Some(ContainerState::Exited { .. } | ContainerState::Interrupted { .. }) => {
                return Some(Step::Remove);
            }
            Some(ContainerState::Created) | None => {}
        }
        match desired {
            TaskState::Running | TaskState::Complete if self.prepared => Some(Step::Start),
            TaskState::Ready if self.prepared => None,
            TaskState::Ready | TaskState::Running | TaskState::Complete => Some(Step::Prepare),
            _ => None,
        }
    }

    /// Whether this is a task of `swarmlet run` that an earlier agent has prepared. Its client was connected to that agent.
    fn has_lost_client(&self) -> bool {
        let task = self.task.as_ref();
        !self.prepared && task.is_some_and(|task| task.spec.needs_client())
    }

    /// Whether a running step is no longer needed and may be cancelled. Only a pull may be cancelled, because the
    /// progress of other steps would be unknown.
    pub(super) fn is_obsolete(&self, step: Step) -> bool {
        step == Step::Prepare && self.is_leaving()
    }

    /// Whether the entry can be removed: nothing is left of the task, and it is not needed.
    pub(super) fn is_gone(&self) -> bool {
        !self.assigned && self.step.is_none() && self.container.is_none() && !self.look
    }

    /// Records that an event reported the container's end.
    pub(super) fn suspect(&mut self) {
        self.suspect = true;
        self.look = true;
    }

    /// Whether an inspection is needed and has not failed yet.
    pub(super) fn is_unclear(&self) -> bool {
        let looks = match self.step {
            None => self.look,
            Some(step) => step == Step::Inspect,
        };
        looks && self.failures == 0
    }

    /// Whether this agent knows the state of the container, or no container can exist yet.
    pub(super) fn is_seen(&self) -> bool {
        self.seen || !(self.look || self.step == Some(Step::Inspect))
    }

    /// Whether the container runs, or may run because it was not inspected yet.
    pub(super) fn may_run(&self) -> bool {
        let container = self.container.as_ref();
        container.map_or(!self.is_seen(), Container::is_running)
    }

    /// Whether the container runs, is about to run, or may run. Otherwise its secrets must not be in plain form.
    pub(super) fn needs_plain_files(&self) -> bool {
        let runs = self.container.as_ref().is_some_and(Container::is_running);
        runs || self.look || self.step.is_some()
    }

    /// Advances the status. It never goes back.
    pub(super) fn advance(
        &mut self,
        state: TaskState,
        message: &str,
        error: Option<String>,
        now: Timestamp,
    ) {
        // The engine's error text may be long, and a message with many statuses must stay short.
        let error = error.map(|error| cut(error, TaskStatus::MAX_TEXT_BYTES));
        let same = state == self.status.state
            && self.status.message == message
            && self.status.error == error;
        if state < self.status.state || same {
            return;
        }
        if state > self.status.state {
            self.status.state = state;
            self.status.at = now;
        }
        message.clone_into(&mut self.status.message);
        self.status.error = error;
    }

    /// Ends a task that must end and has no running container.
    pub(super) fn settle(&mut self, now: Timestamp) {
        self.review_reprieve(now);
        let running = self.container.as_ref().is_some_and(Container::is_running);
        let waits = self.look || self.step.is_some();
        if self.is_leaving() && !running && !waits && !self.status.state.is_terminal() {
            self.advance(TaskState::Shutdown, "shutdown", None, now);
        }
    }

    /// Whether this is the container of the previous run, whose state says nothing about the task.
    pub(super) fn is_former(&self, container: &Container) -> bool {
        self.former.as_ref() == Some(&container.id)
    }

    /// Ends the task. This happens only once, so later observations of its container change nothing.
    pub(super) fn end(
        &mut self,
        state: TaskState,
        message: &str,
        error: Option<String>,
        now: Timestamp,
    ) {
        if !self.status.state.is_terminal() {
            if self.status.state == TaskState::Running {
                self.ran_for = now.since(self.status.at);
            }
            self.advance(state, message, error, now);
        }
    }

    pub(super) fn is_leaving(&self) -> bool {
        !self.assigned
            || self
                .task
                .as_ref()
                .is_none_or(|task| task.desired >= TaskState::Shutdown)
    }

    fn is_forgotten(&self) -> bool {
        !self.assigned
            || self
                .task
                .as_ref()
                .is_none_or(|task| task.desired >= TaskState::Remove)
    }

    /// Returns the ports with which its container was found.
    pub(super) fn found_ports(&self) -> &[TaskPort] {
        self.container
            .as_ref()
            .map_or(&[], |container| &container.ports)
    }
}
