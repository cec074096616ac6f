//! What a rollback returns to, and when it follows a failure.

use super::*;
use crate::model::RouteOption;

#[test]
fn a_failure_waits_for_the_other_services_unless_a_rollback_follows() {
    for (rolls_back, ends) in [(false, 0), (true, 1)] {
        let mut shop = Shop::new();
        shop.rolls_back = rolls_back;
        shop.begin(&[migration("broken"), service("web", "v1")])
            .unwrap();
        shop.world.settle();
        let task = shop
            .world
            .members()
            .into_iter()
            .find(|task| task.service_name == "migrate");
        shop.world.report(&task.unwrap().id, TaskState::Failed);
        assert_eq!(advance(&shop.world.state, shop.world.now, 7).len(), ends);
    }
}

#[test]
fn no_rollback_undoes_the_removal_of_a_stack() {
    let mut shop = Shop::new();
    shop.deploy(&[service("a", "v1"), service("b", "v1")]);
    shop.rolls_back = true;
    shop.begin(&[service("a", "v2"), service("b", "v2")])
        .unwrap();
    let id = shop.named("a").id;
    shop.world.ok(Command::RemoveService { id });
    shop.run();
    assert_eq!(
        (shop.history().pop().unwrap(), shop.images()),
        ("2 failed".to_owned(), vec!["b v2".to_owned()])
    );
}

#[test]
fn a_migration_that_has_not_started_does_not_run_after_a_rollback() {
    let mut shop = Shop::new();
    let after_db = |image| ServiceSpec {
        depends_on: vec![Dependency {
            service: "db".to_owned(),
            condition: Condition::Healthy,
        }],
        ..migration(image)
    };
    shop.deploy(&[service("db", "v1"), after_db("v1")]);
    let tasks = |shop: &Shop| {
        Vec::from_iter(
            shop.world
                .state
                .tasks_of(&shop.named("migrate").id)
                .cloned(),
        )
    };
    let before = tasks(&shop);
    shop.begin(&[service("db", "broken"), after_db("v2")])
        .unwrap();
    shop.roll_back(None).unwrap();
    assert_eq!(shop.images(), ["db v1", "migrate v1"]);
    assert_eq!(tasks(&shop), before);
}

#[test]
fn a_rollback_that_is_repeated_keeps_its_target() {
    let mut shop = Shop::new();
    shop.deploy(&[service("web", "v1")]);
    shop.deploy(&[service("web", "v2")]);
    let first = shop.put(service("web", "v1"));
    shop.start(vec![first], Some(1)).unwrap();
    shop.roll_back(None).unwrap();
    assert_eq!(shop.images(), ["web v1"]);
}

#[test]
fn a_rollback_undoes_other_commands_first_and_restores_what_was_left_behind() {
    let mut shop = Shop::new();
    shop.deploy(&[service("web", "v1"), service("worker", "v1")]);
    shop.deploy(&[service("web", "v2")]);
    let web = shop.named("web");
    shop.world.ok(Command::UpdateService {
        id: web.id,
        expected: web.version,
        spec: Box::new(service("web", "v3")),
    });
    shop.roll_back(None).unwrap();
    assert_eq!(shop.images(), ["web v2", "worker v1"]);
    shop.deploy(&[service("web", "v2"), service("worker", "broken")]);
    shop.roll_back(None).unwrap();
    assert_eq!(shop.images(), ["web v2", "worker v1"]);
}

#[test]
fn a_rollback_goes_back_one_success_at_a_time() {
    let mut shop = Shop::new();
    for image in ["v1", "v2", "v3", "v3", "broken"] {
        shop.deploy(&[service("web", image)]);
    }
    for image in ["web v3", "web v2", "web v1"] {
        shop.roll_back(None).unwrap();
        assert_eq!(shop.images(), [image]);
    }
    assert_eq!(
        shop.history()[4..],
        [
            "5 rolled back",
            "6 rolled back (to 4)",
            "7 rolled back (to 2)",
            "8 succeeded (to 1)"
        ]
    );
    assert!(
        shop.roll_back(None)
            .unwrap_err()
            .contains("no earlier successful deployment that differs")
    );
    assert!(
        shop.roll_back(Some(5))
            .unwrap_err()
            .contains("did not succeed")
    );
    assert!(
        shop.roll_back(Some(9))
            .unwrap_err()
            .contains("has no deployment 9")
    );
    shop.roll_back(Some(3)).unwrap();
    assert_eq!(shop.images(), ["web v3"]);
}

#[test]
fn a_rollback_returns_services_and_secrets_but_runs_no_migration() {
    let mut shop = Shop::new();
    let mut web = service("web", "v1");
    let mut key = FileReference::new("key");
    key.normalize(FileKind::Secret);
    web.task.containers[0].secrets = vec![key];
    let deploy = |shop: &mut Shop, content, specs: &[ServiceSpec]| {
        let mut changes = vec![shop.secret(content)];
        changes.extend(specs.iter().map(|spec| shop.put(spec.clone())));
        shop.start(changes, None).unwrap();
        shop.run();
    };
    deploy(&mut shop, "first", &[web.clone(), migration("v1")]);
    let first = shop.named("web").spec;
    deploy(&mut shop, "second", &[web.clone(), migration("v2")]);
    deploy(
        &mut shop,
        "third",
        &[web.clone(), migration("v3"), service("added", "v1")],
    );
    shop.world.create(9, service("by-hand", "v1"));
    let migrate = shop.named("migrate");
    shop.roll_back(Some(1)).unwrap();
    assert_eq!(shop.images(), ["by-hand v1", "migrate v3", "web v1"]);
    assert_eq!(
        (shop.named("migrate"), shop.named("web").spec),
        (migrate, first)
    );
    let current = shop
        .world
        .state
        .file_named(FileKind::Secret, "key")
        .unwrap();
    assert_eq!(current.spec.content.0, b"first");
    let version = shop.named("web").spec_version;
    deploy(&mut shop, "first", &[web, migration("v3")]);
    assert_eq!(
        shop.named("web").spec_version,
        version,
        "the files are what runs"
    );

    for id in shop
        .world
        .state
        .clone()
        .services()
        .map(|one| one.id.clone())
    {
        shop.world.ok(Command::RemoveService { id });
    }
    shop.run();
    assert_eq!(
        (shop.history().len(), shop.world.state.files().count()),
        (0, 1)
    );
}

#[test]
fn a_failure_is_rolled_back_if_asked_to() {
    let mut shop = Shop::new();
    shop.rolls_back = true;
    shop.deploy(&[service("web", "broken")]);
    assert!(
        shop.reason(1)
            .contains("; it was not rolled back: no earlier deployment")
    );
    shop.deploy(&[service("web", "v1")]);
    shop.deploy(&[service("web", "broken")]);
    assert_eq!(
        shop.history(),
        [
            "1 failed",
            "2 succeeded",
            "3 rolled back",
            "4 succeeded (to 2)"
        ]
    );
    assert_eq!(shop.images(), ["web v1"]);
}

#[test]
fn a_stack_that_other_commands_made_can_be_returned_to() {
    let mut shop = Shop::new();
    shop.world.create(1, service("web", "v1"));
    for (image, history) in [("v1", 3), ("v2", 6)] {
        shop.world.update(1, |spec| {
            image.clone_into(&mut spec.task.containers[0].image)
        });
        shop.run();
        shop.deploy(&[service("web", "broken")]);
        shop.roll_back(None).unwrap();
        assert_eq!(
            (shop.images(), shop.history().len()),
            (vec![format!("web {image}")], history)
        );
    }
}

#[test]
fn no_rollback_ends_a_guard_or_restores_a_password() {
    let mut shop = Shop::new();
    shop.rolls_back = true;
    shop.deploy(&[published("web", 80)]);
    for (image, password) in [("broken", "ann:1"), ("v1", "ann:1"), ("v1", "ann:2")] {
        let mut web = published("web", 80);
        image.clone_into(&mut web.task.containers[0].image);
        RouteOption::BASIC_AUTH
            .set(&mut web.ports[0].options.route, "key")
            .unwrap();
        let changes = vec![shop.secret(password), shop.put(web)];
        shop.start(changes, None).unwrap();
        shop.run();
    }
    assert!(
        shop.reason(2).contains("the rollback keeps basic-auth"),
        "{}",
        shop.reason(2)
    );
    let refusal = shop.roll_back(None).unwrap_err();
    assert!(
        refusal.contains("deployment 4 only in basic-auth passwords"),
        "{refusal}"
    );
}
