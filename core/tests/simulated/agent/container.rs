//! A container: it goes through the states of a task as a real one does, one step per tick.

use std::time::Duration;

use swarmlet_core::local_start::{ObservedRun, SuccessorEvidence};
use swarmlet_core::model::{
    ContainerStatus, HealthTest, MountKind, PortMode, PrimaryClaim, RestartHistory, Task, TaskPort,
    TaskState, TaskStatus, Timestamp, VolumeFiles,
};
use swarmlet_core::orchestrator::restart_in_place;
use swarmlet_core::primary;

use crate::options::seconds;

/// What becomes of the containers of a service; healthy ones run until they are stopped.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) enum Behaviour {
    /// They run.
    #[default]
    Healthy,
    /// Each ends by itself with a failure this long after its start.
    CrashesAfter(u64),
    /// Each ends by itself and well this long after its start.
    CompletesAfter(u64),
    /// The first one fails this long after its start, and the others complete after the same time.
    FailsFirstRun(u64),
    /// Their image does not exist.
    Missing,
    /// They start, and their health check never passes.
    NeverHealthy,
    /// They run, and every request fails.
    AnswersErrors,
    /// They run, and every client gives up without an answer.
    AnswersNothing,
    /// They run, and their node probes their ports. All answer, except this one.
    Probed { closed: Option<u16> },
}

impl Behaviour {
    pub(crate) fn parse(text: &str) -> Self {
        let milliseconds = |time: &str| u64::try_from(seconds(time).as_millis()).unwrap();
        match text.split_once('=') {
            Some(("crash", time)) => Self::CrashesAfter(milliseconds(time)),
            Some(("exit", time)) => Self::CompletesAfter(milliseconds(time)),
            Some(("fails-first", time)) => Self::FailsFirstRun(milliseconds(time)),
            Some(("closes", port)) => Self::Probed {
                closed: Some(port.parse().unwrap()),
            },
            None if text == "listens" => Self::Probed { closed: None },
            None if text == "missing" => Self::Missing,
            None if text == "healthy" => Self::Healthy,
            None if text == "never-healthy" => Self::NeverHealthy,
            None if text == "errors" => Self::AnswersErrors,
            None if text == "silence" => Self::AnswersNothing,
            _ => panic!("what is {text:?}?"),
        }
    }

    /// What the commands of a task's containers say. A sidecar that fails ends the whole task.
    pub(crate) fn of(task: &Task) -> Option<Self> {
        // The job of a replay runs a shell.
        let containers = task.spec.containers.iter();
        let plain = containers.filter(|one| one.entrypoint != ["sh", "-c"]);
        let commands = plain.flat_map(|one| &one.args);
        commands
            .map(|text| Self::parse(text))
            .find(|it| *it != Self::Healthy)
    }
}

/// One container, or what is left of it.
#[derive(Debug, Clone)]
pub(super) struct Container {
    /// The task as it was assigned last.
    pub(super) task: Task,
    pub(super) is_assigned: bool,
    /// The state that the agent reports.
    pub(super) state: TaskState,
    /// A shutdown has stopped it. Its task keeps its state.
    pub(super) is_interrupted: bool,
    pub(super) has_started: bool,
    pub(super) ejected: bool,
    pub(super) claim: Option<PrimaryClaim>,
    pub(super) evidence: SuccessorEvidence,
    since: Timestamp,
    is_restarted: bool,
    port: u16,
    /// The closed targets, if the node probes them.
    closed: Option<Vec<u16>>,
    error: Option<String>,
    /// When it got the signal to stop.
    signalled: Option<Timestamp>,
    /// The next restart in place, once it is planned.
    planned: Option<RestartHistory>,
}

impl Container {
    /// A task that has started before is from a state that has gone back. Its container is gone.
    pub(super) fn new(task: Task, port: u16, now: Timestamp) -> Self {
        let (state, error) = match task.status.state {
            TaskState::Starting | TaskState::Running => (
                TaskState::Failed,
                Some("the container no longer exists".to_owned()),
            ),
            TaskState::Orphaned => (TaskState::Shutdown, None),
            state if state.is_terminal() => (state, task.status.error.clone()),
            _ => (TaskState::Assigned, None),
        };
        Self {
            task,
            is_assigned: true,
            state,
            is_interrupted: false,
            has_started: false,
            ejected: false,
            claim: None,
            evidence: SuccessorEvidence::default(),
            since: now,
            is_restarted: false,
            port,
            closed: None,
            error,
            signalled: None,
            planned: None,
        }
    }

    pub(super) fn is_up(&self) -> bool {
        matches!(self.state, TaskState::Starting | TaskState::Running) && !self.is_interrupted
    }

    /// The state of the process, which the agent may not know.
    pub(super) fn true_state(&self) -> TaskState {
        if self.is_interrupted {
            TaskState::Ready
        } else {
            self.state
        }
    }

    /// The managers may have recorded an end before the agent restarted the task in place.
    pub(super) fn must_stop(&self) -> bool {
        !self.is_assigned || self.task.desired > TaskState::Running || !self.task.is_live()
    }

    pub(super) fn observe(&mut self, has_session: bool) {
        self.evidence = self.evidence.after(if self.is_up() {
            ObservedRun::Running
        } else if self.state.is_terminal() && has_session {
            ObservedRun::EndReported
        } else {
            ObservedRun::Stopped
        });
    }

    pub(super) fn stop(&mut self, now: Timestamp, takes: Duration) {
        if now.since(*self.signalled.get_or_insert(now)) >= takes || !self.is_up() {
            self.enter(TaskState::Shutdown, now);
        }
    }

    /// What the program does, with or without an agent.
    pub(super) fn run(&mut self, now: Timestamp, behaviour: Behaviour) {
        if let Behaviour::Probed { closed } = behaviour {
            self.closed = Some(Vec::from_iter(closed));
        }
        match (self.state, behaviour) {
            (TaskState::Running, Behaviour::CrashesAfter(ms)) if now.0 >= self.since.0 + ms => {
                self.fail(TaskState::Failed, "task: non-zero exit (1)", now);
            }
            (TaskState::Running, Behaviour::CompletesAfter(ms)) if now.0 >= self.since.0 + ms => {
                self.enter(TaskState::Complete, now);
            }
            (TaskState::Starting, Behaviour::NeverHealthy) if self.is_checked() => {}
            (TaskState::Starting, _) if self.claim.is_some() && self.ejected => {}
            (TaskState::Starting, _) => self.enter(TaskState::Running, now),
            _ => {}
        }
    }

    /// The next step towards [`TaskState::Ready`].
    pub(super) fn prepare(&mut self, now: Timestamp, behaviour: Behaviour) {
        if (self.state, behaviour) == (TaskState::Preparing, Behaviour::Missing) {
            let image = self.task.spec.containers[0].image.clone();
            return self.fail(TaskState::Rejected, &format!("No such image: {image}"), now);
        }
        let next = TaskState::ALL.into_iter().find(|&next| next > self.state);
        self.enter(next.expect("ready is not the last state"), now);
    }

    /// Whether the restart policy asks for another run by now.
    pub(super) fn is_due_again(&mut self, now: Timestamp) -> bool {
        if self.planned.is_none() {
            let ended = Task {
                status: self.status(now),
                ..self.task.clone()
            };
            self.planned = restart_in_place(&ended, Duration::ZERO, now, now.0);
        }
        self.planned.is_some_and(|plan| plan.not_before <= now)
    }

    /// Begins another run of the same task.
    pub(super) fn begin_again(&mut self, now: Timestamp) {
        self.task.restart = self.planned.take().unwrap_or(self.task.restart);
        (self.error, self.signalled) = (None, None);
        self.is_restarted = true;
        self.enter(TaskState::Accepted, now);
    }

    /// Loaders and runs disable the health check of their service.
    fn is_checked(&self) -> bool {
        let health = self.task.spec.containers[0].health.as_ref();
        health.is_none_or(|check| check.test != HealthTest::Disabled)
    }

    pub(super) fn enter(&mut self, state: TaskState, now: Timestamp) {
        (self.state, self.since, self.is_interrupted) = (state, now, false);
        self.has_started |= state == TaskState::Starting;
    }

    pub(super) fn fail(&mut self, state: TaskState, error: &str, now: Timestamp) {
        self.enter(state, now);
        self.error = Some(error.to_owned());
    }

    pub(super) fn reported_status(&self, now: Timestamp) -> TaskStatus {
        if self.is_restarted {
            primary::status_after_restart(&self.task, self.status(now))
        } else {
            self.status(now)
        }
    }

    pub(super) fn status(&self, now: Timestamp) -> TaskStatus {
        let ports = self.task.ports.iter().map(|port| TaskPort {
            target: port.target,
            host: match port.mode {
                PortMode::Ingress => self.port,
                PortMode::Host => port.published,
            },
            protocol: port.protocol,
            mode: port.mode,
        });
        let probed = self
            .closed
            .as_ref()
            .map(|closed| ContainerStatus::default().with_closed(closed));
        let is_member = self.task.primary_check.is_some() && self.state >= TaskState::Starting;
        let member = is_member.then(|| ContainerStatus {
            listening: vec![ContainerStatus::ALL_PORTS],
            primary_claim: self.claim.filter(|_| self.is_up()),
            ..ContainerStatus::default()
        });
        let container = member
            .or(probed)
            .or_else(|| self.ejected.then(ContainerStatus::default));
        // A program writes to its anonymous volumes as soon as it runs. So it does below /srv, which is on the local disk.
        let mounts = self.task.spec.containers[0].mounts.iter();
        let written = mounts.filter(|mount| {
            (mount.kind == MountKind::Volume && mount.source.is_empty())
                || mount.source.starts_with("/srv/")
        });
        let changed = Vec::from_iter(written.map(|mount| mount.target.clone()));
        let volume_files = (self.has_started && !changed.is_empty()).then(|| VolumeFiles {
            changed,
            ..VolumeFiles::default()
        });
        let container = container.or_else(|| {
            volume_files.as_ref().map(|_| ContainerStatus {
                listening: vec![ContainerStatus::ALL_PORTS],
                ..ContainerStatus::default()
            })
        });
        TaskStatus {
            state: self.state,
            at: now,
            message: String::new(),
            error: self.error.clone(),
            container: container.map(|container| ContainerStatus {
                ejected: self.ejected,
                volume_files,
                ..container
            }),
            ports: match self.state {
                TaskState::Starting | TaskState::Running => ports.collect(),
                _ => Vec::new(),
            },
        }
    }
}
