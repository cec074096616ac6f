use super::*;
use crate::testing::{World, ingress, node_id, spec};

/// Two nodes, and a task of `ng` that has been draining since `world.now`.
fn draining() -> (World, TaskId) {
    let mut world = World::new(2);
    let mut ng = spec("ng", 1);
    ng.ports = vec![ingress(80, 80)];
    world.create(1, ng);
    world.settle();
    world.run_all();
    world.scale(1, 0);
    world.settle();
    let task = world.state.tasks().next().unwrap();
    assert!(task.draining.is_some());
    let id = task.id.clone();
    (world, id)
}

/// Reports of a leader that was elected an hour ago and has not heard any balancer.
fn long_since() -> Acks {
    Acks {
        leader_for: Duration::from_secs(3600),
        ..Acks::default()
    }
}

/// The report of a balancer without connections.
fn ack(version: Version) -> NodeAck {
    NodeAck {
        version,
        active: BTreeMap::new(),
    }
}

/// Reports of both nodes: the table version relative to that of the drain, and the number of connections. `None`
/// is a silent node.
fn acks(world: &World, task: &TaskId, nodes: [Option<(i64, u64)>; 2]) -> Acks {
    let draining = world.state.task(task).unwrap().draining.unwrap();
    let mut acks = long_since();
    for (number, said) in (1..).zip(nodes) {
        let Some((behind, active)) = said else {
            continue;
        };
        let ack = NodeAck {
            version: Version(draining.version.0.checked_add_signed(behind).unwrap()),
            active: BTreeMap::from([(task.clone(), active)]),
        };
        acks.nodes.insert(node_id(number), ack);
    }
    acks
}

#[track_caller]
fn check(nodes: [Option<(i64, u64)>; 2], waited_ms: u64, stops: bool) {
    let (mut world, id) = draining();
    world.pass(Duration::from_millis(waited_ms));
    let acks = acks(&world, &id, nodes);
    let expected = Command::SetDesired {
        id,
        desired: TaskState::Shutdown,
    };
    let found = advance(&world.state, &acks, world.now);
    let found: Vec<Command> = found.into_iter().map(Into::into).collect();
    assert_eq!(found, if stops { vec![expected] } else { vec![] });
}

#[test]
fn every_ready_node_acknowledges_first() {
    check([None, None], 0, false);
    check([Some((0, 0)), None], 5_999, false);
    check([Some((0, 0)), Some((-1, 0))], 5_999, false);
    check([Some((0, 0)), Some((3, 0))], 0, true);
}

#[test]
fn the_reason_says_why_the_task_may_stop() {
    let check = |active, waited_ms, expected: &str| {
        let (mut world, id) = draining();
        world.pass(Duration::from_millis(waited_ms));
        let acks = acks(&world, &id, [Some((0, active)), Some((0, 0))]);
        let found = advance(&world.state, &acks, world.now).remove(0);
        assert_eq!(found.reason.unwrap().text, expected);
    };
    check(0, 0, "no balancer sends connections to it any more");
    let late = "its connections did not close within the drain timeout";
    check(1, 10_000, late);
}

#[test]
fn a_balancer_that_does_not_acknowledge_may_have_connections() {
    for slow in [None, Some((-1, 0))] {
        check([Some((0, 0)), slow], 9_999, false);
        check([Some((0, 0)), slow], 10_000, true);
    }
}

#[test]
fn connections_are_waited_for_until_the_timeout() {
    check([Some((0, 1)), Some((0, 0))], 0, false);
    check([Some((0, 1)), Some((0, 0))], 9_999, false);
    check([Some((0, 1)), None], 6_000, false);
    check([Some((0, 1)), Some((0, 0))], 10_000, true);
}

#[test]
fn a_node_that_was_silent_before_is_waited_for_only_if_it_may_be_slow() {
    let earlier = || Some(ack(Version(1)));
    assert_eq!(stops_without(NodeState::Down, earlier()), 1);
    assert_eq!(stops_without(NodeState::Unknown, earlier()), 0);
    assert_eq!(stops_without(NodeState::Unknown, None), 1);
}

/// The number of tasks that stop at once, while another node was in this state before their drain.
fn stops_without(away: NodeState, last_report: Option<NodeAck>) -> usize {
    let mut world = World::new(3);
    let mut ng = spec("ng", 1);
    ng.ports = vec![ingress(80, 80)];
    world.create(1, ng);
    world.settle();
    world.run_all();
    let own = world.state.tasks().next().unwrap().node.clone();
    let other = (1..=3)
        .find(|&number| Some(node_id(number)) != own)
        .unwrap();
    world.node_is(other, away);
    world.pass(Duration::from_secs(1));
    world.scale(1, 0);
    world.settle();
    let mut acks = long_since();
    acks.nodes
        .extend(last_report.map(|ack| (node_id(other), ack)));
    for number in (1..=3).filter(|&number| number != other) {
        acks.hear(&node_id(number), ack(world.state.version()));
    }
    advance(&world.state, &acks, world.now).len()
}

/// Only the daemon of a node may have died, for example a manager's. Its balancer keeps its connections, and its
/// tasks continue.
#[test]
fn a_node_that_falls_silent_may_still_have_connections() {
    for silent in [1, 2] {
        let (mut world, id) = draining();
        let mut said = [Some((0, 0)), Some((0, 0))];
        said[usize::from(silent) - 1] = None;
        let told = acks(&world, &id, said);
        for state in [NodeState::Unknown, NodeState::Down] {
            world.pass(Duration::from_secs(3));
            world.node_is(silent, state);
            assert!(advance(&world.state, &told, world.now).is_empty());
        }
        // The node is back, but its balancer has not reported yet.
        world.node_is(silent, NodeState::Ready);
        world.pass(Duration::from_millis(5_999));
        assert!(advance(&world.state, &told, world.now).is_empty());
        world.pass(Duration::from_millis(1));
        assert_eq!(advance(&world.state, &told, world.now).len(), 1);
        world.node_is(silent, NodeState::Down);
        assert_eq!(advance(&world.state, &told, world.now).len(), 1);
    }
}

/// Nodes become unknown after 4 s of silence, and have 2 s more to acknowledge.
#[test]
fn a_new_leader_waits_until_every_node_could_be_heard() {
    let (mut world, id) = draining();
    world.pass(Duration::from_secs(10));
    let told = |leader_for| {
        let nobody = Acks {
            leader_for: Duration::from_millis(leader_for),
            ..Acks::default()
        };
        advance(&world.state, &nobody, world.now).len()
    };
    assert_eq!([0, 3_000, 5_999, 6_000].map(told), [0, 0, 0, 1]);
    // There is no need to wait for nodes that were heard.
    let heard = acks(&world, &id, [Some((0, 0)), Some((0, 0))]);
    let heard = Acks {
        leader_for: Duration::ZERO,
        ..heard
    };
    assert_eq!(advance(&world.state, &heard, world.now).len(), 1);
}

#[test]
fn an_acknowledgement_that_was_overtaken_is_no_news() {
    let mut acks = Acks::default();
    let node = node_id(1);
    assert!(acks.hear(&node, ack(Version(7))));
    assert!(!acks.hear(&node, ack(Version(7))));
    assert!(!acks.hear(&node, ack(Version(6))));
    assert_eq!(acks.nodes[&node].version, Version(7));
    let busy = NodeAck {
        active: BTreeMap::from([(TaskId::from_random(1), 1)]),
        ..ack(Version(7))
    };
    assert!(acks.hear(&node, busy));
    assert!(acks.hear(&node, ack(Version(8))));
}

#[test]
fn a_removed_service_left_the_table_at_its_removal() {
    let mut world = World::new(1);
    let mut ng = spec("ng", 1);
    ng.ports = vec![ingress(80, 80)];
    world.create(1, ng);
    world.settle();
    world.run_all();
    world.ok(Command::RemoveService {
        id: crate::testing::service_id(1),
    });
    let removal = world.state.version();
    world.settle();
    let stops = |version| {
        let mut acks = Acks::default();
        acks.hear(&node_id(1), ack(version));
        advance(&world.state, &acks, world.now).len()
    };
    assert_eq!(stops(Version(removal.0 - 1)), 0);
    assert_eq!(stops(removal), 1);
}

#[test]
fn what_is_told_to_stop_is_told_once() {
    let (mut world, id) = draining();
    world.pass(Duration::from_secs(10));
    let commands = advance(&world.state, &long_since(), world.now);
    world.propose(commands);
    assert!(advance(&world.state, &long_since(), world.now).is_empty());
    assert_eq!(world.state.task(&id).unwrap().desired, TaskState::Shutdown);
}
