//! A cluster in one thread: the replicated state, a leader, and an agent per node. Every step
//! checks the invariants.

mod database;
mod group;
mod log;
mod probes;
mod recovery;
mod topology;

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use swarmlet_core::apply::Outcome;
use swarmlet_core::autoscale::CpuUse;
use swarmlet_core::clock::Clock;
use swarmlet_core::command::Command;
use swarmlet_core::diagnosis::Observation;
use swarmlet_core::drain::Acks;
use swarmlet_core::events::Observer;
use swarmlet_core::fixtures::cluster;
use swarmlet_core::model::{
    Node, NodeId, NodeSpec, RequestTotals, Service, ServiceId, ServiceSpec, Task, TaskId,
    TaskState, TaskStatus, Timestamp, Version,
};
use swarmlet_core::random::Random;
use swarmlet_core::release::Counted;
use swarmlet_core::round::{Heard, Rounds};
use swarmlet_core::state::State;
use swarmlet_core::{assignment, endpoints, invariants, liveness, rerun};

use crate::agent::{Agent, Behaviour};
use crate::disturbed::{Disturbance, Kind};
pub(crate) use topology::Topology;

/// The default of [`Simulation::tick`].
pub(crate) const TICK: Duration = Duration::from_millis(100);

/// Commands that may be repeated by `replay`.
const REMEMBERED: usize = 200;

/// By how many milliseconds the wall clocks of later leaders are ahead. The first one's is right.
const WALL_CLOCKS: [i64; 2] = [600_000, -600_000];

/// The deciders come to rest within this many passes at one moment, or something swings.
const MOST_PASSES: usize = 20;

/// The simulated cluster.
pub(crate) struct Simulation {
    pub(crate) state: State,
    pub(crate) now: Timestamp,
    pub(crate) agents: BTreeMap<NodeId, Agent>,
    pub(crate) behaviours: BTreeMap<String, Behaviour>,
    pub(crate) connections: BTreeMap<TaskId, u64>,
    /// The time between two looks at the world.
    pub(crate) tick: Duration,
    /// Whether events are printed.
    pub(crate) is_traced: bool,
    /// The routing table that connected nodes have, what their balancers have counted, and what tasks use.
    pub(crate) table: endpoints::Table,
    pub(crate) counted: Vec<Counted>,
    /// The requests that the leader has not heard of yet, and the number that it has heard of since its election.
    pub(crate) requests: BTreeMap<TaskId, RequestTotals>,
    pub(crate) served: BTreeMap<TaskId, u64>,
    pub(crate) cpu: BTreeMap<TaskId, CpuUse>,
    pub(crate) elections: usize,
    pub(crate) group: Option<group::Group>,
    pub(crate) database: database::Database,
    /// Without it, scenarios say which agents are connected, and nodes observe and decide nothing.
    pub(crate) topology: Option<Topology>,
    /// How often a recovery has replaced the state.
    pub(crate) recoveries: usize,
    /// The version of the state from which each node has its tasks.
    assigned: BTreeMap<NodeId, Version>,
    /// The first task of each image.
    first_runs: BTreeMap<String, TaskId>,
    pub(crate) random: Random,
    begin: Timestamp,
    /// What happens to one of the leader's decisions, and how many commands each of them had.
    pub(crate) disturbance: Option<Disturbance>,
    pub(crate) decisions: Vec<usize>,
    /// A decision that is applied after so many more proposals.
    late: Option<(usize, Vec<Command>)>,
    /// Since when each task drains, by a clock that no manager has.
    drains: BTreeMap<TaskId, Timestamp>,
    // What only the leader's memory holds.
    wall_ahead_ms: i64,
    clock: Clock,
    leader_since: Timestamp,
    heard: BTreeMap<NodeId, Timestamp>,
    left: BTreeSet<NodeId>,
    observations: BTreeMap<NodeId, (Observation, Timestamp)>,
    acks: Acks,
    rounds: Rounds,
    recent: VecDeque<Command>,
    /// Derives the events as a manager does that runs from the beginning.
    observer: Observer,
}

impl Simulation {
    /// A cluster with its first node. Clocks start at a moment that nobody expects.
    pub(crate) fn new(seed: u64, first: Node) -> Self {
        let begin = Timestamp(1_700_000_000_000);
        let mut simulation = Self {
            state: State::default(),
            now: begin,
            agents: BTreeMap::new(),
            behaviours: BTreeMap::new(),
            connections: BTreeMap::new(),
            tick: TICK,
            is_traced: false,
            table: endpoints::Table::default(),
            counted: Vec::new(),
            requests: BTreeMap::new(),
            served: BTreeMap::new(),
            cpu: BTreeMap::new(),
            elections: 0,
            group: None,
            database: database::Database::default(),
            topology: None,
            recoveries: 0,
            assigned: BTreeMap::new(),
            first_runs: BTreeMap::new(),
            random: Random::new(seed),
            begin,
            disturbance: None,
            decisions: Vec::new(),
            late: None,
            drains: BTreeMap::new(),
            wall_ahead_ms: 0,
            clock: Clock::default(),
            leader_since: begin,
            heard: BTreeMap::new(),
            left: BTreeSet::new(),
            observations: BTreeMap::new(),
            acks: Acks::default(),
            rounds: Rounds::default(),
            recent: VecDeque::new(),
            observer: Observer::new(Arc::default()),
        };
        simulation.add_agent(&first);
        simulation
            .user(Command::InitCluster {
                cluster: Box::new(cluster()),
                node: Box::new(first),
            })
            .expect("the first command makes the cluster");
        simulation
    }

    /// The node says that it leaves, and is silent from then on.
    pub(crate) fn leave(&mut self, id: &NodeId) {
        if let Some(agent) = self.agents.get_mut(id)
            && std::mem::take(&mut agent.connected)
        {
            self.left.insert(id.clone());
        }
    }

    /// Adds a node with a connected agent.
    pub(crate) fn join(&mut self, node: Node) {
        self.add_agent(&node);
        self.user(Command::AddNode {
            node: Box::new(node),
        })
        .expect("the node is new");
    }

    fn add_agent(&mut self, node: &Node) {
        let mut agent = Agent::connected();
        agent.host.name.clone_from(&node.description.hostname);
        self.agents.insert(node.id.clone(), agent);
    }

    /// Time since the beginning.
    pub(crate) fn elapsed(&self) -> Duration {
        self.now.since(self.begin)
    }

    /// The cluster's time, as the leader knows it.
    pub(crate) fn time(&mut self) -> Timestamp {
        let wall = Timestamp(self.now.0.saturating_add_signed(self.wall_ahead_ms));
        let uptime = self.elapsed();
        self.clock.now(self.state.time(), wall, uptime)
    }

    pub(crate) fn leader_for(&self) -> Duration {
        self.now.since(self.leader_since)
    }

    pub(crate) fn is_connected(&self, node: &NodeId) -> bool {
        self.agents.get(node).is_some_and(|agent| agent.connected)
    }

    /// The containers of all hosts, with their true states.
    pub(crate) fn containers(&self) -> impl Iterator<Item = (&Task, TaskState)> {
        self.agents.values().flat_map(Agent::containers)
    }

    pub(crate) fn trace(&self, text: std::fmt::Arguments<'_>) {
        if self.is_traced {
            println!("{:6.1}s {text}", self.elapsed().as_secs_f64());
        }
    }

    /// A new service identifier.
    pub(crate) fn service_id(&mut self) -> ServiceId {
        ServiceId::from_random(self.random.next_u128())
    }

    /// What a user (or a manager for him) proposes.
    pub(crate) fn user(&mut self, command: Command) -> Outcome {
        self.propose(vec![command]).remove(0)
    }

    /// Changes a service as the control API does: read, edit, write.
    pub(crate) fn update(&mut self, name: &str, edit: impl FnOnce(&mut ServiceSpec)) -> Outcome {
        let service = self.service(name);
        let mut spec = service.spec.clone();
        edit(&mut spec);
        let (id, expected) = (service.id.clone(), service.version);
        self.user(Command::UpdateService {
            id,
            expected,
            spec: Box::new(spec),
        })
    }

    /// Changes a service as a deployment does: tasks that were given up run again.
    pub(crate) fn deploy(&mut self, name: &str, edit: impl FnOnce(&mut ServiceSpec)) -> Outcome {
        let again = rerun::needs_another_run(&self.state, self.service(name));
        self.update(name, |spec| {
            edit(spec);
            spec.task.force_update += u64::from(again);
        })
    }

    /// Rolls a service back, as a user does.
    pub(crate) fn roll_back(&mut self, name: &str) -> Outcome {
        let service = self.service(name);
        self.user(Command::RollbackService {
            id: service.id.clone(),
            expected: service.version,
            message: "manually requested rollback".to_owned(),
        })
    }

    /// The service of that name, which must exist.
    pub(crate) fn service(&self, name: &str) -> &Service {
        self.state
            .service_named(name)
            .unwrap_or_else(|| panic!("no service {name}"))
    }

    /// Changes what the user wants of a node; one that is not there is left alone.
    pub(crate) fn update_node(&mut self, id: &NodeId, edit: impl FnOnce(&mut NodeSpec)) -> Outcome {
        let Some(node) = self.state.node(id) else {
            return Ok(Vec::new());
        };
        let (expected, mut spec) = (node.version, node.spec.clone());
        edit(&mut spec);
        let id = id.clone();
        self.user(Command::UpdateNode { id, expected, spec })
    }

    /// Ends the container of a task, as `docker kill` and failing checks do.
    pub(crate) fn fail(&mut self, task: &TaskId, error: &str) -> bool {
        let now = self.now;
        let mut agents = self.agents.values_mut();
        agents.any(|agent| agent.fail(task, error, now))
    }

    /// Whether a task's checks fail from now on, and it runs on all the same.
    pub(crate) fn eject(&mut self, task: &TaskId, ejected: bool) -> bool {
        let mut agents = self.agents.values_mut();
        agents.any(|agent| agent.eject(task, ejected))
    }

    /// Another manager leads, whose wall clock is wrong by minutes: all that was in the old one's
    /// memory is gone.
    pub(crate) fn change_leader(&mut self) {
        let time = self.time();
        self.wall_ahead_ms = WALL_CLOCKS[self.decisions.len() % WALL_CLOCKS.len()];
        self.clock = Clock::default();
        self.clock.hear(time, self.elapsed());
        self.leader_since = self.now;
        self.elections += 1;
        self.heard.clear();
        self.left.clear();
        self.observations.clear();
        self.acks = Acks::default();
        self.rounds = Rounds::default();
        self.served.clear();
    }

    /// Commands of the past arrive once more, in any order.
    pub(crate) fn replay(&mut self, count: usize) {
        for _ in 0..count.min(self.recent.len()) {
            let position = self.random.below(self.recent.len() as u64);
            // Each by itself: together, the end of a task, its removal and its creation would
            // look like one step back.
            let again = self.recent.get(position as usize).cloned();
            self.propose(again.into_iter().collect());
        }
    }

    /// Lets time pass.
    pub(crate) fn run(&mut self, time: Duration) {
        let end = self.now.after(time);
        while self.now < end {
            self.tick();
        }
    }

    /// Lets time pass while nobody leads: agents do what they were told last, and what they
    /// report is heard by the next leader, who starts from the state alone.
    pub(crate) fn run_without_leader(&mut self, time: Duration) {
        let end = self.now.after(time);
        while self.now < end {
            self.now = self.now.after(self.tick);
            let now = self.now;
            for agent in self.agents.values_mut() {
                agent.step(now, |task| {
                    behaviour(&self.behaviours, &self.first_runs, task)
                });
            }
        }
        self.change_leader();
    }

    /// Lets time pass until what is is what was asked for; says how long that took.
    ///
    /// # Errors
    /// What is not as it should be after `limit`.
    pub(crate) fn converge(&mut self, limit: Duration) -> Result<Duration, String> {
        let begin = self.now;
        loop {
            let verdict = invariants::check_converged(&self.state)
                .map_err(|violation| violation.to_string())
                .and_then(|()| self.containers_match());
            match verdict {
                Ok(()) => return Ok(self.now.since(begin)),
                Err(reason) if self.now.since(begin) >= limit => return Err(reason),
                Err(_) => self.tick(),
            }
        }
    }

    /// One tick: agents act and report, then the leader decides until it has nothing to do.
    pub(crate) fn tick(&mut self) {
        self.now = self.now.after(self.tick);
        self.connect_hosts();
        self.database_acts();
        if !self.can_write() {
            // Agents repeat their reports.
            return drop(self.agents_act());
        }
        self.group_acts();
        let mut reports = self.agents_act();
        reports.extend(self.hosts_report());
        self.remember(&reports);
        self.propose(reports);
        for _ in 0..MOST_PASSES {
            let commands = self.decide();
            if commands.is_empty() {
                return;
            }
            self.remember(&commands);
            self.decisions.push(commands.len());
            let number = self.decisions.len();
            match self.disturbance.filter(|d| d.decision == number) {
                None => drop(self.propose(commands)),
                Some(disturbance) => return self.disturb(disturbance.kind, commands),
            }
        }
        panic!(
            "the deciders do not reach a stable state: {:?}",
            self.decide()
        );
    }

    fn disturb(&mut self, kind: Kind, mut commands: Vec<Command>) {
        match kind {
            Kind::LeaderDies { taken } => {
                commands.truncate(taken % commands.len());
                self.propose(commands);
                self.change_leader();
            }
            Kind::Late { proposals } => self.late = Some((proposals, commands)),
        }
    }

    fn agents_act(&mut self) -> Vec<Command> {
        for task in self.state.tasks() {
            let image = &task.spec.containers[0].image;
            if !self.first_runs.contains_key(image) {
                self.first_runs.insert(image.clone(), task.id.clone());
            }
        }
        let version = self.state.version();
        if self.table.version != version {
            self.table = endpoints::derive(&self.state);
        }
        let mut reports = Vec::new();
        for (id, agent) in &mut self.agents {
            let member = self.state.node(id).is_some();
            if !agent.connected {
                self.assigned.remove(id);
            } else if member && self.assigned.insert(id.clone(), version) != Some(version) {
                let tasks = assignment::for_node(&self.state, self.state.tasks_on(id));
                agent.assign(tasks.into_iter().map(Cow::into_owned).collect(), self.now);
            }
            let (behaviours, first_runs) = (&self.behaviours, &self.first_runs);
            agent.step(self.now, |task| behaviour(behaviours, first_runs, task));
            if !agent.connected || !member {
                continue;
            }
            self.heard.insert(id.clone(), self.now);
            self.left.remove(id);
            // What is acknowledged arrived in the tick before.
            if agent.table_version() > Version(0) {
                self.acks.hear(id, agent.ack().clone());
            }
            agent.route(&self.table, &self.connections);
            for (task, status) in agent.statuses(self.now) {
                let own = |task: &&Task| task.node.as_ref() == Some(id);
                let known = self.state.task(&task).filter(own).map(|task| &task.status);
                // A report that brings no news is left out here to keep proposals readable;
                // `replay` sees to it that repeated ones are harmless.
                let is_news = |known: &TaskStatus| {
                    let same = known.state == status.state && !status.state.is_terminal();
                    known.state < status.state || same && known.container != status.container
                };
                if known.is_some_and(is_news) {
                    reports.push(Command::ReportTask {
                        id: task,
                        by: Some(id.clone()),
                        status: Box::new(status),
                    });
                }
            }
        }
        reports
    }

    /// What the leader knows besides the state.
    fn hear(&self) -> Heard {
        let ages = self
            .heard
            .iter()
            .map(|(id, &at)| (id.clone(), self.now.since(at)));
        let left = self.left.iter().map(|id| (id.clone(), liveness::LEFT));
        let mut heard = Heard {
            leader_for: self.leader_for(),
            counted: self.counted.clone(),
            cpu: self.cpu.clone(),
            hosts: self
                .group
                .as_ref()
                .map(|it| it.heard.clone())
                .unwrap_or_default(),
            acks: self.acks.nodes.clone(),
            ..Heard::default()
        };
        heard.nodes.ages =
            liveness::ages(&self.state, &ages.chain(left).collect(), heard.leader_for);
        let observations = self.observations.iter();
        heard.nodes.observations = observations
            .map(|(id, (observation, at))| (id.clone(), observation.after(self.now.since(*at))))
            .collect();
        heard
    }

    fn decide(&mut self) -> Vec<Command> {
        let (now, seed) = (self.time(), self.random.next_u64());
        let is_idle = self.rounds.is_settled(&self.state, now);
        let heard = Heard {
            requests: std::mem::take(&mut self.requests),
            ..self.hear()
        };
        for (task, totals) in &heard.requests {
            *self.served.entry(task.clone()).or_default() += totals.waits.sent;
        }
        let decisions = self.rounds.decide(&self.state, heard, now, seed);
        // This check takes most of the time of an idle tick, so simulations with long ticks take samples.
        if is_idle && (self.tick == TICK || seed.is_multiple_of(4)) {
            let mut awake = Rounds::default();
            let missed = awake.decide(&self.state, Heard::default(), now, seed);
            assert!(
                awake.is_settled(&self.state, now),
                "a leader that waits for a change or a deadline would miss {missed:?}"
            );
        }
        decisions.into_iter().map(Command::from).collect()
    }

    fn remember(&mut self, commands: &[Command]) {
        self.recent.extend(commands.iter().cloned());
        let surplus = self.recent.len().saturating_sub(REMEMBERED);
        self.recent.drain(..surplus);
    }

    pub(crate) fn propose(&mut self, commands: Vec<Command>) -> Vec<Outcome> {
        let outcomes = self.write(commands);
        match self.late.take() {
            Some((0, commands)) => drop(self.write(commands)),
            Some((proposals, commands)) => self.late = Some((proposals - 1, commands)),
            None => {}
        }
        outcomes
    }

    /// Whether exactly those containers run that should.
    fn containers_match(&self) -> Result<(), String> {
        for (id, agent) in &self.agents {
            for task in agent.running() {
                let wanted = self.state.task(task).is_some_and(Task::is_member);
                if !wanted {
                    return Err(format!("{task} runs on {id} although nobody wants it"));
                }
            }
        }
        for task in self.state.tasks() {
            let runs = |agent: &Agent| agent.running().any(|id| *id == task.id);
            let known = task.status.state == TaskState::Running;
            if known && !self.agents.values().any(runs) {
                return Err(format!("{} has lost its container", task.name()));
            }
        }
        Ok(())
    }
}

/// What becomes of a task's container: what its command, else its image, else its service does.
fn behaviour(
    behaviours: &BTreeMap<String, Behaviour>,
    first_runs: &BTreeMap<String, TaskId>,
    task: &Task,
) -> Behaviour {
    let image = &task.spec.containers[0].image;
    let known = behaviours
        .get(image)
        .or_else(|| behaviours.get(&task.service_name));
    match Behaviour::of(task).or(known.copied()).unwrap_or_default() {
        Behaviour::FailsFirstRun(ms) if first_runs.get(image) == Some(&task.id) => {
            Behaviour::CrashesAfter(ms)
        }
        Behaviour::FailsFirstRun(ms) => Behaviour::CompletesAfter(ms),
        behaviour => behaviour,
    }
}
