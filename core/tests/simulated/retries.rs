//! No sequence of good and broken updates, retries, rollbacks and changes of the leader takes more tasks from a service
//! than its update settings allow, and a good version repairs it in the end.
//!
//! The test knows which images work, and counts their tasks after each tick. The orchestrator does not know that.

use std::time::Duration;

use proptest::prelude::*;
use swarmlet_core::command::Command;
use swarmlet_core::fixtures::{self, node};
use swarmlet_core::model::{
    FailureAction, FailureRatio, RestartCondition, ServiceMode, Task, UpdateConfig, UpdateOrder,
};

use crate::agent::Behaviour;
use crate::cases;
use crate::simulation::Simulation;

const NAME: &str = "web";
const MONITOR: Duration = Duration::from_secs(2);

/// The images that work have this prefix.
const GOOD: &str = "good";

const BROKEN: [(&str, Behaviour); 5] = [
    ("exits-at-once", Behaviour::CrashesAfter(0)),
    ("exits-after-1s", Behaviour::CrashesAfter(1000)),
    ("exits-after-1.8s", Behaviour::CrashesAfter(1800)),
    ("missing", Behaviour::Missing),
    ("never-healthy", Behaviour::NeverHealthy),
];

/// A service with one slot for each node.
#[derive(Debug, Clone)]
struct Setup {
    slots: u8,
    is_global: bool,
    restart: RestartCondition,
    config: UpdateConfig,
}

#[derive(Debug, Clone)]
enum Step {
    Good(u8),
    Broken(usize),
    Retry,
    Force,
    Rollback,
    /// The image for a rollback disappears from its registry. Its tasks continue.
    LosePrevious,
    ChangeLeader,
}

fn setup() -> impl Strategy<Value = Setup> {
    let action = prop_oneof![3 => Just(FailureAction::Pause), 1 => Just(FailureAction::Rollback)];
    let order = prop_oneof![2 => Just(UpdateOrder::StopFirst), 1 => Just(UpdateOrder::StartFirst)];
    let percents = prop::option::weighted(0.3, (30..=100u32, 100..=200u32));
    let parallelism = prop_oneof![4 => Just(1), 2 => Just(2), 1 => Just(0)];
    let ratio = prop_oneof![2 => Just(0), 1 => 0..500_000u32];
    let config = (parallelism, 0..2u64, ratio, action, order, percents).prop_map(
        |(parallelism, delay, ratio, action, order, percents)| UpdateConfig {
            parallelism: Some(parallelism),
            delay: Some(Duration::from_secs(delay)),
            monitor: Some(MONITOR),
            max_failure_ratio: FailureRatio::from_millionths(ratio),
            failure_action: Some(action),
            order: Some(order),
            min_healthy_percent: percents.map(|(min, _)| min),
            max_percent: percents.map(|(_, max)| max),
            progress_deadline: Some(Duration::from_secs(8)),
        },
    );
    let restart = prop_oneof![3 => Just(RestartCondition::Any), 1 => Just(RestartCondition::None)];
    let is_global = prop::bool::weighted(0.25);
    (2..=6u8, is_global, restart, config).prop_map(|(slots, is_global, restart, config)| Setup {
        slots,
        is_global,
        restart,
        config,
    })
}

/// A step, and the number of ticks until the next one.
fn step() -> impl Strategy<Value = (Step, u32)> {
    let step = prop_oneof![
        2 => (0..3u8).prop_map(Step::Good),
        5 => (0..BROKEN.len()).prop_map(Step::Broken),
        4 => Just(Step::Retry),
        2 => Just(Step::Force),
        2 => Just(Step::Rollback),
        1 => Just(Step::LosePrevious),
        2 => Just(Step::ChangeLeader),
    ];
    (step, prop_oneof![0..15u32, 15..80u32])
}

impl Setup {
    /// A cluster in which the service has run for a while. `None` if the settings are not valid.
    fn start(&self, seed: u64) -> Option<Simulation> {
        let mut spec = fixtures::spec(NAME);
        spec.mode = self.mode();
        spec.task.containers[0].image = GOOD.to_owned();
        spec.task.restart.condition = Some(self.restart);
        spec.update = self.config;
        spec.rollback = UpdateConfig {
            failure_action: Some(FailureAction::Pause),
            ..self.config
        };
        spec.validate().ok()?;
        let mut simulation = Simulation::new(seed, node("n1", 1, 4, 8 << 30));
        for number in 2..=self.slots {
            simulation.join(node(&format!("n{number}"), number, 4, 8 << 30));
        }
        let broken = BROKEN.map(|(image, behaviour)| (image.to_owned(), behaviour));
        simulation.behaviours.extend(broken);
        let (id, spec) = (simulation.service_id(), Box::new(spec));
        simulation
            .user(Command::CreateService { id, spec })
            .unwrap();
        simulation.run(MONITOR * 2);
        Some(simulation)
    }

    fn mode(&self) -> ServiceMode {
        let replicas = self.slots.into();
        match self.is_global {
            true => ServiceMode::Global {},
            false => ServiceMode::Replicated { replicas },
        }
    }

    /// The number of working tasks that the settings promise.
    fn least(&self) -> usize {
        let slots = usize::from(self.slots);
        if let Some(bounds) = self.config.bounds(self.mode(), slots) {
            return bounds.min as usize;
        }
        let tolerated = slots * self.config.max_failure_ratio().millionths() as usize / 1_000_000;
        match (self.config.order(), self.config.parallelism()) {
            (UpdateOrder::StartFirst, _) => slots,
            (UpdateOrder::StopFirst, 0) => 0,
            (UpdateOrder::StopFirst, batch) => slots.saturating_sub(tolerated + batch as usize),
        }
    }
}

fn deploy(simulation: &mut Simulation, image: &str) {
    let deployed = simulation.deploy(NAME, |spec| {
        image.clone_into(&mut spec.task.containers[0].image);
    });
    deployed.unwrap();
}

fn take(simulation: &mut Simulation, step: &Step) {
    match *step {
        Step::Good(number) => deploy(simulation, &format!("{GOOD}-{number}")),
        Step::Broken(index) => deploy(simulation, BROKEN[index].0),
        Step::Retry => drop(simulation.deploy(NAME, |_| {}).unwrap()),
        Step::Force => {
            let forced = simulation.update(NAME, |spec| spec.task.force_update += 1);
            forced.unwrap();
        }
        // It is refused if there is no previous version.
        Step::Rollback => drop(simulation.roll_back(NAME)),
        Step::LosePrevious => {
            let previous = simulation.service(NAME).previous_spec.as_ref();
            let image = previous.map(|spec| spec.task.containers[0].image.clone());
            let lost = image.map(|image| (image, Behaviour::Missing));
            simulation.behaviours.extend(lost);
        }
        Step::ChangeLeader => simulation.change_leader(),
    }
}

fn working(simulation: &Simulation) -> usize {
    let works = |task: &&Task| {
        task.is_healthy() && task.is_member() && task.spec.containers[0].image.starts_with(GOOD)
    };
    simulation.state.tasks().filter(works).count()
}

proptest! {
    #![proptest_config(cases::config(32))]

    #[test]
    fn retries_take_no_more_tasks_than_the_settings_allow(
        seed in any::<u64>(),
        setup in setup(),
        steps in prop::collection::vec(step(), 1..12),
    ) {
        let started = setup.start(seed);
        prop_assume!(started.is_some(), "the settings are not valid");
        let mut simulation = started.unwrap();
        let least = setup.least();
        for (step, ticks) in &steps {
            take(&mut simulation, step);
            for _ in 0..*ticks {
                simulation.tick();
                let working = working(&simulation);
                prop_assert!(working >= least, "{working} of at least {least} work after {step:?}");
            }
        }
        deploy(&mut simulation, &format!("{GOOD}-last"));
        let converged = simulation.converge(Duration::from_secs(60));
        prop_assert!(converged.is_ok(), "{converged:?}");
        let status = simulation.service(NAME).update_status.clone().unwrap();
        prop_assert_eq!(status.message, "update completed");
        prop_assert_eq!(working(&simulation), usize::from(setup.slots));
    }
}
