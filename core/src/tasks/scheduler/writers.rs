//! Holds back a single writer while an earlier task may still write to its data on shared storage.
//!
//! The orchestrator orders the tasks of one slot (`Slot::has_writer`), and an agent those of one node. This module covers
//! the rest: writers of other services and slots, and writers on a host that no longer reports. The new task stays
//! pending, with the reason. The same applies around a `swarmlet run` without a command (`rules/sole_writer.rs`).
//!
//! | the earlier task | the new one |
//! |---|---|
//! | stops, or its service was removed | waits until the node has reported its end |
//! | is on a node that is down, and the host answers (`diagnosis/silent.rs`) | waits; the earlier task is not given up, and keeps serving |
//! | … and the daemon returns | is withdrawn if the earlier task is still wanted |
//! | … and the host stops answering, or the user removes the node | starts |
//! | is on a host that no node reaches | starts once the node is down. If the host still reaches the storage, there are two writers: nothing here can fence it. |
//! | belongs to another service that continues | starts: the user has asked for both |

use super::wait;
use crate::decision::{Decision, Effect};
use crate::model::{Node, NodeState, Service, Task};
use crate::rules::sole_writer;
use crate::state::State;

/// Returns the tasks of a group that may be placed, and records why the others wait.
pub(super) fn admit<'a>(
    state: &State,
    mut tasks: Vec<&'a Task>,
    decisions: &mut Vec<Decision>,
) -> Vec<&'a Task> {
    let service = tasks.first().and_then(|task| state.service(&task.service));
    let earlier: Vec<Writer<'_>> = match service.is_some_and(Service::has_one_writer) {
        true => state.tasks().filter_map(|one| writer(state, one)).collect(),
        false => Vec::new(),
    };
    tasks.retain(|task| {
        let reason = earlier.iter().find_map(|writer| writer.blocks(task));
        let Some(reason) = reason.or_else(|| sole_writer::obstacle(state, task)) else {
            return true;
        };
        decisions.extend(wait(task, reason, Effect::HeldBack));
        false
    });
    tasks
}

/// Whether a task on a node that is down must not be given up, because its successor would be a second writer.
pub(crate) fn is_awaited(state: &State, task: &Task) -> bool {
    let node = task.node.as_ref().and_then(|id| state.node(id));
    let service = state.service(&task.service);
    node.is_some_and(Node::host_answers)
        && task.spec.writes_shared_data()
        && service.is_some_and(Service::has_one_writer)
}

/// A task that has to go, and may still write to shared storage.
struct Writer<'a> {
    task: &'a Task,
    node: &'a Node,
}

fn writer<'a>(state: &'a State, task: &'a Task) -> Option<Writer<'a>> {
    if !task.is_live() || !task.spec.writes_shared_data() {
        return None;
    }
    let node = state.node(task.node.as_ref()?)?;
    let counts = match node.status.state {
        NodeState::Down => is_awaited(state, task),
        NodeState::Ready | NodeState::Unknown => {
            !task.is_member() || state.service(&task.service)?.removing
        }
    };
    counts.then_some(Writer { task, node })
}

impl Writer<'_> {
    /// Why a task must wait for this one; `None` if it need not.
    fn blocks(&self, next: &Task) -> Option<String> {
        let is_down = self.node.status.state == NodeState::Down;
        // The successor in a slot is placed early, so that its node pulls the image meanwhile.
        if !is_down && (&next.service, next.slot) == (&self.task.service, self.task.slot) {
            return None;
        }
        let data = next.data_shared_with(self.task)?;
        let (name, host) = (self.task.name(), &self.node.description.hostname);
        Some(match is_down {
            false => format!(
                "the earlier task {name} on {host} still writes to {data}: waiting until it has stopped"
            ),
            true => format!(
                "task {name} may still write to {data} on {host}, which is down but still answers: start swarmlet \
                 there, or stop the container and run `swarmlet node rm --force {host}`"
            ),
        })
    }
}

#[cfg(test)]
mod tests;
