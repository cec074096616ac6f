//! Plays runs against the real deciders. Hosts shut down late and report late, so the state is often out of date.

use std::collections::BTreeMap;

use super::*;
use crate::command::Command;
use crate::model::{
    ContainerStatus, ModeKind, NodeState, PrimaryClaim, Role, Task, TaskId, TaskState,
};
use crate::random::Random;
use crate::testing::{World, node_id, observed, spec, volume};

const TICK: Duration = Duration::from_secs(2);

/// Ticks from the order to reboot: to the shutdown, to the boot, to the node's session, to its reports, and to
/// the open port of `store`, which has no health check.
const OFF: u32 = 2;
const BOOTED: u32 = 6;
const READY: u32 = 7;
const REPORTED: u32 = 12;
const LISTENING: u32 = 18;

#[derive(Default)]
pub(super) struct SimulatedHost {
    pub(super) boots: u32,
    pub(super) commands: u32,
    pub(super) requires_reboot: bool,
    ticks_since_order: Option<u32>,
}

impl SimulatedHost {
    fn is_off_before(&self, tick: u32) -> bool {
        self.ticks_since_order
            .is_some_and(|ticks| (OFF..tick).contains(&ticks))
    }
}

pub(super) struct Simulation {
    pub(super) world: World,
    pub(super) hosts: BTreeMap<NodeId, SimulatedHost>,
    pub(super) options: RebootOptions,
    managers: Vec<NodeId>,
    /// The containers that really serve.
    running: BTreeSet<TaskId>,
    primary: Option<TaskId>,
    random: Random,
}

impl Simulation {
    /// `web` can move, and `agent` is global. `store` and `db` have a volume per replica, and `db` has a primary.
    pub(super) fn new(nodes: u8, managers: u8, seed: u64) -> Self {
        let mut world = World::new(nodes);
        let managers: Vec<_> = (1..=managers).map(node_id).collect();
        for id in managers.iter().cloned() {
            let node = world.state.node(&id).unwrap();
            let (expected, spec) = (
                node.version,
                NodeSpec {
                    role: Role::Manager,
                    ..node.spec.clone()
                },
            );
            world.ok(Command::UpdateNode { id, expected, spec });
        }
        let [store, mut db] = ["store", "db"].map(|name| {
            let mut service = spec(name, nodes.min(3).into());
            service.task.containers[0].mounts = vec![volume(&format!("{name}-{{{{.Task.Slot}}}}"))];
            service.task.placement.max_replicas = 1;
            service
        });
        db.primary.command = Some("is-primary".to_owned());
        let mut agent = spec("agent", 1);
        agent.mode = ModeKind::Global.initial();
        // The wait for new tasks of `db` and `agent` would hide an outdated report of `store`.
        let last = if seed % 5 == 4 { 2 } else { 4 };
        for (number, service) in (1..=last).zip([spec("web", 2), store, db, agent]) {
            world.create(number, service);
        }
        let mut simulation = Self {
            world,
            hosts: (1..=nodes)
                .map(|number| (node_id(number), SimulatedHost::default()))
                .collect(),
            options: RebootOptions::default(),
            managers,
            running: BTreeSet::new(),
            primary: None,
            random: Random::new(seed),
        };
        simulation.pass(6);
        simulation
    }

    /// `None` without a quorum.
    pub(super) fn view(&self) -> Option<ClusterView> {
        let voters = self
            .managers
            .iter()
            .filter(|id| !self.hosts[*id].is_off_before(READY));
        let voters: BTreeSet<_> = voters.cloned().collect();
        let leader = voters
            .first()
            .filter(|_| voters.len() * 2 > self.managers.len())?
            .clone();
        Some(ClusterView {
            state: self.world.state.clone(),
            leader,
            voters,
        })
    }

    pub(super) fn facts(&self, node: &NodeId) -> Option<BootFacts> {
        let host = Some(&self.hosts[node]).filter(|host| !host.is_off_before(BOOTED))?;
        Some(BootFacts {
            node: node.clone(),
            boot_id: format!("{node}-{}", host.boots),
            requires_reboot: host.requires_reboot,
            is_reboot_due: host.requires_reboot,
            is_busy: false,
        })
    }

    /// A run on another computer, which lists the hosts in another order.
    pub(super) fn start(&mut self) -> Option<Run> {
        let mut hosts: Vec<_> = self
            .hosts
            .keys()
            .map(|id| self.facts(id))
            .collect::<Option<_>>()?;
        hosts.sort_by_cached_key(|_| self.random.next_u64());
        Some(Run::new(
            self.random.next_u64(),
            self.options.clone(),
            hosts,
            &self.view()?,
            self.world.now,
        ))
    }

    /// Plays a run until it is about to take a certain step.
    pub(super) fn play_until(
        &mut self,
        run: &mut Run,
        is_end: fn(&Step) -> bool,
    ) -> Result<(), RebootError> {
        for _ in 0..500 {
            let Some(view) = self.view() else {
                self.pass(1);
                continue;
            };
            let step = run.next(&view, self.world.now)?;
            if is_end(&step) {
                return Ok(());
            }
            self.carry_out(run, &view, step);
        }
        panic!(
            "stuck at {:?}: {:#?}",
            run.next(&self.view().unwrap(), self.world.now),
            self.world.lines()
        );
    }

    pub(super) fn complete(&mut self) {
        let mut run = self.start().unwrap();
        self.play_until(&mut run, |step| *step == Step::Finish)
            .unwrap();
        assert!(
            self.world
                .state
                .nodes()
                .all(|node| node.spec.labels.is_empty())
        );
    }

    pub(super) fn boots(&self) -> Vec<u32> {
        self.hosts.values().map(|host| host.boots).collect()
    }

    pub(super) fn availabilities(&self) -> Vec<Availability> {
        self.world
            .state
            .nodes()
            .map(|node| node.spec.availability)
            .collect()
    }

    fn carry_out(&mut self, run: &mut Run, view: &ClusterView, step: Step) {
        match step {
            Step::Update(id, spec) => {
                let expected = view.state.node(&id).unwrap().version;
                let _outdated = self
                    .world
                    .try_one(Command::UpdateNode { id, expected, spec });
            }
            Step::Inspect(id) => match self.facts(&id) {
                Some(facts) => run.note_facts(facts),
                None => self.pass(1),
            },
            Step::Execute(id) => {
                let host = self.hosts.get_mut(&id).unwrap();
                host.commands += 1;
                host.requires_reboot |= self.options.command.as_deref() == Some("upgrade");
            }
            Step::Reboot(id, boot_id)
                if self
                    .facts(&id)
                    .is_some_and(|facts| facts.boot_id == boot_id) =>
            {
                let state = &self.world.state;
                let is_vacant = state
                    .tasks_on(&id)
                    .all(|task| !task.is_live() || task.service_name == "store");
                assert!(
                    is_vacant || is_single_node(state),
                    "{:#?}",
                    self.world.lines()
                );
                let host = self.hosts.get_mut(&id).unwrap();
                host.ticks_since_order = host
                    .ticks_since_order
                    .filter(|ticks| *ticks < OFF)
                    .or(Some(0));
            }
            _ => self.pass(1),
        }
    }

    pub(super) fn pass(&mut self, ticks: u32) {
        for _ in 0..ticks {
            self.world.pass(TICK);
            for number in (1..).take(self.hosts.len()) {
                self.advance_host(number);
            }
            if self.view().is_some() {
                self.world.settle();
                let state = self.world.state.clone();
                state
                    .tasks()
                    .filter(|task| task.is_live())
                    .for_each(|task| self.advance_task(task));
            }
        }
    }

    fn advance_host(&mut self, number: u8) {
        let (id, has_leader) = (node_id(number), self.view().is_some());
        let host = self.hosts.get_mut(&id).unwrap();
        host.ticks_since_order = host.ticks_since_order.map(|ticks| ticks + 1);
        match host.ticks_since_order {
            Some(OFF) => {
                for task in self.world.state.tasks_on(&id) {
                    self.running.remove(&task.id);
                }
            }
            Some(ticks) if ticks == OFF + 2 && has_leader => {
                self.world.node_is(number, NodeState::Down)
            }
            Some(BOOTED) => (host.boots, host.requires_reboot) = (host.boots + 1, false),
            Some(READY) if has_leader => self.world.node_is(number, NodeState::Ready),
            _ => {}
        }
    }

    fn advance_task(&mut self, task: &Task) {
        let host = task.node.as_ref().map(|id| &self.hosts[id]);
        let Some(host) = host.filter(|host| !host.is_off_before(REPORTED)) else {
            return;
        };
        if task.desired != TaskState::Running {
            self.running.remove(&task.id);
            if task.status.state < task.desired {
                self.world
                    .report(&task.id, task.desired.min(TaskState::Shutdown));
            }
            return;
        }
        let listens = task.service_name != "store" || !host.is_off_before(LISTENING);
        self.running.extend(listens.then(|| task.id.clone()));
        if task.service_name == "db"
            && self
                .primary
                .as_ref()
                .is_none_or(|id| !self.running.contains(id))
        {
            self.primary = Some(task.id.clone());
        }
        let claim = if self.primary.as_ref() == Some(&task.id) {
            PrimaryClaim::Passes
        } else {
            PrimaryClaim::Fails
        };
        let mut status = Box::new(observed(task, TaskState::Running));
        status.container = Some(ContainerStatus {
            restarts: host.boots,
            listening: Vec::from_iter(listens.then_some(80)),
            primary_claim: Some(claim),
            ..ContainerStatus::default()
        });
        if status.container != task.status.container {
            self.world.ok(Command::ReportTask {
                id: task.id.clone(),
                by: task.node.clone(),
                status,
            });
        }
    }

    /// How many containers each service lacks, at most.
    fn most_missing(&self) -> usize {
        let state = &self.world.state;
        let missing = state.services().map(|service| {
            let running = state
                .tasks_of(&service.id)
                .filter(|task| self.running.contains(&task.id));
            let wanted = service
                .spec
                .mode
                .replicas()
                .map_or(self.hosts.len(), |count| count as usize);
            wanted.saturating_sub(running.count())
        });
        missing.max().unwrap()
    }
}

/// Two computers start, interrupt and repeat runs at random. Each may act on a view that the other has outdated.
fn play(seed: u64) {
    let mut random = Random::new(seed);
    let (nodes, managers) = [(1, 1), (2, 1), (3, 1), (3, 2), (3, 3), (4, 3)][(seed % 6) as usize];
    let mut simulation = Simulation::new(nodes, managers, seed);
    if nodes > 2 && random.below(2) == 0 {
        simulation.world.availability(2, Availability::Pause);
    }
    if random.below(2) == 0 {
        (simulation.options.command, simulation.options.if_required) =
            (Some("upgrade".to_owned()), true);
    }
    let before = simulation.availabilities();
    let mut computers: [Option<Run>; 2] = [simulation.start(), simulation.start()];
    let mut decided: [Option<(ClusterView, Step)>; 2] = [None, None];
    for _ in 0..20_000 {
        let own = usize::from(random.below(2) == 0);
        match (&mut computers[own], decided[own].take(), simulation.view()) {
            _ if random.below(40) == 0 => computers[own] = simulation.start(),
            (_, _, None) => simulation.pass(1),
            (Some(run), Some((view, step)), _) => simulation.carry_out(run, &view, step),
            (Some(run), None, Some(view)) => match run.next(&view, simulation.world.now) {
                Ok(step) => decided[own] = Some((view, step)),
                Err(_) => computers[own] = None,
            },
            (None, ..) => simulation.pass((random.below(8) == 0).into()),
        }
        let (state, boots) = (&simulation.world.state, simulation.boots());
        let off = simulation
            .hosts
            .values()
            .filter(|host| host.is_off_before(READY));
        assert!(off.count() <= 1, "two hosts are down");
        assert!(
            nodes == 1 || simulation.most_missing() <= 1,
            "two replicas are down"
        );
        assert!(boots.iter().all(|count| *count <= 1), "{boots:?}");
        if boots.contains(&1) && state.nodes().all(|node| node.spec.labels.is_empty()) {
            assert_eq!(boots, vec![1; nodes.into()]);
            assert_eq!(
                (simulation.availabilities(), simulation.most_missing()),
                (before, 0)
            );
            return;
        }
    }
    panic!("no run has finished: {:#?}", simulation.world.lines());
}

#[test]
fn interrupted_and_concurrent_runs_reboot_each_host_once_and_one_at_a_time() {
    let first = swarmlet_test_support::seed::seed().wrapping_mul(1000);
    for seed in (0..48).map(|case| first.wrapping_add(case)) {
        println!("case {seed}");
        play(seed);
    }
}

#[test]
fn slow_a_run_continues_after_an_interruption_at_any_step() {
    for steps in 1.. {
        let mut simulation = Simulation::new(3, 3, 1);
        let mut run = simulation.start().unwrap();
        for _ in 0..steps {
            let view = simulation.view().unwrap();
            let step = run.next(&view, simulation.world.now).unwrap();
            simulation.carry_out(&mut run, &view, step);
        }
        if run.next(&simulation.view().unwrap(), simulation.world.now) == Ok(Step::Finish) {
            return;
        }
        while simulation.start().is_none() {
            simulation.pass(1);
        }
        simulation.complete();
        assert_eq!(simulation.boots(), [1; 3], "after {steps} steps");
        assert_eq!(simulation.availabilities(), [Availability::Active; 3]);
    }
}
