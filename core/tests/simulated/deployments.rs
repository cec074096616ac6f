//! No sequence of good and broken deployments, retries, rollbacks and changes of the leader takes more tasks from a
//! stack than its update settings allow, and each verdict equals what the tasks do.
//!
//! The test knows which images work. The verdict sees only the reports of the simulated agents.

use std::collections::BTreeSet;
use std::time::Duration;

use proptest::prelude::*;
use swarmlet_core::apply::Rejection;
use swarmlet_core::deployment;
use swarmlet_core::fixtures::{self, node};
use swarmlet_core::model::{
    Condition, Dependency, Deployment, DeploymentId, DeploymentState, FailureAction,
    NAMESPACE_LABEL, NewDeployment, Provenance, RestartCondition, ServiceMode, ServiceSpec,
    StackChange, Task, TaskState, UpdateConfig, UpdateOrder,
};
use swarmlet_core::verdict::PATIENCE;

use crate::agent::Behaviour;
use crate::cases;
use crate::simulation::Simulation;

pub(crate) const STACK: &str = "shop";
const REPLICAS: usize = 3;

/// The images that work have this prefix.
const GOOD: &str = "good";

const SERVERS: [(&str, Behaviour); 6] = [
    ("good-1", Behaviour::Healthy),
    ("good-2", Behaviour::Healthy),
    ("exits-at-once", Behaviour::CrashesAfter(0)),
    ("exits-after-1.5s", Behaviour::CrashesAfter(1500)),
    ("missing", Behaviour::Missing),
    ("never-healthy", Behaviour::NeverHealthy),
];

/// The second of each kind takes longer than `monitor`.
const MIGRATIONS: [(&str, Behaviour); 4] = [
    ("good-migration", Behaviour::CompletesAfter(300)),
    ("good-slow-migration", Behaviour::CompletesAfter(4000)),
    ("failing-migration", Behaviour::CrashesAfter(300)),
    ("late-failing-migration", Behaviour::CrashesAfter(4000)),
];

/// Every deployment of these images has its verdict by then, and so has the rollback that follows it.
const VERDICT_TICKS: u32 = 1500;

#[derive(Debug, Clone, Copy)]
struct Files {
    server: usize,
    migration: usize,
    rolls_back: bool,
}

#[derive(Debug, Clone)]
enum Step {
    Deploy(Files),
    Retry,
    Rollback(Option<u32>),
    ChangeLeader,
}

fn config() -> impl Strategy<Value = UpdateConfig> {
    let action = prop_oneof![3 => Just(FailureAction::Pause), 1 => Just(FailureAction::Rollback)];
    let order = prop_oneof![Just(UpdateOrder::StopFirst), Just(UpdateOrder::StartFirst)];
    (action, order).prop_map(|(action, order)| UpdateConfig {
        monitor: Some(Duration::from_secs(2)),
        failure_action: Some(action),
        order: Some(order),
        progress_deadline: Some(Duration::from_secs(8)),
        ..UpdateConfig::default()
    })
}

/// A step, and the most ticks until the next one. A verdict ends them early.
fn step() -> impl Strategy<Value = (Step, u32)> {
    let migration = prop_oneof![3 => 0..2usize, 1 => 2..MIGRATIONS.len()];
    let files = (0..SERVERS.len(), migration, prop::bool::weighted(0.3));
    let files = files.prop_map(|(server, migration, rolls_back)| Files {
        server,
        migration,
        rolls_back,
    });
    let step = prop_oneof![
        6 => files.prop_map(Step::Deploy),
        4 => Just(Step::Retry),
        3 => prop::option::weighted(0.3, 1..6u32).prop_map(Step::Rollback),
        2 => Just(Step::ChangeLeader),
    ];
    (step, prop_oneof![1 => 0..40u32, 2 => Just(VERDICT_TICKS)])
}

/// A simulated cluster with one stack.
struct Shop {
    simulation: Simulation,
    config: UpdateConfig,
    files: Files,
    /// The deployments whose verdict was checked.
    checked: BTreeSet<u32>,
}

impl Shop {
    fn new(seed: u64, config: UpdateConfig, files: Files) -> Self {
        let mut simulation = Simulation::new(seed, node("n1", 1, 4, 8 << 30));
        simulation.join(node("n2", 2, 4, 8 << 30));
        let images = SERVERS.into_iter().chain(MIGRATIONS);
        let images = images.map(|(image, behaviour)| (image.to_owned(), behaviour));
        simulation.behaviours.extend(images);
        Self {
            simulation,
            config,
            files,
            checked: BTreeSet::new(),
        }
    }

    fn specs(&self) -> [ServiceSpec; 2] {
        let spec = |name, image: &str| {
            let mut spec = fixtures::spec(name);
            spec.labels
                .insert(NAMESPACE_LABEL.to_owned(), STACK.to_owned());
            image.clone_into(&mut spec.task.containers[0].image);
            spec
        };
        let mut migrate = spec("migrate", MIGRATIONS[self.files.migration].0);
        migrate.task.restart.condition = Some(RestartCondition::None);
        migrate.update.monitor = self.config.monitor;
        let mut api = spec("api", SERVERS[self.files.server].0);
        api.mode = ServiceMode::Replicated {
            replicas: REPLICAS as u32,
        };
        api.update = self.config;
        api.rollback.monitor = self.config.monitor;
        api.rollback.order = self.config.order;
        api.depends_on = vec![Dependency {
            service: "migrate".to_owned(),
            condition: Condition::Completed,
        }];
        [migrate, api]
    }

    fn deploy(&mut self) {
        let specs = self.specs().into();
        let changes = changes(&mut self.simulation, specs);
        self.start(changes, None);
    }

    fn roll_back(&mut self, to: Option<u32>) {
        let state = &self.simulation.state;
        // The history may have nothing to return to.
        let Ok(target) = deployment::target(state, STACK, to) else {
            return;
        };
        let changes = deployment::rollback(state, target, &mut self.simulation.random);
        let migrate = |shop: &Self| shop.simulation.state.service_named("migrate").cloned();
        let (number, before) = (target.number, migrate(self));
        self.start(changes, Some(number));
        let after = migrate(self);
        assert!(
            after.is_none() || after == before,
            "a rollback runs the migration"
        );
    }

    fn start(&mut self, changes: Vec<StackChange>, restores: Option<u32>) {
        let rolls_back = self.files.rolls_back && restores.is_none();
        let edit =
            |new: &mut NewDeployment| (new.restores, new.rolls_back) = (restores, rolls_back);
        start(&mut self.simulation, changes, edit).unwrap();
    }

    fn take(&mut self, step: &Step) {
        match *step {
            Step::Deploy(files) => {
                self.files = files;
                self.deploy();
            }
            Step::Retry => self.deploy(),
            Step::Rollback(to) => self.roll_back(to),
            Step::ChangeLeader => self.simulation.change_leader(),
        }
    }

    fn latest(&self) -> &Deployment {
        self.simulation.state.history(STACK).pop().unwrap()
    }

    fn tasks(&self, name: &str) -> impl Iterator<Item = &Task> {
        let service = self.simulation.service(name);
        let tasks = self.simulation.state.tasks_of(&service.id);
        tasks.filter(|task| task.is_member())
    }

    /// Lets time pass until the stack is at rest, with at least so many working tasks at each moment.
    fn run(&mut self, ticks: u32, least: usize) {
        for _ in 0..ticks {
            self.simulation.tick();
            let works = |task: &&Task| task.is_healthy() && image(task).starts_with(GOOD);
            let working = self.tasks("api").filter(works).count();
            assert!(working >= least, "{working} of at least {least} tasks work");
            let latest = self.latest().clone();
            if latest.state != DeploymentState::Running && self.checked.insert(latest.number) {
                self.check(&latest);
            }
            if latest.state != DeploymentState::Running && !latest.rolls_back {
                return;
            }
        }
        assert!(ticks < VERDICT_TICKS, "no verdict: {:#?}", self.latest());
    }

    /// Compares a verdict with what the test knows about the images, and with the tasks.
    fn check(&self, deployment: &Deployment) {
        let images = deployment.services.iter();
        let mut images = images.map(|spec| &spec.task.containers[0].image);
        let is_good = images.all(|image| image.starts_with(GOOD));
        assert_eq!(
            deployment.state == DeploymentState::Succeeded,
            is_good,
            "{deployment:#?}"
        );
        for spec in deployment.services.iter().filter(|_| is_good) {
            let (state, count) = match spec.name.as_str() {
                "api" => (TaskState::Running, REPLICAS),
                _ => (TaskState::Complete, 1),
            };
            let tasks = self.tasks(&spec.name);
            let found: Vec<_> = tasks.map(|task| (image(task), task.status.state)).collect();
            assert_eq!(
                found,
                vec![(spec.task.containers[0].image.as_str(), state); count]
            );
        }
    }
}

/// The changes of `stack deploy`.
pub(crate) fn changes(simulation: &mut Simulation, specs: Vec<ServiceSpec>) -> Vec<StackChange> {
    let put = |mut spec: ServiceSpec| {
        if let Some(service) = simulation.state.service_named(&spec.name) {
            deployment::continue_service(&simulation.state, service, &mut spec);
        }
        let (id, spec) = (simulation.service_id(), Box::new(spec));
        StackChange::PutService { id, spec }
    };
    specs.into_iter().map(put).collect()
}

/// Starts a deployment as the control API does.
pub(crate) fn start(
    simulation: &mut Simulation,
    changes: Vec<StackChange>,
    edit: impl FnOnce(&mut NewDeployment),
) -> Result<(), Rejection> {
    let mut new = NewDeployment {
        id: DeploymentId::from_random(simulation.random.next_u128()),
        stack: STACK.to_owned(),
        number: 0,
        user: "ci".to_owned(),
        provenance: Provenance::default(),
        changes: 0,
        restores: None,
        rolls_back: false,
        patience: PATIENCE,
        expiry: swarmlet_core::model::ExpiryChange::Renew,
    };
    edit(&mut new);
    let now = simulation.time();
    let commands = deployment::start(&simulation.state, new, changes, now, &mut simulation.random)?;
    let mut outcomes = simulation.propose(commands).into_iter();
    outcomes.try_for_each(|outcome| outcome.map(drop))
}

fn image(task: &Task) -> &str {
    &task.spec.containers[0].image
}

const WORKING: Files = Files {
    server: 0,
    migration: 0,
    rolls_back: false,
};

proptest! {
    #![proptest_config(cases::config(32))]

    #[test]
    fn verdicts_are_true_and_the_stack_keeps_serving(
        seed in any::<u64>(),
        config in config(),
        steps in prop::collection::vec(step(), 1..10),
    ) {
        let mut shop = Shop::new(seed, config, WORKING);
        shop.deploy();
        shop.run(VERDICT_TICKS, 0);
        let least = REPLICAS - usize::from(config.order() == UpdateOrder::StopFirst);
        for (step, ticks) in &steps {
            shop.take(step);
            shop.run(*ticks, least);
        }
        shop.take(&Step::Deploy(WORKING));
        shop.run(VERDICT_TICKS, least);
        prop_assert_eq!(shop.latest().state, DeploymentState::Succeeded);
    }

    #[test]
    fn a_new_stack_is_judged_like_an_updated_one(
        seed in any::<u64>(),
        config in config(),
        steps in prop::collection::vec(step(), 1..4),
        server in 0..SERVERS.len(),
        migration in 0..MIGRATIONS.len(),
    ) {
        let mut shop = Shop::new(seed, config, Files { server, migration, ..WORKING });
        shop.deploy();
        shop.run(VERDICT_TICKS, 0);
        for (step, ticks) in &steps {
            shop.take(step);
            shop.run(*ticks, 0);
        }
    }
}
