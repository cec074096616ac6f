use super::loader::{Loader, advice, job_id, running};
use super::tests::{settle, take, with_volumes, world};
use super::*;
use crate::model::{
    BackupNote, EngineNetwork, LastBackup, Mount, MountKind, OperationId, ServiceSpec, TaskState,
};
use crate::testing::{World, ingress, node_id, volume};

fn planned(plan: Result<Plan, Refused>) -> Operation {
    plan.unwrap()
        .operation(OperationId::from_random(77), Operation::MAX_STOP)
}

fn job(world: &World, name: &str, operation: &Operation) -> Result<ServiceSpec, Refused> {
    Loader::of(&world.state, name, None)?.job(&world.state, operation)
}

/// The sources of the mounts by their targets, with only the number of a scratch volume.
fn mounts(job: &ServiceSpec) -> Vec<String> {
    let line = |it: &Mount| format!("{}:{}", it.target, it.source.rsplit("}}-").next().unwrap());
    let mut lines = Vec::from_iter(job.task.containers[0].mounts.iter().map(line));
    lines.sort();
    lines
}

fn carry_out(world: &mut World, operation: &Operation) {
    world.pass(Duration::from_secs(1));
    world.ok(Command::BeginOperation(Box::new(operation.clone())));
    assert!(take(world, operation, Action::Hold));
    settle(world);
    for action in [
        Action::Install,
        Action::Succeed,
        Action::Tidy,
        Action::Forget,
    ] {
        assert!(take(world, operation, action));
    }
}

#[test]
fn no_client_reaches_a_loader_and_a_rehearsal_has_nothing_else() {
    let world = world(|db| {
        db.ports.push(ingress(5432, 5432));
        for path in ["/etc/db", "/var/run/db"] {
            let (kind, target) = (MountKind::Bind, path.to_owned());
            db.task.containers[0].mounts.push(Mount {
                kind,
                target,
                ..volume(path)
            });
        }
    });
    let restore = planned(plan_restore(&world.state, "data", None));
    let restore = job(&world, "data", &restore).unwrap();
    assert_eq!(mounts(&restore), ["/data:0", "/etc/db:/etc/db", "/wal:wal"]);
    assert_eq!(restore.task.written_data().count(), 1);
    let rehearsal = planned(plan_verify(&world.state, "data", None));
    assert_ne!(rehearsal.target, Some(node_id(1)));
    let rehearsal = job(&world, "data", &rehearsal).unwrap();
    assert_eq!(mounts(&rehearsal), ["/data:0", "/wal:2"]);
    for job in [restore, rehearsal] {
        assert_eq!(job.validate(), Ok(()));
        assert_eq!(job.task.engine_network(), Some(EngineNetwork::None));
        assert!(job.ports.is_empty() && !job.task.needs_client());
    }
}

#[test]
fn a_loader_runs_while_the_task_is_held_and_ends_with_its_driver() {
    let mut world = world(|_| {});
    let operation = planned(plan_restore(&world.state, "data", None));
    let spec = Box::new(job(&world, "data", &operation).unwrap());
    world.ok(Command::BeginOperation(Box::new(operation.clone())));
    assert!(take(&mut world, &operation, Action::Hold));
    settle(&mut world);
    let id = job_id(&operation.id);
    world.ok(Command::CreateService { id, spec });
    assert_eq!(running(&world.state, &operation.id, world.now), Ok(None));
    settle(&mut world);
    let task = running(&world.state, &operation.id, world.now);
    assert_eq!(task.unwrap().unwrap().node, Some(node_id(1)));
    assert_eq!(world.state.users_of(&operation).count(), 0);
    assert_eq!(world.state.volumes().count(), 2);
    world.pass(LEASE);
    world.settle();
    assert_eq!(
        errands(&world.state).count(),
        0,
        "it has the scratch volume"
    );
    settle(&mut world);
    assert_eq!(errands(&world.state).next().unwrap().2, Errand::Undo);
    let states = world
        .members()
        .into_iter()
        .map(|it| (it.name(), it.status.state));
    assert_eq!(
        Vec::from_iter(states),
        [("db.1".to_owned(), TaskState::Running)]
    );
    let is_read = |now| crate::backup_sets::is_being_read(&world.state, now);
    assert!(is_read(world.now) && !is_read(world.now.after(Operation::KEPT_FOR)));
}

#[test]
fn a_loader_gets_time_to_stop_only_while_its_files_are_needed() {
    for (has_failed, seconds) in [(false, 10), (true, 0)] {
        let mut world = world(|_| {});
        let operation = planned(plan_restore(&world.state, "data", None));
        let spec = Box::new(job(&world, "data", &operation).unwrap());
        world.ok(Command::BeginOperation(Box::new(operation.clone())));
        assert!(take(&mut world, &operation, Action::Hold));
        settle(&mut world);
        let id = job_id(&operation.id);
        world.ok(Command::CreateService {
            id: id.clone(),
            spec,
        });
        settle(&mut world);
        if has_failed {
            assert!(take(&mut world, &operation, Action::Abort));
        } else {
            world.ok(Command::RemoveService { id: id.clone() });
        }
        world.settle();
        let sent = crate::assignment::for_node(&world.state, world.state.tasks_of(&id));
        assert!(sent[0].desired > TaskState::Running);
        assert_eq!(
            sent[0].spec.stop_grace_period(),
            Duration::from_secs(seconds)
        );
    }
}

#[test]
fn a_failed_verification_gets_advice_that_fits_its_cause_and_changes_no_data() {
    for (nano_cpus, flag) in [(1 << 40, "--node"), (0, "--set")] {
        let mut world = world(|_| {});
        let operation = planned(plan_verify(&world.state, "data", None));
        let mut spec = Box::new(job(&world, "data", &operation).unwrap());
        spec.task.resources.reservations.nano_cpus = nano_cpus;
        world.ok(Command::BeginOperation(Box::new(operation.clone())));
        let id = job_id(&operation.id);
        world.ok(Command::CreateService { id, spec });
        settle(&mut world);
        let advice = advice(&world.state, &operation, "db");
        assert!(
            advice.contains(flag) && !advice.contains("restore"),
            "{advice}"
        );
    }
}

#[test]
fn another_lost_volume_of_the_container_comes_first() {
    let mut world = world(|_| {});
    world.node_is(1, NodeState::Down);
    let operation = planned(plan_restore(&world.state, "data", None));
    let refusal = job(&world, "data", &operation).unwrap_err().to_string();
    assert!(
        refusal.contains("`swarmlet volume restore wal`"),
        "{refusal}"
    );
    let name = "wal".to_owned();
    world.ok(Command::RemoveVolume { name });
    assert!(job(&world, "data", &operation).is_ok());
}

#[test]
fn the_service_and_the_slot_follow_from_the_name() {
    let mut world = world(|_| {});
    let mut shard = with_volumes("shard", &["pg17-{{.Task.Slot}}", "log-{{.Task.Slot}}"]);
    let mark = "swarmlet.backup.pg17-{{.Task.Slot}}".to_owned();
    shard.labels.insert(mark, "postgres".to_owned());
    world.create(2, shard);
    world.create(3, with_volumes("other", &["data"]));
    let operation = planned(plan_restore(&world.state, "pg17-3", None));
    let job = job(&world, "pg17-3", &operation).unwrap();
    assert_eq!(mounts(&job), ["/log-3:log-3", "/pg17-3:0"]);
    let of = |name, dumped_by| Loader::of(&world.state, name, dumped_by);
    assert_eq!(of("pg17-3", None).unwrap().command().unwrap(), "postgres");
    assert_eq!(of("data", Some("other")).unwrap().service(), "other");
    assert!(
        of("data", None)
            .unwrap_err()
            .0
            .starts_with("several services")
    );
    assert!(of("dta", None).unwrap_err().0.contains("check the name"));
}

#[test]
fn a_move_and_a_restore_continue_the_data_and_anything_else_begins_other_data() {
    let mut world = world(|_| {});
    let known = |world: &World| {
        let volume = world.state.volume("data").unwrap();
        (volume.data(), volume.last_backup.is_some())
    };
    let first = known(&world).0;
    let note = Command::NoteBackup(Box::new(BackupNote {
        volume: "data".to_owned(),
        data: first,
        backup: LastBackup {
            location: "s3://shop/a/b/id/20261226T031500Z/volumes/data.backup".to_owned(),
            ..LastBackup::default()
        },
    }));
    world.ok(note.clone());
    let place = crate::backup_schedule::usual_place(&world.state, "data");
    assert_eq!(place.unwrap().to_string(), "s3://shop/a/b");
    let plan = plan_move(&world.state, "data", world.state.node(&node_id(2)).unwrap());
    carry_out(&mut world, &planned(plan.map(Option::unwrap)));
    assert_eq!(known(&world), (first, true));
    let mut restore = planned(plan_restore(&world.state, "data", None));
    carry_out(&mut world, &restore);
    world.ok(note);
    assert_eq!(known(&world), (world.now, false));
    restore.data = Some(first);
    carry_out(&mut world, &restore);
    assert_eq!(known(&world).0, first);
}

#[test]
fn a_load_locks_its_volume_and_a_rehearsal_does_not() {
    let mut world = world(|_| {});
    let begin = |plan: Plan, number| {
        let operation = plan.operation(OperationId::from_random(number), Operation::MAX_STOP);
        Command::BeginOperation(Box::new(operation))
    };
    let load = plan_load("data", running_user(&world.state, "data").unwrap());
    let backup = begin(plan_backup(&world.state, "data").unwrap(), 2);
    world.ok(begin(plan_verify(&world.state, "data", None).unwrap(), 1));
    world.ok(begin(load.clone(), 77));
    settle(&mut world);
    assert_eq!(world.lines(), ["db.1 n1 running/running"]);
    assert!(
        world
            .refusal(backup.clone())
            .starts_with("a load of volume data")
    );
    assert!(take(&mut world, &planned(Ok(load)), Action::Succeed));
    world.ok(backup);
}

#[test]
fn wal_outside_the_volume_moves_inside_or_is_refused() {
    const DIRECTORY: &str = "POSTGRES_INITDB_WALDIR=";
    for (variable, is_moved, is_loadable) in [
        ("POSTGRES_INITDB_WALDIR=/wal/files", true, true),
        ("POSTGRES_INITDB_WALDIR=/data/wal", false, true),
        ("POSTGRES_INITDB_ARGS=-k --waldir=/wal", true, false),
        ("POSTGRES_INITDB_ARGS=-X/wal", true, false),
        ("POSTGRES_INITDB_ARGS=-X /data/wal", false, true),
    ] {
        let world = world(|db| db.task.containers[0].env.push(variable.to_owned()));
        let loader = Loader::of(&world.state, "data", None).unwrap();
        let restore = planned(plan_restore(&world.state, "data", None));
        let job = crate::wal::physical::job(&loader, &world.state, &restore).unwrap();
        assert_eq!(job.validate(), Ok(()));
        assert_eq!(mounts(&job), ["/data:0", "/wal:wal"]);
        let is_blank = job.task.containers[0].env == [DIRECTORY];
        assert_eq!(is_blank, is_moved && is_loadable, "{variable}");
        assert_eq!(loader.moved_wal().is_some(), is_moved, "{variable}");
        assert_eq!(loader.check_initdb().is_ok(), is_loadable, "{variable}");
    }
    let world = world(|db| {
        let mounts = db.task.containers[0].mounts.iter_mut();
        for mount in mounts.filter(|mount| mount.source == "wal") {
            mount.target = "/data/pg_wal".to_owned();
        }
    });
    let rehearsal = planned(plan_verify(&world.state, "data", None));
    assert!(job(&world, "data", &rehearsal).is_err());
}
