//! Decides whether a placed task must leave its node.

use std::fmt;

use super::filter::meets_constraints;
use crate::model::{
    Availability, HostPath, Node, NodeState, NoticeKind, Operation, Task, TaskState,
};
use crate::rules::host_paths;
use crate::rules::placement::is_exempt_from_drain;
use crate::rules::volume::may_run_on;
use crate::rules::work::{is_counted_start, is_work};
use crate::state::State;

/// Why a task must leave its node, whose host name some reasons contain.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Displacement<'a> {
    Removed,
    Down(&'a str),
    Drained(&'a str),
    Constraint(&'a str),
    /// The leader removes its host.
    Spare(&'a str),
    /// A user gave a volume up while the node was down, and another node has the new one.
    Volume(&'a str),
    /// Another node has the files of a host path.
    HostPath(&'a HostPath),
    /// An operation holds one of its volumes.
    Held(&'a Operation),
    Rebalance,
}

impl fmt::Display for Displacement<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Removed => f.write_str("its node was removed"),
            Self::Down(name) => write!(f, "its node {name} is down"),
            Self::Drained(name) => write!(f, "its node {name} is drained"),
            Self::Spare(name) => write!(f, "its host {name} is no longer needed"),
            Self::Constraint(name) => write!(f, "its node {name} does not meet the constraints"),
            Self::Volume(name) => write!(f, "its volume is no longer on {name}"),
            Self::HostPath(record) => f.write_str(&crate::host_paths::place(record)),
            Self::Held(operation) => {
                write!(f, "a {} needs {}", operation.kind, operation.subject())
            }
            Self::Rebalance => f.write_str(
                "the service is being rebalanced, and another node has fewer of its tasks",
            ),
        }
    }
}

/// Why a live task must be replaced because of its node; `None` if it may stay.
pub(crate) fn displacement<'a>(state: &'a State, task: &Task) -> Option<Displacement<'a>> {
    let may_run = |cause: &Displacement<'_>| match cause {
        Displacement::Removed => false,
        // What the node has reported last may be outdated.
        Displacement::Down(_) => true,
        _ => task.may_have_started(),
    };
    // A replacement would repeat the work against its restart policy.
    reason_to_leave(state, task).filter(|cause| !(may_run(cause) && is_counted_start(state, task)))
}

fn reason_to_leave<'a>(state: &'a State, task: &Task) -> Option<Displacement<'a>> {
    let id = task.node.as_ref()?;
    let Some(node) = state.node(id) else {
        return Some(Displacement::Removed);
    };
    let name = &node.description.hostname;
    if node.status.state == NodeState::Down {
        Some(Displacement::Down(name))
    } else if task.interruption.is_some() {
        // Its node stops it. A replacement would repeat the work against its restart policy.
        None
    } else if let Some(operation) = state.hold_of(task) {
        Some(Displacement::Held(operation))
    } else if node.spec.availability == Availability::Drain
        && !may_finish(state, node, task)
        && !is_exempt_from_drain(state, node, task)
        && (task.status.state >= TaskState::Running
            || !super::filter::restarts_before_reboot(state, node, task))
    {
        Some(Displacement::Drained(name))
    } else if !meets_constraints(node, &task.spec) {
        Some(Displacement::Constraint(name))
    } else if !may_run_on(state, id, task) {
        Some(Displacement::Volume(name))
    } else if let Some(record) = host_paths::elsewhere(state, id, task) {
        Some(Displacement::HostPath(record))
    } else if state.cluster().is_some_and(|it| it.is_spare(id))
        && task.home.is_none()
        && !is_work(state, task)
    {
        Some(Displacement::Spare(name))
    } else {
        task.moving.then_some(Displacement::Rebalance)
    }
}

/// Work with a volume continues on a terminating host, until the move of that volume can wait no longer.
fn may_finish(state: &State, node: &Node, task: &Task) -> bool {
    node.noticed() == Some(NoticeKind::Termination)
        && task.desired == TaskState::Running
        && is_work(state, task)
        && crate::volumes::at_stake(state, node).any(|it| task.volumes().contains(&it.name))
}

/// Whether a live task must be replaced because of its node.
pub(crate) fn is_displaced(state: &State, task: &Task) -> bool {
    displacement(state, task).is_some()
}

/// Whether a task must end because its node no longer meets a constraint.
pub(crate) fn is_evicted(state: &State, task: &Task) -> bool {
    let node = task.node.as_ref().and_then(|id| state.node(id));
    node.is_some_and(|node| !meets_constraints(node, &task.spec))
}
