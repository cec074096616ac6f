//! Tells a host whose daemon has stopped from a host that is gone. Only the containers of the first one still run.
//!
//! A host answers if any ready node connects to one of its ports, or is refused: a refusal comes from its kernel. Nodes
//! try these ports while the node is still unknown, which costs no further wait. If a result is late, the host counts
//! as answering until it arrives: two writers do more harm than a delay.
//!
//! A node that has tried the host is a *witness*. One that last reached the host and is now absent still counts for
//! [`WITNESS_COUNTS_FOR`], because its silence says nothing about the host. A new leader does not know what absent nodes
//! have seen, and assumes this of all that were ready for longer than the host.
//!
//! A host that was down without answering stays gone until its daemon reports. It has probably been restarted, and its
//! tasks start only with the daemon. That guess is not good enough for a single writer, so its host may answer again.

use std::time::Duration;

use super::{Failing, Heard, MAX_FAILING, Observation, ProbedPort};
use crate::liveness::{LEFT, absent_since, is_overdue};
use crate::model::released_texts::HAS_LEFT;
use crate::model::{Closed, Node, NodeState, ProblemKind, Task, Timestamp};
use crate::rejoin::is_same_machine;
use crate::scheduler::{has_awaited_writer, possible_writers};
use crate::state::State;

/// Longer than an upgrade or a reboot of the witness usually takes.
const WITNESS_COUNTS_FOR: Duration = Duration::from_secs(300);

/// What the ready nodes find at the address of a node that is not ready.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum HostReach {
    Answers,
    /// A node that may reach it has not tried yet.
    Untried,
    Unreachable,
    /// It has left the cluster, or another node has its address.
    Left,
}

/// Unlike [`find`], this also covers a host without tasks, whose balancer still serves.
pub(crate) fn reach(state: &State, heard: &Heard, node: &Node) -> HostReach {
    if has_left(heard, node) || has_lost_address(state, node) {
        return HostReach::Left;
    }
    let ready = state.nodes().filter(|other| other.is_ready());
    let seen = ready.map(|other| heard.observations.get(&other.id));
    let tried: Vec<_> = seen
        .map(|seen| seen.filter(|seen| seen.has_tried(&node.id)))
        .collect();
    if node.host_answers() || tried.iter().flatten().any(|seen| reaches(seen, node)) {
        HostReach::Answers
    } else if tried.is_empty() || tried.contains(&None) {
        HostReach::Untried
    } else {
        HostReach::Unreachable
    }
}

fn has_left(heard: &Heard, node: &Node) -> bool {
    heard.ages.get(&node.id) == Some(&LEFT) || node.status.message == HAS_LEFT
}

/// The problem of a node that is not ready, if it has tasks and its host answers.
pub(super) fn find(
    state: &State,
    heard: &Heard,
    node: &Node,
    now: Timestamp,
) -> Option<ProblemKind> {
    let was_gone = node.status.state == NodeState::Down && !node.host_answers();
    let has_writers = possible_writers(state, node).next().is_some();
    let may_run_tasks = has_writers || (!was_gone && state.tasks_on(&node.id).any(Task::is_live));
    if has_left(heard, node) || !may_run_tasks || has_lost_address(state, node) {
        return None;
    }
    let is_ready = |other: &&Node| other.status.state == NodeState::Ready;
    let ready = state.nodes().filter(is_ready);
    let seen: Vec<_> = ready.map(|one| heard.observations.get(&one.id)).collect();
    // A new leader has not heard all nodes yet, and one of these may be the only node that reaches the host.
    let is_open = seen.is_empty() || seen.iter().any(Option::is_none);
    let (tried, late): (Vec<_>, Vec<_>) = seen
        .into_iter()
        .flatten()
        .partition(|one| one.has_tried(&node.id));
    let is_assumed = match node.host_answers() {
        true => {
            is_open
                || !late.is_empty()
                || (has_writers && has_absent_witness(state, heard, node, now))
        }
        false => !late.is_empty() && is_overdue(state, node, now),
    };
    (is_assumed || tried.iter().any(|one| reaches(one, node))).then_some(ProblemKind::Silent)
}

/// The later node that has the address of this one. Probes reach its daemon.
pub(super) fn heir_of_address<'a>(state: &'a State, node: &Node) -> Option<&'a Node> {
    let mut nodes = state.nodes();
    nodes.find(|other| other.created_at > node.created_at && other.has_address_of(node))
}

/// Whether answers come from another machine, or from one that was gone in between.
fn has_lost_address(state: &State, node: &Node) -> bool {
    let has_stayed = |heir| is_same_machine(heir, node) && has_awaited_writer(state, node);
    node.status.state == NodeState::Down
        && heir_of_address(state, node).is_some_and(|heir| !has_stayed(heir))
}

fn has_absent_witness(state: &State, heard: &Heard, node: &Node, now: Timestamp) -> bool {
    let problems = node.problems.iter().map(|problem| problem.since);
    let silent_since = problems.fold(absent_since(state, node), Timestamp::min);
    let mut absent = state
        .nodes()
        .filter(|other| !other.is_ready() && other.id != node.id);
    absent.any(|other| {
        let since = absent_since(state, other);
        let has_reached = |seen: &Observation| {
            seen.tried.iter().any(|tried| tried.contains(&node.id)) && reaches(seen, node)
        };
        let observation = heard.observations.get(&other.id);
        now.since(since) < WITNESS_COUNTS_FOR
            && observation.map_or(since > silent_since, has_reached)
    })
}

/// Observations list only failures, so a port that is tried and not listed has answered, unless the list was cut.
fn reaches(observation: &Observation, node: &Node) -> bool {
    let ports = [
        (ProbedPort::Tasks, node.description.probe_port != 0),
        (ProbedPort::Relay, node.description.relay_port != 0),
        (ProbedPort::Cluster, node.manager.is_some()),
    ];
    ports.into_iter().any(|(port, is_tried)| {
        let is_it = |failing: &&Failing| failing.node == node.id && failing.port == port;
        is_tried
            && match observation.failing.iter().find(is_it) {
                Some(failing) => failing.found == Closed::Refused,
                None => observation.failing.len() < MAX_FAILING,
            }
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::command::Command;
    use crate::diagnosis::judge;
    use crate::model::{Mount, MountKind};
    use crate::testing::{World, node, node_id, spec, volume};

    /// Three nodes with a task each. The third one is unknown.
    fn silent() -> World {
        let mut world = World::new(3);
        world.create(1, spec("ng", 3));
        world.settle();
        world.run_all();
        let mut description = node(3).description;
        description.probe_port = 29_999;
        description.relay_port = 2374;
        world.ok(Command::DescribeNode {
            id: node_id(3),
            description: Box::new(description),
        });
        world.node_is(3, NodeState::Unknown);
        world
    }

    /// The first two nodes fail in this way at both ports of the third one.
    fn heard(found: [Closed; 2]) -> Heard {
        let observation = |found| {
            let failing = [ProbedPort::Tasks, ProbedPort::Relay].map(|port| Failing {
                node: node_id(3),
                port,
                found,
                lasting: Duration::from_secs(3),
            });
            Observation {
                failing: failing.into(),
                ..Observation::default()
            }
        };
        let nodes = [1, 2].map(node_id);
        Heard {
            ages: nodes.clone().map(|id| (id, Duration::ZERO)).into(),
            observations: nodes.into_iter().zip(found.map(observation)).collect(),
            ..Heard::default()
        }
    }

    fn answers(world: &mut World, heard: &Heard) -> bool {
        world.propose(judge(&world.state, heard, &[], world.now));
        world.state.node(&node_id(3)).unwrap().host_answers()
    }

    #[test]
    fn one_answer_shows_that_the_host_is_there() {
        let check = |found| answers(&mut silent(), &heard(found));
        assert!(check([Closed::Refused, Closed::Refused]));
        assert!(check([Closed::Dropped, Closed::Refused]));
        assert!(!check([Closed::Dropped, Closed::Unreachable]));
        // A firewall drops the task ports, and the balancer's process still accepts.
        let mut relayed = heard([Closed::Dropped; 2]);
        let seen = relayed.observations.get_mut(&node_id(1)).unwrap();
        seen.failing.pop();
        assert!(answers(&mut silent(), &relayed));
    }

    #[test]
    fn it_outlasts_a_leader_but_not_the_host() {
        let mut world = silent();
        let refused = heard([Closed::Refused; 2]);
        assert!(answers(&mut world, &refused));
        world.node_is(3, NodeState::Down);
        assert!(answers(&mut world, &Heard::default()));
        assert!(answers(&mut world, &refused));
        assert!(!answers(&mut world, &heard([Closed::Dropped; 2])));
        // The host has started again, without its containers.
        assert!(!answers(&mut world, &refused));
    }

    #[test]
    fn a_host_that_was_not_tried_yet_is_spared_only_when_its_tasks_would_move() {
        let mut world = silent();
        let gone = heard([Closed::Dropped; 2]);
        let mut late = gone.clone();
        let untried = Observation {
            tried: Some([].into()),
            ..Observation::default()
        };
        late.observations.insert(node_id(1), untried);
        assert!(!answers(&mut world, &late));
        world.now = world.now.after(Duration::from_secs(3));
        assert!(answers(&mut world, &late));
        world.node_is(3, NodeState::Down);
        assert!(answers(&mut world, &late));
        assert!(!answers(&mut world, &gone));
    }

    #[test]
    fn the_ports_of_a_node_that_has_just_returned_are_not_called_closed() {
        let mut world = silent();
        let mut heard = heard([Closed::Dropped; 2]);
        heard.ages.insert(node_id(3), Duration::ZERO);
        world.node_is(3, NodeState::Ready);
        assert_eq!(judge(&world.state, &heard, &[], world.now).len(), 2);
        for seen in heard.observations.values_mut() {
            seen.tried = Some([node_id(3)].into());
        }
        assert_eq!(judge(&world.state, &heard, &[], world.now), []);
    }

    #[test]
    fn a_list_that_was_cut_shows_no_answer() {
        for (length, expected) in [(MAX_FAILING - 1, true), (MAX_FAILING, false)] {
            let mut heard = heard([Closed::Dropped; 2]);
            let seen = heard.observations.get_mut(&node_id(1)).unwrap();
            let other = Failing {
                node: node_id(9),
                ..seen.failing[0].clone()
            };
            seen.failing = vec![other; length];
            assert_eq!(answers(&mut silent(), &heard), expected);
        }
    }

    /// The third node is down and has a single writer. Only the second node reaches its host.
    fn witnessed() -> (World, Heard) {
        let (mut world, mut db) = (silent(), spec("db", 1));
        db.task.containers[0].mounts = vec![Mount {
            kind: MountKind::Bind,
            ..volume("/mnt/db")
        }];
        db.task.placement.constraints = vec!["node.hostname==n3".parse().unwrap()];
        world.node_is(3, NodeState::Ready);
        world.create(2, db);
        world.settle();
        world.run_all();
        world.node_is(3, NodeState::Unknown);
        let mut heard = heard([Closed::Dropped, Closed::Refused]);
        for seen in heard.observations.values_mut() {
            seen.tried = Some([node_id(3)].into());
        }
        assert!(answers(&mut world, &heard));
        world.pass(Duration::from_secs(4));
        world.node_is(3, NodeState::Down);
        world.pass(Duration::from_secs(10));
        (world, heard)
    }

    #[test]
    fn an_absent_witness_counts_for_five_minutes_even_for_a_new_leader() {
        for is_new_leader in [false, true] {
            let (mut world, mut heard) = witnessed();
            world.node_is(2, NodeState::Unknown);
            if is_new_leader {
                heard.observations.remove(&node_id(2));
            }
            world.pass(Duration::from_secs(299));
            assert!(answers(&mut world, &heard));
            world.pass(Duration::from_secs(1));
            assert!(!answers(&mut world, &heard));
        }
    }

    #[test]
    fn an_absent_node_that_did_not_reach_the_host_delays_nothing() {
        let (mut world, mut seen) = witnessed();
        world.node_is(1, NodeState::Unknown);
        let dropped = seen.observations[&node_id(1)].clone();
        seen.observations.insert(node_id(2), dropped);
        assert!(!answers(&mut world, &seen));
    }

    #[test]
    fn the_host_of_a_writer_may_answer_again() {
        let (mut world, seen) = witnessed();
        assert!(!answers(&mut world, &heard([Closed::Dropped; 2])));
        assert!(answers(&mut world, &seen));
        // It was another host, which now joins.
        let mut other = node(4);
        other.description.address = node(3).description.address;
        let node = Box::new(other);
        world.ok(Command::AddNode { node });
        assert!(!answers(&mut world, &seen));
    }

    #[test]
    fn a_node_that_has_left_is_not_waited_for() {
        let mut left = heard([Closed::Refused; 2]);
        left.ages.insert(node_id(3), LEFT);
        assert!(!answers(&mut silent(), &left));
    }
}
