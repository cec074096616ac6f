//! Records the results of steps, and when a failed step is tried again.

use std::time::Duration;

use swarmlet_core::model::{ContainerStatus, TaskState, Timestamp};
use tokio::time::Instant;

use super::group::Group;
use super::{Entry, Outcome, Step};
use crate::runtime::{Container, ContainerState, RuntimeError};

/// Number of attempts for a step that the engine refuses, before the task fails. A temporary refusal (a device that
/// is still busy, a name that is not free yet) ends within a few attempts.
const MAX_REFUSALS: u32 = 3;

/// Number of failed starts allowed because the task's port was taken or its image was removed meanwhile.
const MAX_LOSSES: u32 = 5;

/// First and longest pause before a failed step is tried again. The return of an engine should be noticed within
/// seconds, and a missing engine should not be flooded with requests.
const PAUSE: (Duration, Duration) = (Duration::from_millis(250), Duration::from_secs(5));

/// Shortest time between two reported kills for memory. A program may start a child process again and again, and each
/// report costs an entry in the managers' log.
const KILL_PAUSE: Duration = Duration::from_secs(60);

impl Entry {
    /// Forgets refusals after a step that has made progress. An inspection makes none, and follows each refused start,
    /// because the engine reports the removal of the container.
    pub(in crate::worker) fn succeeded(&mut self, step: Step) {
        if step != Step::Inspect {
            self.refusals = 0;
        }
    }

    /// Records the success of a step.
    pub(in crate::worker) fn finished(&mut self, outcome: Outcome, now: Timestamp) {
        self.failures = 0;
        self.retry_at = None;
        match outcome {
            Outcome::Prepared => {
                self.prepared = true;
                self.advance(TaskState::Ready, "prepared", None, now);
            }
            // Keeps `look` if an event asked for another inspection meanwhile, because the result may be outdated.
            Outcome::Found(container) => {
                self.seen = true;
                self.suspect = false;
                self.observe(container, now);
            }
            Outcome::FoundAll(containers) => {
                self.seen = true;
                self.suspect = false;
                self.observe_group(containers, now);
            }
            Outcome::Removed => {
                self.group = Group::default();
                self.container = None;
                self.former = None;
            }
        }
        self.settle(now);
    }

    /// Records the failure of a step, and when to try again.
    pub(in crate::worker) fn failed(
        &mut self,
        step: Step,
        error: &RuntimeError,
        at: Instant,
        now: Timestamp,
    ) {
        self.failures += 1;
        self.look |= step == Step::Inspect;
        let starting = matches!(step, Step::Prepare | Step::Start);
        let give_up = starting
            && match error {
                RuntimeError::Rejected(_) => true,
                RuntimeError::Unprepared(_) => {
                    self.prepared = false;
                    self.losses += 1;
                    self.losses >= MAX_LOSSES
                }
                RuntimeError::PortTaken(_) => {
                    self.losses += 1;
                    self.losses >= MAX_LOSSES
                }
                RuntimeError::Refused(_) => {
                    self.refusals += 1;
                    self.refusals >= MAX_REFUSALS
                }
                RuntimeError::Unfinished(_) | RuntimeError::Unavailable(_) => false,
            };
        let text = error.to_string();
        if give_up {
            self.advance(TaskState::Rejected, "rejected", Some(text), now);
            // The runtime must say whether a container was left behind.
            self.look = true;
        } else if !self.status.state.is_terminal() {
            // The error of a task that has ended says why.
            let message = self.status.message.clone();
            self.advance(self.status.state, &message, Some(text), now);
        }
        let factor = 1u32 << (self.failures - 1).min(10);
        self.retry_at = Some(at + (PAUSE.0 * factor).min(PAUSE.1));
    }

    /// Records that a list did not contain the state of the container. The task counts as one whose inspection failed,
    /// so that other tasks do not wait for it.
    pub(in crate::worker) fn not_inspected(
        &mut self,
        error: &RuntimeError,
        at: Instant,
        now: Timestamp,
    ) {
        // The result of a running step says more. An engine does not describe a container while it starts it.
        if self.step.is_some() {
            return;
        }
        if self.failures == 0 {
            self.failed(Step::Inspect, error, at, now);
        }
        self.look = true;
    }

    pub(super) fn observe(&mut self, container: Option<Container>, now: Timestamp) {
        let Some(container) = container else {
            // A container that was never seen may not exist yet: an earlier agent may have stopped between reporting
            // `Starting` and creating the container.
            if self.status.container.is_some() && !self.is_leaving() {
                let error = Some("the container no longer exists".to_owned());
                self.end(TaskState::Failed, "failed", error, now);
            }
            self.container = None;
            self.former = None;
            return;
        };
        if self.is_former(&container) {
            self.container = Some(container);
            return;
        }
        // The next start replaces a container that has never run, for example after a crash of the engine. If the status
        // named that container, its removal would fail the task.
        if container.state == ContainerState::Created {
            self.status.container = None;
            self.container = Some(container);
            return;
        }
        let ejected = self.is_ejected();
        let memory_kill = self.memory_kill(&container, now);
        let before = self.status.container.take();
        let started_after = before
            .as_ref()
            .map_or(self.started_after, |before| before.started_after);
        let before = before.filter(|before| before.id == container.id && container.is_running());
        let same_run = before.as_ref().filter(|before| before.pid == container.pid);
        let primary_claim = same_run.and_then(|before| before.primary_claim);
        let unbound = match same_run {
            Some(before) => before.unbound.clone(),
            None => self.udp_to_await(&container),
        };
        let probed = match same_run.map(|before| before.probed.clone()) {
            // A task that ran before an upgrade stays unknown until its ports were tried.
            Some(probed) if probed.is_some() || self.status.state >= TaskState::Running => probed,
            _ => self.tcp_to_await(&container),
        };
        let listening = before.map_or_else(Vec::new, |before| before.listening);
        self.status.container = Some(ContainerStatus {
            id: container.id.clone(),
            pid: container.pid,
            exit_code: exit_code(&container),
            address: container.address,
            ejected,
            primary_claim,
            listening,
            unbound,
            image_volumes: container.image_volumes.clone(),
            volume_files: container.volume_files.clone(),
            probed,
            memory_kill,
            started_after,
            restarts: self.attempt,
            sidecars: Vec::new(),
        });
        self.status.ports.clone_from(&container.ports);
        if !self.is_leaving() {
            self.follow(&container, now);
        }
        self.container = Some(container);
    }

    /// Returns the time of the last kill for memory that is to be reported.
    fn memory_kill(&self, container: &Container, now: Timestamp) -> Option<Timestamp> {
        let status = self.status.container.as_ref();
        let status = status.filter(|status| status.id == container.id);
        let Some(reported) = status.and_then(|status| status.memory_kill) else {
            return (container.last_memory_kill > 0).then_some(now);
        };
        // After a restart of the daemon, the first kill that the runtime knows is the reported one.
        let seen = self.container.as_ref().map(|seen| seen.last_memory_kill);
        let is_new = seen.is_some_and(|seen| container.last_memory_kill > seen.max(1));
        let is_due = is_new && now.since(reported) >= KILL_PAUSE;
        Some(if is_due { now } else { reported })
    }
}

pub(super) fn exit_code(container: &Container) -> Option<i32> {
    match container.state {
        ContainerState::Exited { code, .. } | ContainerState::Interrupted { code } => Some(code),
        ContainerState::Created | ContainerState::Running(_) | ContainerState::Paused => None,
    }
}
