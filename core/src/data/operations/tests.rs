use super::*;
use crate::model::{
    Availability, Impairment, OperationId, Problem, ProblemKind, ServiceSpec, TaskState,
};
use crate::testing::{World, node_id, service_id, spec, volume};

pub(super) fn with_volumes(name: &str, volumes: &[&str]) -> ServiceSpec {
    let mut spec = spec(name, 1);
    let mount = |name: &&str| {
        let mut mount = volume(name);
        mount.target = format!("/{name}");
        mount
    };
    spec.task.containers[0].mounts = volumes.iter().map(mount).collect();
    spec
}

/// Three nodes, of which the first runs `db` with the volumes `data` and `wal`.
pub(super) fn world(edit: impl FnOnce(&mut ServiceSpec)) -> World {
    let mut world = World::new(1);
    let mut db = with_volumes("db", &["data", "wal"]);
    edit(&mut db);
    world.create(1, db);
    world.settle();
    world.run_all();
    for number in [2, 3] {
        let node = Box::new(crate::testing::node(number));
        world.ok(Command::AddNode { node });
    }
    world
}

fn moving(world: &World, to: u8) -> Result<Option<Plan>, Refused> {
    plan_move(
        &world.state,
        "data",
        world.state.node(&node_id(to)).unwrap(),
    )
}

fn begin(world: &mut World, plan: Plan) -> Operation {
    let operation = plan.operation(OperationId::from_random(1), Duration::from_secs(60));
    world.ok(Command::BeginOperation(Box::new(operation.clone())));
    operation
}

pub(super) fn take(world: &mut World, operation: &Operation, action: Action) -> bool {
    let mut step = operation.step(action);
    let identity = |name: &String| (name.clone(), "new".to_owned());
    step.identities = operation.volumes.iter().map(identity).collect();
    world.try_one(Command::StepOperation(step)).is_ok()
}

/// Lets the leader decide, and the agents stop and start what they are told to.
pub(super) fn settle(world: &mut World) {
    for _ in 0..3 {
        world.settle();
        let tasks = world.state.tasks();
        let stopping = tasks.filter(|it| it.is_live() && it.desired > TaskState::Running);
        for id in stopping.map(|it| it.id.clone()).collect::<Vec<_>>() {
            world.report(&id, TaskState::Shutdown);
        }
        world.run_all();
    }
}

fn now<'a>(world: &'a World, operation: &Operation) -> (Phase, &'a str) {
    let found = world.state.operation(&operation.id).unwrap();
    (found.phase, &found.error)
}

fn owners(world: &World) -> Vec<&str> {
    let volumes = world.state.volumes();
    volumes.map(|volume| volume.hostname.as_str()).collect()
}

#[test]
fn clients_wait_during_a_move_if_the_target_can_run_the_task() {
    use Availability::{Active, Drain, Pause};
    let waits =
        |world: &World| crate::endpoints::derive(&world.state).listeners[0].expects_endpoint;
    for (source, target) in [
        (Active, Active),
        (Drain, Active),
        (Pause, Active),
        (Drain, Drain),
    ] {
        let mut world = world(|db| db.ports = vec![crate::testing::ingress(80, 80)]);
        world.availability(1, source);
        settle(&mut world);
        let plan = moving(&world, 2).unwrap().unwrap();
        let operation = begin(&mut world, plan);
        world.availability(2, target);
        for action in [Action::Hold, Action::Install, Action::Succeed] {
            assert!(take(&mut world, &operation, action));
            assert!(waits(&world) || target == Drain, "{source:?} {action:?}");
            world.settle();
            let draining = world.state.tasks().find(|task| task.draining.is_some());
            if let Some(id) = draining.map(|task| task.id.clone()) {
                let desired = TaskState::Shutdown;
                world.ok(Command::SetDesired { id, desired });
            }
            settle(&mut world);
            assert_eq!(waits(&world), target == Active, "{source:?} {action:?}");
        }
    }
}

#[test]
fn a_move_holds_the_task_and_changes_both_owners_at_once() {
    let mut world = world(|_| {});
    let plan = moving(&world, 2).unwrap().unwrap();
    assert_eq!(plan.volumes, ["data", "wal"]);
    let operation = begin(&mut world, plan);
    settle(&mut world);
    assert_eq!(world.lines(), ["db.1 n1 running/running"]);
    assert!(!take(&mut world, &operation, Action::Install));
    assert!(take(&mut world, &operation, Action::Hold));
    assert!(!take(&mut world, &operation, Action::Confirm), "it runs");
    settle(&mut world);
    assert_eq!(now(&world, &operation).0, Phase::Stopped);
    let waiting = world.members().remove(0);
    let reason = "waits for the move of volumes data and wal";
    assert_eq!(waiting.status.error.as_deref(), Some(reason));
    assert_eq!((waiting.restart.failures, waiting.restart.attempts), (0, 0));
    let late = Command::AssignTask {
        id: waiting.id,
        expected: waiting.version,
        node: node_id(1),
    };
    world.refusal(late);
    let name = "wal".to_owned();
    let refusal = world.refusal(Command::RemoveVolume { name });
    assert!(refusal.starts_with("a move of volume wal is in progress"));
    assert!(take(&mut world, &operation, Action::Install));
    assert!(!take(&mut world, &operation, Action::Abort));
    assert_eq!(owners(&world), ["n1", "n1"]);
    assert!(take(&mut world, &operation, Action::Succeed));
    assert_eq!(owners(&world), ["n2", "n2"]);
    assert_eq!(moving(&world, 2), Ok(None));
    let left: Vec<Errand> = errands(&world.state).map(|it| it.2).collect();
    assert_eq!(left, [Errand::Tidy]);
}

#[test]
fn a_volume_that_is_leaving_a_node_is_not_reported_as_already_there() {
    let restored = |world: &World, to| {
        plan_restore(&world.state, "data", world.state.node(&node_id(to))).unwrap()
    };
    let alone = || world(|spec| *spec = with_volumes("db", &["data"]));
    let busy = |kind: &str| {
        Err(Refused(format!(
            "a {kind} of volume data is in progress: try again when it has finished"
        )))
    };
    for (plan, expected) in [
        (moving(&alone(), 2).unwrap().unwrap(), busy("move")),
        (restored(&alone(), 2), busy("restore")),
        (restored(&alone(), 1), Ok(None)),
        (plan_backup(&alone().state, "data").unwrap(), Ok(None)),
    ] {
        let mut world = alone();
        let operation = begin(&mut world, plan);
        assert_eq!(moving(&world, 1), expected);
        assert!(take(&mut world, &operation, Action::Abort));
        assert_eq!(moving(&world, 1), Ok(None));
    }
}

#[test]
fn tasks_start_again_without_the_driver() {
    let silent = "the manager that was copying the data did not respond for 15 s";
    let slow = "timed out after the tasks were stopped for 60 s: allow more time with --max-stop";
    for (renewals, expected) in [(0, silent), (5, slow)] {
        let mut world = world(|_| {});
        let plan = plan_backup(&world.state, "data").unwrap();
        let operation = begin(&mut world, plan);
        assert!(take(&mut world, &operation, Action::Hold));
        for _ in 0..renewals {
            settle(&mut world);
            world.pass(Duration::from_secs(10));
            assert!(take(&mut world, &operation, Action::Renew));
        }
        settle(&mut world);
        assert_eq!(now(&world, &operation).0, Phase::Stopped);
        world.now = crate::next_deadline(&world.state, world.now).unwrap();
        settle(&mut world);
        assert_eq!(now(&world, &operation), (Phase::Failed, expected));
        assert_eq!(world.members()[0].status.state, TaskState::Running);
        assert!(!take(&mut world, &operation, Action::Succeed));
        world.pass(Operation::KEPT_FOR);
        settle(&mut world);
        assert_eq!(world.state.operations().count(), 0);
    }
}

#[test]
fn failures_with_the_replaced_data_do_not_count_after_a_restore() {
    let mut world = world(|_| {});
    world.report(&world.members()[0].id, TaskState::Failed);
    settle(&mut world);
    let plan = plan_restore(&world.state, "data", None).unwrap();
    let operation = begin(&mut world, plan);
    assert!(take(&mut world, &operation, Action::Hold));
    settle(&mut world);
    assert!(take(&mut world, &operation, Action::Install));
    assert_eq!(world.members()[0].restart.failures, 1);
    assert!(take(&mut world, &operation, Action::Succeed));
    assert_eq!(world.members()[0].restart.failures, 0);
}

#[test]
fn a_restore_needs_a_name_that_an_engine_accepts() {
    let world = world(|_| {});
    for name in ["", "c", "-data", "_data", ".data", "da/ta", "dätä"] {
        let refused = plan_restore(&world.state, name, None).unwrap_err();
        assert!(refused.0.starts_with("invalid volume name"), "{refused}");
    }
    assert!(plan_restore(&world.state, "c1", None).is_ok());
}

#[test]
fn only_an_owner_is_awaited_during_an_installation() {
    for (target, expected) in [(2, Phase::Failed), (1, Phase::Installing)] {
        let mut world = world(|db| db.task.containers[0].mounts.truncate(1));
        let plan = plan_restore(&world.state, "data", world.state.node(&node_id(target)));
        let operation = begin(&mut world, plan.unwrap());
        assert!(take(&mut world, &operation, Action::Hold));
        settle(&mut world);
        assert!(take(&mut world, &operation, Action::Install));
        world.node_is(target, NodeState::Down);
        world.pass(2 * INSTALL_WITHIN);
        settle(&mut world);
        assert_eq!(now(&world, &operation).0, expected);
        assert_eq!(errands(&world.state).count(), 0);
        world.node_is(target, NodeState::Ready);
        let next = errands(&world.state).next().unwrap().2;
        assert_eq!(
            next,
            [Errand::Install, Errand::Undo][usize::from(target) - 1]
        );
        assert_eq!(owners(&world), ["n1"]);
    }
}

#[test]
fn a_move_is_refused_unless_the_target_can_run_all_services() {
    let refusal = |world: &World| moving(world, 2).unwrap_err().to_string();
    let mut world = world(|_| {});
    let mut reader = with_volumes("reader", &["wal"]);
    let constraint = "node.hostname==n1".parse().unwrap();
    reader.task.placement.constraints.push(constraint);
    world.create(2, reader);
    world.scale(2, 0);
    assert!(refusal(&world).starts_with("n2 cannot run service reader"));
    world.ok(Command::RemoveService { id: service_id(2) });
    assert!(moving(&world, 2).is_ok());
    world.availability(2, Availability::Drain);
    assert!(refusal(&world).contains("(not available for new tasks)"));
    world.node_is(1, NodeState::Down);
    assert!(refusal(&world).starts_with("volume data is on n1, which is not ready"));
}

#[test]
fn a_restore_keeps_volumes_together_that_can_be_reached() {
    let target = |world: &World, name: &str, node: Option<u8>| {
        let node = node.map(|number| world.state.node(&node_id(number)).unwrap());
        match plan_restore(&world.state, name, node) {
            Ok(plan) => hostname(&world.state, &plan.target.unwrap()),
            Err(refused) => refused.to_string(),
        }
    };
    let mut world = world(|_| {});
    assert_eq!(target(&world, "data", None), "n1");
    assert_eq!(target(&world, "new", None), "n2");
    assert!(target(&world, "data", Some(3)).ends_with("`swarmlet volume move wal n3`"));
    world.node_is(1, NodeState::Down);
    let plan = plan_restore(&world.state, "data", world.state.node(&node_id(3)));
    let operation = begin(&mut world, plan.unwrap());
    for action in [Action::Hold, Action::Install, Action::Succeed] {
        assert!(take(&mut world, &operation, action), "{action:?}");
        settle(&mut world);
    }
    assert_eq!(owners(&world), ["n3", "n1"]);
    assert_eq!(target(&world, "wal", None), "n3");
}

/// `cluster restore` shows these texts, and has no flag that chooses a node.
#[test]
fn a_restore_without_a_suitable_node_says_which_node_is_needed() {
    let refusal = |constraint: &str| {
        let mut world = World::new(1);
        let node = world.state.node(&node_id(1)).unwrap();
        let (id, expected, mut spec) = (node.id.clone(), node.version, node.spec.clone());
        spec.role = crate::model::Role::Manager;
        world.ok(Command::UpdateNode { id, expected, spec });
        let mut db = with_volumes("db", &["data"]);
        db.task.placement.constraints = vec![constraint.parse().unwrap()];
        world.create(1, db);
        let refused = plan_restore(&world.state, "data", None).unwrap_err();
        let text = refused.to_string();
        let start = "no node can run the services of volume data (service db on n1: ";
        assert!(text.starts_with(start) && !text.contains("--"), "{text}");
        text
    };
    let worker = "join a worker";
    assert!(refusal("node.role == worker").ends_with(worker));
    let other = "add a suitable node, or change an existing node or the service";
    assert!(refusal("node.labels.disk == ssd").ends_with(other));
}

#[test]
fn a_volume_has_one_operation_and_none_starts_empty_during_its_restore() {
    let mut world = World::new(2);
    let plan = plan_restore(&world.state, "data", None).unwrap();
    let operation = begin(&mut world, plan.clone());
    world.ok(Command::BeginOperation(Box::new(operation.clone())));
    let second = plan.operation(OperationId::from_random(2), Operation::MAX_STOP);
    let second = Command::BeginOperation(Box::new(second));
    assert!(world.refusal(second.clone()).contains("is in progress"));
    world.create(1, with_volumes("db", &["data"]));
    settle(&mut world);
    assert_eq!(world.lines(), ["db.1 - running/pending"]);
    assert!(take(&mut world, &operation, Action::Abort));
    assert!(world.refusal(second.clone()).contains("still cleaning up"));
    assert!(take(&mut world, &operation, Action::Tidy));
    world.ok(second);
}

#[test]
fn no_file_is_copied_into_data_that_a_move_leaves_behind() {
    let mut world = world(|_| {});
    let old = world.members()[0].id.clone();
    let refusal = |world: &World| {
        let tasks = [world.state.task(&old).unwrap()];
        let chosen = crate::exec::choose_for_copy(&world.state, &tasks, &node_id(1), "db");
        chosen.err().map(|error| error.to_string())
    };
    assert_eq!(refusal(&world), None);
    let plan = moving(&world, 2).unwrap().unwrap();
    let operation = begin(&mut world, plan);
    let busy = "the move of volume data is still in progress: try again when it has finished";
    assert_eq!(refusal(&world).unwrap(), busy);
    assert!(take(&mut world, &operation, Action::Hold));
    settle(&mut world);
    assert!(refusal(&world).is_some());
    assert!(take(&mut world, &operation, Action::Install));
    assert!(take(&mut world, &operation, Action::Succeed));
    assert!(refusal(&world).is_some_and(|text| text != busy));
}

#[test]
fn a_move_is_not_abandoned_while_its_target_has_the_last_copy() {
    let mut world = world(|_| {});
    let plan = moving(&world, 2).unwrap().unwrap();
    let operation = begin(&mut world, plan);
    assert!(take(&mut world, &operation, Action::Hold));
    settle(&mut world);
    assert!(take(&mut world, &operation, Action::Install));
    world.node_is(1, NodeState::Down);
    world.node_is(2, NodeState::Down);
    assert_eq!(advance(&world.state, world.now), []);
    world.node_is(1, NodeState::Ready);
    let steps = advance(&world.state, world.now);
    assert!(matches!(&steps[..], [Command::StepOperation(step)] if step.action == Action::Abandon));
}

#[test]
fn a_task_that_could_not_start_again_is_not_stopped() {
    for availability in [Availability::Drain, Availability::Pause] {
        let mut world = world(|_| {});
        assert!(plan_backup(&world.state, "data").is_ok());
        let node = world.state.node(&node_id(1)).unwrap();
        let (id, expected, mut spec) = (node.id.clone(), node.version, node.spec.clone());
        spec.availability = availability;
        world.ok(Command::UpdateNode { id, expected, spec });
        settle(&mut world);
        let refusal = plan_backup(&world.state, "data").unwrap_err().to_string();
        assert!(
            refusal.starts_with("task db.1 would not start again"),
            "{refusal}"
        );
        let restore = plan_restore(&world.state, "data", None);
        assert!(!restore.is_ok_and(|plan| plan.target == Some(node_id(1))));
        assert!(moving(&world, 2).is_ok());
    }
}

#[test]
fn a_task_is_not_stopped_for_a_node_whose_engine_cannot_start_it() {
    for (duty, is_refused) in [
        (Impairment::ENGINE_CHAINS, true),
        ("engine-firewall", false),
    ] {
        let mut world = world(|_| {});
        world.impair(1, duty);
        world.impair(2, duty);
        let refusals = [
            plan_backup(&world.state, "data").is_err(),
            plan_restore(&world.state, "data", None).is_err(),
            moving(&world, 2).is_err(),
        ];
        assert_eq!(refusals, [is_refused; 3], "{duty}");
        assert!(moving(&world, 3).is_ok());
    }
}

#[test]
fn a_volume_is_not_taken_from_a_host_that_still_answers() {
    let mut world = world(|_| {});
    world.node_is(1, NodeState::Down);
    assert_eq!(check_fenced(&world.state, "data"), Ok(()));
    let problems = vec![Problem {
        since: world.now,
        kind: ProblemKind::Silent,
    }];
    let id = node_id(1);
    world.ok(Command::ReportProblems { id, problems });
    let refusal = check_fenced(&world.state, "data").unwrap_err().to_string();
    assert!(
        refusal.ends_with(&format!("`swarmlet node rm --force {}`", node_id(1))),
        "{refusal}"
    );
    world.ok(Command::RemoveNode { id: node_id(1) });
    assert_eq!(check_fenced(&world.state, "data"), Ok(()));
}

#[test]
fn a_failed_move_keeps_a_complete_copy_whose_source_is_lost() {
    for (end, expected) in [
        (&[Action::Install, Action::Abandon][..], Errand::Keep),
        (&[Action::Abort][..], Errand::Undo),
    ] {
        let mut world = world(|_| {});
        let plan = moving(&world, 2).unwrap().unwrap();
        let operation = begin(&mut world, plan);
        assert!(take(&mut world, &operation, Action::Hold));
        settle(&mut world);
        for &action in end {
            assert!(take(&mut world, &operation, action));
        }
        let errand = |world: &World| errands(&world.state).next().unwrap().2;
        assert_eq!(errand(&world), Errand::Undo);
        world.node_is(1, NodeState::Down);
        assert_eq!(errand(&world), expected);
        world.ok(Command::RemoveNode { id: node_id(1) });
        assert_eq!(errand(&world), expected);
    }
}

#[test]
fn tasks_that_stay_stopped_on_a_drained_node_are_named_and_not_awaited() {
    let mut world = world(|_| {});
    world.availability(1, Availability::Drain);
    settle(&mut world);
    let plan = moving(&world, 2).unwrap().unwrap();
    let operation = begin(&mut world, plan);
    assert_eq!(restarted(&world.state, &operation), ["db"]);
    assert_eq!(stranded(&world.state, &operation), None, "the task runs");
    assert!(take(&mut world, &operation, Action::Hold));
    settle(&mut world);
    assert!(take(&mut world, &operation, Action::Abort));
    settle(&mut world);
    let said = stranded(&world.state, &operation).unwrap();
    assert!(
        said.starts_with("The tasks of db stay stopped, because n1"),
        "{said}"
    );

    let restore = plan_restore(&world.state, "data", None).unwrap();
    let restore = restore.operation(OperationId::from_random(2), Operation::MAX_STOP);
    assert_eq!(restarted(&world.state, &restore), [""; 0]);
    world.availability(1, Availability::Active);
    assert_eq!(restarted(&world.state, &restore), ["db"]);
    assert_eq!(stranded(&world.state, &operation), None);
}

#[test]
fn only_an_unknown_name_among_other_volumes_is_pointed_out() {
    assert_eq!(unused_name(&World::new(1).state, "date"), None);
    let world = world(|_| {});
    assert_eq!(unused_name(&world.state, "data"), None);
    assert!(unused_name(&world.state, "date").is_some());
}
