//! Clients write to a replicated database while it is dumped and restored, its primary changes, and drivers die.
//!
//! Deciders and `apply` are real, and the driver is a model of `manager/src/volumes/primary.rs`. The data is the number of
//! its rows, or `None` during a load. Commands arrive late, twice or never, and clients follow a table that lags.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use super::tests::{claim, members, world};
use super::*;
use crate::command::Command;
use crate::model::{OperationAction as Action, OperationId};
use crate::operations::errands;
use crate::primary;
use crate::primary::PrimaryRoute;
use crate::random::Random;
use crate::round::Heard;
use crate::testing::World;

const RESTORED_ROWS: u64 = 1_000_000;

struct Simulation {
    world: World,
    random: Random,
    rows: Option<u64>,
    acknowledged: u64,
    /// For each table that is on its way, whether it leads to the primary.
    tables: VecDeque<bool>,
    safety_dumps: BTreeMap<String, Option<u64>>,
    /// The state at the start of a dump, and whether a load has run since.
    dump: Option<(State, bool)>,
    driven: Option<OperationId>,
    in_flight: Vec<Command>,
    has_faults: bool,
    outcomes: BTreeSet<(OperationPhase, bool)>,
}

impl Simulation {
    fn fails(&mut self) -> bool {
        self.has_faults && self.random.below(25) == 0
    }

    fn tick(&mut self) {
        self.world.pass(Duration::from_secs(1));
        if self.fails() {
            claim(&mut self.world, self.random.below(4) as u32);
        }
        self.drive();
        self.write();
        self.back_up();
        let decisions = self.world.round(Heard::default());
        self.in_flight
            .extend(decisions.into_iter().map(Command::from));
        let tidied = errands(&self.world.state).map(|(load, ..)| load.step(Action::Tidy));
        self.in_flight.extend(tidied.map(Command::StepOperation));
        for command in std::mem::take(&mut self.in_flight) {
            if self.fails() {
                self.in_flight.push(command.clone());
            }
            let ends =
                matches!(&command, Command::StepOperation(step) if step.action == Action::Succeed);
            if !self.fails() && self.world.try_one(command).is_ok() && ends {
                self.acknowledged = RESTORED_ROWS;
            }
        }
        if let Some(incomplete) = members(&self.world).incomplete() {
            let saved = self.safety_dumps[incomplete.safety_dump.as_ref().unwrap()];
            assert_eq!(saved, Some(self.acknowledged), "the way back loses rows");
        }
        let ended = self
            .world
            .state
            .operations()
            .filter(|load| !load.is_active());
        self.outcomes
            .extend(ended.map(|load| (load.phase, load.is_copied)));
    }

    fn write(&mut self) {
        let route = primary::route(&self.world.state, members(&self.world).service);
        self.tables.push_back(route != Some(PrimaryRoute::Vacant));
        if self.tables.pop_front().unwrap() {
            assert_eq!(
                self.rows,
                Some(self.acknowledged),
                "a client sees other data"
            );
            self.acknowledged += 1;
            self.rows = Some(self.acknowledged);
        }
    }

    fn back_up(&mut self) {
        let state = &self.world.state;
        match self.dump.take() {
            None => {
                self.dump = dump_source(state, "db-1")
                    .ok()
                    .map(|_| (state.clone(), self.rows.is_none()))
            }
            Some((before, is_torn)) if self.random.below(12) > 0 => {
                self.dump = Some((before, is_torn || self.rows.is_none()))
            }
            Some((before, is_torn)) => assert!(
                !is_torn || check_dump(&before, state, "db-1").is_err(),
                "a torn dump"
            ),
        }
    }

    fn begin(&mut self) {
        let members = members(&self.world);
        let is_repeated = members.incomplete().is_some();
        let is_wanted = is_repeated || (self.has_faults && self.random.below(6) == 0);
        let Some(plan) = plan_primary_load(&self.world.state, members)
            .ok()
            .filter(|_| is_wanted)
        else {
            return;
        };
        let id = OperationId::from_random(self.random.next_u128());
        let mut load = plan.operation(id.clone(), Operation::MAX_STOP);
        load.kept_as = (!is_repeated).then(|| id.to_string());
        self.driven = self
            .world
            .try_one(Command::BeginOperation(Box::new(load)))
            .ok()
            .map(|_| id);
    }

    fn drive(&mut self) {
        let Some(id) = self.driven.take() else {
            return self.begin();
        };
        let load = self.world.state.operation(&id).unwrap().clone();
        if !load.is_active() || self.fails() {
            return;
        }
        let action = match load.phase {
            OperationPhase::Preparing => Action::Hold,
            OperationPhase::Stopping => Action::Renew,
            _ if !load.is_copied => {
                self.safety_dumps
                    .extend(load.kept_as.clone().map(|place| (place, self.rows)));
                Action::Install
            }
            _ if self.random.below(4) > 0 => {
                self.rows = None;
                Action::Renew
            }
            _ => {
                self.rows = Some(RESTORED_ROWS);
                Action::Succeed
            }
        };
        self.in_flight
            .push(Command::StepOperation(load.step(action)));
        self.driven = (action != Action::Succeed).then_some(id);
    }
}

#[test]
fn clients_never_see_a_partial_load_and_the_way_back_has_every_row() {
    let first = std::env::var("PROPTEST_RNG_SEED").map_or(0, |seed| seed.parse().unwrap_or(0));
    let mut outcomes = BTreeSet::new();
    for seed in (0..6).map(|number: u64| number.wrapping_add(first)) {
        println!("seed {seed}");
        let mut simulation = Simulation {
            world: world(),
            random: Random::new(seed),
            rows: Some(0),
            acknowledged: 0,
            tables: [true; 3].into(),
            safety_dumps: BTreeMap::new(),
            dump: None,
            driven: None,
            in_flight: Vec::new(),
            has_faults: true,
            outcomes: BTreeSet::new(),
        };
        let tasks = |world: &World| Vec::from_iter(world.members().into_iter().map(|task| task.id));
        let before = tasks(&simulation.world);
        (0..300).for_each(|_| simulation.tick());
        simulation.has_faults = false;
        claim(&mut simulation.world, 1);
        (0..80).for_each(|_| simulation.tick());
        assert_eq!(simulation.tables, [true; 3], "clients still wait");
        assert_eq!(tasks(&simulation.world), before, "a member was stopped");
        outcomes.append(&mut simulation.outcomes);
    }
    let expected = [
        (OperationPhase::Succeeded, true),
        (OperationPhase::Failed, false),
        (OperationPhase::Failed, true),
    ];
    assert_eq!(outcomes, expected.into());
}
