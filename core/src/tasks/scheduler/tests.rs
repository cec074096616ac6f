use std::time::Duration;

use super::*;
use crate::model::{
    Attachment, Availability, NetworkId, NetworkSpec, NodeState, Platform, PortMode, PortSpec,
    Protocol, RuntimeKind, TaskId,
};
use crate::testing::{World, node, node_id, spec};

/// The reason why the only pending task is pending.
fn reason(world: &World) -> String {
    let task = world
        .state
        .tasks()
        .find(|task| task.node.is_none())
        .unwrap();
    assert_eq!(task.status.state, TaskState::Pending);
    task.status.error.clone().unwrap()
}

#[test]
fn ten_tasks_spread_over_three_nodes() {
    for seed in 0..20 {
        let mut world = World::new(3);
        world.create(1, spec("ng", 10));
        let commands = crate::orchestrator::reconcile(&world.state, world.now, seed);
        world.propose(commands);
        let commands = schedule(&world.state, world.now, seed);
        assert_eq!(commands.len(), 10);
        world.propose(commands);
        let mut spread = world.spread();
        spread.sort_unstable();
        assert_eq!(spread, [3, 3, 4]);
    }
}

#[test]
fn a_group_that_is_placed_needs_no_second_pass() {
    let mut world = World::new(2);
    world.create(1, spec("ng", 3));
    world.settle();
    assert!(schedule(&world.state, world.now, 1).is_empty());
}

#[test]
fn refusals_are_explained_in_dockers_words() {
    let mut world = World::new(6);
    let mut picky = spec("ng", 1);
    picky.task.placement.constraints = vec!["node.labels.zone==a".parse().unwrap()];
    world.create(1, picky);
    world.settle();
    assert_eq!(
        reason(&world),
        "no suitable node (scheduling constraints not satisfied on 6 nodes)"
    );
    // The same reason is not recorded again.
    assert!(schedule(&world.state, world.now, 1).is_empty());
    world.node_is(1, NodeState::Unknown);
    world.availability(2, Availability::Pause);
    world.availability(3, Availability::Drain);
    world.settle();
    assert_eq!(
        reason(&world),
        "no suitable node (3 nodes not available for new tasks; \
         scheduling constraints not satisfied on 3 nodes)"
    );
}

#[test]
fn a_cluster_without_nodes_has_no_reasons() {
    let mut world = World::new(1);
    world.ok(Command::RemoveNode { id: node_id(1) });
    world.create(1, spec("ng", 1));
    world.settle();
    assert_eq!(reason(&world), "no suitable node");
}

#[test]
fn reservations_fit_or_wait() {
    let mut world = World::new(2);
    let mut big = spec("big", 3);
    big.task.resources.reservations.memory_bytes = 5 << 30;
    world.create(1, big);
    world.settle();
    assert_eq!(world.spread(), [1, 1]);
    assert_eq!(
        reason(&world),
        "no suitable node (insufficient resources on 2 nodes)"
    );
    // A third node solves the problem without any other event.
    world.ok(Command::AddNode {
        node: Box::new(node(3)),
    });
    world.settle();
    assert_eq!(world.spread(), [1, 1, 1]);
}

#[test]
fn a_host_port_is_taken_once_per_node() {
    let mut world = World::new(1);
    let mut dns = spec("dns", 2);
    dns.ports = vec![PortSpec {
        target: 53,
        published: 53,
        protocol: Protocol::Udp,
        mode: PortMode::Host,
        proxy_protocol: None,
        options: Default::default(),
        address: None,
    }];
    world.create(1, dns);
    world.settle();
    assert_eq!(world.spread(), [1]);
    assert_eq!(
        reason(&world),
        "no suitable node (host-mode port already in use on 1 node)"
    );
}

#[test]
fn one_pass_gives_no_node_more_tasks_than_the_service_allows() {
    let mut world = World::new(2);
    let mut ng = spec("ng", 3);
    ng.task.placement.max_replicas = 1;
    world.create(1, ng);
    let commands = crate::orchestrator::reconcile(&world.state, world.now, 1);
    world.propose(commands);
    let commands = schedule(&world.state, world.now, 1);
    let is_placed = |one: &&Decision| matches!(one.command, Command::AssignTask { .. });
    assert_eq!(commands.iter().filter(is_placed).count(), 2);
}

#[test]
fn images_go_where_they_can_run() {
    let mut world = World::new(2);
    let mut process = node(2).description;
    process.runtime = RuntimeKind::Process;
    world.ok(Command::DescribeNode {
        id: node_id(2),
        description: Box::new(process),
    });
    for (number, image, expected) in [
        (1, "nginx:alpine", [2, 0]),
        (2, "/bin/sleep", [0, 2]),
        (3, "whoami", [1, 1]),
    ] {
        let mut service = spec(&format!("s{number}"), 2);
        service.task.containers[0].image = image.to_owned();
        world.create(number, service);
        world.settle();
        assert_eq!(world.spread(), expected, "{image}");
        world.scale(number, 0);
        world.settle();
    }
}

#[test]
fn a_node_whose_engine_is_silent_gets_nothing_until_it_answers() {
    let describe = |world: &mut World, number: u8, engine_version: &str| {
        let mut description = node(number).description;
        description.engine_version = engine_version.to_owned();
        world.propose(vec![Command::DescribeNode {
            id: node_id(number),
            description: Box::new(description),
        }]);
    };
    let mut world = World::new(2);
    describe(&mut world, 1, "");
    world.create(1, spec("ng", 4));
    world.settle();
    assert_eq!(world.spread(), [0, 4], "all are where an engine answers");

    describe(&mut world, 2, "");
    world.create(2, spec("api", 1));
    world.settle();
    assert_eq!(
        reason(&world),
        "no suitable node (container engine unavailable on 2 nodes)"
    );
    assert_eq!(world.spread(), [0, 4], "tasks that run stay where they are");

    describe(&mut world, 1, "29.0");
    world.settle();
    assert!(world.state.tasks().all(|task| task.node.is_some()));
}

#[test]
fn the_larger_free_share_wins_over_the_number_of_tasks() {
    let mut world = World::new(2);
    let mut large = node(2).description;
    large.resources.nano_cpus *= 4;
    large.resources.memory_bytes *= 4;
    world.ok(Command::DescribeNode {
        id: node_id(2),
        description: Box::new(large),
    });
    for number in 1..=5 {
        let mut service = spec(&format!("s{number}"), 1);
        service.task.resources.reservations.nano_cpus = 1_000_000_000;
        world.create(number, service);
        world.settle();
    }
    assert_eq!(world.spread(), [1, 4]);
}

#[test]
fn nodes_on_which_a_service_keeps_failing_come_last() {
    let mut world = World::new(2);
    world.create(1, spec("ng", 1));
    let mut tried = Vec::new();
    for _ in 0..=FAULTY {
        world.settle();
        let waiting = world.members().remove(0);
        world.now = waiting.restart.not_before.max(world.now);
        world.settle();
        let task = world.members().remove(0);
        tried.extend(task.node.clone());
        world.report(&task.id, TaskState::Failed);
    }
    // The seed is always the same, so only the failures can make the scheduler choose another node.
    assert!(
        tried[..FAULTY].iter().all(|node| *node == tried[0]),
        "{tried:?}"
    );
    assert_ne!(tried[FAULTY], tried[0]);
}

#[test]
fn a_back_off_is_waited_for() {
    let mut world = World::new(1);
    world.create(1, spec("ng", 1));
    for _ in 0..2 {
        world.settle();
        let id: TaskId = world.members().remove(0).id;
        world.report(&id, TaskState::Failed);
    }
    world.settle();
    let task = world.members().remove(0);
    assert!(task.restart.not_before > world.now && task.node.is_none());
    assert_eq!(task.desired, TaskState::Ready);
    world.now = task.restart.not_before;
    world.settle();
    let task = world.members().remove(0);
    assert_eq!(task.desired, TaskState::Running);
    assert!(task.node.is_some());
}

/// Places new tasks in one pass, whose decisions must not contradict each other. Returns how many have a node.
#[track_caller]
fn placed_at_once(world: &mut World) -> usize {
    world.propose(crate::orchestrator::reconcile(&world.state, world.now, 1));
    let outcomes = world.propose(schedule(&world.state, world.now, 1));
    assert!(outcomes.iter().all(Result::is_ok), "{outcomes:?}");
    world.spread().iter().sum()
}

#[test]
fn one_pass_puts_no_more_tasks_on_a_node_than_allowed() {
    let mut world = World::new(3);
    let mut ng = spec("ng", 7);
    ng.task.placement.max_replicas = 2;
    world.create(1, ng);
    assert_eq!(placed_at_once(&mut world), 6);
}

#[test]
fn one_pass_gives_no_address_to_two_services() {
    let mut world = World::new(1);
    let id = node_id(1);
    let mut description = Box::new(world.state.node(&id).unwrap().description.clone());
    description.relay_port = 2374;
    world.ok(Command::DescribeNode { id, description });
    world.ok(Command::CreateNetwork {
        id: NetworkId::from_random(1),
        spec: NetworkSpec {
            name: "small".to_owned(),
            subnet: Some("10.5.0.0/28".parse().unwrap()),
            ..NetworkSpec::default()
        },
    });
    for (number, name) in [(1, "db"), (2, "web")] {
        let mut spec = spec(name, 7);
        spec.task.networks = vec![Attachment {
            network: "small".to_owned(),
            aliases: Vec::new(),
        }];
        world.create(number, spec);
    }
    // Two of the twelve addresses belong to the services.
    assert_eq!(placed_at_once(&mut world), 10);
}

#[test]
fn replacements_spread_as_if_the_old_tasks_were_gone() {
    let mut world = World::new(2);
    world.availability(2, Availability::Pause);
    let mut ng = spec("ng", 2);
    ng.update.parallelism = Some(0);
    world.create(1, ng);
    world.settle();
    world.run_all();
    assert_eq!(world.spread(), [2, 0]);
    world.availability(2, Availability::Active);
    world.update(1, |spec| spec.task.force_update += 1);
    world.settle();
    assert_eq!(world.spread(), [3, 1]);
}

#[test]
fn an_old_failure_does_not_count() {
    let mut world = World::new(1);
    world.create(1, spec("ng", 1));
    world.settle();
    let id = world.members().remove(0).id;
    world.report(&id, TaskState::Failed);
    let task = world.state.task(&id).unwrap();
    let counts = |seconds| {
        let now = task.status.at.after(Duration::from_secs(seconds));
        is_recent_failure(task, task.spec_version, now)
    };
    assert!(counts(299) && !counts(300));
}

#[test]
fn user_and_image_both_choose_the_platform() {
    let platform = |arch: &str| Platform {
        os: "linux".to_owned(),
        arch: arch.to_owned(),
    };
    let check = |named: &str, made_for: &str, is_placed: bool| {
        let mut world = World::new(1);
        let mut ng = spec("ng", 1);
        ng.task.placement.platforms = vec![platform(named)];
        ng.task.containers[0].platforms = vec![platform(made_for)];
        world.create(1, ng);
        world.settle();
        if is_placed {
            assert_eq!(world.spread(), [1]);
        } else {
            let expected = "no suitable node (unsupported platform on 1 node)";
            assert_eq!(reason(&world), expected);
        }
    };
    check("amd64", "amd64", true);
    check("arm64", "amd64", false);
    check("amd64", "arm64", false);
}

#[test]
fn existing_tasks_count_for_their_zone() {
    let mut world = World::new(3);
    for (number, zone) in [(1, "a"), (2, "a"), (3, "b")] {
        world.label(number, "zone", zone);
    }
    world.availability(3, Availability::Pause);
    let mut ng = spec("ng", 2);
    ng.task.placement.preferences = vec!["spread=node.labels.zone".parse().unwrap()];
    world.create(1, ng);
    world.settle();
    world.availability(3, Availability::Active);
    world.scale(1, 4);
    world.settle();
    assert_eq!(world.spread(), [1, 1, 2]);
}

#[test]
fn a_nodes_own_resources_are_given_out_once() {
    let mut world = World::new(1);
    let mut description = node(1).description;
    description.resources.generic = [("gpu".to_owned(), 3)].into();
    world.ok(Command::DescribeNode {
        id: node_id(1),
        description: Box::new(description),
    });
    let mut ng = spec("ng", 2);
    ng.task.resources.reservations.generic = [("gpu".to_owned(), 2)].into();
    world.create(1, ng);
    world.settle();
    assert_eq!(world.spread(), [1]);
    let expected = "no suitable node (insufficient resources on 1 node)";
    assert_eq!(reason(&world), expected);
}
