//! What a deployment holds back.

use super::*;
use crate::model::{FailureAction, ModeKind, OneOffCommand, Promotion};

pub(super) fn after(other: &str, spec: ServiceSpec) -> ServiceSpec {
    let (service, condition) = (other.to_owned(), Condition::Started);
    ServiceSpec {
        depends_on: vec![Dependency { service, condition }],
        ..spec
    }
}

pub(super) fn with_step(spec: ServiceSpec) -> ServiceSpec {
    let args = vec!["migrate".to_owned()];
    ServiceSpec {
        pre_start: vec![OneOffCommand {
            args,
            ..OneOffCommand::default()
        }],
        ..spec
    }
}

/// Its canary lasts until a user ends it.
pub(super) fn with_canary(mut spec: ServiceSpec) -> ServiceSpec {
    spec.release.canary = Some("25%".parse().unwrap());
    spec.release.promote = Some(Promotion::Manual);
    spec
}

fn job(image: &str) -> ServiceSpec {
    let mut spec = service("cron", image);
    spec.mode = ModeKind::ReplicatedJob.initial();
    spec.triggers.schedule = Some("* * * * *".to_owned());
    spec.normalize();
    spec
}

impl Shop {
    /// `service update`
    pub(super) fn edit(&mut self, name: &str, edit: impl FnOnce(&mut ServiceSpec)) {
        let Service {
            id,
            version,
            mut spec,
            ..
        } = self.named(name);
        edit(&mut spec);
        self.world.ok(Command::UpdateService {
            id,
            expected: version,
            spec: Box::new(spec),
        });
    }

    /// `service rollback`
    pub(super) fn undo(&mut self, name: &str) {
        let Service { id, version, .. } = self.named(name);
        self.world.ok(Command::RollbackService {
            id,
            expected: version,
            message: String::new(),
        });
    }

    /// The images with which a service has had a task on a node.
    pub(super) fn started(&self, name: &str) -> Vec<&str> {
        let tasks = self
            .world
            .state
            .tasks()
            .filter(|it| it.service_name == name && it.node.is_some());
        let images: std::collections::BTreeSet<_> = tasks
            .map(|it| it.spec.containers[0].image.as_str())
            .collect();
        images.into_iter().collect()
    }

    fn gate(&self, name: &str) -> String {
        let after = self.named(name).gate.unwrap_or_default().after;
        Vec::from_iter(after.iter().map(ToString::to_string)).join(", ")
    }
}

#[test]
fn nothing_but_a_deployment_releases_what_a_failure_holds_back() {
    let webs: [fn(ServiceSpec) -> ServiceSpec; 3] = [
        |web| web,
        with_step,
        |mut web| {
            web.update.failure_action = Some(FailureAction::Rollback);
            web
        },
    ];
    let commands: [fn(&mut Shop); 6] = [
        |shop| shop.edit("web", |it| it.task.containers[0].image = "fix".to_owned()),
        |shop| {
            shop.edit("worker", |it| {
                it.mode = ServiceMode::Replicated { replicas: 3 }
            })
        },
        |shop| shop.edit("worker", |it| it.task.force_update += 1),
        |shop| shop.edit("cron", |it| it.task.force_update += 1),
        |shop| shop.undo("worker"),
        |shop| shop.roll_back(None).unwrap(),
    ];
    for (web, command) in webs
        .into_iter()
        .flat_map(|web| commands.map(|it| (web, it)))
    {
        let stack = |first, image| {
            [
                web(service("web", first)),
                after("web", service("worker", image)),
                after("worker", job(image)),
            ]
        };
        let mut shop = Shop::new();
        shop.deploy(&stack("v1", "v1"));
        shop.deploy(&stack("broken", "v2"));
        assert_eq!(shop.history(), ["1 succeeded", "2 failed"]);
        command(&mut shop);
        shop.run();
        assert_eq!([shop.started("worker"), shop.started("cron")], [["v1"]; 2]);
        assert!(!shop.named("worker").is_updating());
        shop.deploy(&stack("v2", "v2"));
        assert_eq!(shop.images(), ["cron v2", "web v2", "worker v2"]);
        assert!(shop.history().pop().unwrap().ends_with("succeeded"));
    }
}

#[test]
fn new_services_do_not_start_for_a_failed_deployment() {
    let mut shop = Shop::new();
    shop.deploy(&[with_step(service("web", "v1"))]);
    shop.deploy(&[
        service("worker", "broken"),
        job("broken"),
        with_step(service("web", "broken")),
    ]);
    assert!(
        shop.reason(2)
            .starts_with("service web: pre_start step 1 failed")
    );
    shop.undo("web");
    shop.run();
    shop.run();
    assert_eq!([shop.started("worker"), shop.started("cron")], [[""; 0]; 2]);
    let mut run = shop.named("cron").spec;
    run.task.force_update += 1;
    let refusal = crate::admission::service(&shop.world.state, None, &run).unwrap_err();
    assert_eq!(
        refusal.0,
        "job cron cannot run yet: deployment 2 failed before it reached this service: fix the cause, and deploy the \
         stack again"
    );
}

#[test]
fn a_shared_image_waits_for_steps_and_canaries_without_a_cycle() {
    let stack = |version: &str| {
        let own = |name: &str| service(name, &format!("{name}@sha256:{version}"));
        [
            own("queue"),
            after("queue", service("relay", "relay")),
            after("relay", with_step(with_canary(own("web")))),
            with_canary(own("api")),
            own("worker"),
            service("other", version),
        ]
    };
    let mut shop = Shop::new();
    shop.deploy(&stack("1"));
    shop.begin(&stack("2")).unwrap();
    assert_eq!(
        ["queue", "relay", "web", "other"].map(|name| shop.gate(name)),
        [""; 4]
    );
    assert_eq!(shop.gate("api"), "the pre_start steps of web");
    assert_eq!(
        shop.gate("worker"),
        "the promotion of web, the promotion of api"
    );
    shop.run();
    // The same files again must not let the worker overtake.
    shop.deploy(&stack("2"));
    assert_eq!(shop.started("api").len(), 2);
    assert_eq!(shop.started("worker"), ["worker@sha256:1"]);
}

#[test]
fn an_image_that_does_not_change_holds_nothing_back() {
    let stack = |value: &str| {
        [
            with_canary(service("web", "v1")),
            service("worker", "v1"),
            job("v1"),
        ]
        .map(|mut spec| {
            spec.task.containers[0].env = vec![value.to_owned()];
            spec
        })
    };
    let mut shop = Shop::new();
    shop.deploy(&stack("A=1"));
    shop.begin(&stack("A=2")).unwrap();
    assert_eq!(["worker", "cron"].map(|name| shop.gate(name)), [""; 2]);
}

#[test]
fn scaling_and_a_pause_outlast_the_gate() {
    let stack = |image| {
        [
            with_step(service("web", image)),
            service("worker", image),
            job(image),
        ]
    };
    let mut shop = Shop::new();
    shop.deploy(&stack("v1"));
    shop.begin(&stack("v2")).unwrap();
    shop.edit("worker", |it| it.mode = it.mode.scaled(2).unwrap());
    shop.edit("cron", |it| it.task.force_update += 1);
    shop.edit("cron", |it| it.mode = it.mode.scaled(0).unwrap());
    shop.run();
    assert_eq!(shop.history()[1], "2 succeeded");
    assert_eq!(shop.images(), ["cron v2", "web v2", "worker v2"]);
    assert_eq!(
        ["worker", "cron"].map(|name| shop.named(name).spec.mode.replicas()),
        [Some(2), Some(0)]
    );
}

#[test]
fn a_change_that_has_become_impossible_fails_the_deployment() {
    let mut shop = Shop::new();
    shop.deploy(&[service("db", "v1"), service("web", "v1")]);
    shop.begin(&[service("db", "v2"), after("db", published("web", 80))])
        .unwrap();
    shop.world.create(
        9,
        ServiceSpec {
            ports: vec![ingress(80, 80)],
            ..spec("rival", 1)
        },
    );
    shop.run();
    assert!(
        shop.reason(2)
            .starts_with("service web can no longer be updated to its new version: port"),
        "{}",
        shop.reason(2)
    );
}

#[test]
fn the_history_names_what_is_down_and_blames_the_migration() {
    let mut shop = Shop::new();
    let stack = |image| {
        let mut migrate = migration(image);
        migrate.mode = ModeKind::ReplicatedJob.initial();
        [service("worker", image), migrate]
    };
    shop.deploy(&stack("v1"));
    shop.deploy(&stack("broken"));
    let expected = "service worker is down: to recover it, run `swarmlet stack rollback --if-failed shop`. Cause: job migrate \
                    failed";
    assert!(shop.reason(2).starts_with(expected), "{}", shop.reason(2));
}

#[test]
fn the_dependencies_of_a_job_alone_are_no_change() {
    let mut shop = Shop::new();
    shop.deploy(&[service("web", "v1"), job("v1")]);
    let before = shop.named("cron");
    shop.begin(&[service("web", "v1"), after("web", job("v1"))])
        .unwrap();
    assert_eq!(shop.named("cron"), before);
}

#[test]
fn what_failed_before_the_upgrade_stays_held() {
    let mut shop = Shop::new();
    let stack = |first, image| {
        [
            with_step(service("web", first)),
            after("web", service("worker", image)),
        ]
    };
    shop.deploy(&stack("v1", "v1"));
    std::sync::Arc::make_mut(shop.world.state.cluster.as_mut().unwrap()).schema = 2;
    shop.begin(&stack("broken", "v2")).unwrap();
    let end = DeploymentEnd {
        id: latest(&shop.world.state)[0].id.clone(),
        failure: Some(Failure {
            service: "web".to_owned(),
            reason: String::new(),
            task: None,
        }),
        rolls_back: false,
        completed: Vec::new(),
    };
    shop.world.ok(Command::EndDeployment(Box::new(end)));
    assert_eq!(shop.named("worker").gate, None);
    shop.world.ok(Command::RaiseSchema { schema: 3 });
    shop.undo("web");
    shop.run();
    assert_eq!(shop.started("worker"), ["v1"]);
}

#[test]
fn a_new_migration_is_known_as_one_while_its_dependant_is_held() {
    let mut shop = Shop::new();
    shop.deploy(&[service("web", "v1")]);
    let mut web = after("migrate", service("web", "v2"));
    web.depends_on[0].condition = Condition::Completed;
    shop.begin(&[migration("v2"), web]).unwrap();
    assert_eq!(shop.images(), ["migrate v2", "web v1"]);
    assert!(verdict::is_one_time(
        &shop.world.state,
        &shop.named("migrate")
    ));
}

#[test]
fn a_migration_service_holds_back_all_that_share_its_image() {
    for mode in [ModeKind::Replicated, ModeKind::ReplicatedJob] {
        let stack = |image| {
            let mut web = after("migrate", service("web", image));
            web.depends_on[0].condition = Condition::Completed;
            let migrate = ServiceSpec {
                mode: mode.initial(),
                ..migration(image)
            };
            [migrate, web, service("worker", image), job(image)]
        };
        let mut shop = Shop::new();
        for image in ["v1", "broken", "broken"] {
            shop.deploy(&stack(image));
        }
        assert_eq!([shop.started("worker"), shop.started("cron")], [["v1"]; 2]);
        shop.deploy(&stack("v2"));
        assert_eq!(
            shop.images(),
            ["cron v2", "migrate v2", "web v2", "worker v2"]
        );
    }
}
