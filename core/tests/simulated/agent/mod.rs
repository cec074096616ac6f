//! A fake agent. It does with containers what its assignments and the simulated world say.
//!
//! What a node decides alone is real: `core::local_start`, `core::engine_restart` and `core::expulsion`. The order of its steps, and the wait for a
//! predecessor on the same host, are models of `agent/src/worker`.

mod container;
mod host;

use std::collections::BTreeMap;
use std::time::Duration;

use swarmlet_core::drain::NodeAck;
use swarmlet_core::endpoints::{EndpointState, Table};
use swarmlet_core::engine_restart::{self, EndCause, EndFacts, LiveRestore, ObservedRestart};
use swarmlet_core::expulsion::{Expulsion, ExpulsionStep};
use swarmlet_core::local_start::{self, ManagerContact, StartCause, StartDecision};
use swarmlet_core::model::{PrimaryClaim, Task, TaskId, TaskState, TaskStatus, Timestamp, Version};

pub(crate) use container::Behaviour;
use container::Container;
pub(crate) use host::Host;

/// How long an agent takes to try all managers.
const ALONE_AFTER: Duration = Duration::from_secs(2);

/// The agent of one node.
#[derive(Debug, Default)]
pub(crate) struct Agent {
    /// Whether the managers can hear it.
    pub(crate) connected: bool,
    /// How long its containers take to stop.
    pub(crate) stop_time: Duration,
    pub(crate) host: Host,
    containers: BTreeMap<TaskId, Container>,
    next_port: u16,
    ack: NodeAck,
    daemon: DaemonMemory,
}

/// What an agent loses when its daemon stops.
#[derive(Debug, Default)]
struct DaemonMemory {
    contact: ManagerContact,
    unanswered_since: Option<Timestamp>,
    saw_engine_stop: bool,
    expulsion: Expulsion,
    leave: Option<LeavePhase>,
}

/// What an agent gets when it asks for a session.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum SessionReply {
    Welcome,
    Refusal,
    Silence,
}

/// How far `swarmlet leave` has come.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum LeavePhase {
    StoppingWriters,
    /// The managers are told in this phase.
    StoppingAll,
    Left,
}

impl Agent {
    /// An agent that the managers hear.
    pub(crate) fn connected() -> Self {
        Self {
            connected: true,
            ..Self::default()
        }
    }

    /// A complete set of assignments: what is not in it is stopped and removed.
    pub(crate) fn assign(&mut self, tasks: Vec<Task>, now: Timestamp) {
        if self.daemon.leave.is_some() {
            return;
        }
        self.daemon.contact.was_confirmed = true;
        self.daemon.contact.is_confirmed = self.connected;
        self.unassign(|task| tasks.iter().all(|other| other.id != task.id));
        for task in tasks {
            let port = 20_000 + self.next_port;
            let container = self.containers.entry(task.id.clone()).or_insert_with(|| {
                self.next_port = (self.next_port + 1) % 10_000;
                Container::new(task.clone(), port, now)
            });
            (container.task, container.is_assigned) = (task, true);
        }
    }

    fn unassign(&mut self, is_meant: impl Fn(&Task) -> bool) {
        for container in self.containers.values_mut() {
            container.is_assigned &= !is_meant(&container.task);
        }
    }

    /// Takes the result of this tick's attempt to have a session.
    pub(crate) fn hear(&mut self, reply: SessionReply, now: Timestamp) {
        self.connected = reply == SessionReply::Welcome;
        if !self.host.runs_daemon() {
            return;
        }
        let daemon = &mut self.daemon;
        daemon.contact.is_confirmed &= self.connected;
        daemon.unanswered_since =
            (reply == SessionReply::Silence).then(|| daemon.unanswered_since.unwrap_or(now));
        let unanswered = daemon.unanswered_since.map(|since| now.since(since));
        daemon.contact.is_alone = unanswered.is_some_and(|time| time >= ALONE_AFTER);
        match reply {
            SessionReply::Welcome => daemon.expulsion = Expulsion::default(),
            SessionReply::Refusal => {
                let step = daemon.expulsion.next(Duration::from_millis(now.0));
                self.unassign(|_| step == Some(ExpulsionStep::Stop));
            }
            SessionReply::Silence => {}
        }
    }

    /// One transition per container at most.
    pub(crate) fn step(&mut self, now: Timestamp, behaviour: impl Fn(&Task) -> Behaviour) {
        let is_managed = self.host.runs_daemon() && !self.host.is_engine_stopped;
        let is_ending = |it: &&Container| {
            let ends_now = it.must_stop() && self.stop_time.is_zero();
            it.is_up() && (it.must_stop() || !it.task.is_member()) && !ends_now
        };
        let ending = self.containers.values().filter(is_ending);
        let ending: Vec<Task> = ending.map(|it| it.task.clone()).collect();
        let contact = self.daemon.contact;
        for container in self.containers.values_mut() {
            if is_managed {
                container.observe(self.connected);
            }
            let decide = |container: &Container, cause| {
                local_start::decide(&container.task, cause, contact, container.evidence)
            };
            let may_start =
                |container: &Container, cause| decide(container, cause) == StartDecision::Start;
            if is_managed && container.must_stop() {
                if !container.state.is_terminal() {
                    container.stop(now, self.stop_time);
                }
            } else if container.is_up() {
                container.run(now, behaviour(&container.task));
            } else if !is_managed {
                // Nothing starts without the daemon and the engine.
            } else if container.is_interrupted {
                match decide(container, StartCause::Shutdown) {
                    StartDecision::Start => container.begin_again(now),
                    StartDecision::Fail => {
                        container.fail(TaskState::Failed, local_start::INTERRUPTED, now)
                    }
                    StartDecision::AskManagers | StartDecision::Hold => {}
                }
            } else if container.state.is_terminal() {
                if may_start(container, StartCause::Exit) && container.is_due_again(now) {
                    container.begin_again(now);
                }
            } else if container.state < TaskState::Ready {
                container.prepare(now, behaviour(&container.task));
            } else if container.task.desired == TaskState::Running
                && may_start(container, StartCause::Prepared)
                && !ending.iter().any(|other| waits_for(&container.task, other))
            {
                match self.host.create_container(&container.task) {
                    Ok(()) => container.enter(TaskState::Starting, now),
                    Err(error) => container.fail(TaskState::Rejected, &error, now),
                }
            }
        }
        if is_managed {
            self.containers
                .retain(|_, it| it.is_assigned || !it.state.is_terminal());
            self.continue_leave();
        }
    }

    /// Begins `swarmlet leave`.
    pub(crate) fn leave(&mut self) {
        self.daemon.leave.get_or_insert(LeavePhase::StoppingWriters);
        self.unassign(local_start::is_movable_writer);
    }

    pub(crate) fn leave_phase(&self) -> Option<LeavePhase> {
        self.daemon.leave
    }

    fn continue_leave(&mut self) {
        let is_done = self.containers.values().all(|it| it.is_assigned);
        match self.daemon.leave.filter(|_| is_done) {
            Some(LeavePhase::StoppingWriters) => {
                self.daemon.leave = Some(LeavePhase::StoppingAll);
                self.unassign(|_| true);
            }
            Some(LeavePhase::StoppingAll) => self.daemon.leave = Some(LeavePhase::Left),
            Some(LeavePhase::Left) | None => {}
        }
    }

    /// Its containers continue, except for those whose client was connected to the daemon.
    pub(crate) fn stop_daemon(&mut self, now: Timestamp) {
        (self.connected, self.host.is_daemon_stopped) = (false, true);
        self.daemon = DaemonMemory::default();
        for container in self.containers.values_mut() {
            container.evidence = Default::default();
            if container.task.spec.needs_client() && !container.state.is_terminal() {
                container.fail(TaskState::Failed, "the client has gone", now);
            }
        }
    }

    /// The engine stops its containers, and they exit with 0.
    pub(crate) fn stop_engine(&mut self, now: Timestamp) {
        self.host.is_engine_stopped = true;
        for container in self.containers.values_mut().filter(|it| it.is_up()) {
            container.is_interrupted = true;
            if container.task.spec.needs_client() {
                container.fail(TaskState::Failed, "the client has gone", now);
            }
        }
        self.daemon.saw_engine_stop = self.host.runs_daemon();
    }

    /// The agent finds the containers that the engine has stopped, and asks why they have ended.
    pub(crate) fn start_engine(&mut self, live_restore: LiveRestore, now: Timestamp) {
        if self.host.is_off || !std::mem::take(&mut self.host.is_engine_stopped) {
            return;
        }
        let observed =
            std::mem::take(&mut self.daemon.saw_engine_stop).then_some(ObservedRestart {
                before: LiveRestore::Off,
                after: live_restore,
            });
        let facts = EndFacts {
            is_other_run: true,
            observed,
        };
        if engine_restart::end_cause(facts) == EndCause::Own {
            for container in self.containers.values_mut().filter(|it| it.is_interrupted) {
                container.enter(TaskState::Complete, now);
            }
        }
    }

    pub(crate) fn power_off(&mut self, now: Timestamp) {
        self.host.is_off = true;
        self.stop_daemon(now);
        self.stop_engine(now);
        for container in self.containers.values_mut() {
            container.has_started = false;
        }
    }

    /// The task of each container as it was assigned last, and the true state of the container.
    pub(crate) fn containers(&self) -> impl Iterator<Item = (&Task, TaskState)> {
        let containers = self.containers.values();
        containers.map(|it| (&it.task, it.true_state()))
    }

    /// Whether a task's container has run since the host booted.
    pub(crate) fn has_started(&self, task: &TaskId) -> bool {
        self.containers.get(task).is_some_and(|it| it.has_started)
    }

    /// The state of every container, as after a reconnect: reports are idempotent.
    pub(crate) fn statuses(&self, now: Timestamp) -> Vec<(TaskId, TaskStatus)> {
        let reported = TaskState::Accepted..=TaskState::Rejected;
        self.containers
            .iter()
            .filter(|(_, container)| reported.contains(&container.state))
            .map(|(id, container)| (id.clone(), container.reported_status(now)))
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

    /// Takes the results of a member's primary check and health check, if it has that container.
    pub(crate) fn note_checks(&mut self, task: &TaskId, claim: PrimaryClaim, is_healthy: bool) {
        if let Some(container) = self.containers.get_mut(task) {
            (container.claim, container.ejected) = (Some(claim), !is_healthy);
        }
    }

    /// Containers that run, for comparison with the state.
    pub(crate) fn running(&self) -> impl Iterator<Item = &TaskId> {
        self.containers
            .iter()
            .filter(|(_, container)| container.true_state() == TaskState::Running)
            .map(|(id, _)| id)
    }
}

/// Whether a task waits for the end of another one on its node, as in `agent/src/worker/predecessor.rs`.
fn waits_for(next: &Task, ending: &Task) -> bool {
    let data = |task: &Task| {
        let paths = task.spec.written_paths().map(str::to_owned);
        paths.chain(task.volumes()).collect::<Vec<_>>()
    };
    let theirs = data(ending);
    let is_successor = next.service == ending.service && next.slot == ending.slot;
    let shares_data = data(next).iter().any(|name| theirs.contains(name));
    (is_successor && ending.desired > TaskState::Running && ending.may_have_slot_data())
        || ((is_successor || next.service != ending.service) && shares_data)
}
