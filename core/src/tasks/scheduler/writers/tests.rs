use crate::command::Command;
use crate::endpoints;
use crate::model::{
    Mount, NodeState, Problem, ProblemKind, ServiceMode, ServiceSpec, Task, TaskState,
};
use crate::testing::{World, ingress, node, node_id, service_id, spec, volume};

fn export(name: &str, device: &str) -> Mount {
    let mut mount = volume(name);
    let options = &mut mount.options.volume.driver.options;
    options.insert("device".to_owned(), device.to_owned());
    mount
}

fn db(mounts: &[Mount]) -> ServiceSpec {
    let mut db = spec("db", 1);
    db.task.containers[0].mounts = mounts.to_vec();
    db.ports = vec![ingress(5432, 5432)];
    db
}

fn shared() -> ServiceSpec {
    db(&[export("data", ":/db")])
}

/// The service's only task, which runs on the first node.
fn running(spec: ServiceSpec) -> (World, Task) {
    let mut world = World::new(1);
    world.create(1, spec);
    world.settle();
    world.run_all();
    let task = world.members().remove(0);
    (world, task)
}

/// The same, after a second node has joined and the daemon of the first one has stopped.
fn stopped(spec: ServiceSpec) -> (World, Task) {
    let (mut world, task) = running(spec);
    let node = Box::new(node(2));
    world.ok(Command::AddNode { node });
    world.node_is(1, NodeState::Down);
    answers(&mut world, true);
    (world, task)
}

fn answers(world: &mut World, answers: bool) {
    let problem = Problem {
        since: world.now,
        kind: ProblemKind::Silent,
    };
    world.ok(Command::ReportProblems {
        id: node_id(1),
        problems: Vec::from_iter(answers.then_some(problem)),
    });
    world.settle();
}

/// The hosts of the endpoints in the table.
fn served(world: &World) -> Vec<String> {
    let table = endpoints::derive(&world.state);
    let endpoints = table.listeners.iter().flat_map(|one| &one.endpoints);
    endpoints.map(|one| one.address.ip().to_string()).collect()
}

/// Why the task without a node waits; `None` if all tasks have one.
fn reason(world: &World) -> Option<String> {
    let pending = world.members().into_iter().find(|one| one.node.is_none());
    pending.map(|task| task.status.error.unwrap())
}

fn remove(world: &mut World) {
    world.ok(Command::RemoveService { id: service_id(1) });
    world.settle();
}

#[test]
fn a_writer_keeps_serving_until_its_daemon_is_back() {
    let (mut world, old) = stopped(shared());
    assert_eq!(
        reason(&world).unwrap(),
        format!(
            "task db.1 may still write to volume data on n1, which is marked down but is still reachable: start or \
         reconnect swarmlet on that node; to remove the node instead, stop swarmlet and the container there, then \
         run `swarmlet node rm --force {}`",
            node_id(1)
        )
    );
    assert_eq!(served(&world), ["10.0.0.1"]);
    world.node_is(1, NodeState::Ready);
    answers(&mut world, false);
    assert_eq!(world.members(), [old]);
}

#[test]
fn a_writer_is_replaced_once_its_host_is_gone_or_removed() {
    let ways: [fn(&mut World); 2] = [
        |world| answers(world, false),
        |world| world.ok(Command::RemoveNode { id: node_id(1) }),
    ];
    for way in ways {
        let (mut world, _) = stopped(shared());
        way(&mut world);
        world.settle();
        assert_eq!(served(&world), [""; 0]);
        let mut members = world.members().into_iter();
        let next = members.find(|task| task.node == Some(node_id(2))).unwrap();
        world.report(&next.id, TaskState::Ready);
        world.settle();
        world.run_all();
        assert_eq!(served(&world), ["10.0.0.2"]);
    }
}

#[test]
fn other_tasks_are_replaced_at_once_and_serve_until_then() {
    let (mut world, _) = stopped(db(&[]));
    assert_eq!(reason(&world), None);
    assert_eq!(served(&world), ["10.0.0.1"]);
    world.run_all();
    assert_eq!(served(&world), ["10.0.0.2"]);
}

#[test]
fn a_task_with_a_local_volume_keeps_serving() {
    let (mut world, _) = stopped(db(&[volume("data")]));
    assert_eq!(served(&world), ["10.0.0.1"]);
    answers(&mut world, false);
    assert_eq!(served(&world), [""; 0]);
}

#[test]
fn the_only_task_of_a_global_service_keeps_serving() {
    let (mut world, old) = running(ServiceSpec {
        mode: ServiceMode::Global {},
        ..db(&[])
    });
    world.node_is(1, NodeState::Down);
    answers(&mut world, true);
    assert_eq!(served(&world), ["10.0.0.1"]);
    world.node_is(1, NodeState::Ready);
    answers(&mut world, false);
    assert_eq!(world.members(), [old]);
}

#[test]
fn no_command_gets_around_the_wait() {
    let commands: [fn(&mut World); 3] = [
        |world| world.update(1, |spec| spec.task.force_update += 1),
        |world| {
            world.scale(1, 0);
            world.settle();
            world.scale(1, 1);
        },
        |world| {
            remove(world);
            world.create(2, shared());
        },
    ];
    for command in commands {
        let (mut world, old) = stopped(shared());
        command(&mut world);
        world.settle();
        assert!(world.state.task(&old.id).unwrap().is_live());
        let reason = reason(&world).unwrap();
        assert!(
            reason.contains(&format!("node rm --force {}", node_id(1))),
            "{reason}"
        );
    }
}

#[test]
fn a_new_service_waits_for_the_writer_of_a_removed_one() {
    for name in ["data", "renamed"] {
        let (mut world, old) = running(shared());
        remove(&mut world);
        world.create(2, db(&[export(name, ":/db")]));
        world.settle();
        let expected = format!(
            "the earlier task db.1 on n1 still writes to volume {name}: waiting until it has stopped"
        );
        assert_eq!(reason(&world), Some(expected));
        world.report(&old.id, TaskState::Shutdown);
        world.settle();
        assert_eq!(reason(&world), None);
    }
}

#[test]
fn other_data_and_services_that_continue_are_not_waited_for() {
    let (mut world, _) = running(shared());
    let mut second = shared();
    "backup".clone_into(&mut second.name);
    second.ports.clear();
    world.create(2, second);
    world.settle();
    assert_eq!(reason(&world), None);
    remove(&mut world);
    world.create(3, db(&[export("other", ":/other")]));
    world.settle();
    assert_eq!(reason(&world), None);
}

#[test]
fn a_writer_is_awaited_although_its_host_has_joined_again() {
    let (mut world, _) = stopped(shared());
    world.pass(std::time::Duration::from_secs(1));
    let mut again = Box::new(node(3));
    again.description = node(1).description;
    world.ok(Command::AddNode { node: again });
    world.settle();
    let advice = format!(
        "(`docker ps`), which has rejoined as a new node; then run `swarmlet node rm --force {}`",
        node_id(1)
    );
    assert!(
        reason(&world).unwrap().ends_with(&advice),
        "{:?}",
        reason(&world)
    );
}

#[test]
fn a_silent_writer_holds_back_no_other_service_that_shares_its_data() {
    let (mut world, _) = stopped(shared());
    let mut other = shared();
    (other.name, other.ports) = ("worker".to_owned(), Vec::new());
    world.create(2, other);
    world.settle();
    let task = world.state.tasks_of(&service_id(2)).next().unwrap();
    assert_eq!(task.node, Some(node_id(2)));
}

fn constrained(constraint: &str) -> ServiceSpec {
    let mut spec = shared();
    spec.task.placement.constraints = vec![constraint.parse().unwrap()];
    spec
}

#[test]
fn untying_a_writer_from_a_down_node_warns() {
    use crate::untied_writers::{between, of_spec};
    let (here, there) = (
        constrained("node.hostname==n1"),
        constrained("node.hostname==n2"),
    );
    let with_volume = db(&[
        export("data", ":/db"),
        Mount {
            target: "/own".to_owned(),
            ..volume("own")
        },
    ]);
    let pair = ServiceSpec {
        mode: ServiceMode::Replicated { replicas: 2 },
        ..shared()
    };
    for (before, after, warns) in [
        (&here, &there, true),
        (&here, &shared(), true),
        (&with_volume, &shared(), true),
        (&pair, &shared(), true),
        (&here, &here, false),
        (&shared(), &there, false),
    ] {
        assert_eq!(
            !of_spec(&stopped(before.clone()).0.state, after).is_empty(),
            warns
        );
        assert!(of_spec(&running(before.clone()).0.state, after).is_empty());
    }
    let (mut world, _) = stopped(with_volume);
    let before = world.state.clone();
    world.ok(Command::RemoveVolume {
        name: "own".to_owned(),
    });
    assert!(
        between(&before, &world.state)[0].ends_with("keep n1 off until it can reach a manager")
    );
}

#[test]
fn a_replaced_writer_is_posted_and_its_node_can_tell_an_overlap() {
    for spec in [shared(), constrained("node.hostname==n1")] {
        let (mut world, task) = stopped(spec);
        answers(&mut world, false);
        world.update(1, |spec| spec.task.placement.constraints.clear());
        for _ in 0..3 {
            world.settle();
            for next in world
                .members()
                .iter()
                .filter(|next| next.node == Some(node_id(2)))
            {
                world.report(&next.id, TaskState::Ready);
            }
        }
        let findings = crate::findings::all(&world.state, world.now);
        assert!(
            findings
                .iter()
                .any(|found| found.kind == "unfenced-writer" && found.posted_from.is_some())
        );
        let mut sent = world.state.task(&task.id).unwrap().clone();
        assert!(sent.status.message.contains("two writers"));
        sent.may_start_alone = crate::local_start::may_start_alone(&world.state, &sent);
        let earlier = sent.status.at.before(std::time::Duration::from_secs(1));
        let overlaps = [earlier, world.now]
            .map(|last_run| crate::local_start::was_second_writer(&sent, last_run));
        assert_eq!(overlaps, [false, true]);
    }
}
