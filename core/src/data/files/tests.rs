//! Secrets and configs from their creation to the removal of old versions.

use std::time::Duration;

use super::clean_up;
use crate::command::Command;
use crate::model::{
    Content, FileId, FileKind, FileReference, FileSpec, RestartCondition, ServiceSpec, Task,
    TaskState, UpdateState,
};
use crate::plan::{Change, check, plan};
use crate::testing::{World, service_id, spec};

fn id(number: u8) -> FileId {
    FileId::from_random(number.into())
}

fn key(content: &str) -> FileSpec {
    FileSpec {
        name: "key".to_owned(),
        content: Content(content.as_bytes().to_vec()),
        ..FileSpec::default()
    }
}

/// Creates a version of the secret `key`, or keeps the current one if it is equal.
fn put(number: u8, content: &str) -> Command {
    Command::CreateFile {
        id: id(number),
        kind: FileKind::Secret,
        spec: key(content),
        replace: true,
    }
}

fn with_key(name: &str) -> ServiceSpec {
    let mut spec = spec(name, 1);
    spec.task.containers[0].secrets = vec![FileReference::new("key")];
    spec.normalize();
    spec
}

/// The version of the secret that the service has.
fn version(world: &World) -> FileId {
    let service = world.state.service(&service_id(1)).unwrap();
    let file = &service.spec.task.containers[0].secrets[0];
    file.id.clone().unwrap()
}

/// One version is deployed: a service runs with it.
fn deployed() -> World {
    let mut world = World::new(1);
    world.ok(put(1, "one"));
    world.create(1, with_key("web"));
    world.settle();
    world.run_all();
    world
}

/// Deploys the same specification again, as `stack deploy` does. Agents do what they are told.
fn deploy(world: &mut World) {
    world.update(1, |spec| *spec = with_key("web"));
    for _ in 0..10 {
        world.settle_with(&Default::default(), |it| {
            !matches!(it, Command::RemoveFile { .. })
        });
        let live = world.state.tasks().filter(|task| task.is_live());
        let live: Vec<Task> = live.cloned().collect();
        for task in live {
            let (id, desired) = (task.id, TaskState::Shutdown);
            let next = task.desired.min(desired);
            if task.draining.is_some() && task.desired < desired {
                world.ok(Command::SetDesired { id, desired });
            } else if task.status.state < next {
                world.report(&id, next);
            }
        }
        world.pass(Duration::from_secs(10));
    }
}

fn versions(world: &World) -> Vec<FileId> {
    world.state.files().map(|file| file.id.clone()).collect()
}

#[test]
fn a_name_belongs_to_one_file_of_its_kind() {
    let mut world = World::new(1);
    let create = |number, kind| Command::CreateFile {
        id: id(number),
        kind,
        spec: key("one"),
        replace: false,
    };
    world.ok(create(1, FileKind::Secret));
    world.ok(create(2, FileKind::Config));
    assert_eq!(
        world.refusal(create(3, FileKind::Secret)),
        "secret key already exists"
    );
    // An identifier is never used twice.
    let mut other = create(1, FileKind::Config);
    if let Command::CreateFile { spec, .. } = &mut other {
        spec.name = "other".to_owned();
    }
    assert_eq!(world.refusal(other), "config other already exists");
}

#[test]
fn a_service_keeps_its_version_until_it_is_deployed_again() {
    let mut world = deployed();
    assert_eq!(version(&world), id(1));
    assert_eq!(world.try_one(put(2, "one")), Ok(vec![]), "nothing changed");
    world.ok(put(2, "two"));
    world.scale(1, 2);
    assert_eq!(version(&world), id(1), "scaling replaces no task");
    deploy(&mut world);
    assert_eq!(version(&world), id(2));
    let service = world.state.service(&service_id(1)).unwrap();
    let status = service.update_status.as_ref().unwrap();
    assert_eq!(status.state, UpdateState::Completed);
}

#[test]
fn other_labels_are_no_other_version() {
    let mut world = deployed();
    let mut command = put(2, "one");
    if let Command::CreateFile { spec, .. } = &mut command {
        spec.labels.insert("owner".to_owned(), "me".to_owned());
    }
    world.ok(command);
    assert_eq!(versions(&world), [id(1)]);
    assert_eq!(world.state.file(&id(1)).unwrap().spec.labels["owner"], "me");
}

#[test]
fn old_versions_go_once_no_service_can_return_to_them() {
    let mut world = deployed();
    world.ok(put(2, "two"));
    assert_eq!(clean_up(&world.state), [], "the service uses it");
    deploy(&mut world);
    assert_eq!(clean_up(&world.state), [], "a rollback needs it");
    world.ok(put(3, "three"));
    deploy(&mut world);
    assert_eq!(clean_up(&world.state), [Command::RemoveFile { id: id(1) }]);
    world.ok(Command::RemoveFile { id: id(1) });
    assert_eq!(versions(&world), [id(2), id(3)]);
    world.ok(Command::RemoveService { id: service_id(1) });
    assert_eq!(clean_up(&world.state), [Command::RemoveFile { id: id(2) }]);
}

#[test]
fn a_retired_file_goes_once_no_service_can_return_to_it() {
    let mut world = deployed();
    let retire = Command::RetireFile { id: id(1) };
    assert_eq!(world.try_one(retire.clone()), Ok(vec![]), "it is in use");
    world.update(1, |spec| {
        spec.task.containers[0].secrets.clear();
    });
    assert_eq!(
        world.try_one(retire.clone()).map(|events| events.len()),
        Ok(1)
    );
    assert_eq!(world.try_one(retire), Ok(vec![]), "once is enough");
    assert_eq!(clean_up(&world.state), [], "a rollback needs it");
    // A file with this name may come back.
    world.ok(put(2, "one"));
    assert_eq!(versions(&world), [id(1), id(2)]);
    world.ok(Command::RemoveService { id: service_id(1) });
    assert_eq!(clean_up(&world.state), [Command::RemoveFile { id: id(1) }]);
}

#[test]
fn a_file_in_use_stays() {
    let mut world = deployed();
    assert_eq!(
        world.refusal(Command::RemoveFile { id: id(1) }),
        "secret key is in use by service web: remove the service, or detach the secret with `swarmlet service \
         update --secret-rm key web`"
    );
    world.ok(Command::RemoveService { id: service_id(1) });
    world.ok(Command::RemoveFile { id: id(1) });
    let missing = Command::CreateService {
        id: service_id(2),
        spec: Box::new(with_key("web")),
    };
    assert_eq!(
        world.refusal(missing),
        "secret key not found: create it with `swarmlet secret create key FILE`"
    );
}

#[test]
fn a_rollback_needs_the_old_version() {
    let mut world = deployed();
    world.ok(put(2, "two"));
    deploy(&mut world);
    let roll_back = |world: &World| Command::RollbackService {
        id: service_id(1),
        expected: world.state.service(&service_id(1)).unwrap().version,
        message: String::new(),
    };
    let before = world.state.clone();
    world.ok(Command::RemoveFile { id: id(1) });
    let refusal = world.refusal(roll_back(&world));
    assert_eq!(
        refusal,
        "secret key was removed after the service had used it: update the service instead"
    );
    world.state = before;
    world.ok(roll_back(&world));
    assert_eq!(version(&world), id(1));
}

#[test]
fn the_state_has_a_limit() {
    let mut world = World::new(1);
    let mut create = |number: u8| {
        world.try_one(Command::CreateFile {
            id: id(number),
            kind: FileKind::Config,
            spec: FileSpec {
                name: format!("c{number}"),
                content: Content(vec![0; FileKind::Config.max_bytes()]),
                ..FileSpec::default()
            },
            replace: false,
        })
    };
    let refused = (0..=80).find_map(|number| create(number).err()).unwrap();
    assert!(
        refused.to_string().contains("are limited to 64 MiB"),
        "{refused}"
    );
    let most = (64 << 20) / FileKind::Config.max_bytes();
    assert_eq!(world.state.files().count(), most);
}

#[test]
fn a_plan_knows_the_limit() {
    let create = |number: usize| Change::CreateFile {
        kind: FileKind::Config,
        spec: FileSpec {
            name: format!("c{number}"),
            ..FileSpec::default()
        },
        bytes: FileKind::Config.max_bytes(),
    };
    let world = World::new(1);
    let check = |count: usize| {
        let changes: Vec<Change> = (0..count).map(create).collect();
        check(&world.state, &changes, world.now, 7)
    };
    let most = (64 << 20) / FileKind::Config.max_bytes();
    assert_eq!(check(most), Ok(()));
    let refused = check(most + 1).unwrap_err().to_string();
    assert!(refused.contains("are limited to 64 MiB"), "{refused}");
}

#[test]
fn a_plan_replaces_the_tasks_of_a_changed_secret() {
    let world = deployed();
    let unchanged = plan(&world.state, &[], world.now, 7).unwrap();
    assert_eq!(unchanged.steps, []);
    let service = world.state.service(&service_id(1)).unwrap();
    let changes = [
        Change::CreateFile {
            kind: FileKind::Secret,
            spec: key(""),
            bytes: 3,
        },
        Change::UpdateService {
            id: service.id.clone(),
            expected: service.version,
            spec: Box::new(with_key("web")),
        },
    ];
    let plan = plan(&world.state, &changes, world.now, 7).unwrap();
    let steps: Vec<String> = plan
        .steps
        .iter()
        .map(|step| format!("{} {:?}", step.action, step.object))
        .collect();
    assert_eq!(
        steps,
        [
            "update File(Secret, \"key\")",
            "update Service(\"web\")",
            "replace Task(\"web.1\")"
        ]
    );
}

#[test]
fn a_node_needs_files_while_it_may_start_the_container() {
    use RestartCondition::{Any, None, OnFailure};
    use TaskState::{Complete, Failed, Running};
    let mut task = deployed().members().remove(0);
    for (condition, expected) in [
        (Any, [true, true, true]),
        (OnFailure, [true, true, false]),
        (None, [true, false, false]),
    ] {
        task.spec.restart.condition = Some(condition);
        let found = [Running, Failed, Complete].map(|state| {
            task.status.state = state;
            task.needs_files()
        });
        assert_eq!(found, expected, "{condition:?}");
    }
}
