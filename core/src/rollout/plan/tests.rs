use super::*;
use crate::model::{Availability, NodeState, Task, UpdateOrder};
use crate::testing::{World, ingress, node_id, service_id, spec};

/// The steps of a plan as text, such as `move ng.1 n1 n2`.
fn lines(world: &World, plan: &Plan) -> Vec<String> {
    assert!(plan.is_complete);
    let host = |id: &Option<NodeId>| {
        let node = id.as_ref().and_then(|id| world.state.node(id));
        node.map_or("-", |node| &node.description.hostname)
    };
    let line = |step: &Step| {
        let object = match &step.object {
            Object::Service(name) => format!("service {name}"),
            Object::Network(name) => format!("network {name}"),
            Object::File(kind, name) => format!("{kind} {name}"),
            Object::Node(id) => format!("node {}", host(&Some(id.clone()))),
            Object::Task(name) => format!("{name} {} {}", host(&step.from), host(&step.to)),
        };
        let reason = step
            .reason
            .as_ref()
            .map_or(String::new(), |r| format!(" {r}"));
        format!("{} {object}{reason}", step.action)
    };
    plan.steps.iter().map(line).collect()
}

#[track_caller]
fn check(world: &World, changes: &[Change], expected: &[&str]) {
    let before = world.state.clone();
    let plan = plan(&world.state, changes, world.now, 7).unwrap();
    assert_eq!(lines(world, &plan), expected);
    assert_eq!(world.state, before, "nothing was written");
}

/// The service `ng` runs with `replicas` tasks on `nodes` nodes with four cores.
fn running(nodes: u8, replicas: u32) -> World {
    let mut world = World::new(nodes);
    let mut ng = spec("ng", replicas);
    ng.ports = vec![ingress(80, 80)];
    world.create(1, ng);
    world.settle();
    world.run_all();
    world
}

fn update(world: &World, edit: impl FnOnce(&mut ServiceSpec)) -> Change {
    let service = world.state.service(&service_id(1)).unwrap();
    let mut spec = service.spec.clone();
    edit(&mut spec);
    Change::UpdateService {
        id: service.id.clone(),
        expected: service.version,
        spec: Box::new(spec),
    }
}

fn drain(world: &World, number: u8) -> Change {
    let node = world.state.node(&node_id(number)).unwrap();
    Change::UpdateNode {
        id: node.id.clone(),
        expected: node.version,
        spec: NodeSpec {
            availability: Availability::Drain,
            ..node.spec.clone()
        },
    }
}

#[test]
fn updates_name_their_fields() {
    let world = running(2, 1);
    let changes = [
        update(&world, |spec| spec.task.force_update = 1),
        drain(&world, 2),
    ];
    let steps = plan(&world.state, &changes, world.now, 7).unwrap().steps;
    let differences = steps.iter().flat_map(|step| &step.differences);
    let found: Vec<String> = differences.map(ToString::to_string).collect();
    assert_eq!(found, ["availability: active -> drain", "force: 0 -> 1"]);
}

#[test]
fn another_way_of_forwarding_is_named_and_replaces_no_task() {
    use crate::model::Forward;

    let mut world = running(2, 2);
    let spec = NetworkSpec {
        name: "back".to_owned(),
        ..NetworkSpec::default()
    };
    let changes = vec![Change::CreateNetwork(spec.with_forward(Forward::Kernel))];
    let id = NetworkId::from_random(1);
    world.ok(Command::CreateNetwork { id, spec });
    let stack = "shop".to_owned();
    let changes = [
        Change::Deployment { stack, changes },
        update(&world, |it| it.ports[0].options.forward = Forward::Kernel),
    ];
    let expected = ["update network back", "update service ng"];
    check(&world, &changes, &expected);
    let steps = plan(&world.state, &changes, world.now, 7).unwrap().steps;
    let differences = steps.iter().flat_map(|step| &step.differences);
    let found: Vec<String> = differences.map(ToString::to_string).collect();
    assert_eq!(found[0], "forward: proxy -> kernel");
    assert!(found[1..].concat().contains("80:80/tcp,forward=kernel"));
}

#[test]
fn a_new_service_is_placed_as_far_as_it_fits() {
    let world = World::new(1);
    let mut big = spec("big", 3);
    big.task.resources.reservations.nano_cpus = 2_000_000_000;
    check(
        &world,
        &[Change::CreateService(Box::new(big))],
        &[
            "create service big",
            "create big.1 - n1",
            "create big.2 - n1",
            "wait big.3 - - no suitable node (insufficient resources on 1 node)",
        ],
    );
}

#[test]
fn a_task_that_waits_already_is_not_in_the_plan() {
    let mut world = World::new(1);
    let mut big = spec("big", 2);
    big.task.resources.reservations.nano_cpus = 3_000_000_000;
    world.create(1, big);
    world.settle();
    world.run_all();
    check(
        &world,
        &[Change::CreateService(Box::new(spec("api", 1)))],
        &["create service api", "create api.1 - n1"],
    );
}

#[test]
fn a_task_that_is_told_to_stop_does_not_fill_its_slot() {
    let mut world = running(2, 2);
    let scale = |replicas| {
        move |spec: &mut ServiceSpec| {
            spec.mode = crate::model::ServiceMode::Replicated { replicas };
        }
    };
    let task = world.members().into_iter().find(|task| task.slot == 2);
    let task = task.unwrap();
    let silent = if task.node == Some(node_id(1)) { 1 } else { 2 };
    world.node_is(silent, NodeState::Unknown);
    world.update(1, scale(1));
    world.settle();
    assert!(world.state.task(&task.id).unwrap().is_live());
    let created = format!("create ng.2 - n{}", 3 - silent);
    let again = update(&world, scale(2));
    check(&world, &[again], &["update service ng", &created]);
}

#[test]
fn what_changes_nothing_is_an_empty_plan() {
    let world = running(2, 3);
    check(&world, &[update(&world, |_| {})], &[]);
    check(&world, &[], &[]);
}

#[test]
fn scaling_creates_and_stops() {
    let world = running(1, 2);
    let scale = |replicas| {
        update(&world, |spec| {
            spec.mode = crate::model::ServiceMode::Replicated { replicas };
        })
    };
    check(
        &world,
        &[scale(3)],
        &["update service ng", "create ng.3 - n1"],
    );
    check(
        &world,
        &[scale(1)],
        &["update service ng", "stop ng.2 n1 -"],
    );
}

#[test]
fn an_update_replaces_every_task() {
    let world = running(1, 2);
    for order in [UpdateOrder::StopFirst, UpdateOrder::StartFirst] {
        let change = update(&world, |spec| {
            spec.task.force_update += 1;
            spec.update.order = Some(order);
        });
        check(
            &world,
            &[change],
            &[
                "update service ng",
                "replace ng.1 n1 n1",
                "replace ng.2 n1 n1",
            ],
        );
    }
}

#[test]
fn an_update_that_finds_no_place_says_so() {
    let world = running(1, 1);
    let change = update(&world, |spec| {
        spec.task.resources.reservations.nano_cpus = 5_000_000_000;
    });
    check(
        &world,
        &[change],
        &[
            "update service ng",
            "wait ng.1 n1 - the old task keeps running: no suitable node (insufficient resources on 1 node)",
        ],
    );
}

#[test]
fn a_drain_moves_tasks_or_leaves_them_waiting() {
    let world = running(2, 2);
    let on_first = |world: &World| {
        let id = node_id(1);
        let name = world.state.tasks_on(&id).next().map(Task::name);
        name.unwrap()
    };
    let name = on_first(&world);
    check(
        &world,
        &[drain(&world, 1)],
        &["update node n1", &format!("move {name} n1 n2")],
    );
    let world = running(1, 1);
    check(
        &world,
        &[drain(&world, 1)],
        &[
            "update node n1",
            "wait ng.1 n1 - no suitable node (1 node not available for new tasks)",
        ],
    );
}

#[test]
fn a_drain_moves_tasks_that_a_rollback_left_alone() {
    let mut world = running(2, 2);
    let image = |image: &str| {
        let image = image.to_owned();
        move |spec: &mut ServiceSpec| spec.task.containers[0].image = image
    };
    let first = world.state.service(&service_id(1)).unwrap().spec.clone();
    world.update(1, image("v2"));
    world.update(1, image(&first.task.containers[0].image));
    let service = world.state.service(&service_id(1)).unwrap();
    let members = world.members();
    let earlier = |task: &&Task| task.spec_version != service.spec_version;
    assert_eq!(
        members.iter().filter(earlier).count(),
        2,
        "nothing was replaced"
    );
    let there = members.iter().find(|task| task.node == Some(node_id(1)));
    let name = there.unwrap().name();
    let moved = format!("move {name} n1 n2");
    check(&world, &[drain(&world, 1)], &["update node n1", &moved]);
    // A task that is replaced anyway does not move.
    world.update(1, image("v2"));
    let again = update(&world, image("v3"));
    let plan = plan(&world.state, &[drain(&world, 1), again], world.now, 7).unwrap();
    let lines = lines(&world, &plan);
    assert!(
        lines.contains(&format!("replace {name} n1 n2")),
        "{lines:?}"
    );
}

#[test]
fn a_rollback_replaces_too() {
    let mut world = running(1, 1);
    world.update(1, |spec| {
        spec.task.force_update += 1;
        spec.update.monitor = Some(std::time::Duration::ZERO);
    });
    let service = world.state.service(&service_id(1)).unwrap();
    let change = Change::RollbackService {
        id: service.id.clone(),
        expected: service.version,
    };
    // The update has just started, and its steps are not part of the rollback.
    check(
        &world,
        &[change],
        &["update service ng", "replace ng.1 n1 n1"],
    );
}

#[test]
fn a_removed_service_leaves_its_port_to_others() {
    let world = running(1, 2);
    let mut web = spec("web", 1);
    web.ports = vec![ingress(80, 8080)];
    let create = Change::CreateService(Box::new(web));
    let check_all = |changes: &[Change]| super::check(&world.state, changes, world.now, 7);
    let refusal = check_all(std::slice::from_ref(&create))
        .unwrap_err()
        .to_string();
    assert!(refusal.contains("port '80' is already in use"), "{refusal}");
    let changes = [Change::RemoveService(service_id(1)), create];
    assert_eq!(check_all(&changes), Ok(()));
    check(
        &world,
        &changes,
        &[
            "remove service ng",
            "create service web",
            "create web.1 - n1",
        ],
    );
}

#[test]
fn what_would_be_refused_is_refused() {
    let world = running(1, 1);
    let twice = Change::CreateService(Box::new(spec("ng", 1)));
    let error = plan(&world.state, &[twice], world.now, 7).unwrap_err();
    assert_eq!(error, Rejection::NameTaken("ng".to_owned()));
    let mut stale = update(&world, |spec| spec.task.force_update += 1);
    if let Change::UpdateService { expected, .. } = &mut stale {
        *expected = Version(0);
    }
    let error = plan(&world.state, &[stale], world.now, 7).unwrap_err();
    assert_eq!(error, Rejection::OutOfSequence);
}

#[test]
fn what_is_under_way_already_is_not_in_the_plan() {
    let mut world = World::new(2);
    world.create(1, spec("ng", 4));
    // None of the service's tasks has been placed yet.
    check(
        &world,
        &[Change::CreateService(Box::new(spec("api", 1)))][..0],
        &[],
    );
    let change = Change::CreateService(Box::new(spec("api", 1)));
    let plan = plan(&world.state, &[change], world.now, 7).unwrap();
    let lines = lines(&world, &plan);
    assert_eq!(lines.len(), 2, "{lines:?}");
    assert_eq!(lines[0], "create service api");
    assert!(lines[1].starts_with("create api.1 - n"), "{lines:?}");
}

#[test]
fn a_node_that_is_silent_moves_nothing() {
    let mut world = running(2, 2);
    world.node_is(2, NodeState::Unknown);
    let scale = update(&world, |spec| {
        spec.mode = crate::model::ServiceMode::Replicated { replicas: 3 };
    });
    check(&world, &[scale], &["update service ng", "create ng.3 - n1"]);
}

#[test]
fn many_tasks_are_planned_in_bounded_time() {
    let world = running(4, 300);
    let change = update(&world, |spec| {
        spec.task.force_update += 1;
        spec.update.delay = Some(std::time::Duration::from_secs(10));
    });
    let plan = plan(&world.state, &[change], world.now, 7).unwrap();
    assert!(plan.is_complete);
    assert_eq!(plan.steps.len(), 301);
}

#[test]
fn an_update_of_many_tasks_is_planned_in_fewer_rounds() {
    for (tasks, rounds) in [(0, 20), (2500, 20), (5000, 10), (10_000, 5), (100_000, 5)] {
        assert_eq!(projection::rounds(tasks), rounds, "{tasks} tasks");
    }
}

#[test]
fn a_task_that_only_a_digest_replaces_says_so() {
    let world = running(1, 1);
    for (tag, forced, reason) in [
        ("latest", 0, " only the digest of whoami:latest has changed"),
        ("latest", 1, ""),
        ("2", 0, ""),
    ] {
        let change = update(&world, |spec| {
            spec.task.containers[0].image = format!("whoami:{tag}@sha256:{}", "1".repeat(64));
            spec.task.force_update = forced;
        });
        check(
            &world,
            &[change],
            &["update service ng", &format!("replace ng.1 n1 n1{reason}")],
        );
    }
}
