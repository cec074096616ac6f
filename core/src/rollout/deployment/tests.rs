mod advice;
mod first_start;
mod gates;
mod history;
mod marks;
mod restores;
mod rollbacks;
mod traffic;

use super::*;
use crate::model::{
    Condition, Content, Dependency, FileId, FileKind, FileReference, FileSpec, NAMESPACE_LABEL,
    RestartCondition, ServiceId, ServiceMode, Task,
};
use crate::testing::{World, ingress, spec};

const STACK: &str = "shop";

/// A cluster with one stack. Tasks whose image is `broken` fail, those that are not restarted complete, and all others
/// run.
struct Shop {
    world: World,
    random: Random,
    rolls_back: bool,
    /// A further image whose tasks fail.
    failing: &'static str,
    provenance: Provenance,
}

fn service(name: &str, image: &str) -> ServiceSpec {
    let mut spec = spec(name, 1);
    spec.labels
        .insert(NAMESPACE_LABEL.to_owned(), STACK.to_owned());
    image.clone_into(&mut spec.task.containers[0].image);
    spec
}

fn published(name: &str, port: u16) -> ServiceSpec {
    ServiceSpec {
        ports: vec![ingress(port, 80)],
        ..service(name, "v1")
    }
}

fn migration(image: &str) -> ServiceSpec {
    let mut spec = service("migrate", image);
    spec.task.restart.condition = Some(RestartCondition::None);
    spec
}

impl Shop {
    fn new() -> Self {
        Self {
            world: World::new(1),
            random: Random::new(1),
            rolls_back: false,
            failing: "broken",
            provenance: Provenance::default(),
        }
    }

    fn header(&mut self) -> NewDeployment {
        NewDeployment {
            id: DeploymentId::from_random(self.random.next_u128()),
            stack: STACK.to_owned(),
            number: self.world.state.next_deployment(STACK),
            user: "ci".to_owned(),
            provenance: self.provenance.clone(),
            changes: 0,
            restores: None,
            rolls_back: self.rolls_back,
            patience: verdict::PATIENCE,
            expiry: ExpiryChange::Renew,
        }
    }

    fn put(&mut self, mut spec: ServiceSpec) -> StackChange {
        if let Some(service) = self.world.state.service_named(&spec.name) {
            continue_service(&self.world.state, service, &mut spec);
        }
        let id = ServiceId::from_random(self.random.next_u128());
        let spec = Box::new(spec);
        StackChange::PutService { id, spec }
    }

    fn secret(&mut self, content: &str) -> StackChange {
        StackChange::PutFile {
            id: FileId::from_random(self.random.next_u128()),
            kind: FileKind::Secret,
            spec: FileSpec {
                name: "key".to_owned(),
                labels: service("", "").labels,
                content: Content(content.into()),
                is_template: false,
            },
        }
    }

    fn start(&mut self, changes: Vec<StackChange>, restores: Option<u32>) -> Result<(), String> {
        let new = NewDeployment {
            restores,
            ..self.header()
        };
        let commands = start(
            &self.world.state,
            new,
            changes,
            self.world.now,
            &mut self.random,
        );
        for command in commands.map_err(|refusal| refusal.to_string())? {
            self.world.ok(command);
        }
        Ok(())
    }

    fn begin(&mut self, specs: &[ServiceSpec]) -> Result<(), String> {
        let changes = specs.iter().map(|spec| self.put(spec.clone())).collect();
        self.start(changes, None)
    }

    #[track_caller]
    fn deploy(&mut self, specs: &[ServiceSpec]) {
        self.begin(specs).unwrap();
        self.run();
    }

    fn roll_back(&mut self, to: Option<u32>) -> Result<(), String> {
        let state = self.world.state.clone();
        let target = target(&state, STACK, to).map_err(|refusal| refusal.to_string())?;
        let changes = rollback(&state, target, &mut self.random);
        self.start(changes, Some(target.number))?;
        self.run();
        Ok(())
    }

    /// Lets half a minute pass.
    fn run(&mut self) {
        (0..30).for_each(|_| self.tick());
    }

    fn tick(&mut self) {
        self.world.settle();
        let state = self.world.state.clone();
        for task in state
            .tasks()
            .filter(|task| task.is_live() && task.node.is_some())
        {
            if let Some(next) = next_state(task, self.failing) {
                self.world.report(&task.id, next);
            }
        }
        self.world.settle();
        let decisions = self.world.round(crate::round::Heard {
            leader_for: Duration::MAX,
            ..Default::default()
        });
        let mut commands: Vec<Command> = decisions.into_iter().map(Command::from).collect();
        let state = &self.world.state;
        let draining = state.tasks().filter(|task| task.draining.is_some());
        commands.extend(draining.map(|task| Command::SetDesired {
            id: task.id.clone(),
            desired: TaskState::Shutdown,
        }));
        for command in commands {
            self.world.ok(command);
        }
        self.world.pass(Duration::from_secs(1));
    }

    fn history(&self) -> Vec<String> {
        let history = self.world.state.history(STACK).into_iter();
        let lines = history.map(|one| match one.restores {
            Some(target) => format!("{} {} (to {target})", one.number, one.state),
            None => format!("{} {}", one.number, one.state),
        });
        lines.collect()
    }

    fn reason(&self, number: u32) -> String {
        let mut history = self.world.state.history(STACK).into_iter();
        let found = history.find(|one| one.number == number).unwrap();
        found.failure.clone().unwrap().reason
    }

    fn images(&self) -> Vec<String> {
        let services = self.world.state.services_of(STACK);
        let mut images: Vec<String> = services
            .map(|one| format!("{} {}", one.spec.name, one.spec.task.containers[0].image))
            .collect();
        images.sort();
        images
    }

    fn named(&self, name: &str) -> Service {
        self.world.state.service_named(name).unwrap().clone()
    }
}

fn next_state(task: &Task, failing: &str) -> Option<TaskState> {
    Some(match task.desired {
        TaskState::Ready => TaskState::Ready,
        TaskState::Running
            if ["broken", failing].contains(&task.spec.containers[0].image.as_str()) =>
        {
            TaskState::Failed
        }
        TaskState::Running if task.spec.restart.condition() == RestartCondition::None => {
            TaskState::Complete
        }
        TaskState::Running => TaskState::Running,
        desired if desired > TaskState::Running => TaskState::Shutdown,
        _ => return None,
    })
}

#[test]
fn any_valid_final_state_is_accepted() {
    let mut shop = Shop::new();
    shop.deploy(&[published("blue", 80), published("green", 81)]);
    shop.deploy(&[published("blue", 81), published("green", 80)]);
    assert_eq!(shop.history(), ["1 succeeded", "2 succeeded"]);
    shop.roll_back(None).unwrap();
    assert_eq!(shop.named("blue").spec.ports[0].published, 80);
}

#[test]
fn only_kept_deployments_need_their_images() {
    let mut shop = Shop::new();
    let images: Vec<_> = (0..=Deployment::KEPT).map(|n| format!("v{n}")).collect();
    for image in &images {
        shop.deploy(&[service("web", image)]);
    }
    let (node, asked) = (crate::testing::node_id(2), images.iter().cloned().collect());
    let needs = crate::cleanup::needs(&shop.world.state, &node, &asked);
    assert_eq!(needs.later, images[1..].iter().cloned().collect());
}

#[test]
fn a_refused_deployment_changes_nothing() {
    let mut shop = Shop::new();
    shop.deploy(&[published("blue", 80)]);
    shop.world.create(9, spec("foreign", 0));
    let global = ServiceSpec {
        mode: ServiceMode::Global {},
        ..published("blue", 80)
    };
    for (last, expected) in [
        (
            published("green", 80),
            "service green: port '80' is already in use by service 'blue'",
        ),
        (global, "service blue: service mode change is not allowed"),
        (
            service("foreign", "v1"),
            "service foreign: name conflicts with an existing object",
        ),
    ] {
        let changes = vec![
            shop.secret("a"),
            shop.put(service("new", "v1")),
            shop.put(last),
        ];
        let new = NewDeployment {
            changes: 3,
            ..shop.header()
        };
        shop.world.propose(staging(&new.id, 0, changes));
        let refusal = shop.world.refusal(Command::StartDeployment(Box::new(new)));
        assert!(refusal.starts_with(expected), "{refusal}");
    }
    assert_eq!(shop.world.state.all_staged().count(), 3);
    shop.world.pass(STAGED_FOR);
    shop.run();
    assert_eq!(shop.world.state.all_staged().count(), 0);
    assert_eq!(shop.history(), ["1 succeeded"]);
}

#[test]
fn requests_may_be_repeated_but_not_lost() {
    let mut shop = Shop::new();
    let new = NewDeployment {
        changes: 2,
        ..shop.header()
    };
    let changes = vec![shop.put(service("a", "v1")), shop.put(service("b", "v1"))];
    let (staged, begin) = (
        staging(&new.id, 0, changes),
        Command::StartDeployment(Box::new(new)),
    );
    let lost = Rejection::NotStaged.to_string();
    assert_eq!(shop.world.refusal(staged[1].clone()), lost);
    shop.world.ok(staged[0].clone());
    assert_eq!(shop.world.refusal(begin.clone()), lost);
    assert_eq!(shop.images(), [""; 0]);
    for _ in 0..2 {
        for command in staged.iter().chain([&begin]) {
            shop.world.ok(command.clone());
        }
    }
    assert_eq!(shop.history(), ["1 running"]);
    assert_eq!(shop.world.state.all_staged().count(), 0);
}

#[test]
fn an_unchanged_broken_stack_fails_again() {
    let mut shop = Shop::new();
    for _ in 0..3 {
        shop.deploy(&[service("web", "broken"), service("db", "v1")]);
    }
    assert_eq!(shop.history(), ["1 failed", "2 failed", "3 failed"]);
    let refusal = shop.roll_back(None).unwrap_err();
    assert!(
        refusal.starts_with("no earlier deployment of stack shop has succeeded"),
        "{refusal}"
    );
}

#[test]
fn only_a_failed_migration_runs_again() {
    for (image, runs_again) in [("broken", true), ("v1", false)] {
        let mut shop = Shop::new();
        shop.deploy(&[migration(image)]);
        let first = shop.named("migrate").spec_version;
        shop.deploy(&[migration(image)]);
        assert_eq!(shop.named("migrate").spec_version != first, runs_again);
    }
}

#[test]
fn later_commands_end_a_deployment() {
    let mut shop = Shop::new();
    shop.begin(&[service("web", "v1")]).unwrap();
    shop.begin(&[service("web", "v2")]).unwrap();
    assert_eq!(
        shop.reason(1),
        "deployment 2 replaced it before it had ended"
    );
    let web = shop.named("web");
    shop.world.ok(Command::UpdateService {
        id: web.id,
        expected: web.version,
        spec: Box::new(service("web", "v3")),
    });
    shop.run();
    assert_eq!(
        shop.reason(2),
        "another command has changed service web in the meantime"
    );
}

#[test]
fn the_last_success_outlives_any_number_of_failures() {
    let mut shop = Shop::new();
    shop.deploy(&[service("web", "v1")]);
    shop.deploy(&[service("web", "v2")]);
    for number in 0..12 {
        shop.begin(&[service("web", &format!("bad{number}"))])
            .unwrap();
    }
    let history = shop.history();
    assert_eq!(history.len(), Deployment::KEPT + 1);
    assert_eq!(history[..2], ["2 succeeded", "5 failed"]);
    shop.roll_back(None).unwrap();
    assert_eq!(shop.history().len(), Deployment::KEPT);
    assert_eq!(shop.images(), ["web v2"]);
}

#[test]
fn a_deployment_switches_the_path_of_a_network_and_keeps_its_tasks() {
    use crate::model::{Attachment, Forward, NetworkId, NetworkSpec};

    let put = |number: u8, forward, internal| StackChange::PutNetwork {
        id: NetworkId::from_random(number.into()),
        spec: NetworkSpec {
            name: "back".to_owned(),
            forward,
            internal,
            ..NetworkSpec::default()
        },
    };
    let mut shop = Shop::new();
    let mut description = crate::testing::node(1).description;
    description.relay_port = 2374;
    shop.world.ok(Command::DescribeNode {
        id: crate::testing::node_id(1),
        description: Box::new(description),
    });
    let mut web = service("web", "v1");
    web.task.networks = vec![Attachment {
        network: "back".to_owned(),
        aliases: Vec::new(),
    }];
    let first = vec![put(1, Forward::Proxy, false), shop.put(web)];
    shop.start(first, None).unwrap();
    shop.run();
    let places = |world: &World| -> Vec<_> {
        let tasks = world.members().into_iter();
        tasks.map(|task| (task.id, task.networks)).collect()
    };
    let tasks = places(&shop.world);
    assert_eq!((tasks.len(), tasks[0].1.len()), (1, 1));
    for (forward, expected) in [
        (Forward::Kernel, &["updated"][..]),
        (Forward::Kernel, &[]),
        (Forward::Proxy, &["updated"]),
    ] {
        shop.start(vec![put(2, forward, false)], None).unwrap();
        shop.run();
        let state = &shop.world.state;
        let applied = state.history(STACK).pop().unwrap().applied.iter();
        let actions: Vec<_> = applied.map(|one| one.action.to_string()).collect();
        assert_eq!(actions, expected);
        let network = crate::endpoints::derive(state).networks.remove(0);
        assert_eq!(network.id, NetworkId::from_random(1));
        assert_eq!(network.forward, forward);
        assert_eq!(places(&shop.world), tasks);
    }
    let refused = shop.start(vec![put(2, Forward::Kernel, true)], None);
    assert!(refused.unwrap_err().contains("back"));
}
