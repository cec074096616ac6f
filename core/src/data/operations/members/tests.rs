use std::time::Duration;

use super::*;
use crate::backup_schedule::planned;
use crate::command::Command;
use crate::model::{
    BackupNote, Condition, ContainerStatus, Dependency, LastBackup, ManagerInfo, OneOffCommand,
    OperationAction as Action, OperationId, PrimaryClaim, Problem, ProblemKind, Role, ServiceSpec,
    TaskState,
};
use crate::one_off::{self, NoRun, Streams};
use crate::operations::tests::{settle, take};
use crate::operations::{LEASE, plan_backup, plan_empty, plan_move, plan_restore};
use crate::primary;
use crate::primary::holds_clients;
use crate::restore::{NextReturn, next_return, on_new_host};
use crate::testing::{World, node, node_id, observed, service_id, spec, volume};

pub(crate) fn replicated(name: &str, mark: &str) -> ServiceSpec {
    let (mut spec, source) = (spec(name, 3), format!("{name}-{{{{.Task.Slot}}}}"));
    spec.task.containers[0].mounts = vec![volume(&source)];
    spec.task.placement.max_replicas = 1;
    spec.labels
        .insert(format!("swarmlet.backup.{source}"), mark.to_owned());
    spec.primary.command = (name == "db").then(|| "is-primary".to_owned());
    spec.normalize();
    spec
}

/// `db` and its coordinator on three nodes, with slot 2 as the primary. The fourth node is free.
pub(super) fn world() -> World {
    let mut world = World::new(3);
    let mut db = replicated("db", "postgres");
    db.depends_on = vec![Dependency {
        service: "etcd".to_owned(),
        condition: Condition::Started,
    }];
    world.create(2, replicated("etcd", "false"));
    world.create(1, db);
    settle(&mut world);
    world.ok(Command::AddNode {
        node: Box::new(node(4)),
    });
    elect(&mut world, 2);
    world
}

/// Lets only this slot pass the primary check.
pub(crate) fn claim(world: &mut World, slot: u32) {
    let tasks = world.state.tasks().filter(|task| task.service_name == "db");
    let running = tasks.filter(|task| task.status.state == TaskState::Running);
    for task in running.cloned().collect::<Vec<_>>() {
        let mut status = observed(&task, TaskState::Running);
        let claim = if task.slot == slot {
            PrimaryClaim::Passes
        } else {
            PrimaryClaim::Fails
        };
        status.container = Some(ContainerStatus {
            primary_claim: Some(claim),
            ..ContainerStatus::default()
        });
        world.ok(Command::ReportTask {
            id: task.id,
            by: task.node,
            status: Box::new(status),
        });
    }
}

fn elect(world: &mut World, slot: u32) {
    world.pass(primary::REPORTS_ARRIVE);
    claim(world, slot);
    world.settle();
}

pub(super) fn members(world: &World) -> MemberVolumes<'_> {
    MemberVolumes::of(&world.state, "db-3").unwrap()
}

fn is_held(world: &World) -> bool {
    holds_clients(&world.state, members(world).service)
}

fn home(world: &World, name: &str) -> u8 {
    let id = &world.state.volume(name).unwrap().node;
    (1..=9).find(|&number| node_id(number) == *id).unwrap()
}

fn begin(world: &mut World, plan: Plan) -> Operation {
    let id = OperationId::from_random(world.state.version().0.into());
    let operation = Operation {
        kept_as: Some(format!("{id}.backup")),
        data: backup_record(&world.state, &plan.volumes[0]).map(crate::model::Volume::data),
        ..plan.operation(id, Operation::MAX_STOP)
    };
    world.ok(Command::BeginOperation(Box::new(operation.clone())));
    operation
}

/// A restore whose load has begun.
fn begin_load(world: &mut World) -> Operation {
    let plan = plan_primary_load(&world.state, members(world)).unwrap();
    let load = begin(world, plan);
    assert!(take(world, &load, Action::Hold));
    assert!(is_held(world) && !take(world, &load, Action::Install));
    world.pass(liveness::grace(&world.state) + ACKNOWLEDGE_WITHIN);
    world.settle();
    assert!(!take(world, &load, Action::Succeed) && take(world, &load, Action::Install));
    load
}

/// Removes the node of a volume, and adds another one.
fn replace_host(world: &mut World, name: &str, new: u8) {
    let id = world.state.volume(name).unwrap().node.clone();
    world.ok(Command::RemoveNode { id });
    world.ok(Command::AddNode {
        node: Box::new(node(new)),
    });
    settle(world);
}

#[test]
fn a_slot_is_found_between_other_digits() {
    let world = world();
    let slot = |name| {
        members(&world)
            .service
            .slot_of_volume("pg15{{.Task.Slot}}0-{{.Service.Name}}", name)
    };
    let names = [
        "pg1510-db",
        "pg15120-db",
        "pg1500-db",
        "pg15010-db",
        "pg1510-db-before",
        "é",
    ];
    assert_eq!(names.map(slot), [Some(1), Some(12), None, None, None, None]);
}

#[test]
fn the_only_dump_comes_from_the_primary() {
    let mut world = world();
    assert!(planned(&world.state).keys().eq(["db-1"]));
    let before = world.state.clone();
    assert_eq!(dump_source(&before, "db-1").unwrap().1, "db-2");
    elect(&mut world, 0);
    assert!(
        dump_source(&world.state, "db-2")
            .unwrap_err()
            .0
            .contains("no confirmed primary")
    );
    elect(&mut world, 3);
    assert_eq!(dump_source(&world.state, "db-1").unwrap().1, "db-3");
    elect(&mut world, 2);
    assert!(check_dump(&before, &world.state, "db-1").is_err());
}

#[test]
fn the_history_and_a_failed_load_outlast_all_members() {
    let mut world = world();
    let data = members(&world).record().unwrap().data();
    let backup = LastBackup {
        at: world.now,
        bytes: 9,
        ..LastBackup::default()
    };
    world.ok(Command::NoteBackup(Box::new(BackupNote {
        volume: "db-1".to_owned(),
        data,
        backup: backup.clone(),
    })));
    let first = begin_load(&mut world);
    for (slot, primary) in [(1, 3), (2, 1), (3, 2)] {
        elect(&mut world, primary);
        replace_host(&mut world, &format!("db-{slot}"), 4 + slot);
        world.pass(LEASE);
        elect(&mut world, primary);
        world.pass(LEASE);
        world.settle();
    }
    assert!(
        ["db-1", "db-2", "db-3"]
            .iter()
            .all(|name| home(&world, name) > 3)
    );
    assert!(
        members(&world)
            .records()
            .all(|volume| volume.data() == data && volume.last_backup.as_ref() == Some(&backup))
    );
    assert!(is_held(&world) && dump_source(&world.state, "db-1").is_err());
    assert_eq!(crate::volumes::backup_advice(&world.state, "db-1"), None);
    let (state, service) = (&world.state, members(&world).service);
    let word = crate::condition::of(service, state.tasks(), state.nodes(), world.now).word;
    assert_eq!(word.to_string(), "no-primary");

    let (tasks, second) = (world.members(), begin_load(&mut world));
    let (state, service) = (&world.state, members(&world).service);
    let found = crate::condition::with_operations(
        service,
        state.tasks(),
        [],
        state.operations(),
        world.now,
    );
    assert_eq!(found.word.to_string(), "restoring");
    assert!(restore_advice(members(&world)).contains(&first.kept_as.unwrap()));
    assert!(take(&mut world, &second, Action::Succeed));
    world.settle();
    assert!(!is_held(&world));
    assert_eq!(world.members(), tasks);
}

#[test]
fn a_drain_waits_for_the_load() {
    let mut world = world();
    let load = begin_load(&mut world);
    let primary = primary_of(&world.state, members(&world))
        .unwrap()
        .0
        .id
        .clone();
    world.availability(home(&world, "db-2"), crate::model::Availability::Drain);
    world.settle();
    assert!(world.state.task(&primary).unwrap().is_member());
    assert!(take(&mut world, &load, Action::Succeed));
    world.settle();
    assert!(!world.state.task(&primary).unwrap().is_member());
}

#[test]
fn no_load_begins_while_a_balancer_keeps_an_old_table() {
    let mut world = world();
    let plan = plan_primary_load(&world.state, members(&world)).unwrap();
    let load = begin(&mut world, plan);
    assert!(take(&mut world, &load, Action::Hold));
    world.node_is(4, NodeState::Unknown);
    world.pass(liveness::grace(&world.state) + ACKNOWLEDGE_WITHIN);
    world.settle();
    assert!(is_held(&world) && !take(&mut world, &load, Action::Install));
    let problems = vec![Problem {
        since: world.now,
        kind: ProblemKind::Silent,
    }];
    world.ok(Command::ReportProblems {
        id: node_id(4),
        problems,
    });
    world.settle();
    assert!(!is_held(&world));
    assert!(
        plan_primary_load(&world.state, members(&world))
            .unwrap_err()
            .0
            .starts_with("clients on n4")
    );
}

#[test]
fn only_one_member_stops_and_none_gets_old_files() {
    let mut world = world();
    assert!(
        plan_restore(&world.state, "db-1", None)
            .unwrap_err()
            .0
            .contains("one member")
    );
    assert!(
        replicated("db", "files").validate().is_err()
            && replicated("other", "files").validate().is_ok()
    );
    let copy = plan_backup(&world.state, "db-1").unwrap();
    let moving =
        |world: &World| plan_move(&world.state, "db-3", world.state.node(&node_id(4)).unwrap());
    let plans = [copy, moving(&world).unwrap().unwrap()];
    let [first, second] = plans.map(|plan| begin(&mut world, plan));
    assert!(take(&mut world, &first, Action::Hold) && take(&mut world, &second, Action::Hold));
    let error = &world.state.operation(&second.id).unwrap().error;
    assert!(
        error.starts_with("this would stop db.3 while db.1 is not healthy"),
        "{error}"
    );
    assert_eq!(moving(&world).unwrap_err().0, *error);
    let load = plan_primary_load(&world.state, members(&world)).unwrap();
    let load = load.operation(OperationId::from_random(1), Operation::MAX_STOP);
    assert!(
        world
            .try_one(Command::BeginOperation(Box::new(load)))
            .is_err()
    );
}

#[test]
fn steps_and_runs_get_no_volume_of_a_member() {
    let world = world();
    let (db, command) = (members(&world).service, OneOffCommand::default());
    let run = one_off::run(
        &world.state,
        db,
        &service_id(9),
        &command,
        Streams::default(),
    );
    assert_eq!(run, Err(NoRun::HasPrimary("db".to_owned())));
    for step in [None, Some(1)] {
        let job = one_off::inherit::job(&world.state, db, "job".to_owned(), step, &command);
        assert_eq!(job.task.containers[0].mounts, []);
    }
}

/// The cluster continues on node 9, and all old nodes are down.
fn lost_cluster() -> World {
    let (old, mut host, now) = (world(), node(9), Timestamp(5_000_000));
    host.spec.role = Role::Manager;
    host.manager = Some(ManagerInfo {
        raft_id: old.state.cluster().unwrap().next_raft_id,
        address: ([10, 0, 0, 9], 2377).into(),
    });
    let state = on_new_host(
        &old.state,
        host,
        Some(("s3://b/p", &["db-1".to_owned()])),
        now,
    )
    .unwrap();
    let mut world = World { state, now };
    for number in 1..=4 {
        assert!(number == 4 || next_return(&world.state).next().is_none());
        world.node_is(number, NodeState::Down);
    }
    world.pass(Duration::from_secs(60));
    settle(&mut world);
    world
}

/// Takes the leader's steps other than the load, and returns the volumes that it has emptied.
fn bring_back(world: &mut World) -> Vec<String> {
    let mut emptied = Vec::new();
    loop {
        let next = next_return(&world.state).find_map(|next| match next {
            NextReturn::End(name) => Some((name.to_owned(), None)),
            NextReturn::Empty(lost) => Some((
                lost.name.clone(),
                Some(plan_empty(&world.state, &lost.name).ok()?),
            )),
            NextReturn::Restore(_) => None,
        });
        match next {
            None => return emptied,
            Some((volume, None)) => world.ok(Command::EndReturn { volume }),
            Some((volume, Some(plan))) => {
                let operation = begin(world, plan);
                for action in [Action::Hold, Action::Install, Action::Succeed, Action::Tidy] {
                    assert!(take(world, &operation, action), "{volume} {action:?}");
                    settle(world);
                }
                emptied.push(volume);
            }
        }
    }
}

#[test]
fn a_lost_cluster_starts_empty_and_holds_clients_until_the_load() {
    let mut world = lost_cluster();
    let data = members(&world).record().unwrap().data();
    assert_eq!(bring_back(&mut world), ["db-1", "etcd-1"]);
    for number in [7, 8] {
        world.ok(Command::AddNode {
            node: Box::new(node(number)),
        });
    }
    assert_eq!(bring_back(&mut world), ["db-2", "db-3", "etcd-2", "etcd-3"]);
    assert_eq!(next_return(&world.state).next(), None);
    elect(&mut world, 3);
    assert!(is_held(&world) && dump_source(&world.state, "db-1").is_err());
    assert!(
        matches!(next_return(&world.state).next(), Some(NextReturn::Restore(lost)) if lost.name == "db-1")
    );
    let word = |world: &mut World| {
        world.settle();
        let (state, service) = (&world.state, members(world).service);
        crate::condition::of(service, state.tasks(), state.nodes(), world.now)
            .word
            .to_string()
    };
    assert_eq!(word(&mut world), "restoring");
    let load = begin_load(&mut world);
    assert!(take(&mut world, &load, Action::Succeed));
    assert!(!is_held(&world) && world.state.cluster().unwrap().returning.is_none());
    assert_eq!(word(&mut world), "running");
    assert!(
        members(&world)
            .records()
            .all(|volume| volume.data() == data)
    );
}

#[test]
fn the_wait_for_a_dump_is_recorded_only_if_all_managers_know_it() {
    for (schema, is_recorded) in [(5, false), (6, true)] {
        let mut world = lost_cluster();
        bring_back(&mut world);
        std::sync::Arc::make_mut(world.state.cluster.as_mut().unwrap()).schema = schema;
        for command in primary::advance(&world.state, world.now) {
            world.ok(command);
        }
        assert!(is_held(&world));
        assert_eq!(members(&world).service.primary.awaits_dump, is_recorded);
    }
}

#[test]
fn no_dump_replaces_the_data_of_a_survivor() {
    for is_late in [false, true] {
        let mut world = lost_cluster();
        if is_late {
            bring_back(&mut world);
        }
        world.node_is(home(&world, "db-3"), NodeState::Ready);
        assert_eq!(bring_back(&mut world), [""; 0]);
        assert!(!members(&world).awaits_dump());
        assert_eq!(is_held(&world), is_late);
    }
}

#[test]
fn members_without_a_mark_share_a_default_dump_that_a_lost_cluster_loads() {
    let mut world = World::new(3);
    let mut db = replicated("db", "postgres");
    db.labels.clear();
    db.task.containers[0].env = vec!["PGDATA=/data/pg".to_owned()];
    world.create(1, db);
    settle(&mut world);
    let planned = planned(&world.state).into_iter();
    let planned = Vec::from_iter(planned.map(|(name, method)| format!("{name}={method}")));
    assert_eq!(planned, ["db-1=postgres"]);
    assert!(MemberVolumes::emptied_with(&world.state, "db-3").is_some());
}
