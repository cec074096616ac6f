//! Decides how the volumes of a terminating host get to other nodes.
//!
//! ```text
//! notice ─▶ move one volume after the other ─▶ the node has no data ─▶ it is vacant ─▶ complete the hook
//!           (the host extends the hook meanwhile)
//! ```
//!
//! The moves are those of [`operations`](crate::operations), so a host that stops in the middle loses no more than it
//! would without them. Each move is tried, however little time is left.
//!
//! # Invariants
//!
//! - swarmlet never completes the hook of a host that has the data of a volume.
//! - It extends the hook only during an operation, and attempts are bounded. The host is therefore terminated in the end.
//! - Files on another node are never replaced without a user.
//!
//! # Failures
//!
//! | event | effect |
//! |---|---|
//! | no node can take the volume | it is reported, and moves if a node joins before the hook ends |
//! | a move fails | it is reported and repeated, on another node if there is one |
//! | the leader changes | the move continues on its manager; the new leader begins the next one |
//! | the host stops first | the tasks wait for `volume restore` |

use std::collections::BTreeMap;

use crate::model::{Availability, Node, NodeId, NoticeKind, Volume};
use crate::notices;
use crate::operations::plan_move;
use crate::state::State;
pub use crate::volumes::at_stake;

/// A failure may be one of the network, so each target gets a second attempt.
const ATTEMPTS_PER_TARGET: usize = 2;
const ATTEMPTS: usize = 4;

/// The targets of the moves that have failed, by volume. Only the leader knows them, so its successor tries again.
pub type Failed = BTreeMap<String, Vec<NodeId>>;

/// What the leader does for one host.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Step {
    /// Begin a move.
    Move {
        /// The volumes that move together. Never empty.
        volumes: Vec<String>,
        /// The node that gets them.
        target: NodeId,
    },
    /// Tell the user that a volume has nowhere to go.
    Stuck {
        /// Its name.
        volume: String,
        /// What prevents the move.
        reason: String,
    },
}

/// Whether a host may be terminated: it has no task, no vote and no data.
#[must_use]
pub fn is_complete(state: &State, node: &Node) -> bool {
    notices::is_vacant(state, node)
        && at_stake(state, node).next().is_none()
        && !crate::images::is_awaited(state, node)
}

/// Whether data is being copied from a node.
#[must_use]
pub fn is_copying(state: &State, node: &Node) -> bool {
    let mut operations = state.operations();
    operations.any(|it| it.is_active() && it.source.as_ref() == Some(&node.id))
}

/// The steps for a node: at most one move, because the time may not be enough for all. Volumes in use go first.
#[must_use]
pub fn steps(state: &State, node: &Node, failed: &Failed) -> Vec<Step> {
    let mut volumes: Vec<&Volume> = at_stake(state, node).collect();
    if volumes.is_empty() || !node.is_ready() || is_copying(state, node) {
        return Vec::new();
    }
    let tasks = state.tasks().filter(|it| it.is_member() && it.is_live());
    let in_use: Vec<String> = tasks.flat_map(|task| task.volumes()).collect();
    volumes.sort_by_key(|volume| !in_use.contains(&volume.name));
    let mut steps = Vec::new();
    for Volume { name, .. } in volumes {
        let tried = failed.get(name).map_or(&[][..], Vec::as_slice);
        if tried.len() >= ATTEMPTS {
            continue;
        }
        match choose(state, name, tried) {
            Ok(step) => {
                steps.push(step);
                break;
            }
            // The failed moves were reported.
            Err(_) if !tried.is_empty() => {}
            Err(reason) => steps.push(Step::Stuck {
                volume: name.clone(),
                reason,
            }),
        }
    }
    steps
}

/// Prefers a node that has not failed, that has no other copy, that is not at risk, and that has few tasks.
fn choose(state: &State, name: &str, tried: &[NodeId]) -> Result<Step, String> {
    let failures = |node: &Node| tried.iter().filter(|id| **id == node.id).count();
    let stays = |node: &&Node| {
        node.is_ready()
            && node.spec.availability == Availability::Active
            && node.noticed().is_none_or(|kind| kind == NoticeKind::Risk)
            && failures(node) < ATTEMPTS_PER_TARGET
    };
    let mut nodes: Vec<&Node> = state.nodes().filter(stays).collect();
    nodes.sort_by_cached_key(|node| {
        let has_copy = state
            .node_volumes(&node.id)
            .is_some_and(|it| it.get(name).is_some());
        let tasks = state.tasks_on(&node.id).filter(|task| task.is_live());
        (failures(node), has_copy, node.noticed(), tasks.count())
    });
    let mut reason = "no other node is active: add a host".to_owned();
    for node in nodes {
        match plan_move(state, name, node) {
            Ok(None) => {}
            Ok(Some(plan)) => {
                return Ok(Step::Move {
                    volumes: plan.volumes,
                    target: node.id.clone(),
                });
            }
            Err(refused) => reason = refused.to_string(),
        }
    }
    Err(reason)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::command::Command;
    use crate::model::{Notice, Operation, OperationId, TaskState};
    use crate::notices::announced;
    use crate::testing::{World, node_id, spec, volume};

    /// Node 1 runs `db` with the volumes `data` and `wal`. The other nodes are active.
    fn world(nodes: u8) -> World {
        let mut world = World::new(nodes);
        (2..=nodes).for_each(|node| world.availability(node, Availability::Pause));
        let mut database = spec("db", 1);
        let mut wal = volume("wal");
        wal.target = "/wal".to_owned();
        database.task.containers[0].mounts = vec![volume("data"), wal];
        world.create(1, database);
        world.settle();
        world.run_all();
        (2..=nodes).for_each(|node| world.availability(node, Availability::Active));
        world
    }

    fn first(world: &World) -> &Node {
        world.state.node(&node_id(1)).unwrap()
    }

    /// The steps after moves to these nodes have failed.
    fn after(world: &World, tried: &[u8]) -> Vec<Step> {
        let tried = Vec::from_iter(tried.iter().map(|node| node_id(*node)));
        let failed = ["data", "wal"].map(|name| (name.to_owned(), tried.clone()));
        steps(&world.state, first(world), &failed.into())
    }

    fn move_to(node: u8) -> [Step; 1] {
        [Step::Move {
            volumes: vec!["data".to_owned(), "wal".to_owned()],
            target: node_id(node),
        }]
    }

    #[test]
    fn only_a_termination_moves_volumes_and_attempts_are_bounded() {
        let mut world = world(4);
        world.notice(1, Some(NoticeKind::Stop));
        assert_eq!(after(&world, &[]), []);
        world.notice(1, Some(NoticeKind::Termination));
        world.notice(2, Some(NoticeKind::Termination));
        assert_eq!(after(&world, &[]), move_to(3));
        assert_eq!(after(&world, &[3]), move_to(4));
        assert_eq!(after(&world, &[3, 4]), move_to(3));
        assert_eq!(after(&world, &[3, 4, 3, 4]), []);

        let target = world.state.node(&node_id(3)).unwrap();
        let plan = plan_move(&world.state, "data", target).unwrap().unwrap();
        let operation = plan.operation(OperationId::from_random(1), Operation::MAX_STOP);
        world.ok(Command::BeginOperation(Box::new(operation)));
        assert!(is_copying(&world.state, first(&world)));
        assert_eq!(after(&world, &[]), []);
    }

    #[test]
    fn a_volume_without_a_target_keeps_its_task_running_and_the_hook_open() {
        let mut world = world(1);
        let task = world.members()[0].id.clone();
        world.notice(1, Some(NoticeKind::Termination));
        world.settle();
        assert!(world.state.task(&task).unwrap().is_member());
        let Step::Stuck { volume, reason } = &after(&world, &[])[0] else {
            panic!("there is no other node");
        };
        assert_eq!(
            [volume, reason],
            ["data", "no other node is active: add a host"]
        );

        let notice = Notice {
            deadline: Some(world.now.after(Duration::from_secs(120))),
            ..Notice::new(NoticeKind::Termination, "")
        };
        world.ok(announced(&world.state, first(&world), Some(notice)).unwrap());
        world.pass(Duration::from_secs(100));
        world.settle();
        assert!(!world.state.task(&task).unwrap().is_member());
        world.report(&task, TaskState::Shutdown);
        assert!(notices::is_vacant(&world.state, first(&world)));
        assert!(!is_complete(&world.state, first(&world)));
    }
}
