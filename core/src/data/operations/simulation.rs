//! A database writes rows while it is backed up, restored and moved, and every party fails at random steps.
//!
//! Deciders and `apply` are real. Disks, agents and the driver are models of `agent/src/bulk` and `manager/src/volumes`,
//! without their additional check for running containers, so that the state alone must keep the data safe. A copy of the
//! data is the number of its rows. Commands of the leader and of the driver arrive late, twice or never.

use std::collections::{BTreeMap, BTreeSet};

use super::tests::world;
use super::*;
use crate::model::{OperationId, ReportedVolume, TaskId, TaskState, VolumeReport};
use crate::random::Random;
use crate::round::Heard;
use crate::testing::{World, ingress, node_id};

const TICK: Duration = Duration::from_millis(500);

#[derive(Default)]
struct Host {
    /// The rows in its volume; `None` without a directory.
    data: Option<u64>,
    /// The incoming and the replaced data of each operation.
    staging: BTreeMap<OperationId, (Option<u64>, Option<Option<u64>>)>,
    /// Containers outlive the daemon.
    running: BTreeSet<TaskId>,
    /// For how many ticks its daemon stays dead.
    dead_for: u64,
}

struct Simulation {
    world: World,
    random: Random,
    hosts: BTreeMap<NodeId, Host>,
    /// The rows that clients know to be stored.
    acknowledged: u64,
    /// The operation whose driver is alive.
    driven: Option<Operation>,
    /// What each backup has read, or each restore brings.
    contents: BTreeMap<OperationId, u64>,
    in_flight: Vec<Command>,
    /// One of so many steps fails; zero for none.
    faults: u64,
    seen: BTreeSet<String>,
}

impl Simulation {
    fn new(seed: u64) -> Self {
        let world = world(|db| {
            db.task.containers[0].mounts.truncate(1);
            db.ports = Vec::from_iter((seed & 1 == 0).then(|| ingress(5432, 5432)));
        });
        let mut hosts = BTreeMap::from([1, 2, 3].map(|n| (node_id(n), Host::default())));
        let first = hosts.get_mut(&node_id(1)).unwrap();
        first.data = Some(0);
        first.running.insert(world.members().remove(0).id);
        Self {
            world,
            random: Random::new(seed),
            hosts,
            acknowledged: 0,
            driven: None,
            contents: BTreeMap::new(),
            in_flight: Vec::new(),
            faults: 20 + seed % 100,
            seen: BTreeSet::new(),
        }
    }

    fn fails(&mut self) -> bool {
        self.faults > 0 && self.random.below(self.faults) == 0
    }

    fn tick(&mut self) {
        self.world.pass(TICK);
        for number in 1..=3 {
            self.agent(number);
        }
        self.write();
        self.drive();
        let decisions = self.world.round(Heard {
            leader_for: Duration::MAX,
            ..Heard::default()
        });
        self.in_flight
            .extend(decisions.into_iter().map(Command::from));
        let state = &self.world.state;
        let errands = errands(state).map(|(one, node, errand)| (one.clone(), node.clone(), errand));
        for (operation, node, errand) in errands.collect::<Vec<_>>() {
            self.errand(&operation, &node, errand);
        }
        for command in std::mem::take(&mut self.in_flight) {
            let is_step = matches!(command, Command::StepOperation(_));
            let (is_lost, comes_later) = (self.fails(), self.fails());
            if comes_later && is_step {
                self.in_flight.push(command.clone());
            }
            if !is_lost && (!comes_later || self.random.below(2) == 0) {
                self.commit(command);
            }
        }
    }

    fn commit(&mut self, command: Command) {
        let Command::StepOperation(step) = command.clone() else {
            drop(self.world.try_one(command));
            return;
        };
        let Some(before) = self.world.state.operation(&step.id).cloned() else {
            return;
        };
        if self.world.try_one(command).is_err() {
            return;
        }
        let (kind, phase, action) = (before.kind, before.phase, step.action);
        self.seen.insert(format!("{kind} {phase:?} {action:?}"));
        match (kind, action) {
            (OperationKind::Backup, Action::Succeed) => {
                assert_eq!(self.contents[&step.id], self.acknowledged, "a torn backup");
            }
            (OperationKind::Restore, Action::Succeed) => {
                self.acknowledged = self.contents[&step.id]
            }
            _ => {}
        }
    }

    fn agent(&mut self, number: u8) {
        let (id, dies) = (node_id(number), self.fails() && self.random.below(3) == 0);
        let host = self.hosts.get_mut(&id).unwrap();
        host.dead_for = match dies {
            true => 1 + self.random.below(80),
            false => host.dead_for.saturating_sub(1),
        };
        if host.dead_for > 0 {
            if host.dead_for % 20 == 19 {
                // The host is lost. One that still answers is the subject of `plan_restore`.
                host.running.clear();
                self.world.node_is(number, NodeState::Down);
            }
            return;
        }
        self.world.node_is(number, NodeState::Ready);
        let present = host.data.map(|_| ReportedVolume {
            name: "data".to_owned(),
            identity: id.to_string(),
            ..ReportedVolume::default()
        });
        self.world.ok(Command::ReportVolumes(Box::new(VolumeReport {
            node: id.clone(),
            gone: Vec::from_iter(present.is_none().then(|| "data".to_owned())),
            present: Vec::from_iter(present),
            is_partial: false,
            refused: Vec::new(),
        })));
        let tasks = self.world.state.tasks_on(&id).filter(|it| it.is_live());
        for task in tasks.cloned().collect::<Vec<_>>() {
            let has_run = task.status.state == TaskState::Running;
            let observed = if self.random.below(3) == 0 {
                continue;
            } else if task.desired > TaskState::Running {
                host.running.remove(&task.id);
                TaskState::Shutdown
            } else if has_run && !host.running.contains(&task.id) {
                TaskState::Failed
            } else if task.desired == TaskState::Running && host.running.is_empty() {
                host.running.insert(task.id.clone());
                TaskState::Running
            } else {
                continue;
            };
            self.world.report(&task.id, observed);
        }
    }

    fn write(&mut self) {
        let writers: usize = self.hosts.values().map(|host| host.running.len()).sum();
        assert!(writers <= 1, "two writers");
        for host in self.hosts.values_mut().filter(|it| !it.running.is_empty()) {
            assert_eq!(host.data, Some(self.acknowledged), "rows are lost");
            self.acknowledged += 1;
            host.data = Some(self.acknowledged);
        }
    }

    fn begin(&mut self) {
        let (state, id) = (
            &self.world.state,
            OperationId::from_random(self.random.next_u128()),
        );
        let node = state.node(&node_id(1 + self.random.below(3) as u8));
        let plan = match self.random.below(3) {
            0 => plan_backup(state, "data").ok(),
            1 => plan_restore(state, "data", node).ok(),
            _ => plan_move(state, "data", node.unwrap()).ok().flatten(),
        };
        let Some(plan) = plan else { return };
        let operation = plan.operation(id.clone(), Duration::from_secs(120));
        let begun = self
            .world
            .try_one(Command::BeginOperation(Box::new(operation.clone())));
        if begun.is_ok() {
            self.contents
                .insert(id, self.random.below(1000) + 1_000_000);
            self.driven = Some(operation);
        }
    }

    fn drive(&mut self) {
        let Some(operation) = self.driven.take() else {
            if self.faults > 0 && self.random.below(8) == 0 {
                self.begin();
            }
            return;
        };
        let phase = self.world.state.operation(&operation.id).unwrap().phase;
        if self.fails() || phase >= Phase::Installing {
            return;
        }
        let is_restore = operation.kind == OperationKind::Restore;
        let source = operation.source.as_ref().filter(|_| !is_restore);
        let mut parties = source.into_iter().chain(&operation.target);
        let is_broken = parties.any(|id| self.hosts[id].dead_for > 0);
        let action = match phase {
            _ if is_broken => Action::Abort,
            Phase::Stopping => Action::Renew,
            _ if self.random.below(3) > 0 => Action::Renew,
            _ => {
                let rows = source.map(|id| self.hosts[id].data.unwrap());
                let rows = rows.unwrap_or(self.contents[&operation.id]);
                self.contents.insert(operation.id.clone(), rows);
                if let Some(target) = &operation.target {
                    let staging = &mut self.hosts.get_mut(target).unwrap().staging;
                    staging.insert(operation.id.clone(), (Some(rows), None));
                }
                match (phase, operation.kind) {
                    (Phase::Preparing, _) => Action::Hold,
                    (_, OperationKind::Backup) => Action::Succeed,
                    _ => Action::Install,
                }
            }
        };
        self.in_flight
            .push(Command::StepOperation(operation.step(action)));
        self.driven = matches!(action, Action::Renew | Action::Hold).then_some(operation);
    }

    /// One rename at a time, so that a daemon can die between two.
    fn errand(&mut self, operation: &Operation, node: &NodeId, errand: Errand) {
        let host = self.hosts.get_mut(node).unwrap();
        if host.dead_for > 0 {
            return;
        }
        let mut step = operation.step(Action::Tidy);
        let (new, old) = host.staging.entry(operation.id.clone()).or_default();
        match (errand, new.is_some(), old.is_some()) {
            (Errand::Install, false, false) => panic!("the staged data is gone"),
            (Errand::Install | Errand::Keep, true, false) => *old = Some(host.data.take()),
            (Errand::Install | Errand::Keep, true, true) => host.data = new.take(),
            (Errand::Undo, false, true) => *new = Some(host.data.take().unwrap()),
            (Errand::Undo, true, true) => host.data = old.take().unwrap(),
            (Errand::Install, false, true) => {
                step.action = Action::Succeed;
                step.identities.insert("data".to_owned(), node.to_string());
                return self.in_flight.push(Command::StepOperation(step));
            }
            (Errand::Tidy | Errand::Undo | Errand::Keep, ..) => {
                host.staging.remove(&operation.id);
                return self.in_flight.push(Command::StepOperation(step));
            }
        }
        assert!(host.running.is_empty(), "a swap under a running task");
    }
}

/// Plays some seeds, and returns how their operations ended.
fn play(seeds: u64) -> BTreeSet<String> {
    let first = std::env::var("PROPTEST_RNG_SEED").map_or(0, |seed| seed.parse().unwrap_or(0));
    let mut seen = BTreeSet::new();
    for seed in (0..seeds).map(|number: u64| number.wrapping_add(first)) {
        println!("seed {seed}");
        let mut simulation = Simulation::new(seed);
        (0..600).for_each(|_| simulation.tick());
        simulation.faults = 0;
        let is_over = |it: &Simulation| {
            let mut operations = it.world.state.operations();
            operations.all(|one| !one.is_active() && one.is_tidy)
                && it.hosts.values().all(|host| host.dead_for == 0)
                && it.hosts.values().any(|host| !host.running.is_empty())
        };
        // The longest pause after failed tasks is five minutes.
        let ended = (0..1000).any(|_| {
            simulation.tick();
            is_over(&simulation)
        });
        assert!(ended, "{:#?}", simulation.world.lines());
        let mut hosts = simulation.hosts.values();
        assert!(hosts.all(|host| host.staging.is_empty()), "data is left");
        seen.append(&mut simulation.seen);
    }
    seen
}

#[test]
fn no_row_is_lost_and_the_task_always_returns() {
    assert!(!play(8).is_empty());
}

#[test]
fn slow_each_operation_succeeds_and_fails_in_each_phase_without_a_loss() {
    let seen = play(60);
    let mut expected = vec!["backup Stopped Succeed".to_owned()];
    for kind in ["backup", "restore", "move"] {
        let phases = ["Preparing", "Stopping", "Stopped"];
        expected.extend(phases.map(|phase| format!("{kind} {phase} Abort")));
    }
    for kind in ["restore", "move"] {
        expected.extend(["Succeed", "Abandon"].map(|end| format!("{kind} Installing {end}")));
    }
    expected.retain(|one| !seen.contains(one));
    assert_eq!(expected, [""; 0]);
}
