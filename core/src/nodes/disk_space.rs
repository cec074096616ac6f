//! Decides who leads while the disks of managers are full.
//!
//! A write needs a leader with room, and a quorum that stores its entries.
//!
//! | the leader | another voter has room | a quorum stores entries | result |
//! |---|---|---|---|
//! | has room | | yes | it keeps the lead |
//! | is full | yes | yes | it hands over |
//! | is full | no | | it is stuck |
//! | | | no | it is stuck |
//!
//! A stuck leader stays in office, because only a leader answers reads, keeps the sessions of nodes and posts
//! notifications. The lead moves only from a full disk to one with room, so it does not go back and forth.
//!
//! # Removals
//!
//! The only manager of a cluster still stores [removals](is_removal), because a task may be what fills its disk. Its log
//! keeps space for them (`manager/src/raft/log/headroom.rs`).
//!
//! ```text
//! `stack rm`, an expiry, no replicas ─▶ drain ─▶ stop ─▶ reports ─▶ containers and volumes go ─▶ room ─▶ all other changes
//! ```
//!
//! A removal takes its usual steps, each through the log. No task is created or assigned, and only those of the removed or
//! stopped services end.
//!
//! | event | effect |
//! |---|---|
//! | the wrong stack is removed, or the host reboots | the log keeps its space, so the next removal works, too |
//! | the files are in a host path, or in a volume that stays | the tasks stop; the user deletes the files |
//! | a node with a task of the stack is lost | the other tasks stop; the volumes stay until that node can be marked as down |
//! | the log has no space: it is used up, or the file system cannot keep any | removals are refused like other changes |

use std::cmp::Reverse;
use std::fmt;
use std::time::Duration;

use crate::command::Command;
use crate::decision::Decision;
use crate::diagnosis;
use crate::model::{ImageChange, Node, ServiceSpec, StackAction, TaskId, Timestamp};
use crate::state::State;

/// Space that must stay free on a leader: room for dozens of the largest entries, a snapshot of a large cluster and the
/// store's own growth.
pub const LEADER_FLOOR_BYTES: u64 = 64 << 20;

/// Space that must stay free on a follower. It is less than on a leader, so a manager that has just handed over
/// still counts for the quorum.
pub const FOLLOWER_FLOOR_BYTES: u64 = LEADER_FLOOR_BYTES / 2;

/// How long a manager with a full disk leaves elections to those with room. They need less than a second.
pub const YIELD_FOR: Duration = Duration::from_secs(3);

/// A voter, as one manager sees it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Voter {
    /// The number of the voter in Raft.
    pub raft_id: u64,
    /// Whether it has answered recently. A manager always reaches itself.
    pub is_reachable: bool,
    /// Free space on the disk of its log. Version 0.3 does not report it, and is assumed to have room.
    pub free_bytes: Option<u64>,
}

/// What a leader does about the disks.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Lead {
    /// Disks are no obstacle. The leader may still lack a quorum.
    Keep,
    /// It writes nothing more, and transfers its leadership.
    HandOver {
        /// The Raft id of the successor.
        to: u64,
    },
    /// No manager could write.
    Stuck {
        /// The Raft ids of the reachable voters without room.
        full: Vec<u64>,
    },
}

/// The managers whose disks keep the cluster from storing changes. It displays as a message with a remedy.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FullDisks {
    managers: Vec<String>,
    is_only_manager: bool,
}

/// Decides whether the manager `leader` keeps the lead. `voters` include it.
#[must_use]
pub fn judge(leader: u64, voters: &[Voter]) -> Lead {
    let reachable = || voters.iter().filter(|voter| voter.is_reachable);
    let is_quorum = |count: usize| count > voters.len() / 2;
    if !is_quorum(reachable().count()) {
        return Lead::Keep;
    }
    if is_quorum(reachable().filter(|voter| voter.can_store()).count()) {
        if !is_full(leader, voters) {
            return Lead::Keep;
        }
        if let Some(to) = successor(leader, voters) {
            return Lead::HandOver { to };
        }
    }
    let full = reachable().filter(|voter| !voter.can_lead());
    Lead::Stuck {
        full: full.map(|voter| voter.raft_id).collect(),
    }
}

/// The other reachable voter with the most room, if it has enough to lead. One that reports no number comes last.
#[must_use]
pub fn successor(leader: u64, voters: &[Voter]) -> Option<u64> {
    let is_fit = |voter: &&Voter| voter.raft_id != leader && voter.is_reachable && voter.can_lead();
    let fit = voters.iter().filter(is_fit);
    let best = fit.max_by_key(|voter| (voter.free_bytes, Reverse(voter.raft_id)));
    best.map(|voter| voter.raft_id)
}

/// Whether the manager `candidate` may start an election. `voters` include it.
///
/// A full manager does not yield for ever: it may be the only one that has all entries, and so the only one that can win.
/// It then passes them on, and hands over.
#[must_use]
pub fn may_stand(candidate: u64, voters: &[Voter], leaderless_for: Duration) -> bool {
    !is_full(candidate, voters)
        || successor(candidate, voters).is_none()
        || leaderless_for >= YIELD_FOR
}

/// Whether a command is a step in the removal of a stack, a service or a volume, or in scaling a service to zero.
#[must_use]
pub fn is_removal(state: &State, command: &Command) -> bool {
    let has_no_replicas = |spec: &ServiceSpec| spec.mode.replicas() == Some(0);
    let is_unwanted = |id: &TaskId| {
        let service = state.task(id).and_then(|task| state.service(&task.service));
        service.is_none_or(|service| service.removing || has_no_replicas(&service.spec))
    };
    match command {
        Command::RemoveService { .. }
        | Command::RemoveAndRetainService { .. }
        | Command::DeleteService { .. }
        | Command::ForgetStack { .. }
        | Command::RemoveNetwork { .. }
        | Command::RemoveFile { .. }
        | Command::RemoveVolume { .. }
        | Command::RemoveVolumeCopy(_)
        | Command::ReportVolumes(_) => true,
        Command::UpdateService { spec, .. } => has_no_replicas(spec),
        Command::DrainTask { id }
        | Command::SetDesired { id, .. }
        | Command::ReportTask { id, .. }
        | Command::DeleteTask { id } => is_unwanted(id),
        Command::ChangeImages(change) => {
            matches!(**change, ImageChange::Untag(_) | ImageChange::Forget(_))
        }
        Command::StepStack(step) => match step.action {
            // The leader keeps counting in its memory.
            StackAction::CountDown { remaining, .. } => remaining.is_zero(),
            StackAction::RenewBackup { .. } => false,
            _ => true,
        },
        _ => false,
    }
}

/// Keeps the [removals](is_removal) that change something. The other decisions are refused and proposed again, so a
/// removal without an effect would be stored as often.
pub fn retain_removals(state: &State, decisions: &mut Vec<Decision>, now: Timestamp) {
    let removals = decisions.iter().map(|decision| &decision.command);
    let removals = removals.filter(|command| is_removal(state, command));
    let effective = crate::data::teardown::effective(state, removals.cloned().collect(), now);
    let mut effective = effective.iter().peekable();
    decisions.retain(|decision| effective.next_if_eq(&&decision.command).is_some());
}

impl Voter {
    /// Whether it has room for the entries of a leader.
    #[must_use]
    pub fn can_store(&self) -> bool {
        self.free_bytes
            .is_none_or(|free| free >= FOLLOWER_FLOOR_BYTES)
    }

    fn can_lead(&self) -> bool {
        self.free_bytes
            .is_none_or(|free| free >= LEADER_FLOOR_BYTES)
    }
}

impl FullDisks {
    /// Names the managers of [`Lead::Stuck`].
    #[must_use]
    pub fn of(state: &State, raft_ids: &[u64]) -> Self {
        let name = |raft_id: &u64| {
            let has_id = |node: &&Node| node.manager.iter().any(|it| it.raft_id == *raft_id);
            let node = state.nodes().find(has_id);
            node.map_or_else(
                || raft_id.to_string(),
                |node| diagnosis::place(node).to_string(),
            )
        };
        Self {
            managers: raft_ids.iter().map(name).collect(),
            is_only_manager: state.nodes().filter(|node| node.manager.is_some()).count() == 1,
        }
    }

    pub(crate) fn what(&self) -> String {
        let cause = match self.managers.as_slice() {
            [only] => format!("the disk of manager {only} is full"),
            all => format!("the disks of the managers {} are full", all.join(", ")),
        };
        format!("the cluster cannot store changes, and cannot replace failed tasks: {cause}")
    }

    pub(crate) fn remedy(&self) -> String {
        let floor_mib = LEADER_FLOOR_BYTES >> 20;
        let removals = if self.is_only_manager {
            "; to stop a service that fills the disk, run `swarmlet service scale SERVICE=0`; to delete a stack with its \
             data, run `swarmlet stack rm --volumes STACK`"
        } else {
            ""
        };
        format!(
            "free up disk space there: a manager rejects changes while less than {floor_mib} MiB is free{removals}"
        )
    }
}

impl fmt::Display for FullDisks {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}; {}", self.what(), self.remedy())
    }
}

fn is_full(raft_id: u64, voters: &[Voter]) -> bool {
    voters
        .iter()
        .any(|voter| voter.raft_id == raft_id && !voter.can_lead())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::{ManagerInfo, Role};
    use crate::testing::{World, node};
    use crate::viewer::Names;

    /// Voters 1, 2, … from their free MiB. `?` reports no number, and `-` is unreachable.
    fn voters(disks: &str) -> Vec<Voter> {
        let voter = |(disk, raft_id): (&str, u64)| Voter {
            raft_id,
            is_reachable: disk != "-",
            free_bytes: disk.parse::<u64>().ok().map(|mib| mib << 20),
        };
        disks.split(' ').zip(1..).map(voter).collect()
    }

    #[test]
    fn a_leader_keeps_the_lead_hands_over_or_is_stuck() {
        let stuck = |full: &[u64]| Lead::Stuck {
            full: full.to_vec(),
        };
        for (disks, expected) in [
            ("64", Lead::Keep),
            ("63", stuck(&[1])),
            ("64 900 900", Lead::Keep),
            ("900 0 32", Lead::Keep),
            ("0 64 900", Lead::HandOver { to: 3 }),
            ("32 0 64", Lead::HandOver { to: 3 }),
            ("40 900 -", Lead::HandOver { to: 2 }),
            ("0 ? 64", Lead::HandOver { to: 3 }),
            ("0 ? 63", Lead::HandOver { to: 2 }),
            ("40 63 63", stuck(&[1, 2, 3])),
            ("31 0 900", stuck(&[1, 2])),
            ("900 31 0", stuck(&[2, 3])),
            ("900 0 -", stuck(&[2])),
            ("0 900", stuck(&[1])),
            ("0 - -", Lead::Keep),
            ("0 0 900 900 40", Lead::HandOver { to: 3 }),
        ] {
            assert_eq!(judge(1, &voters(disks)), expected, "{disks}");
        }
    }

    #[test]
    fn a_successor_keeps_the_lead_and_no_stuck_leader_has_a_better_one() {
        let kinds = ["0", "40", "900", "?", "-"];
        for number in 0..125 {
            let disks = [1, 5, 25].map(|digit| kinds[number / digit % 5]).join(" ");
            let voters = voters(&disks);
            match judge(1, &voters) {
                Lead::Keep => {}
                Lead::HandOver { to } => assert_eq!(judge(to, &voters), Lead::Keep, "{disks}"),
                stuck @ Lead::Stuck { .. } => {
                    for other in voters.iter().filter(|voter| voter.is_reachable) {
                        assert_eq!(judge(other.raft_id, &voters), stuck, "{disks}");
                    }
                }
            }
        }
    }

    #[test]
    fn a_full_manager_leaves_the_election_to_those_with_room() {
        for (disks, leaderless_ms, expected) in [
            ("64 900 900", 0, true),
            ("63 64 -", 2_999, false),
            ("63 ? -", 2_999, false),
            ("63 64 -", 3_000, true),
            ("0 63 -", 0, true),
            ("0", 0, true),
        ] {
            let may = may_stand(1, &voters(disks), Duration::from_millis(leaderless_ms));
            assert_eq!(may, expected, "{disks} after {leaderless_ms} ms");
        }
    }

    #[test]
    fn the_message_names_the_hosts_even_for_a_viewer() {
        let mut world = World::new(1);
        for number in [2, 3] {
            let mut node = Box::new(node(number));
            node.spec.role = Role::Manager;
            node.manager = Some(ManagerInfo {
                raft_id: u64::from(number) + 10,
                address: (node.description.address, 2377).into(),
            });
            world.ok(Command::AddNode { node });
        }
        for (raft_ids, cause) in [
            (&[12][..], "the disk of manager n2 (10.0.0.2) is full"),
            (
                &[12, 13],
                "the disks of the managers n2 (10.0.0.2), n3 (10.0.0.3) are full",
            ),
        ] {
            let text = FullDisks::of(&world.state, raft_ids).to_string();
            let expected = format!(
                "the cluster cannot store changes, and cannot replace failed tasks: {cause}; free up disk space \
                 there: \
                 a manager rejects changes while less than 64 MiB is free"
            );
            assert_eq!(text, expected);
            assert_eq!(Names::of(&world.state).prose(&text), expected);
        }
    }
}
