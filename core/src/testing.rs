//! Small states for unit tests.

use std::time::Duration;

use crate::apply::{Outcome, apply};
use crate::command::{Command, Proposal};
use crate::decision::Decision;
use crate::fixtures;
use crate::model::{
    Availability, ContainerStatus, Impairment, Node, NodeId, NodeSpec, NodeState, Notice,
    NoticeKind, PortMode, PortSpec, Problem, ProblemKind, Protocol, ServiceId, ServiceMode,
    ServiceSpec, Task, TaskId, TaskPort, TaskState, TaskStatus, Timestamp, Version,
};
use crate::round::{Heard, Rounds};
use crate::state::State;

pub(crate) use crate::fixtures::{cluster, volume};

pub(crate) fn node_id(number: u8) -> NodeId {
    NodeId::from_random(u128::from(number))
}

pub(crate) fn service_id(number: u8) -> ServiceId {
    ServiceId::from_random(u128::from(number))
}

/// A ready worker with 4 cores and 8 GiB at 10.0.0.`number`.
pub(crate) fn node(number: u8) -> Node {
    fixtures::node(&format!("n{number}"), number, 4, 8 << 30)
}

pub(crate) fn ingress(published: u16, target: u16) -> PortSpec {
    PortSpec {
        target,
        published,
        protocol: Protocol::Tcp,
        mode: PortMode::Ingress,
        proxy_protocol: None,
        options: Default::default(),
        address: None,
    }
}

/// A service that runs `whoami`.
pub(crate) fn spec(name: &str, replicas: u32) -> ServiceSpec {
    ServiceSpec {
        mode: ServiceMode::Replicated { replicas },
        ..fixtures::spec(name)
    }
}

/// A state with a clock. It checks the invariants after every step.
pub(crate) struct World {
    pub(crate) state: State,
    pub(crate) now: Timestamp,
}

impl World {
    /// A cluster of nodes 1 to `nodes`, all ready.
    pub(crate) fn new(nodes: u8) -> Self {
        let mut world = Self {
            state: State::default(),
            now: Timestamp(1_000_000),
        };
        world.ok(Command::InitCluster {
            cluster: Box::new(cluster()),
            node: Box::new(node(1)),
        });
        for number in 2..=nodes {
            world.ok(Command::AddNode {
                node: Box::new(node(number)),
            });
        }
        world
    }

    /// Applies commands as one proposal.
    pub(crate) fn propose(
        &mut self,
        commands: impl IntoIterator<Item = impl Into<Command>>,
    ) -> Vec<Outcome> {
        let before = self.state.clone();
        let proposal = Proposal::new(self.now, commands.into_iter().map(Into::into).collect());
        let index = Version(before.version().0 + 1);
        let outcomes = apply(&mut self.state, index, &proposal);
        crate::invariants::check(&self.state).unwrap();
        crate::invariants::check_step(&before, &self.state).unwrap();
        outcomes
    }

    pub(crate) fn try_one(&mut self, command: impl Into<Command>) -> Outcome {
        self.propose([command]).remove(0)
    }

    #[track_caller]
    pub(crate) fn ok(&mut self, command: impl Into<Command>) {
        self.try_one(command).unwrap();
    }

    /// The error text of a refused command, as the user reads it.
    #[track_caller]
    pub(crate) fn refusal(&mut self, command: Command) -> String {
        let before = self.state.clone();
        let refusal = self.try_one(command).unwrap_err().to_string();
        let mut after = self.state.clone();
        after.version = before.version;
        after.time = before.time;
        assert_eq!(before, after, "a refused command must not change the state");
        refusal
    }

    pub(crate) fn pass(&mut self, time: Duration) {
        self.now = self.now.after(time);
    }

    #[track_caller]
    pub(crate) fn create(&mut self, number: u8, spec: ServiceSpec) {
        self.ok(Command::CreateService {
            id: service_id(number),
            spec: Box::new(spec),
        });
    }

    #[track_caller]
    pub(crate) fn update(&mut self, number: u8, edit: impl FnOnce(&mut ServiceSpec)) {
        let service = self.state.service(&service_id(number)).unwrap();
        let mut spec = service.spec.clone();
        edit(&mut spec);
        let command = Command::UpdateService {
            id: service_id(number),
            expected: service.version,
            spec: Box::new(spec),
        };
        self.ok(command);
    }

    #[track_caller]
    pub(crate) fn scale(&mut self, number: u8, replicas: u32) {
        self.update(number, |spec| {
            spec.mode = ServiceMode::Replicated { replicas };
        });
    }

    /// The decisions of one round.
    pub(crate) fn round(&self, heard: Heard) -> Vec<Decision> {
        Rounds::default().decide(&self.state, heard, self.now, 7)
    }

    /// Plays the rounds of a leader that has heard nothing yet, until it has nothing to do.
    pub(crate) fn settle(&mut self) {
        self.settle_with(&Heard::default(), |_| true);
    }

    /// The same with reports. Commands that are not `wanted` are lost, so that a test can look at the state before them.
    pub(crate) fn settle_with(&mut self, heard: &Heard, wanted: fn(&Command) -> bool) {
        for _ in 0..20 {
            let mut commands = self.round(heard.clone());
            // Tests state the problems of nodes directly, without the observations that would keep them.
            commands.retain(|one| !matches!(one.command, Command::ReportProblems { .. }));
            commands.retain(|one| wanted(&one.command));
            if commands.is_empty() {
                return;
            }
            self.propose(commands);
        }
        panic!("the deciders do not reach a stable state");
    }

    #[track_caller]
    pub(crate) fn report(&mut self, id: &TaskId, state: TaskState) {
        let task = self.state.task(id).unwrap();
        let command = Command::ReportTask {
            id: id.clone(),
            by: task.node.clone(),
            status: Box::new(observed(task, state)),
        };
        self.ok(command);
    }

    /// Reports a task that cannot start yet, but may later.
    #[track_caller]
    pub(crate) fn hinders(&mut self, id: &TaskId) {
        let task = self.state.task(id).unwrap();
        let mut status = observed(task, TaskState::Preparing);
        status.error = Some("the registry does not answer".to_owned());
        let command = Command::ReportTask {
            id: id.clone(),
            by: task.node.clone(),
            status: Box::new(status),
        };
        self.ok(command);
    }

    /// Reports a task as running, with these TCP targets closed. All others answer.
    #[track_caller]
    pub(crate) fn probe(&mut self, id: &TaskId, closed: &[u16]) {
        let task = self.state.task(id).unwrap();
        let mut status = observed(task, TaskState::Running);
        status.container = Some(ContainerStatus::default().with_closed(closed));
        let command = Command::ReportTask {
            id: id.clone(),
            by: task.node.clone(),
            status: Box::new(status),
        };
        self.ok(command);
    }

    /// Reports every task that should run as running.
    pub(crate) fn run_all(&mut self) {
        let starting: Vec<TaskId> = self
            .state
            .tasks()
            .filter(|task| {
                let state = task.status.state;
                task.node.is_some()
                    && task.desired == TaskState::Running
                    && state < TaskState::Running
            })
            .map(|task| task.id.clone())
            .collect();
        for id in starting {
            self.report(&id, TaskState::Running);
        }
    }

    #[track_caller]
    pub(crate) fn node_is(&mut self, number: u8, state: NodeState) {
        self.ok(Command::ReportNode {
            id: node_id(number),
            state,
            message: String::new(),
        });
    }

    /// Makes a failed duty the only problem of a node.
    #[track_caller]
    pub(crate) fn impair(&mut self, number: u8, duty: &str) {
        let kind = ProblemKind::Impaired(Impairment {
            duty: duty.to_owned(),
            failure: String::new(),
            reason: String::new(),
            remedy: String::new(),
        });
        let (id, since) = (node_id(number), self.now);
        let problems = vec![Problem { since, kind }];
        self.ok(Command::ReportProblems { id, problems });
    }

    #[track_caller]
    pub(crate) fn availability(&mut self, number: u8, availability: Availability) {
        let node = self.state.node(&node_id(number)).unwrap();
        let command = Command::UpdateNode {
            id: node_id(number),
            expected: node.version,
            spec: NodeSpec {
                availability,
                ..node.spec.clone()
            },
        };
        self.ok(command);
    }

    #[track_caller]
    pub(crate) fn label(&mut self, number: u8, name: &str, value: &str) {
        let node = self.state.node(&node_id(number)).unwrap();
        let mut spec = node.spec.clone();
        spec.labels.insert(name.to_owned(), value.to_owned());
        let (id, expected) = (node.id.clone(), node.version);
        self.ok(Command::UpdateNode { id, expected, spec });
    }

    /// Announces a notice, or its end. Returns the node's availability afterwards.
    pub(crate) fn notice(&mut self, number: u8, kind: Option<NoticeKind>) -> Availability {
        let (id, notice) = (
            node_id(number),
            kind.map(|kind| Notice::new(kind, "its host goes away")),
        );
        self.propose(crate::notices::announced(
            &self.state,
            self.state.node(&id).unwrap(),
            notice,
        ));
        self.state.node(&id).unwrap().spec.availability
    }

    /// The tasks that have not been told to stop and have not ended.
    pub(crate) fn members(&self) -> Vec<Task> {
        self.state
            .tasks()
            .filter(|task| task.is_member() && task.is_live())
            .cloned()
            .collect()
    }

    /// One line per task, such as `ng.1 n2 running`, sorted.
    pub(crate) fn lines(&self) -> Vec<String> {
        let mut lines: Vec<String> = self
            .state
            .tasks()
            .map(|task| {
                let node = task.node.as_ref().and_then(|id| self.state.node(id));
                format!(
                    "{} {} {}/{}",
                    task.name(),
                    node.map_or("-", |node| node.description.hostname.as_str()),
                    task.desired,
                    task.status.state
                )
            })
            .collect();
        lines.sort();
        lines
    }

    /// Number of members per node, ordered by the node's number.
    pub(crate) fn spread(&self) -> Vec<usize> {
        self.state
            .nodes()
            .map(|node| {
                let on = |task: &&Task| task.node.as_ref() == Some(&node.id);
                self.members().iter().filter(on).count()
            })
            .collect()
    }
}

/// The status that an agent would report for a task: its host ports are 20000 plus its slot.
pub(crate) fn observed(task: &Task, state: TaskState) -> TaskStatus {
    let ports = task.ports.iter().map(|port| TaskPort {
        target: port.target,
        host: match port.mode {
            PortMode::Ingress => 20_000 + u16::try_from(task.slot).unwrap(),
            PortMode::Host => port.published,
        },
        protocol: port.protocol,
        mode: port.mode,
    });
    TaskStatus {
        state,
        at: Timestamp(1),
        message: String::new(),
        error: None,
        container: None,
        ports: if state == TaskState::Running {
            ports.collect()
        } else {
            Vec::new()
        },
    }
}
