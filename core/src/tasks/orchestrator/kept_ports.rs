//! Keeps a version that has lost a port from replacing one that has it.
//!
//! A *kept port* is a TCP port that both versions publish, and that all old tasks have kept open since they opened it.
//!
//! 1. Nodes report which targets answer, and which ones come and go (`agent/src/network/reach.rs`).
//! 2. When an update begins, `apply` records the kept ports in its status (`rules/kept_ports.rs`). The old tasks may be
//!    gone before a new one starts, and a new leader finds the record.
//! 3. A new task that lacks a kept port does not serve: the update waits for it, and fails at the task's deadline.
//!
//! # Invariants
//!
//! - A port stays in the record until an update completes with a task that answers on it, or until it is no longer
//!   published. A repeated or another bad version therefore fails, too.
//! - The rollback of a failed update needs only the ports that were lost.
//!
//! # Failures
//!
//! | case | effect |
//! |---|---|
//! | the failure action is `continue` | the update goes on after the deadline, and the verdict fails |
//! | a canary or a blue-green task lacks a port | rollback |
//! | a task answers on no port | it may start slowly. `ports.rs` and the verdict have its limits, unless no old task is left and the failure action is `rollback`. |
//! | the node of a task is not ready | its report may be outdated, and fails no update |
//! | the old tasks run on nodes of version 0.3 | they have no history, and keep no port |

use std::fmt;

use super::ports::{is_deaf, old_task_answers};
use crate::model::{
    ClosedPort, DeploymentState, FailureAction, Node, Reach, Service, Task, Timestamp,
};
use crate::state::State;

/// A kept port that a new task has not opened. Its text says how to go on.
pub(crate) struct LostPort<'a> {
    pub(crate) task: &'a Task,
    port: ClosedPort,
    /// When the task has had its time.
    pub(crate) deadline: Timestamp,
}

impl fmt::Display for LostPort<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (port, target) = (&self.port, self.port.target);
        write!(
            f,
            "a port that was open before the update: {port}. Correct the new version. If port {target} is no longer \
             needed, remove it from the published ports; if the port opens later, add a health check or set \
             --update-progress-deadline"
        )
    }
}

/// The first kept port that is closed in a task.
pub(crate) fn lacking(service: &Service, task: &Task) -> Option<ClosedPort> {
    let kept = &service.update_status.as_ref()?.kept_ports;
    kept.iter().find_map(|&target| match task.reach(target) {
        Reach::Closed(port) => Some(port),
        Reach::Answers | Reach::Unknown => None,
    })
}

/// Whether a rolling update must wait until this task has opened a kept port.
pub(super) fn is_awaited(state: &State, service: &Service, task: &Task, now: Timestamp) -> bool {
    lacking(service, task).is_some()
        && match service.update_config().failure_action() {
            FailureAction::Rollback => true,
            FailureAction::Pause => !is_deaf(task),
            FailureAction::Continue => !is_deaf(task) && now < deadline(state, service, task),
        }
}

/// The lost port for which an update or its release fails first.
pub(crate) fn failure<'a>(state: &'a State, service: &'a Service) -> Option<LostPort<'a>> {
    let action = service.update_config().failure_action();
    if action == FailureAction::Continue && service.undecided_release().is_none() {
        return None;
    }
    let counts = |task: &Task| {
        !is_deaf(task) || (action == FailureAction::Rollback && !old_task_answers(state, service))
    };
    let lost = lost(state, service).filter(|lost| counts(lost.task));
    lost.min_by_key(|lost| lost.deadline)
}

/// A lost port of each new task that lacks one.
pub(crate) fn lost<'a>(
    state: &'a State,
    service: &'a Service,
) -> impl Iterator<Item = LostPort<'a>> {
    state.tasks_of(&service.id).filter_map(move |task| {
        let port = lacking(service, task)?;
        let node = state.node(task.node.as_ref()?);
        let counts =
            task.is_member() && !service.is_outdated(task) && node.is_some_and(Node::is_ready);
        counts.then(|| LostPort {
            task,
            port,
            deadline: deadline(state, service, task),
        })
    })
}

/// The usual time, unless the user has set a longer progress deadline, the deployment waits longer, or the old version has
/// started slowly too.
fn deadline(state: &State, service: &Service, task: &Task) -> Timestamp {
    let running = state.deployments().filter(|deployment| {
        deployment.state == DeploymentState::Running
            && deployment.spec_of(&service.spec.name).is_some()
    });
    let limits = running.map(|deployment| deployment.patience);
    let limits = limits.chain(service.update_config().progress_deadline);
    let old = state
        .tasks_of(&service.id)
        .filter(|other| service.is_outdated(other));
    let ends = limits
        .chain(old.map(Task::time_for_ports))
        .map(|limit| task.status.at.after(limit));
    ends.fold(task.ports_due_at(), Timestamp::max)
}

#[cfg(test)]
mod tests;
