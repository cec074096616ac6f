//! A fake agent: it goes through the states of a task as a real one does, one step per tick,
//! and does with containers what the simulated world says.

use std::collections::BTreeMap;
use std::time::Duration;

use swarmlet_core::drain::NodeAck;
use swarmlet_core::endpoints::{EndpointState, Table};
use swarmlet_core::model::{
    ContainerStatus, HealthTest, PortMode, Task, TaskId, TaskPort, TaskState, TaskStatus,
    Timestamp, Version,
};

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
}

impl Behaviour {
    pub(crate) fn parse(text: &str) -> Self {
        let milliseconds = |time: &str| u64::try_from(seconds(time).as_millis()).unwrap();
        match text.split_once('=') {
            Some(("crash", time)) => Self::CrashesAfter(milliseconds(time)),
            Some(("exit", time)) => Self::CompletesAfter(milliseconds(time)),
            Some(("fails-first", time)) => Self::FailsFirstRun(milliseconds(time)),
            None if text == "missing" => Self::Missing,
            None if text == "healthy" => Self::Healthy,
            None if text == "never-healthy" => Self::NeverHealthy,
            None if text == "errors" => Self::AnswersErrors,
            _ => panic!("what is {text:?}?"),
        }
    }

    /// What the commands of a task's containers say. A sidecar that fails ends the whole task.
    pub(crate) fn of(task: &Task) -> Option<Self> {
        let commands = task.spec.containers.iter().flat_map(|one| &one.args);
        commands
            .map(|text| Self::parse(text))
            .find(|it| *it != Self::Healthy)
    }
}

/// One container, or what is left of it.
#[derive(Debug, Clone)]
struct Container {
    task: Task,
    state: TaskState,
    since: Timestamp,
    port: u16,
    error: Option<String>,
    ejected: bool,
    /// When it got the signal to stop.
    signalled: Option<Timestamp>,
}

/// The agent of one node.
#[derive(Debug, Default)]
pub(crate) struct Agent {
    /// Whether the managers can hear it.
    pub(crate) connected: bool,
    /// How long its containers take to stop.
    pub(crate) stop_time: Duration,
    /// Whether its host has no power, until it is connected again.
    is_off: bool,
    containers: BTreeMap<TaskId, Container>,
    next_port: u16,
    ack: NodeAck,
}

impl Agent {
    /// An agent that the managers hear.
    pub(crate) fn connected() -> Self {
        Self {
            connected: true,
            ..Self::default()
        }
    }

    /// A complete set of assignments: what is not in it is removed.
    pub(crate) fn assign(&mut self, tasks: Vec<Task>, now: Timestamp) {
        let known: Vec<TaskId> = tasks.iter().map(|task| task.id.clone()).collect();
        self.containers.retain(|id, _| known.contains(id));
        for mut task in tasks {
            task.desired = task.desired_of_node();
            let port = 20_000 + self.next_port;
            let container = self.containers.entry(task.id.clone()).or_insert_with(|| {
                self.next_port = (self.next_port + 1) % 10_000;
                Container {
                    state: TaskState::Assigned,
                    since: now,
                    port,
                    error: None,
                    ejected: false,
                    signalled: None,
                    task: task.clone(),
                }
            });
            container.task = task;
        }
    }

    /// One transition per container at most. What a disconnected agent does stays as it was
    /// told last.
    pub(crate) fn step(&mut self, now: Timestamp, behaviour: impl Fn(&Task) -> Behaviour) {
        self.is_off &= !self.connected;
        let is_ending = |it: &&Container| {
            let ends_now = it.task.desired > TaskState::Running && self.stop_time.is_zero();
            it.is_up() && !it.task.is_member() && !ends_now
        };
        let ending = self.containers.values().filter(is_ending);
        let ending: Vec<Task> = ending.map(|it| it.task.clone()).collect();
        for container in self.containers.values_mut() {
            if self.is_off || container.state.is_terminal() {
                continue;
            }
            let waits = container.state == TaskState::Ready
                && ending.iter().any(|other| waits_for(&container.task, other));
            if container.task.desired > TaskState::Running {
                container.stop(now, self.stop_time);
            } else if !waits {
                container.step(now, behaviour(&container.task));
            }
        }
    }

    /// Its containers end, and it does nothing until it is connected again.
    pub(crate) fn power_off(&mut self, now: Timestamp) {
        (self.connected, self.is_off) = (false, true);
        for container in self.containers.values_mut().filter(|it| it.is_up()) {
            container.fail(TaskState::Failed, "task: non-zero exit (255)", now);
        }
    }

    /// The task of each container as it was assigned last, and the true state of the container.
    pub(crate) fn containers(&self) -> impl Iterator<Item = (&Task, TaskState)> {
        self.containers.values().map(|it| (&it.task, it.state))
    }

    /// The state of every container, as after a reconnect: reports are idempotent.
    pub(crate) fn statuses(&self, now: Timestamp) -> Vec<(TaskId, TaskStatus)> {
        self.containers
            .iter()
            .filter(|(_, container)| container.state >= TaskState::Accepted)
            .map(|(id, container)| (id.clone(), container.status(now)))
            .collect()
    }

    /// Works by a table from now on.
    pub(crate) fn route(&mut self, table: &Table, connections: &BTreeMap<TaskId, u64>) {
        let serves = |task: &TaskId| {
            let mut endpoints = table.listeners.iter().flat_map(|l| &l.endpoints);
            endpoints.any(|e| e.task == *task && e.state == EndpointState::Ready)
        };
        // Connections outlive their listener, as those of a service that is being removed do.
        self.ack = NodeAck {
            version: table.version,
            active: connections
                .iter()
                .filter(|(task, _)| !serves(task))
                .map(|(task, &active)| (task.clone(), active))
                .collect(),
        };
    }

    /// What its balancer acknowledges.
    pub(crate) fn ack(&self) -> &NodeAck {
        &self.ack
    }

    /// The table version it works by.
    pub(crate) fn table_version(&self) -> Version {
        self.ack.version
    }

    /// Ends a container that has not ended yet.
    pub(crate) fn fail(&mut self, task: &TaskId, error: &str, now: Timestamp) -> bool {
        match self.containers.get_mut(task) {
            Some(container) if !container.state.is_terminal() => {
                container.fail(TaskState::Failed, error, now);
                true
            }
            _ => false,
        }
    }

    /// Notes that the checks of a running container fail, or that they pass again.
    pub(crate) fn eject(&mut self, task: &TaskId, ejected: bool) -> bool {
        match self.containers.get_mut(task) {
            Some(container) if container.state == TaskState::Running => {
                container.ejected = ejected;
                true
            }
            _ => false,
        }
    }

    /// Containers that run, for comparison with the state.
    pub(crate) fn running(&self) -> impl Iterator<Item = &TaskId> {
        self.containers
            .iter()
            .filter(|(_, container)| container.state == TaskState::Running)
            .map(|(id, _)| id)
    }
}

impl Container {
    fn is_up(&self) -> bool {
        matches!(self.state, TaskState::Starting | TaskState::Running)
    }

    fn stop(&mut self, now: Timestamp, takes: Duration) {
        if now.since(*self.signalled.get_or_insert(now)) >= takes || !self.is_up() {
            self.enter(TaskState::Shutdown, now);
        }
    }

    fn step(&mut self, now: Timestamp, behaviour: Behaviour) {
        match (self.state, behaviour) {
            (TaskState::Preparing, Behaviour::Missing) => {
                let image = self.task.spec.containers[0].image.clone();
                self.fail(TaskState::Rejected, &format!("No such image: {image}"), now);
            }
            (TaskState::Ready, _) if self.task.desired < TaskState::Running => {}
            (TaskState::Running, Behaviour::CrashesAfter(ms)) if now.0 >= self.since.0 + ms => {
                self.fail(TaskState::Failed, "task: non-zero exit (1)", now);
            }
            (TaskState::Running, Behaviour::CompletesAfter(ms)) if now.0 >= self.since.0 + ms => {
                self.enter(TaskState::Complete, now);
            }
            (TaskState::Starting, Behaviour::NeverHealthy) if self.is_checked() => {}
            (TaskState::Running, _) => {}
            (state, _) => {
                let next = TaskState::ALL.into_iter().find(|&next| next > state);
                self.enter(next.expect("running is not the last state"), now);
            }
        }
    }

    /// Loaders and runs disable the health check of their service.
    fn is_checked(&self) -> bool {
        let health = self.task.spec.containers[0].health.as_ref();
        health.is_none_or(|check| check.test != HealthTest::Disabled)
    }

    fn enter(&mut self, state: TaskState, now: Timestamp) {
        self.state = state;
        self.since = now;
    }

    fn fail(&mut self, state: TaskState, error: &str, now: Timestamp) {
        self.enter(state, now);
        self.error = Some(error.to_owned());
    }

    fn status(&self, now: Timestamp) -> TaskStatus {
        let ports = self.task.ports.iter().map(|port| TaskPort {
            target: port.target,
            host: match port.mode {
                PortMode::Ingress => self.port,
                PortMode::Host => port.published,
            },
            protocol: port.protocol,
            mode: port.mode,
        });
        TaskStatus {
            state: self.state,
            at: now,
            message: String::new(),
            error: self.error.clone(),
            container: self.ejected.then(|| ContainerStatus {
                ejected: true,
                ..ContainerStatus::default()
            }),
            ports: match self.state {
                TaskState::Starting | TaskState::Running => ports.collect(),
                _ => Vec::new(),
            },
        }
    }
}

/// Whether a task waits for the end of another one on its node, as in `agent/src/worker/predecessor.rs`.
fn waits_for(next: &Task, ending: &Task) -> bool {
    let theirs = ending.volumes();
    (next.service != ending.service || next.slot == ending.slot)
        && next.volumes().iter().any(|name| theirs.contains(name))
}
