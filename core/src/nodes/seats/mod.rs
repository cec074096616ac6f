//! Decides which nodes are managers, in a cluster that keeps a number of them.
//!
//! [`Seats::next`] promotes one worker at a time. When that worker asks for its vote, [`Seats::replaced_by`] names the
//! voter that it replaces.
//!
//! With `--managers N`, the leader keeps N voters in different zones. `manager/src/roles.rs` carries the decisions out.
//!
//! ```text
//! a seat is empty, or its holder must go ─▶ an eligible worker is promoted ─▶ it catches up as a learner
//!                                        ─▶ the holder is demoted, and one joint change swaps the two voters
//! ```
//!
//! A manager must give up its seat if its host has a notice other than a reboot, if it has been down for 10 minutes, or
//! if a candidate improves the spread over the label `zone`.
//!
//! # Invariants
//!
//! - A manager has the root key, so only eligible nodes are promoted: those that joined with the manager token or with
//!   a listed IAM role, and those that a user has promoted. `node demote` ends the eligibility.
//! - The leader has one promotion under way at a time. Each change has its reason in the log entry.
//!
//! # Failures
//!
//! | event | effect |
//! |---|---|
//! | the promoted node does not become a voter in 2 minutes (30 s while a holder is about to stop), or goes down | it is demoted, and other candidates come first for 10 minutes |
//! | the holder leads | it hands over, and the next leader makes the change |
//! | the leader dies between the demotion and the joint change | the next leader completes both, possibly in two steps |
//! | a holder's host is about to stop, and there is no candidate | it is demoted if a manager stays: a dead voter would endanger the quorum |
//! | a holder is down, and there is no candidate | it keeps its seat |
//! | the cluster keeps one manager | the successor is added first, because the holder can hand over only to a voter |
//! | a user promotes a node although all seats are taken | it replaces another manager |

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::time::Duration;

use crate::command::Command;
use crate::decision::{Decision, Effect};
use crate::model::{Cluster, Node, NodeState, NoticeKind, Role, Timestamp};
use crate::state::State;

/// How long a manager that is down keeps its seat: longer than a reboot.
const KEPT_FOR: Duration = Duration::from_secs(600);

/// How long a promoted node has to become a voter. It usually takes a second.
const PROMOTION: Duration = Duration::from_secs(120);

/// The same while a manager's host is about to stop. A spot notice then leaves time for three candidates.
const URGENT_PROMOTION: Duration = Duration::from_secs(30);

/// How long other candidates come before a node that was demoted. Its promotion may have failed.
const REST: Duration = Duration::from_secs(600);

/// The managers, as the leader sees them.
#[derive(Debug)]
pub struct Seats<'a> {
    /// The current state.
    pub state: &'a State,
    /// The Raft ids of the voters.
    pub voters: BTreeSet<u64>,
    /// The Raft id of the leader.
    pub leader: u64,
    /// The cluster's time.
    pub now: Timestamp,
}

/// How urgently a manager needs a successor.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Urgency {
    None,
    AtRisk,
    Stopping,
    /// It comes before one that is stopping, because it has stopped voting already.
    Gone,
}

/// Whether the leader may give a node the root key.
#[must_use]
pub fn is_eligible(cluster: &Cluster, node: &Node) -> bool {
    let roles = cluster
        .spec
        .aws
        .as_ref()
        .zip(node.lifecycle.iam_role.as_ref());
    let is_listed = roles.is_some_and(|(aws, role)| aws.manager_roles.contains(role));
    node.lifecycle.eligible.unwrap_or(is_listed) && !node.superseded
}

/// Whether all seats are taken. A host with the manager token then joins as a worker, and waits for one.
#[must_use]
pub fn are_taken(state: &State) -> bool {
    let managers = state.nodes().filter(|node| node.manager.is_some());
    (1..=managers.count()).contains(&wanted(state))
}

/// Zero if users choose the managers.
fn wanted(state: &State) -> usize {
    state
        .cluster()
        .map_or(0, |cluster| cluster.spec.managers as usize)
}

impl<'a> Seats<'a> {
    /// The next promotion or demotion.
    #[must_use]
    pub fn next(&self) -> Option<Decision> {
        let (wanted, holders) = (wanted(self.state), self.holders());
        if wanted == 0 {
            return self.resignation(&holders);
        }
        let mut nodes = self.state.nodes();
        if let Some(promoted) =
            nodes.find(|node| node.spec.role == Role::Manager && !self.votes(node))
        {
            return self
                .failure(promoted, &holders)
                .map(|reason| set_role(promoted, Role::Worker, reason));
        }
        if holders.len() > wanted {
            // The successor of a single manager stays, unless it is worse off.
            let surplus = match holders[..] {
                [_, _] => holders.iter().copied().max_by_key(|node| {
                    (self.urgency(node), !node.is_ready(), Reverse(raft_id(node)))
                })?,
                _ => self.weakest(&holders, None)?,
            };
            return Some(set_role(
                surplus,
                Role::Worker,
                &format!(
                    "the cluster has {} managers, and keeps {wanted}",
                    holders.len()
                ),
            ));
        }
        self.promotion(&holders)
            .or_else(|| self.resignation(&holders))
    }

    /// The Raft id of the voter that a new manager replaces, and its demotion. `None` if a seat is empty. A single
    /// manager is not replaced either: it can hand over only to a voter, and is demoted afterwards.
    #[must_use]
    pub fn replaced_by(&self, new: &Node) -> Option<(u64, Decision)> {
        let holders = self.holders();
        if self.votes(new)
            || holders.len() == 1
            || !(1..=holders.len()).contains(&wanted(self.state))
        {
            return None;
        }
        let old = self.weakest(&holders, Some(new))?;
        let reason = format!("{} replaces it as a manager", new.description.hostname);
        Some((raft_id(old)?, set_role(old, Role::Worker, &reason)))
    }

    fn holders(&self) -> Vec<&'a Node> {
        self.state
            .nodes()
            .filter(|node| node.spec.role == Role::Manager && self.votes(node))
            .collect()
    }

    fn votes(&self, node: &Node) -> bool {
        raft_id(node).is_some_and(|id| self.voters.contains(&id))
    }

    /// Why a promotion is given up.
    fn failure(&self, node: &Node, holders: &[&Node]) -> Option<&'static str> {
        let limit = if holders.iter().any(|holder| is_stopping(holder)) {
            URGENT_PROMOTION
        } else {
            PROMOTION
        };
        if node.status.state == NodeState::Down || is_stopping(node) {
            return Some("it has not become a voter, and its host is down or about to stop");
        }
        let since = node.lifecycle.role_changed_at.unwrap_or(node.created_at);
        (self.now.since(since) >= limit).then_some(
            "it has not become a voter in time: on that node, check the log and run `swarmlet doctor`",
        )
    }

    fn promotion(&self, holders: &[&'a Node]) -> Option<Decision> {
        let cluster = self.state.cluster()?;
        let candidates = self.state.nodes().filter(|node| {
            let is_fit = node.is_ready()
                && node.noticed() <= Some(NoticeKind::Risk)
                && node.description.schema >= cluster.schema;
            // A new host can get the address of a terminated manager, which must lose its vote first.
            let is_blocked = holders
                .iter()
                .any(|old| !old.is_ready() && old.description.address == node.description.address);
            node.manager.is_none() && is_fit && !is_blocked && is_eligible(cluster, node)
        });
        let staying: Vec<_> = holders
            .iter()
            .copied()
            .filter(|node| self.urgency(node) == Urgency::None)
            .collect();
        // The youngest host comes first, because a refresh of the fleet replaces the older ones.
        let best = candidates.min_by_key(|node| {
            (
                self.is_resting(node),
                node.noticed(),
                neighbours(node, &staying),
                node.problems.len(),
                self.now.since(node.created_at),
            )
        })?;
        // A candidate that keeps failing must not use up the time of a notice.
        if self.is_resting(best) && self.resignation(holders).is_some() {
            return None;
        }
        Some(set_role(
            best,
            Role::Manager,
            &self.need_for(best, holders)?,
        ))
    }

    /// Why a candidate should get a seat.
    fn need_for(&self, new: &Node, holders: &[&'a Node]) -> Option<String> {
        let (taken, wanted) = (holders.len(), wanted(self.state));
        if taken < wanted {
            return Some(format!("the cluster has {taken} of {wanted} managers"));
        }
        let old = self.weakest(holders, Some(new))?;
        // A change that can wait is made only while all managers answer, and never for a worse host.
        let is_calm = holders.iter().all(|node| node.is_ready())
            && !self.is_resting(new)
            && new.noticed().is_none();
        let spreads =
            zone(new).is_some() && neighbours(new, holders) + 1 < neighbours(old, holders);
        let cause = match (self.urgency(old), &old.lifecycle.notice) {
            (Urgency::None | Urgency::AtRisk, _) if !is_calm => return None,
            (Urgency::None, _) => {
                spreads.then(|| "that manager shares its zone with another one".to_owned())?
            }
            (_, Some(notice)) => notice.to_string(),
            (_, None) => format!(
                "that manager has been down for {} minutes",
                self.now.since(old.status.since).as_secs() / 60
            ),
        };
        Some(format!("it replaces {}: {cause}", old.description.hostname))
    }

    /// Demotes a manager that has no successor, before its lost vote endangers the quorum.
    fn resignation(&self, holders: &[&'a Node]) -> Option<Decision> {
        // Without a number of seats, nothing would promote a host that comes back.
        let least = if wanted(self.state) == 0 {
            NoticeKind::Termination
        } else {
            NoticeKind::Stop
        };
        // A manager that is gone blocks the resignation of another one, and the promotion of a host with its address.
        let is_in_the_way = |old: &Node| {
            let is_heir =
                |new: &Node| new.is_ready() && new.description.address == old.description.address;
            wanted(self.state) > 0
                && self.urgency(old) == Urgency::Gone
                && (holders.iter().any(|node| is_stopping(node)) || self.state.nodes().any(is_heir))
        };
        let leaving: Vec<_> = holders
            .iter()
            .copied()
            .filter(|node| node.noticed() >= Some(least) || is_in_the_way(node))
            .collect();
        let old = self.weakest(&leaving, None)?;
        let others = || {
            holders
                .iter()
                .filter(|node| node.id != old.id && node.is_ready())
        };
        let is_safe =
            others().any(|node| !is_stopping(node)) && others().count() * 2 > holders.len() - 1;
        let cause = old
            .lifecycle
            .notice
            .as_ref()
            .map_or("it is down".to_owned(), ToString::to_string);
        is_safe.then(|| {
            set_role(
                old,
                Role::Worker,
                &format!("{cause}, and no node can replace it as a manager"),
            )
        })
    }

    /// The holder that the cluster can best spare. The leader comes last among equals, or two of them would pass the
    /// leadership back and forth.
    fn weakest(&self, holders: &[&'a Node], new: Option<&Node>) -> Option<&'a Node> {
        holders.iter().copied().max_by_key(|node| {
            let crowd = neighbours(node, holders) + neighbours(node, new.as_slice());
            (
                self.urgency(node),
                !node.is_ready(),
                crowd,
                raft_id(node) != Some(self.leader),
                self.now.since(node.created_at),
            )
        })
    }

    fn urgency(&self, node: &Node) -> Urgency {
        let is_down = node.status.state == NodeState::Down;
        if is_down && (is_stopping(node) || self.now.since(node.status.since) >= KEPT_FOR) {
            Urgency::Gone
        } else if is_stopping(node) {
            Urgency::Stopping
        } else if node.noticed() == Some(NoticeKind::Risk) {
            Urgency::AtRisk
        } else {
            Urgency::None
        }
    }

    fn is_resting(&self, node: &Node) -> bool {
        node.lifecycle
            .role_changed_at
            .is_some_and(|at| self.now.since(at) < REST)
    }
}

fn is_stopping(node: &Node) -> bool {
    node.noticed() >= Some(NoticeKind::Stop)
}

fn raft_id(node: &Node) -> Option<u64> {
    node.manager.as_ref().map(|manager| manager.raft_id)
}

fn zone(node: &Node) -> Option<&String> {
    node.spec.labels.get(Node::ZONE)
}

/// How many of `nodes` are in the zone of `node`.
fn neighbours(node: &Node, nodes: &[&Node]) -> usize {
    nodes
        .iter()
        .filter(|other| zone(other) == zone(node))
        .count()
}

fn set_role(node: &Node, role: Role, reason: &str) -> Decision {
    let effect = match role {
        Role::Manager => Effect::Promoted,
        Role::Worker => Effect::Demoted,
    };
    Decision::new(
        Command::SetRole {
            id: node.id.clone(),
            expected: node.version,
            role,
        },
        effect,
        reason,
    )
}

#[cfg(test)]
mod tests;
