//! Decides the steps of `swarmlet node rm`.
//!
//! The removal of a node gives up its tasks, and their successors start at once. A removed node also reports nothing more.
//! Its single writers on shared storage therefore stop before the removal, while the node can still report their end.
//!
//! | the node | with `--force` | without |
//! |---|---|---|
//! | is ready | it is drained, its writers stop, and then it is removed | refused |
//! | … and goes down before they have stopped | as without `--force`: the user has not seen this state | |
//! | is unknown, and has writers | waits some seconds for its return, and then treats it as down | refused |
//! | is down | removed, with a warning for each writer | the same, but refused if it has writers and its host answers |
//!
//! A removal that is interrupted leaves the node drained. The next one continues there.

use std::time::Duration;

use crate::command::Command;
use crate::endpoints;
use crate::model::{Availability, Node, NodeId, NodeSpec, NodeState, Task, TaskState, Timestamp};
use crate::scheduler::{fencing_advice, possible_writers};
use crate::state::State;

/// How much longer than its drain timeout and its grace periods a task may take to stop. Reports are much faster.
const STOP_MARGIN: Duration = Duration::from_secs(30);

/// A node that has missed a few heartbeats is back by then, and can stop its writers. The cluster may be set to wait much
/// longer until it calls the node down.
const RETURNS_WITHIN: Duration = Duration::from_secs(5);

/// How a user asks for the removal.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RemovalRequest {
    /// Without `--force`.
    Plain,
    /// With `--force`.
    Forced,
    /// A client continues a forced removal that took too long for one call.
    Continued,
}

/// One removal in progress.
#[derive(Debug, Clone)]
pub struct NodeRemoval {
    node: NodeId,
    request: RemovalRequest,
    /// The user has forced the removal although the cluster could not stop the writers. That is the user's word that they
    /// have stopped.
    is_vouched_for: bool,
}

/// What the leader does next.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RemovalStep {
    /// Propose these commands, and ask again.
    Propose(Vec<Command>),
    /// Ask again after a change of the state.
    Wait,
    /// Remove the node.
    Remove {
        /// One for each writer whose end the cluster has not seen.
        warnings: Vec<String>,
    },
}

/// Why a node stays.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum RemovalError {
    /// It needs `--force`.
    #[error(
        "node {0} is not down and can't be removed: run `swarmlet leave` on its host first, or add `--force`"
    )]
    NotDown(NodeId),
    /// It is down, and a writer may still run.
    #[error(
        "node {host} was not removed, because it is marked down but is still reachable, and {writers}: {advice}"
    )]
    HostAnswers {
        /// The host name of the node.
        host: String,
        /// What may still write to which data.
        writers: String,
        /// What the user can do.
        advice: String,
    },
    /// It is ready, and has not stopped a writer in time.
    #[error(
        "node {host} was drained but not removed, because it has not confirmed that its tasks stopped, and \
         {writers}: stop the container, then repeat `swarmlet node rm --force {node}`"
    )]
    NotStopped {
        /// The ID of the node.
        node: NodeId,
        /// The host name of the node.
        host: String,
        /// What may still write to which data.
        writers: String,
    },
}

impl NodeRemoval {
    /// Begins with the state that the user has seen.
    #[must_use]
    pub fn begin(state: &State, node: &Node, request: RemovalRequest, now: Timestamp) -> Self {
        let is_stuck = possible_writers(state, node).any(|task| is_overdue(state, task, now));
        Self {
            node: node.id.clone(),
            request,
            is_vouched_for: request == RemovalRequest::Forced && (!node.is_ready() || is_stuck),
        }
    }

    /// The next step.
    ///
    /// # Errors
    /// [`RemovalError`] ends the removal.
    pub fn next(&self, state: &State, now: Timestamp) -> Result<RemovalStep, RemovalError> {
        let Some(node) = state.node(&self.node) else {
            let warnings = Vec::new();
            return Ok(RemovalStep::Remove { warnings });
        };
        let running: Vec<&Task> = possible_writers(state, node).collect();
        let host = node.description.hostname.clone();
        let writers = Vec::from_iter(running.iter().map(|task| may_write(task))).join(", and ");
        let is_unconfirmed = !running.is_empty() && !self.is_vouched_for;
        match node.status.state {
            NodeState::Down if node.host_answers() && is_unconfirmed => {
                let advice = fencing_advice(state, node);
                return Err(RemovalError::HostAnswers {
                    host,
                    writers,
                    advice,
                });
            }
            NodeState::Down => {}
            // A lost manager with writers is unknown for some seconds after a recovery.
            _ if self.request == RemovalRequest::Plain && !node.superseded => {
                return Err(RemovalError::NotDown(node.id.clone()));
            }
            NodeState::Unknown if running.is_empty() => {}
            NodeState::Unknown
                if self.is_vouched_for && now.since(node.status.since) >= RETURNS_WITHIN => {}
            NodeState::Unknown => return Ok(RemovalStep::Wait),
            NodeState::Ready => {
                let commands = vacate(state, node, &running);
                if !commands.is_empty() {
                    return Ok(RemovalStep::Propose(commands));
                }
                if !running.iter().all(|task| is_overdue(state, task, now)) {
                    return Ok(RemovalStep::Wait);
                }
                if is_unconfirmed {
                    return Err(RemovalError::NotStopped {
                        node: node.id.clone(),
                        host,
                        writers,
                    });
                }
            }
        }
        let warning = |task: &&Task| {
            let writer = may_write(task);
            format!(
                "{writer} on {host}, and its replacement does not wait for it: make sure that the old container has \
                 stopped"
            )
        };
        let warnings = running.iter().map(warning).collect();
        Ok(RemovalStep::Remove { warnings })
    }
}

/// Drains a node, so that it gets no further writer, and stops those that it has.
fn vacate(state: &State, node: &Node, writers: &[&Task]) -> Vec<Command> {
    let mut commands = Vec::new();
    if node.spec.availability != Availability::Drain {
        commands.push(Command::UpdateNode {
            id: node.id.clone(),
            expected: node.version,
            spec: NodeSpec {
                availability: Availability::Drain,
                ..node.spec.clone()
            },
        });
    }
    // The drain of the node alone would keep a task for which no other node is fit.
    for task in writers.iter().filter(|task| task.draining.is_none()) {
        let (id, desired) = (task.id.clone(), task.desired.max(TaskState::Shutdown));
        commands.push(Command::DrainTask { id: id.clone() });
        if !endpoints::is_routable(state, task) {
            commands.push(Command::SetDesired { id, desired });
        }
    }
    commands
}

fn is_overdue(state: &State, task: &Task, now: Timestamp) -> bool {
    let service = state.service(&task.service);
    let drain = service.map_or(Duration::ZERO, |service| service.spec.lb.drain_timeout());
    let containers = task.spec.containers.iter();
    let graces = containers.map(|container| container.settings.stop_grace_period());
    let limit = graces
        .chain([drain])
        .fold(STOP_MARGIN, Duration::saturating_add);
    task.draining
        .is_some_and(|draining| now.since(draining.since) > limit)
}

fn may_write(task: &Task) -> String {
    format!(
        "task {} may still write to {}",
        task.name(),
        task.shared_data_name()
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::released_texts::HAS_LEFT;
    use crate::model::{Mount, MountKind, Problem, ProblemKind};
    use crate::testing::{World, node, node_id, spec, volume};

    const WARNING: &str = "task db.1 may still write to /mnt/db on n1, and its replacement does not wait for it: \
                           make sure that the old container has stopped";

    /// A writer runs on the first of two nodes.
    fn world() -> (World, Task) {
        let (mut world, mut db) = (World::new(1), spec("db", 1));
        db.task.containers[0].mounts = vec![Mount {
            kind: MountKind::Bind,
            ..volume("/mnt/db")
        }];
        world.create(1, db);
        world.settle();
        world.run_all();
        let node = Box::new(node(2));
        world.ok(Command::AddNode { node });
        let task = world.members().remove(0);
        (world, task)
    }

    fn begin(world: &World, request: RemovalRequest) -> NodeRemoval {
        let node = world.state.node(&node_id(1)).unwrap();
        NodeRemoval::begin(&world.state, node, request, world.now)
    }

    /// `wait`, `remove` with the warnings, or the error.
    fn advance(world: &mut World, removal: &NodeRemoval) -> String {
        match removal.next(&world.state, world.now) {
            Ok(RemovalStep::Propose(commands)) => {
                commands.into_iter().for_each(|command| world.ok(command));
                world.settle();
                advance(world, removal)
            }
            Ok(RemovalStep::Wait) => "wait".to_owned(),
            Ok(RemovalStep::Remove { warnings }) => format!("remove {}", warnings.concat()),
            Err(error) => error.to_string(),
        }
    }

    fn ask(world: &mut World, request: RemovalRequest) -> String {
        let removal = begin(world, request);
        advance(world, &removal)
    }

    fn stop_daemon(world: &mut World) {
        world.node_is(1, NodeState::Down);
        let (since, kind) = (world.now, ProblemKind::Silent);
        let (id, problems) = (node_id(1), vec![Problem { since, kind }]);
        world.ok(Command::ReportProblems { id, problems });
    }

    #[test]
    fn a_ready_node_is_removed_once_its_writer_has_stopped() {
        let (mut world, old) = world();
        assert!(ask(&mut world, RemovalRequest::Plain).contains("is not down"));
        for _repeated in 0..2 {
            assert_eq!(ask(&mut world, RemovalRequest::Forced), "wait");
        }
        assert_eq!(
            world.state.task(&old.id).unwrap().desired,
            TaskState::Shutdown
        );
        assert_eq!(world.members()[0].desired, TaskState::Ready);
        world.report(&old.id, TaskState::Shutdown);
        assert_eq!(ask(&mut world, RemovalRequest::Continued), "remove ");
    }

    #[test]
    fn force_is_the_users_word_for_a_node_that_is_down() {
        let (mut world, _) = world();
        stop_daemon(&mut world);
        let refusal = format!(
            "node n1 was not removed, because it is marked down but is still reachable, and task db.1 may \
                       still write to /mnt/db: start or reconnect swarmlet on that node; to remove the node \
                       instead, stop swarmlet and the container there, then run `swarmlet node rm --force {}`",
            node_id(1)
        );
        assert_eq!(ask(&mut world, RemovalRequest::Plain), refusal);
        assert_eq!(ask(&mut world, RemovalRequest::Continued), refusal);
        assert_eq!(
            ask(&mut world, RemovalRequest::Forced),
            format!("remove {WARNING}")
        );
    }

    #[test]
    fn force_waits_only_briefly_for_an_unknown_node() {
        let (mut world, _) = world();
        world.node_is(1, NodeState::Unknown);
        let removal = begin(&world, RemovalRequest::Forced);
        assert_eq!(advance(&mut world, &removal), "wait");
        world.pass(Duration::from_secs(5));
        assert_eq!(advance(&mut world, &removal), format!("remove {WARNING}"));
    }

    #[test]
    fn a_node_that_has_left_is_removed_without_a_warning() {
        let (mut world, _) = world();
        let (id, state, message) = (node_id(1), NodeState::Down, HAS_LEFT.to_owned());
        world.ok(Command::ReportNode { id, state, message });
        assert_eq!(ask(&mut world, RemovalRequest::Plain), "remove ");
    }

    #[test]
    fn a_node_that_goes_down_during_its_removal_stays() {
        let (mut world, _) = world();
        let removal = begin(&world, RemovalRequest::Forced);
        assert_eq!(advance(&mut world, &removal), "wait");
        world.node_is(1, NodeState::Unknown);
        assert!(ask(&mut world, RemovalRequest::Plain).contains("is not down"));
        assert_eq!(advance(&mut world, &removal), "wait");
        stop_daemon(&mut world);
        assert!(advance(&mut world, &removal).contains("was not removed"));
    }

    #[test]
    fn a_node_that_never_stops_its_writer_needs_a_second_command() {
        let (mut world, _) = world();
        let removal = begin(&world, RemovalRequest::Forced);
        assert_eq!(advance(&mut world, &removal), "wait");
        world.pass(Duration::from_secs(50));
        assert_eq!(advance(&mut world, &removal), "wait");
        world.pass(Duration::from_secs(1));
        assert!(advance(&mut world, &removal).contains("was drained but not removed"));
        assert_eq!(
            ask(&mut world, RemovalRequest::Forced),
            format!("remove {WARNING}")
        );
    }
}
