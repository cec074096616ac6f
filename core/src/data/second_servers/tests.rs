use crate::command::Command;
use crate::findings::{self, FindingLevel};
use crate::losses::{Request, assess};
use crate::model::{
    Autoscale, ModeKind, MountKind, OneOffCommand, ServiceSpec, TaskState, UpdateStrategy,
};
use crate::random::Random;
use crate::testing::{World, service_id, spec, volume};

const SLOT: &str = "{{.Task.Slot}}";

/// PostgreSQL with one replica on the volume `data`, and what the words of `how` change.
fn database(name: &str, how: &str) -> ServiceSpec {
    let (mut spec, mut mount) = (spec(name, 1), volume("data"));
    "/var/lib/postgresql/data".clone_into(&mut mount.target);
    "postgres:17".clone_into(&mut spec.task.containers[0].image);
    for word in how.replace("SLOT", SLOT).split_whitespace() {
        let (key, value) = word.split_once('=').unwrap_or((word, ""));
        let (text, options) = (value.to_owned(), &mut mount.options.volume);
        match key {
            "mode" => spec.mode = value.parse::<ModeKind>().unwrap().initial(),
            "replicas" => spec.mode = spec.mode.scaled(value.parse().unwrap()).unwrap(),
            "autoscale" => {
                spec.autoscale = Some(Autoscale {
                    min: 1,
                    max: 3,
                    cpu_percent: None,
                })
            }
            "blue-green" => spec.release.strategy = Some(UpdateStrategy::BlueGreen),
            "one-per-node" => spec.task.placement.max_replicas = 1,
            "on" => {
                spec.task.placement.constraints =
                    vec![format!("node.hostname=={value}").parse().unwrap()]
            }
            "image" => spec.task.containers[0].image = text,
            "arg" => spec.task.containers[0].args.push(text),
            "env" => spec.task.containers[0].env.push(text),
            "mark" => drop(spec.labels.insert("swarmlet.backup.data".to_owned(), text)),
            "volume" => mount.source = text,
            "path" => (mount.kind, mount.source) = (MountKind::Bind, text),
            "target" => mount.target = text,
            "subpath" => options.subpath = text,
            "device" => drop(options.driver.options.insert("device".to_owned(), text)),
            "ro" => mount.read_only = true,
            _ => panic!("what is {word}?"),
        }
    }
    spec.task.containers[0].mounts = vec![mount];
    spec
}

fn refusal(world: &World, specs: &[&ServiceSpec]) -> Option<String> {
    let request = Request::RunServers {
        specs,
        removed: &[],
    };
    assess(&world.state, request)
        .err()
        .map(|refusal| refusal.text)
}

fn running(services: &[ServiceSpec]) -> World {
    let mut world = World::new(2);
    for (spec, number) in services.iter().zip(1..) {
        world.create(number, spec.clone());
    }
    world.settle();
    world.run_all();
    world
}

fn has_problem(world: &World) -> bool {
    let found = findings::all(&world.state, world.now);
    found
        .iter()
        .any(|finding| finding.kind == "second-server" && finding.level == FindingLevel::Problem)
}

/// The tasks that have a node, and the volume `data`.
fn servers(world: &World) -> usize {
    let tasks = world
        .state
        .tasks()
        .filter(|task| task.is_live() && task.node.is_some());
    tasks.filter(|task| task.volumes() == ["data"]).count()
}

fn roll_back(world: &mut World) {
    let expected = world.state.service(&service_id(1)).unwrap().version;
    world.ok(Command::RollbackService {
        id: service_id(1),
        expected,
        message: String::new(),
    });
    world.settle();
}

fn replicas(world: &World) -> Option<u32> {
    world
        .state
        .service(&service_id(1))
        .unwrap()
        .spec
        .mode
        .replicas()
}

#[test]
fn the_tasks_of_a_service_do_not_share_a_data_directory() {
    for (how, is_refused) in [
        ("", false),
        ("replicas=2", true),
        ("autoscale", true),
        ("replicas=2 image=shop", true),
        ("replicas=2 image=redis target=/data", true),
        ("replicas=2 image=mongo target=/data/db", true),
        ("replicas=2 target=/var/lib/postgresql/", true),
        ("replicas=2 target=/pg env=PGDATA=/pg/17", true),
        ("replicas=2 target=/pg arg=postgres arg=-D arg=/pg/17", true),
        ("replicas=2 target=/pg image=shop mark=postgres", true),
        ("replicas=2 volume={{.Service.ID}}", true),
        ("replicas=2 volume={{.Node.ID}}", true),
        ("replicas=2 path=/srv/pg", true),
        ("replicas=2 one-per-node device=:/pg", true),
        ("replicas=2 volume=data-SLOT device=:/pg", true),
        ("replicas=2 mode=global device=:/pg", true),
        ("mode=replicated-job replicas=2", true),
        ("replicas=0 blue-green", true),
        ("replicas=2 volume=data-SLOT", false),
        ("replicas=2 volume=data-SLOT device=:/pg/SLOT", false),
        ("replicas=2 volume={{.Task.ID}}", false),
        ("replicas=2 env=PGDATA=/var/lib/postgresql/data/SLOT", false),
        ("replicas=2 path=/srv/pg one-per-node", false),
        ("replicas=2 target=/var/lib/postgresql/archive", false),
        ("replicas=2 ro", false),
        ("replicas=2 arg=pgbackrest", false),
        ("mode=replicated-job replicas=2 arg=/check.sh", false),
        ("mode=global", false),
        ("mode=global device=:/pg on=n1", false),
    ] {
        let found = refusal(&World::new(2), &[&database("db", how)]);
        assert_eq!(found.is_some(), is_refused, "{how}: {found:?}");
    }
}

#[test]
fn another_service_does_not_become_the_second_server() {
    for (first, second, is_refused) in [
        ("", "", true),
        ("", "image=timescale/timescaledb:2", true),
        ("", "mode=replicated-job", true),
        ("", "mode=global", true),
        ("", "path=/var/lib/docker/volumes/data/_data", true),
        (
            "image=shop:1 arg=/start.sh",
            "image=shop:2 arg=/start.sh arg=-v",
            true,
        ),
        ("volume=data-SLOT replicas=3", "volume=data-2", true),
        ("volume=a device=:/pg", "volume=b device=:/pg/", true),
        (
            "path=/srv/pg target=/var/lib/postgresql",
            "path=/srv//pg/x/../data on=n2",
            true,
        ),
        ("subpath=a", "subpath=./a/", true),
        ("subpath=a", "subpath=ab", false),
        ("path=/srv/pg on=n1", "path=/srv/pg on=n2", false),
        (
            "env=PGDATA=/var/lib/postgresql/data/16",
            "env=PGDATA=/var/lib/postgresql/data/17",
            false,
        ),
        ("replicas=0", "", false),
        ("", "replicas=0", false),
        ("", "ro", false),
        ("", "image=pgbackrest", false),
        ("", "arg=crond", false),
        ("", "arg=sleep arg=infinity", false),
        ("", "image=php replicas=3 blue-green", false),
    ] {
        let [first, second] = [database("db", first), database("other", second)];
        let mut world = running(std::slice::from_ref(&first));
        let found = refusal(&world, &[&second]);
        assert_eq!(found.is_some(), is_refused, "{second:?}: {found:?}");
        let in_one_file = refusal(&World::new(2), &[&first, &second]);
        assert_eq!(in_one_file.is_some(), is_refused, "{second:?}");

        world.create(2, second.clone());
        assert_eq!(refusal(&world, &[&first, &second]), None);
        assert_eq!(has_problem(&world), is_refused, "{second:?}");
    }
}

#[test]
fn the_refusal_shows_a_volume_for_each_slot_and_how_the_data_gets_there() {
    let world = running(&[database("db", "")]);
    assert_eq!(
        refusal(&world, &[&database("db", "replicas=2")]).unwrap(),
        "service db would run several servers of PostgreSQL on volume data, which destroys the database: use one \
         replica; for separate databases, give each slot its own volume: mount \
         type=volume,source=data-{{.Task.Slot}},target=/var/lib/postgresql/data; these volumes start empty; to keep the \
         data in slot 1, stop the clients, and before that change run `swarmlet volume backup data FILE`; after the \
         change, run `swarmlet volume restore data-1 FILE`; or, if no second server can start, pass --allow-data-loss"
    );
    let followed = database("db", "replicas=2 volume=data-SLOT");
    assert!(
        super::emptied(&world.state, &followed)
            .unwrap()
            .contains("the present data stays in volume data")
    );
    assert_eq!(super::emptied(&world.state, &database("db", "")), None);
}

#[test]
fn servers_that_already_share_a_directory_stay_and_do_not_multiply() {
    let mut world = running(&[database("db", "replicas=3")]);
    assert!(has_problem(&world) && servers(&world) == 3);
    for (how, is_refused) in [
        ("replicas=3 env=A=1", false),
        ("replicas=2", false),
        ("replicas=4", true),
        ("replicas=3 volume=other", true),
        ("replicas=3 blue-green", true),
    ] {
        assert_eq!(
            refusal(&world, &[&database("db", how)]).is_some(),
            is_refused,
            "{how}"
        );
    }
    world.scale(1, 1);
    assert!(!has_problem(&world));
    assert!(super::must_not_grow(
        &world.state,
        world.state.service(&service_id(1)).unwrap()
    ));
}

#[test]
fn a_rollback_runs_one_replica_and_none_beside_another_server() {
    let mut world = running(&[database("db", "")]);
    world.update(1, |spec| {
        *spec = database("db", "replicas=3 volume=data-SLOT autoscale")
    });
    world.settle();
    world.run_all();
    roll_back(&mut world);
    assert_eq!((replicas(&world), has_problem(&world)), (Some(1), false));
    assert!(servers(&world) <= 2, "{:?}", world.lines());

    let mut world = running(&[database("db", "")]);
    world.update(1, |spec| *spec = database("db", "volume=new"));
    // The update may still fail.
    assert!(refusal(&world, &[&database("other", "")]).is_some());
    let old = world.members().remove(0);
    world.report(&old.id, TaskState::Failed);
    world.create(2, database("other", ""));
    world.settle();
    roll_back(&mut world);
    assert_eq!((replicas(&world), servers(&world)), (Some(0), 1));
}

#[test]
fn a_restore_runs_one_replica() {
    let mut world = running(&[database("db", "replicas=2")]);
    let backup = world.state.clone();
    world.scale(1, 0);
    let supply = crate::images::backups::Supply::default();
    let plan = crate::restore::plan(&world.state, &backup, &supply, &mut Random::new(1)).unwrap();
    assert!(
        plan.changes
            .iter()
            .any(|line| line.starts_with("service db gets one replica")),
        "{:?}",
        plan.changes
    );
    plan.commands
        .into_iter()
        .for_each(|command| world.ok(command));
    assert_eq!(replicas(&world), Some(1));
}

#[test]
fn a_server_waits_for_the_last_one_on_its_directory() {
    let mut world = running(&[database("db", "")]);
    let old = world.members().remove(0);
    world.ok(Command::RemoveService { id: service_id(1) });
    world.create(2, database("renamed", ""));
    world.settle();
    let reason = world.members().remove(0).status.error.unwrap();
    assert_eq!(
        reason,
        "task db.1 still runs PostgreSQL on volume data: waiting until it has stopped"
    );
    world.report(&old.id, TaskState::Shutdown);
    world.settle();
    assert!(world.members()[0].node.is_some());
}

#[test]
fn new_slots_do_not_get_the_shared_volume_of_the_earlier_version() {
    let mut world = running(&[database("db", "")]);
    let mut next = database("db", "replicas=3 volume=data-SLOT");
    next.pre_start = vec![OneOffCommand {
        args: vec!["migrate".to_owned()],
        ..OneOffCommand::default()
    }];
    world.update(1, |spec| *spec = next);
    world.settle();
    assert_eq!(servers(&world), 1, "{:?}", world.lines());
    roll_back(&mut world);
    assert_eq!((replicas(&world), servers(&world)), (Some(1), 1));
}

#[test]
fn a_run_does_not_start_the_server_by_its_name() {
    let world = running(&[database("db", "")]);
    for (args, is_refused) in [
        ("", true),
        ("postgres", true),
        ("-c fsync=off", true),
        ("postgres --version", false),
        ("psql", false),
    ] {
        let command = OneOffCommand {
            args: args.split_whitespace().map(str::to_owned).collect(),
            ..OneOffCommand::default()
        };
        let parent = world.state.service(&service_id(1)).unwrap();
        let job = crate::one_off::run(
            &world.state,
            parent,
            &service_id(2),
            &command,
            Default::default(),
        );
        assert_eq!(job.is_err(), is_refused, "{args}");
    }
}

#[test]
fn a_sidecar_may_run_any_program_but_a_second_server() {
    for (how, is_refused) in [
        ("", true),
        ("arg=postgres arg=-p arg=5433", true),
        ("volume=other", false),
        ("ro", false),
        ("arg=pgbackrest", false),
        ("arg=/backup.sh", false),
        ("arg=sleep arg=1d", false),
    ] {
        let mut db = database("db", "");
        let mut sidecar = database("side", how).task.containers[0].clone();
        sidecar.sidecar = Some(crate::model::Sidecar {
            name: "side".to_owned(),
            ..Default::default()
        });
        db.task.containers.push(sidecar);
        let refused = refusal(&World::new(1), &[&db]);
        assert_eq!(refused.is_some(), is_refused, "{how}: {refused:?}");
        let world = running(&[db.clone()]);
        assert_eq!(refusal(&world, &[&db]), None, "{how}");
        assert_eq!(
            super::problems(&world.state).len(),
            usize::from(is_refused),
            "{how}"
        );
    }
}
