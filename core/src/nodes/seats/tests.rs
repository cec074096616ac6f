use NoticeKind::{Reboot, Risk, Stop, Termination};

use super::*;
use crate::model::{AwsTrust, ManagerInfo, NodeId, NodeSpec};
use crate::random::tie;
use crate::testing::{World, node, node_id};

const SECOND: Duration = Duration::from_secs(1);

/// A cluster in which every node with a Raft id votes, and the one with the lowest id leads.
struct Fleet(World);

impl Fleet {
    /// One node for each letter, which is its zone. Each joins after the managers have settled.
    fn new(zones: &str) -> Self {
        let mut fleet = Self(World::new(1));
        fleet.keep(3);
        fleet.0.label(1, Node::ZONE, &zones[..1]);
        fleet.by_hand(1, Role::Manager);
        fleet.give_vote(&node_id(1));
        for (number, zone) in (1..).zip(zones.chars()).skip(1) {
            fleet.0.ok(joining(number, zone, "host"));
            fleet.settle();
            fleet.0.pass(SECOND);
        }
        fleet
    }

    fn keep(&mut self, managers: u32) {
        let Cluster {
            version, mut spec, ..
        } = self.0.state.cluster().unwrap().clone();
        spec.managers = managers;
        spec.aws = Some(AwsTrust {
            manager_roles: vec!["host".to_owned()],
            ..AwsTrust::default()
        });
        self.0.ok(Command::UpdateCluster {
            expected: version,
            spec,
        });
    }

    fn by_hand(&mut self, number: u8, role: Role) {
        let Node {
            id, version, spec, ..
        } = self.0.state.node(&node_id(number)).unwrap().clone();
        self.0.ok(Command::UpdateNode {
            id,
            expected: version,
            spec: NodeSpec { role, ..spec },
        });
    }

    fn seats(&self) -> Seats<'_> {
        let voters: BTreeSet<_> = self.0.state.nodes().filter_map(raft_id).collect();
        Seats {
            state: &self.0.state,
            leader: *voters.first().unwrap(),
            voters,
            now: self.0.now,
        }
    }

    fn give_vote(&mut self, id: &NodeId) {
        let raft_id = self.0.state.cluster().unwrap().next_raft_id;
        let manager = Some(ManagerInfo {
            raft_id,
            address: ([10, 0, 0, 1], 2377).into(),
        });
        self.0.ok(Command::SetManager {
            id: id.clone(),
            manager,
        });
    }

    /// Applies the next decision, and describes it; empty if there is none.
    fn step(&mut self) -> String {
        let Some(Decision { command, reason }) = self.seats().next() else {
            return String::new();
        };
        let Command::SetRole { id, role, .. } = command.clone() else {
            panic!("{command:?}")
        };
        self.0.ok(command);
        format!(
            "{} {role}: {}",
            self.0.state.node(&id).unwrap().description.hostname,
            reason.unwrap().text
        )
    }

    /// Carries out all decisions, and returns the managers.
    fn settle(&mut self) -> String {
        for _ in 0..40 {
            let state = self.0.state.clone();
            match state
                .nodes()
                .find(|node| (node.spec.role == Role::Manager) != node.manager.is_some())
            {
                Some(node) if node.manager.is_some() => self.0.ok(Command::SetManager {
                    id: node.id.clone(),
                    manager: None,
                }),
                Some(node) => {
                    self.0
                        .propose(self.seats().replaced_by(node).map(|(_, demotion)| demotion));
                    self.give_vote(&node.id);
                }
                None if self.step().is_empty() => {
                    let names: Vec<_> = self
                        .seats()
                        .holders()
                        .iter()
                        .map(|node| node.description.hostname.as_str())
                        .collect();
                    return names.join(" ");
                }
                None => {}
            }
        }
        panic!("the seats never settle");
    }
}

fn joining(number: u8, zone: char, iam_role: &str) -> Command {
    let mut node = Box::new(node(number));
    node.spec
        .labels
        .insert(Node::ZONE.to_owned(), zone.to_string());
    node.lifecycle.iam_role = Some(iam_role.to_owned());
    node.lifecycle.instance = Some(format!("i-{number}"));
    Command::AddNode { node }
}

#[test]
fn managers_spread_over_zones_and_follow_the_setting() {
    assert_eq!(Fleet::new("aaaa").settle(), "n1 n2 n3");
    assert_eq!(Fleet::new("aabb").settle(), "n1 n2 n3");
    let mut fleet = Fleet::new("aaabcc");
    assert_eq!(fleet.settle(), "n1 n4 n5");
    assert!(are_taken(&fleet.0.state));
    fleet.keep(5);
    assert!(!are_taken(&fleet.0.state));
    assert_eq!(fleet.step(), "n6 manager: the cluster has 3 of 5 managers");
    assert_eq!(fleet.settle(), "n1 n3 n4 n5 n6");
    fleet.keep(3);
    assert_eq!(fleet.settle(), "n1 n4 n6");
}

#[test]
fn a_manager_that_reboots_keeps_its_seat_for_ten_minutes() {
    let mut fleet = Fleet::new("abcba");
    fleet.0.notice(3, Some(Reboot));
    fleet.0.node_is(2, NodeState::Down);
    fleet.0.pass(KEPT_FOR - SECOND);
    assert_eq!(fleet.step(), "");
    fleet.0.pass(SECOND);
    assert_eq!(
        fleet.step(),
        "n4 manager: it replaces n2: that manager has been down for 10 minutes"
    );
    assert_eq!(fleet.settle(), "n1 n3 n4");
}

#[test]
fn only_eligible_nodes_are_promoted_and_users_have_the_last_word() {
    let mut fleet = Fleet::new("abc");
    fleet.0.ok(joining(4, 'b', "other"));
    fleet.by_hand(2, Role::Worker);
    fleet.0.pass(2 * REST);
    assert_eq!(fleet.settle(), "n1 n3");
    fleet.by_hand(4, Role::Manager);
    assert_eq!(fleet.settle(), "n1 n3 n4");
    fleet.by_hand(2, Role::Manager);
    assert_eq!(fleet.settle(), "n1 n2 n3");
    fleet.0.notice(1, Some(Termination));
    assert_eq!(fleet.settle(), "n2 n3 n4");
}

#[test]
fn a_promotion_that_hangs_gives_way_to_another_candidate() {
    let mut fleet = Fleet::new("abcab");
    fleet.0.notice(1, Some(Termination));
    assert!(fleet.step().starts_with("n4 manager"));
    fleet.0.pass(URGENT_PROMOTION - SECOND);
    assert_eq!(fleet.step(), "");
    fleet.0.pass(SECOND);
    assert!(
        fleet
            .step()
            .starts_with("n4 worker: it has not become a voter")
    );
    assert!(fleet.step().starts_with("n5 manager"));
    fleet.0.node_is(5, NodeState::Down);
    assert!(fleet.step().starts_with("n5 worker"));
    assert_eq!(fleet.settle(), "n2 n3 n4");
}

#[test]
fn without_a_successor_a_manager_resigns_only_if_that_is_safe() {
    let mut fleet = Fleet::new("abc");
    fleet.0.notice(1, Some(Stop));
    fleet.0.node_is(2, NodeState::Down);
    assert_eq!(fleet.settle(), "n1 n2 n3");
    fleet.0.node_is(2, NodeState::Ready);
    assert_eq!(fleet.settle(), "n2 n3");
    fleet.0.notice(2, Some(Termination));
    fleet.0.notice(3, Some(Termination));
    assert_eq!(fleet.settle(), "n2 n3");
    fleet.0.notice(1, None);
    assert_eq!(fleet.settle(), "n1");
}

#[test]
fn without_the_setting_only_a_terminated_manager_is_demoted() {
    let mut fleet = Fleet::new("abca");
    fleet.keep(0);
    fleet.0.notice(1, Some(Stop));
    fleet.0.notice(2, Some(Termination));
    assert_eq!(fleet.settle(), "n1 n3");
}

#[test]
fn a_risk_moves_a_seat_only_to_a_safer_host() {
    let mut fleet = Fleet::new("abca");
    fleet.0.notice(1, Some(Risk));
    fleet.0.notice(4, Some(Risk));
    assert_eq!(fleet.settle(), "n1 n2 n3");
    fleet.0.notice(4, None);
    assert_eq!(fleet.settle(), "n2 n3 n4");
}

#[test]
fn an_instance_counts_once() {
    let mut fleet = Fleet::new("ab");
    let Command::AddNode { mut node } = joining(2, 'a', "host") else {
        unreachable!()
    };
    node.id = node_id(9);
    assert!(
        fleet
            .0
            .refusal(Command::AddNode { node })
            .contains("instance i-2 is already node n2")
    );
    let (id, instance, zone) = (node_id(1), "i-2".to_owned(), String::new());
    assert!(
        fleet
            .0
            .refusal(Command::SetInstance { id, instance, zone })
            .contains("already node n2")
    );
}

#[test]
fn after_any_notices_the_seats_come_to_rest_in_three_zones() {
    for seed in 0..50 {
        let mut fleet = Fleet::new("aabbcc");
        for round in 0..20 {
            let [node, kind, minutes, ..] = tie(seed, &[round]).to_le_bytes();
            fleet.0.notice(
                1 + node % 6,
                [None, Some(Risk), Some(Reboot), Some(Stop)][usize::from(kind % 4)],
            );
            fleet.0.pass(60 * SECOND * u32::from(minutes % 8));
            fleet.settle();
            assert!((1..=3).contains(&fleet.seats().voters.len()), "seed {seed}");
        }
        for node in 1..=6 {
            fleet.0.notice(node, None);
        }
        let [_, first, later] = [(); 3].map(|()| {
            fleet.0.pass(REST);
            fleet.settle()
        });
        let zones: BTreeSet<_> = fleet.seats().holders().into_iter().map(zone).collect();
        assert_eq!((zones.len(), first), (3, later), "seed {seed}");
    }
}

#[test]
fn a_broken_candidate_does_not_prevent_a_resignation() {
    let mut fleet = Fleet::new("abcc");
    fleet.0.notice(3, Some(Termination));
    assert!(fleet.step().starts_with("n4 manager"));
    fleet.0.pass(URGENT_PROMOTION);
    assert!(fleet.step().starts_with("n4 worker"));
    assert!(fleet.step().starts_with("n3 worker"));
}

#[test]
fn a_manager_that_is_gone_resigns_before_another_one_stops() {
    let mut fleet = Fleet::new("abc");
    fleet.0.node_is(2, NodeState::Down);
    fleet.0.pass(KEPT_FOR);
    assert_eq!(fleet.settle(), "n1 n2 n3");
    fleet.0.notice(3, Some(Termination));
    assert_eq!(fleet.settle(), "n1");
}
