//! What a decider returns: commands, each with its reason.
//!
//! The reason becomes part of the log entry, for [events](crate::events). The leader also writes it to its own log.

use std::fmt;

use crate::command::{Command, Proposal};
use crate::model::{NodeId, ServiceId, Task, TaskId, Timestamp};
use crate::state::State;

/// A command with its reason.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Decision {
    /// The command to propose.
    pub command: Command,
    /// `None` for a step that needs no explanation.
    pub reason: Option<Reason>,
}

/// Why a decider changes a task or a node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Reason {
    /// The effect.
    pub effect: Effect,
    /// The cause of the decision.
    pub text: String,
}

/// The effect of a decision on a task or a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Effect {
    /// The task was created.
    Created,
    /// The task was created to replace one that must leave its node.
    Moved,
    /// The task was placed on a node.
    Placed,
    /// No node can run the task.
    Refused,
    /// The task waits for other services.
    HeldBack,
    /// The task leaves the balancers and stops afterwards.
    Drained,
    /// The task is told to stop.
    Stopped,
    /// The task had ended and gets a successor.
    Succeeded,
    /// The task's node is gone, and its final state is unknown.
    Orphaned,
    /// The node becomes a manager.
    Promoted,
    /// The node becomes a worker.
    Demoted,
    /// The node is no longer a member.
    Removed,
    /// The stack is removed with its volumes.
    Expired,
}

impl Decision {
    pub(crate) fn new(command: Command, effect: Effect, cause: impl fmt::Display) -> Self {
        let text = cause.to_string();
        Self {
            command,
            reason: Some(Reason { effect, text }),
        }
    }
}

/// The log entry for decisions.
#[must_use]
pub fn proposal(at: Timestamp, decisions: impl IntoIterator<Item = Decision>) -> Proposal {
    let mut proposal = Proposal::new(at, Vec::new());
    for Decision { command, reason } in decisions {
        // The command that explains why a task waits contains the reason itself.
        let explains = matches!(command, Command::ExplainTask { .. });
        if let Some(reason) = reason.filter(|_| !explains) {
            let position = proposal.commands.len();
            proposal.reasons.insert(position, reason.text);
        }
        proposal.commands.push(command);
    }
    proposal
}

impl From<Command> for Decision {
    fn from(command: Command) -> Self {
        Self {
            command,
            reason: None,
        }
    }
}

impl From<Decision> for Command {
    fn from(decision: Decision) -> Self {
        decision.command
    }
}

impl fmt::Display for Effect {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Created => "task created",
            Self::Moved => "task moved",
            Self::Placed => "task placed",
            Self::Refused => "task refused by every node",
            Self::HeldBack => "task waits",
            Self::Drained => "task draining",
            Self::Stopped => "task stopping",
            Self::Succeeded => "ended task replaced",
            Self::Orphaned => "task orphaned",
            Self::Promoted => "node promoted",
            Self::Demoted => "node demoted",
            Self::Removed => "node removed",
            Self::Expired => "stack expired",
        })
    }
}

/// How a task ended, as the cause of a decision.
pub(crate) fn ended(task: &Task) -> String {
    let state = task.status.state;
    match &task.status.error {
        Some(error) => format!("ended ({state}: {error})"),
        None => format!("ended ({state})"),
    }
}

/// The task that a command changes, for logs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Subject<'a> {
    /// The task.
    pub task: &'a TaskId,
    /// Its service.
    pub service: &'a ServiceId,
    /// `service.slot`.
    pub name: String,
    /// Its node, if it has one.
    pub node: Option<&'a NodeId>,
}

impl<'a> Subject<'a> {
    /// `None` if the command changes no task, or one that `state` does not have.
    #[must_use]
    pub fn of(state: &'a State, command: &'a Command) -> Option<Self> {
        let (id, node) = match command {
            Command::CreateTask { task } => {
                let service = state.service(&task.service)?;
                return Some(Self {
                    task: &task.id,
                    service: &service.id,
                    name: format!("{}.{}", service.spec.name, task.place()),
                    node: None,
                });
            }
            Command::AssignTask { id, node, .. } => (id, Some(node)),
            Command::ExplainTask { id, .. }
            | Command::MoveTask { id, .. }
            | Command::DrainTask { id }
            | Command::SetDesired { id, .. }
            | Command::ReportTask { id, .. } => (id, None),
            _ => return None,
        };
        let task = state.task(id)?;
        Some(Self {
            task: id,
            service: &task.service,
            name: task.name(),
            node: node.or(task.node.as_ref()),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::{Availability, NodeState, TaskState};
    use crate::orchestrator;
    use crate::testing::{World, spec};

    /// The current decisions of the deciders, without identifiers.
    fn decisions(world: &World) -> Vec<String> {
        let mut lines: Vec<String> = world
            .round(Default::default())
            .into_iter()
            .filter_map(|Decision { command, reason }| {
                let reason = reason?;
                let subject = Subject::of(&world.state, &command).unwrap();
                let node = subject.node.and_then(|id| world.state.node(id));
                let node = node.map_or("-", |node| node.description.hostname.as_str());
                let mut text = reason.text;
                for task in world.state.tasks() {
                    text = text.replace(task.id.as_str(), "T");
                }
                Some(format!("{} {node} {}: {text}", subject.name, reason.effect))
            })
            .collect();
        lines.sort();
        lines
    }

    fn running(nodes: u8, replicas: u32) -> World {
        let mut world = World::new(nodes);
        world.create(1, spec("ng", replicas));
        world.settle();
        world.run_all();
        world
    }

    #[test]
    fn a_new_service() {
        let mut world = World::new(2);
        world.create(1, spec("ng", 1));
        assert_eq!(
            decisions(&world),
            ["ng.1 - task created: the service has fewer tasks than desired"]
        );
        for command in orchestrator::reconcile(&world.state, world.now, 7) {
            world.ok(command);
        }
        let placed = decisions(&world).remove(0);
        let reason = "task placed: the scheduler chose this node out of 2 that can run the task; \
             tasks of the service already on this node: 0";
        assert!(placed.ends_with(reason), "{placed}");
        assert!(placed.starts_with("ng.1 n"), "{placed}");
    }

    #[test]
    fn a_scale_down_and_a_removal() {
        let mut world = running(1, 2);
        world.scale(1, 1);
        assert_eq!(
            decisions(&world),
            ["ng.2 n1 task stopping: the service has more tasks than desired"]
        );
        let id = crate::testing::service_id(1);
        world.ok(Command::RemoveService { id });
        assert_eq!(
            decisions(&world),
            [
                "ng.1 n1 task stopping: the service was removed",
                "ng.2 n1 task stopping: the service was removed"
            ]
        );
    }

    #[test]
    fn a_lost_node_moves_its_tasks() {
        let mut world = running(2, 2);
        world.node_is(2, NodeState::Down);
        let found = decisions(&world);
        assert_eq!(found.len(), 1, "{found:?}");
        assert!(
            found[0].ends_with("- task moved: replaces task T: its node n2 is down"),
            "{found:?}"
        );
    }

    #[test]
    fn a_drained_node_moves_its_tasks() {
        let mut world = running(2, 2);
        world.availability(1, Availability::Drain);
        let found = decisions(&world);
        assert!(
            found[0].ends_with("- task moved: replaces task T: its node n1 is drained"),
            "{found:?}"
        );
    }

    #[test]
    fn a_rebalance_moves_a_task() {
        let mut world = running(1, 2);
        world.ok(Command::AddNode {
            node: Box::new(crate::testing::node(2)),
        });
        let id = crate::testing::service_id(1);
        let (start, _) = crate::rebalance::start(&world.state, &id).unwrap();
        world.ok(start);
        let cause = "the service is being rebalanced, and another node has fewer of its tasks";
        let moved = format!("n1 task moved: {cause}");
        let found = decisions(&world);
        assert!(found[0].ends_with(&moved), "{found:?}");
        for command in crate::rebalance::advance(&world.state) {
            world.ok(command);
        }
        let expected = format!("- task moved: replaces task T: {cause}");
        let found = decisions(&world);
        assert!(found[0].ends_with(&expected), "{found:?}");
    }

    #[test]
    fn a_constraint_that_does_not_hold_any_more_moves_a_task() {
        let mut world = World::new(2);
        let mut ng = spec("ng", 2);
        let constraint = "node.labels.old!=yes".parse().unwrap();
        ng.task.placement.constraints.push(constraint);
        world.create(1, ng);
        world.settle();
        world.run_all();
        world.label(2, "old", "yes");
        let expected = "- task moved: replaces task T: its node n2 does not meet the constraints";
        let found = decisions(&world);
        assert!(found[0].ends_with(expected), "{found:?}");
    }

    #[test]
    fn a_failure_is_succeeded() {
        let mut world = running(1, 1);
        let id = world.members()[0].id.clone();
        world.report(&id, TaskState::Failed);
        assert_eq!(
            decisions(&world),
            ["ng.1 - task created: task T of its slot ended (failed); consecutive failures: 1"]
        );
        world.update(1, |spec| spec.task.force_update += 1);
        assert_eq!(
            decisions(&world),
            ["ng.1 - task created: task T belongs to an earlier version of the service"]
        );
    }

    #[test]
    fn a_node_is_removed_or_lost_for_good() {
        let mut world = running(1, 1);
        world.node_is(1, NodeState::Down);
        let id = crate::testing::service_id(1);
        let mut removed = running(1, 1);
        let node = crate::testing::node_id(1);
        removed.ok(Command::RemoveNode { id: node });
        assert_eq!(
            decisions(&removed),
            ["ng.1 - task moved: replaces task T: its node was removed"]
        );
        world.ok(Command::RemoveService { id });
        for command in orchestrator::reconcile(&world.state, world.now, 7) {
            world.ok(command);
        }
        assert_eq!(
            decisions(&world),
            ["ng.1 n1 task orphaned: its node was down when the task had to stop"]
        );
    }

    #[test]
    fn a_task_with_connections_leaves_the_balancers_first() {
        let mut world = World::new(1);
        let mut ng = spec("ng", 1);
        ng.ports = vec![crate::testing::ingress(80, 80)];
        world.create(1, ng);
        world.settle();
        world.run_all();
        world.scale(1, 0);
        let surplus = "the service has more tasks than desired";
        assert_eq!(
            decisions(&world),
            [format!("ng.1 n1 task draining: {surplus}")]
        );
    }

    #[test]
    fn a_placement_counts_the_tasks_of_the_service() {
        let mut world = running(1, 1);
        world.create(2, spec("api", 1));
        world.settle();
        world.scale(1, 2);
        for command in orchestrator::reconcile(&world.state, world.now, 7) {
            world.ok(command);
        }
        let reason = "the scheduler chose this node out of 1 that can run the task; \
             tasks of the service already on this node: 1";
        assert_eq!(
            decisions(&world),
            [format!("ng.2 n1 task placed: {reason}")]
        );
    }

    #[test]
    fn an_update_replaces() {
        let mut world = running(1, 1);
        world.update(1, |spec| spec.task.force_update += 1);
        assert_eq!(
            decisions(&world),
            ["ng.1 - task created: task T belongs to an earlier version of the service"]
        );
    }

    #[test]
    fn nobody_can_have_it() {
        let mut world = World::new(1);
        world.availability(1, Availability::Pause);
        world.create(1, spec("ng", 1));
        for command in orchestrator::reconcile(&world.state, world.now, 7) {
            world.ok(command);
        }
        assert_eq!(
            decisions(&world),
            [
                "ng.1 - task refused by every node: no suitable node (1 node not available for new tasks)"
            ]
        );
    }
}
