use super::*;
use crate::model::{
    ManagerInfo, NodeState, OneOffCommand, ReportedVolume, RestartCondition, Role, ServiceMode,
    ServiceSpec, VolumeCopy, VolumeList,
};
use crate::restore::{on_new_host, stranded};
use crate::testing::{World, node, node_id, spec, volume};

const STEP: &str = "web-pre-start-1";

/// The time at which all work of [`deployed`] has completed.
const COMPLETED: Timestamp = Timestamp(1_000_000);
const BEFORE: Timestamp = Timestamp(COMPLETED.0 - 1);

fn in_stack(name: &str, after: &[(&str, Condition)]) -> ServiceSpec {
    let mut spec = spec(name, 1);
    spec.labels
        .insert(NAMESPACE_LABEL.to_owned(), "shop".to_owned());
    spec.depends_on = Vec::from_iter(after.iter().map(|&(service, condition)| Dependency {
        service: service.to_owned(),
        condition,
    }));
    spec
}

/// `web` has a step, `api` awaits the service `migrate`, and `report` is a job with a step. All use `db`.
fn deployed() -> World {
    let mut world = World::new(1);
    let mut db = in_stack("db", &[]);
    "postgres:17".clone_into(&mut db.task.containers[0].image);
    db.task.containers[0].mounts = vec![Mount {
        target: "/var/lib/postgresql/data".to_owned(),
        ..volume("data")
    }];
    let (mut web, mut report) = (in_stack("web", &[]), in_stack("report", &[]));
    web.pre_start = vec![OneOffCommand {
        args: vec!["migrate".to_owned()],
        ..OneOffCommand::default()
    }];
    report.pre_start.clone_from(&web.pre_start);
    report.mode = ServiceMode::ReplicatedJob {
        max_concurrent: 1,
        total_completions: 1,
    };
    let mut migrate = in_stack("migrate", &[]);
    migrate.task.restart.condition = Some(RestartCondition::None);
    let api = in_stack("api", &[("migrate", Condition::Completed)]);
    for (spec, number) in [db, web, migrate, api, report].into_iter().zip(1..) {
        world.create(number, spec);
    }
    world.settle();
    for name in [STEP, "migrate", "report-pre-start-1", "report"] {
        end(&mut world, name, TaskState::Complete);
    }
    world.run_all();
    world.settle();
    assert_eq!(placed(&world), ["api", "db", "web"]);
    world
}

/// Node 1 is lost, and node 9 has restored the cluster.
fn restored(old: &World) -> World {
    let mut host = node(9);
    host.spec.role = Role::Manager;
    host.manager = Some(ManagerInfo {
        raft_id: old.state.cluster().unwrap().next_raft_id,
        address: ([10, 0, 0, 9], 2377).into(),
    });
    let (now, names) = (Timestamp(5_000_000), ["data".to_owned()]);
    let state = on_new_host(&old.state, host, Some(("s3://b/p", &names[..])), now).unwrap();
    let mut world = World { state, now };
    world.pass(Duration::from_secs(1));
    world.node_is(1, NodeState::Down);
    world.settle();
    world
}

fn bring_back(world: &mut World) {
    let (name, identity) = ("data".to_owned(), "new".to_owned());
    let list = VolumeList {
        volumes: vec![ReportedVolume {
            name: name.clone(),
            identity: identity.clone(),
            ..ReportedVolume::default()
        }],
        ..VolumeList::default()
    };
    let node = node_id(9);
    world.ok(crate::volumes::report(&world.state, &node, &list).unwrap());
    world.ok(Command::UseVolume(Box::new(VolumeCopy {
        name: name.clone(),
        node,
        identity,
    })));
    world.ok(Command::EndReturn { volume: name });
    world.settle();
}

/// Lets the leader decide with data of this time, and returns what it waits for.
fn lead(world: &mut World, data_at: Option<Timestamp>) -> Vec<NextRepeat> {
    let times = BTreeMap::from_iter(data_at.map(|time| ("data".to_owned(), time)));
    loop {
        let all = Vec::from_iter(next(&world.state, &times, world.now).map(|(_, next)| next));
        let mut commands = all.iter().filter_map(|next| match next {
            NextRepeat::Propose(command) => Some(command.clone()),
            _ => None,
        });
        let Some(command) = commands.next() else {
            return all;
        };
        world.ok(command);
        world.settle();
    }
}

fn start_database(world: &mut World) {
    world.run_all();
    world.pass(LISTEN_WITHIN);
}

#[track_caller]
fn end(world: &mut World, name: &str, state: TaskState) {
    let mut tasks = world.state.tasks().filter(|task| task.is_live());
    let id = tasks
        .find(|task| task.service_name == name)
        .unwrap()
        .id
        .clone();
    drop(tasks);
    world.report(&id, state);
    world.settle();
}

/// The services with a task on a ready node, sorted.
fn placed(world: &World) -> Vec<String> {
    let is_ready = |id| world.state.node(id).is_some_and(Node::is_ready);
    let tasks = world.state.tasks().filter(|task| task.is_live());
    let tasks = tasks.filter(|task| task.node.as_ref().is_some_and(is_ready));
    let names = BTreeSet::from_iter(tasks.map(|task| task.service_name.clone()));
    Vec::from_iter(names)
}

#[test]
fn an_older_database_gets_the_migrations_before_any_task_and_no_other_job_runs() {
    for data_at in [Some(BEFORE), None] {
        let mut world = restored(&deployed());
        let waits = NextRepeat::Wait("volume data must be restored first".to_owned());
        assert_eq!(lead(&mut world, None), [waits.clone(), waits]);
        assert!(placed(&world).is_empty());
        bring_back(&mut world);
        world.run_all();
        lead(&mut world, data_at);
        assert_eq!(placed(&world), ["db"], "it does not listen yet");
        start_database(&mut world);
        lead(&mut world, data_at);
        assert_eq!(placed(&world), ["db", "migrate", STEP]);
        end(&mut world, STEP, TaskState::Complete);
        lead(&mut world, data_at);
        assert_eq!(placed(&world), ["db", "migrate", "web"]);
        end(&mut world, "migrate", TaskState::Complete);
        assert_eq!(lead(&mut world, data_at), []);
        assert_eq!(placed(&world), ["api", "db", "web"]);
    }
}

#[test]
fn a_database_from_after_the_migrations_repeats_nothing() {
    let mut world = restored(&deployed());
    bring_back(&mut world);
    assert_eq!(lead(&mut world, Some(COMPLETED)), []);
    assert_eq!(placed(&world), ["api", "db", "web"]);
}

#[test]
fn a_database_whose_host_has_survived_repeats_nothing() {
    let mut world = restored(&deployed());
    world.node_is(1, NodeState::Ready);
    world.ok(Command::EndReturn {
        volume: "data".to_owned(),
    });
    assert_eq!(lead(&mut world, None), []);
    assert_eq!(placed(&world), ["api", "db", "web"]);
}

#[test]
fn a_database_without_a_backup_is_named_and_gets_its_migrations_once_it_starts_empty() {
    let mut world = restored(&deployed());
    assert!(
        stranded(&world.state).unsaved.is_empty(),
        "it is on its way"
    );
    world.ok(Command::EndReturn {
        volume: "data".to_owned(),
    });
    assert_eq!(
        stranded(&world.state).unsaved,
        [
            "volume data is only on n1, which has not reconnected, and has no backup: to start with an empty volume, run `swarmlet volume rm data`"
        ]
    );
    assert!(matches!(lead(&mut world, None)[0], NextRepeat::Fail(_)));
    world.ok(Command::RemoveVolume {
        name: "data".to_owned(),
    });
    let list = VolumeList::default();
    world.ok(crate::volumes::report(&world.state, &node_id(9), &list).unwrap());
    world.settle();
    start_database(&mut world);
    lead(&mut world, None);
    assert_eq!(placed(&world), ["db", "migrate", STEP]);
}

#[test]
fn a_failed_repetition_holds_the_tasks_until_a_later_version_has_migrated() {
    let mut world = restored(&deployed());
    bring_back(&mut world);
    start_database(&mut world);
    lead(&mut world, None);
    end(&mut world, STEP, TaskState::Failed);
    end(&mut world, "migrate", TaskState::Failed);
    let left = lead(&mut world, None);
    assert!(
        matches!(left[..], [NextRepeat::Fail(_), NextRepeat::Fail(_)]),
        "{left:?}"
    );
    assert_eq!(placed(&world), ["db"]);
    let found = crate::findings::all(&world.state, world.now);
    let is_about_web = |text: &str| text.contains("lacks the migrations of service web");
    let mut outages = found.iter().filter(|finding| finding.is_outage);
    assert!(outages.any(|it| is_about_web(&it.text)), "{found:?}");
    for number in [2, 3] {
        world.update(number, |spec| spec.task.force_update += 1);
    }
    world.settle();
    end(&mut world, STEP, TaskState::Complete);
    end(&mut world, "migrate", TaskState::Complete);
    assert_eq!(lead(&mut world, None), []);
    assert_eq!(placed(&world), ["api", "db", "web"]);
}

#[test]
fn the_steps_of_the_database_itself_wait_only_for_its_volume() {
    let mut old = deployed();
    let steps = old
        .state
        .service_named("web")
        .unwrap()
        .spec
        .pre_start
        .clone();
    old.update(1, |spec| spec.pre_start = steps);
    old.settle();
    end(&mut old, "db-pre-start-1", TaskState::Complete);
    let mut world = restored(&old);
    bring_back(&mut world);
    lead(&mut world, None);
    assert_eq!(placed(&world), ["db-pre-start-1"]);
    end(&mut world, "db-pre-start-1", TaskState::Complete);
    lead(&mut world, None);
    assert_eq!(placed(&world), ["db"]);
}
