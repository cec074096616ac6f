//! Decides on a node whether it starts the container of a task. The agent and the simulation both call [`decide`].
//!
//! The managers may have replaced a task while its node had no session. Most tasks may then run twice for a while. A
//! single writer on shared storage must not, so its node needs evidence that it has no successor.
//!
//! | evidence | why there is no successor |
//! |---|---|
//! | a session has delivered the node's tasks, and lasts | the managers say so |
//! | the agent has seen the container run, and has reported no end | the managers wait while the host answers (`scheduler/writers.rs`) |
//! | a volume or a constraint ties the task to the node | no other node can run it, unless a user has changed that |
//! | a user has run `swarmlet task start` | the user says so |
//!
//! An agent keeps the second kind in memory, so a boot loses it.
//!
//! Work that [counts its starts](Task::counts_starts) fails after a shutdown, and its restart policy decides the rest.

use crate::model::{Constraint, ConstraintOp, Node, Task, TaskState, Timestamp};
use crate::rules::constraint::holds;
use crate::scheduler::{is_replaced_writer, is_single_writer};
use crate::state::State;

/// Why a container would start.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StartCause {
    /// The task is prepared, and is meant to run.
    Prepared,
    /// A shutdown of the engine or of the host has stopped it.
    Shutdown,
    /// It has ended on its own, and its restart policy asks for another run.
    Exit,
}

/// What an agent knows about its managers.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct ManagerContact {
    /// A manager has sent all tasks of the node since the agent started.
    pub was_confirmed: bool,
    /// The session in which it did so has not ended.
    pub is_confirmed: bool,
    /// The agent has tried every known manager, and none has answered. A refusal is an answer.
    pub is_alone: bool,
}

/// Whether an agent knows, without a manager, that a task has no successor.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum SuccessorEvidence {
    /// The task may have been replaced.
    #[default]
    Missing,
    /// The agent has seen its container run, or a user has ordered its start.
    NoSuccessor,
}

impl SuccessorEvidence {
    /// The evidence after the agent has looked at a task.
    #[must_use]
    pub fn after(self, observed: ObservedRun) -> Self {
        match observed {
            ObservedRun::Running => Self::NoSuccessor,
            ObservedRun::EndReported => Self::Missing,
            ObservedRun::Stopped => self,
        }
    }
}

/// What an agent sees of a task.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ObservedRun {
    /// The container of the task runs.
    Running,
    /// It has ended, and there is a session. The managers may replace it at any time.
    EndReported,
    /// The container does not run, and no manager has learned of an end.
    Stopped,
}

/// Whether a container starts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StartDecision {
    /// It starts now.
    Start,
    /// A manager may answer soon, and decides then.
    AskManagers,
    /// The task is a single writer that may have a successor. It waits for a manager or a user.
    Hold,
    /// The task is work that must not begin again. It fails with [`INTERRUPTED`].
    Fail,
}

/// The error of work that a shutdown has stopped, or may have.
pub const INTERRUPTED: &str =
    "the host or its container engine restarted, so the work may be incomplete";

/// Decides whether the container of a task starts.
#[must_use]
pub fn decide(
    task: &Task,
    cause: StartCause,
    contact: ManagerContact,
    evidence: SuccessorEvidence,
) -> StartDecision {
    let is_due = match cause {
        StartCause::Prepared => true,
        StartCause::Shutdown => contact.is_alone || contact.was_confirmed,
        StartCause::Exit => contact.is_alone,
    };
    if cause == StartCause::Shutdown && task.counts_starts {
        StartDecision::Fail
    } else if !is_due {
        StartDecision::AskManagers
    } else if is_movable_writer(task)
        && !contact.is_confirmed
        && evidence == SuccessorEvidence::Missing
    {
        StartDecision::Hold
    } else {
        StartDecision::Start
    }
}

/// Whether another node may run a task's successor on the same data, although only one of them may write.
///
/// Version 0.3 neither sends nor stores [`Task::may_start_alone`]. Then the ties count that the task itself shows.
#[must_use]
pub fn is_movable_writer(task: &Task) -> bool {
    let is_tied = || task.home.is_some() || names_node(task) || !task.volumes().is_empty();
    task.spec.writes_shared_data() && !task.may_start_alone.unwrap_or_else(is_tied)
}

/// Whether a single writer that its node last saw running at `last_run` had been given up by then.
#[must_use]
pub fn was_second_writer(task: &Task, last_run: Timestamp) -> bool {
    task.status.state == TaskState::Orphaned
        && is_movable_writer(task)
        && last_run >= task.status.at
}

/// The managers' answer for a task that writes to shared storage: its service allows several writers, or it is tied to its
/// node. A successor on another node shows that a user has removed the tie.
#[must_use]
pub fn may_start_alone(state: &State, task: &Task) -> Option<bool> {
    let is_tying = |name: &String| !state.volume(name).is_some_and(|volume| volume.is_per_node);
    let is_tied = || is_constrained_to_node(state, task) || task.volumes().iter().any(is_tying);
    task.spec
        .writes_shared_data()
        .then(|| !is_single_writer(state, task) || (is_tied() && !is_replaced_writer(state, task)))
}

/// Whether constraints allow only one node. A host may get its role, its zone and the labels of its engine without a user,
/// so these tie no task.
pub(crate) fn is_constrained_to_node(state: &State, task: &Task) -> bool {
    let is_own_label = |constraint: &Constraint| {
        let label = constraint.key.strip_prefix("node.labels.");
        let mut others = state
            .nodes()
            .filter(|node| Some(&node.id) != task.node.as_ref());
        label.is_some_and(|name| name != Node::ZONE) && !others.any(|node| holds(constraint, node))
    };
    names_node(task) || equalities(task).any(is_own_label)
}

fn names_node(task: &Task) -> bool {
    equalities(task).any(|constraint| match constraint.key.as_str() {
        "node.id" | "node.hostname" => true,
        "node.ip" => !constraint.value.contains('/'),
        _ => false,
    })
}

fn equalities(task: &Task) -> impl Iterator<Item = &Constraint> {
    let constraints = task.spec.placement.constraints.iter();
    constraints.filter(|constraint| constraint.op == ConstraintOp::Equal)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::assignment::for_node;
    use crate::model::{Mount, MountKind, ServiceMode, ServiceSpec};
    use crate::testing::{World, spec, volume};

    const ALONE: ManagerContact = ManagerContact {
        was_confirmed: false,
        is_confirmed: false,
        is_alone: true,
    };

    /// A task with a path of the host, as its node gets it. Only the first of two nodes has the labels `db` and `zone`.
    fn assigned(edit: impl FnOnce(&mut ServiceSpec)) -> Task {
        let (mut world, mut db) = (World::new(2), spec("db", 1));
        for (number, label) in [(1, "db"), (1, "zone"), (1, "ssd"), (2, "ssd")] {
            world.label(number, label, "a");
        }
        db.task.containers[0].mounts = vec![Mount {
            kind: MountKind::Bind,
            ..volume("/mnt/db")
        }];
        edit(&mut db);
        world.create(1, db);
        world.settle();
        for_node(&world.state, world.state.tasks())
            .remove(0)
            .into_owned()
    }

    #[track_caller]
    fn check_boot(expected: StartDecision, edit: impl FnOnce(&mut ServiceSpec)) {
        let task = assigned(edit);
        for cause in [StartCause::Prepared, StartCause::Shutdown, StartCause::Exit] {
            let decision = decide(&task, cause, ALONE, SuccessorEvidence::Missing);
            assert_eq!(decision, expected, "{cause:?}");
        }
    }

    #[test]
    fn after_a_boot_only_a_writer_that_may_have_a_successor_waits() {
        use StartDecision::{Hold, Start};
        check_boot(Hold, |_| {});
        check_boot(Start, |db| db.task.containers[0].mounts.clear());
        check_boot(Start, |db| db.task.containers[0].mounts[0].read_only = true);
        check_boot(Start, |db| {
            db.task.containers[0].mounts.push(volume("data"))
        });
        check_boot(Start, |db| {
            db.mode = ServiceMode::Replicated { replicas: 2 }
        });
        check_boot(Start, |db| db.mode = ServiceMode::Global {});
        for (constraint, expected) in [
            ("node.hostname==n1", Start),
            ("node.ip==10.0.0.1", Start),
            ("node.labels.db==a", Start),
            ("node.labels.ssd==a", Hold),
            ("node.labels.zone==a", Hold),
            ("node.ip==10.0.0.0/24", Hold),
            ("node.hostname!=n2", Hold),
        ] {
            let constraints = vec![constraint.parse().unwrap()];
            check_boot(expected, |db| db.task.placement.constraints = constraints);
        }
    }

    #[test]
    fn a_task_of_an_older_version_waits_unless_it_shows_its_tie() {
        for (constraint, is_movable) in [("node.hostname==n1", false), ("node.labels.db==a", true)]
        {
            let constraints = vec![constraint.parse().unwrap()];
            let mut task = assigned(|db| db.task.placement.constraints = constraints);
            task.may_start_alone = None;
            assert_eq!(is_movable_writer(&task), is_movable, "{constraint}");
        }
    }

    #[test]
    fn a_writer_starts_with_a_session_or_until_its_end_is_reported() {
        let task = assigned(|_| {});
        let check = |contact, evidence| decide(&task, StartCause::Shutdown, contact, evidence);
        let mut contact = ManagerContact::default();
        let missing = SuccessorEvidence::Missing;
        assert_eq!(check(contact, missing), StartDecision::AskManagers);
        contact.was_confirmed = true;
        assert_eq!(check(contact, missing), StartDecision::Hold);
        contact.is_confirmed = true;
        assert_eq!(check(contact, missing), StartDecision::Start);
        let stopped = missing
            .after(ObservedRun::Running)
            .after(ObservedRun::Stopped);
        assert_eq!(check(ALONE, stopped), StartDecision::Start);
        let reported = stopped.after(ObservedRun::EndReported);
        assert_eq!(check(ALONE, reported), StartDecision::Hold);
    }
}
