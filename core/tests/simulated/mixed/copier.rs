//! A model of the loops that copy data: `manager/src/volumes` and `manager/src/scheduled`. They run on the leader, and end
//! with it. `core/src/data/operations/simulation.rs` follows the data itself through each rename.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use anyhow::Result;
use swarmlet_core::backup_schedule::{self, Due, Settings};
use swarmlet_core::command::Command;
use swarmlet_core::model::{
    GoodBackup, Location, NodeId, Operation, OperationAction as Action, OperationId,
    OperationPhase as Phase, Timestamp,
};
use swarmlet_core::operations::loader::{self, Loader};
use swarmlet_core::operations::{self, Errand, LEASE, Plan};

use crate::simulation::Simulation;

/// Some work of the scenarios takes longer, and some does not.
pub(super) const MAX_WAIT: Duration = Duration::from_secs(10);

#[derive(Default)]
pub(super) struct Copier {
    /// The operations whose driver lives, and how long each copies while the tasks are stopped.
    driven: BTreeMap<OperationId, Duration>,
    /// The same time for scheduled backups.
    scheduled: Duration,
    /// The restores of dumps that have not loaded yet. The loader is taken when its job is created.
    dumps: BTreeMap<OperationId, Option<Loader>>,
    /// Those of them that are physical restores, whose job runs before the hold.
    replays: BTreeSet<OperationId>,
    /// When each operation began to wait for work.
    barred: BTreeMap<OperationId, Timestamp>,
    /// The volumes that the running attempt has tried, and their backups unless they were refused.
    attempt: BTreeMap<String, Option<OperationId>>,
    /// The volumes of each set at the destination.
    stored: BTreeSet<(Timestamp, String)>,
    elections: usize,
}

impl Copier {
    pub(super) fn begin(
        &mut self,
        simulation: &mut Simulation,
        plan: Plan,
        takes: Duration,
    ) -> Result<OperationId> {
        self.follow_leader(simulation);
        let id = OperationId::from_random(simulation.random.next_u128());
        let operation = plan.operation(id.clone(), Operation::MAX_STOP);
        simulation.user(Command::BeginOperation(Box::new(operation)))?;
        self.driven.insert(id.clone(), takes);
        Ok(id)
    }

    pub(super) fn restore_dump(
        &mut self,
        simulation: &mut Simulation,
        volume: &str,
        takes: Duration,
    ) -> Result<()> {
        let loader = Loader::of(&simulation.state, volume, None)?;
        let plan = operations::plan_restore(&simulation.state, volume, None)?;
        let id = self.begin(simulation, plan, takes)?;
        if id.as_str().bytes().last().is_some_and(|last| last % 2 == 0) {
            self.replays.insert(id.clone());
        }
        self.dumps.insert(id, Some(loader));
        Ok(())
    }

    /// The next step of a loader. After a failure, only the leader removes it.
    fn load(&mut self, simulation: &mut Simulation, operation: &Operation) -> Result<()> {
        let (id, now) = (loader::job_id(&operation.id), simulation.time());
        if let Some(loader) = self.dumps.get_mut(&operation.id).and_then(Option::take) {
            let spec = Box::new(if self.replays.contains(&operation.id) {
                swarmlet_core::wal::physical::job(&loader, &simulation.state, operation)?
            } else {
                loader.job(&simulation.state, operation)?
            });
            simulation.user(Command::CreateService { id, spec })?;
        } else if let Some(task) = loader::running(&simulation.state, &operation.id, now)?
            && now.since(task.status.at) >= self.driven[&operation.id]
        {
            simulation.user(Command::RemoveService { id })?;
            self.dumps.remove(&operation.id);
        }
        Ok(())
    }

    pub(super) fn schedule(
        &mut self,
        simulation: &mut Simulation,
        interval: Duration,
        takes: Duration,
    ) -> Result<()> {
        let settings = Settings {
            destination: Some(Location::Path("/backups".to_owned())),
            interval: Some(interval),
            ..Settings::default()
        };
        let (now, state) = (simulation.time(), &simulation.state);
        let schedule = backup_schedule::configured(state.backup_schedule(), &settings, now)?;
        simulation.user(backup_schedule::command(&simulation.state, Some(schedule)))?;
        self.scheduled = takes;
        Ok(())
    }

    pub(super) fn tick(&mut self, simulation: &mut Simulation) {
        self.follow_leader(simulation);
        let is_loading = |operation: &&Operation| {
            let is_replay = self.replays.contains(&operation.id);
            operation.phase
                == if is_replay {
                    Phase::Preparing
                } else {
                    Phase::Stopped
                }
                && self.dumps.contains_key(&operation.id)
        };
        for operation in Vec::from_iter(simulation.state.operations().filter(is_loading).cloned()) {
            if self.load(simulation, &operation).is_err() {
                drop(simulation.user(Command::StepOperation(operation.step(Action::Abort))));
            }
        }
        let (now, state) = (simulation.time(), &simulation.state);
        let mut steps = Vec::new();
        for operation in state.operations() {
            let takes = self.driven.get(&operation.id);
            let may_hold = operation.bars_work && {
                let since = *self.barred.entry(operation.id.clone()).or_insert(now);
                let work = operations::awaited_work(state, operation, since, MAX_WAIT);
                work.is_none_or(|work| now >= work.until)
            };
            let action = takes.and_then(|&takes| match operation.phase {
                Phase::Preparing
                    if self.replays.contains(&operation.id)
                        && state.service(&loader::job_id(&operation.id)).is_some() =>
                {
                    (now.since(operation.renewed_at) >= LEASE / 3).then_some(Action::Renew)
                }
                Phase::Preparing if may_hold => Some(Action::Hold),
                _ => drive(simulation, operation, takes, now),
            });
            steps.extend(action.map(|action| operation.step(action)));
        }
        let errands = operations::errands(state);
        let mut installed = Vec::new();
        for (operation, node, errand) in errands.filter(|(_, node, _)| can_copy(simulation, node)) {
            let mut step = operation.step(Action::Tidy);
            if errand == Errand::Install {
                let identity = |name: &String| (name.clone(), operation.id.to_string());
                step.action = Action::Succeed;
                step.identities = operation.volumes.iter().map(identity).collect();
                installed.push((node.clone(), step.identities.clone()));
            }
            steps.push(step);
        }
        for step in steps {
            // A late decision of the leader may have ended the operation.
            drop(simulation.user(Command::StepOperation(step)));
        }
        for (node, identities) in installed {
            let host = &mut simulation.agents.get_mut(&node).unwrap().host;
            for (name, identity) in identities {
                host.put_volume(&name, &identity);
            }
        }
        self.follow_schedule(simulation, now);
    }

    fn follow_leader(&mut self, simulation: &Simulation) {
        if self.elections != simulation.elections {
            self.elections = simulation.elections;
            self.driven.clear();
            self.dumps.clear();
            self.attempt.clear();
        }
    }

    fn follow_schedule(&mut self, simulation: &mut Simulation, now: Timestamp) {
        let Some(mut schedule) = simulation.state.backup_schedule().cloned() else {
            return;
        };
        let running = schedule
            .open
            .filter(|_| !self.attempt.is_empty())
            .map(Due::Continue);
        match running.or_else(|| backup_schedule::due(&simulation.state, now)) {
            None => return,
            Some(Due::Begin) => {
                check_nothing_is_left_out(&simulation.state);
                schedule.begin(now);
            }
            Some(Due::Continue(set)) => match self.store(simulation, set) {
                None => return,
                Some(true) => schedule.succeed(GoodBackup {
                    set,
                    at: now,
                    bytes: 0,
                    volumes: 0,
                }),
                Some(false) => schedule.fail(set, "a volume is missing", now),
            },
        }
        self.attempt.clear();
        let record = backup_schedule::command(&simulation.state, Some(schedule));
        simulation.user(record).unwrap();
    }

    /// Backs up one marked volume after the other. Returns whether the set is complete, once all were tried.
    fn store(&mut self, simulation: &mut Simulation, set: Timestamp) -> Option<bool> {
        let mut is_complete = true;
        for name in backup_schedule::marked(&simulation.state).into_keys() {
            let state = &simulation.state;
            if self.stored.contains(&(set, name.clone())) {
                continue;
            }
            let Some(tried) = self.attempt.get(&name) else {
                if state.operation_on(&name).is_none() {
                    let plan = operations::plan_backup(state, &name).ok();
                    let id =
                        plan.and_then(|plan| self.begin(simulation, plan, self.scheduled).ok());
                    self.attempt.insert(name, id);
                }
                return None;
            };
            match tried
                .as_ref()
                .and_then(|id| state.operation(id))
                .map(|it| it.phase)
            {
                Some(Phase::Succeeded) => self.stored.extend([(set, name)]),
                Some(Phase::Failed) | None => is_complete = false,
                Some(_) => return None,
            }
        }
        Some(is_complete)
    }
}

/// The next step of an operation's driver. It does not notice a lost node, so that the leader must.
fn drive(
    simulation: &Simulation,
    operation: &Operation,
    takes: Duration,
    now: Timestamp,
) -> Option<Action> {
    let peer = operation.target.as_ref().or(operation.source.as_ref())?;
    let has_copied = |time| can_copy(simulation, peer) && now.since(operation.since) >= time;
    let has_loader = simulation
        .state
        .service(&loader::job_id(&operation.id))
        .is_some();
    match operation.phase {
        Phase::Preparing if has_copied(takes / 4) && !operation.bars_work => Some(Action::BarWork),
        Phase::Stopped if has_copied(takes) && operation.target.is_none() => Some(Action::Succeed),
        Phase::Stopped if has_copied(takes) && !has_loader => Some(Action::Install),
        Phase::Installing | Phase::Succeeded | Phase::Failed => None,
        _ => (now.since(operation.renewed_at) >= LEASE / 3).then_some(Action::Renew),
    }
}

fn can_copy(simulation: &Simulation, node: &NodeId) -> bool {
    let host = simulation.host(node);
    simulation.is_connected(node) && host.is_some_and(|host| !host.is_engine_stopped)
}

/// A set has each volume that a service needs, unless a user has opted out or is told.
fn check_nothing_is_left_out(state: &swarmlet_core::state::State) {
    let services = state.services().filter(|service| {
        service.has_default_backups
            && !service.removing
            && service.spec.one_off.is_none()
            && !state.is_in_preview(service)
    });
    for name in services.flat_map(|service| service.shared_volumes()) {
        let has_data = state
            .volume(&name)
            .is_some_and(|volume| volume.identity.is_some());
        let is_covered = backup_schedule::should_have_backup(state, &name)
            || backup_schedule::is_skipped(state, &name);
        assert!(!has_data || is_covered, "no set has volume {name}");
    }
}
