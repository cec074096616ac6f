//! Holds back a single writer while an earlier task may still write to its data on shared storage.
//!
//! The orchestrator orders the tasks of one slot (`Slot::has_writer`), and an agent those of one node. This module covers
//! the rest: writers of other services and slots, and writers on a host that no longer reports. The new task stays
//! pending, with the reason. The same applies around a `swarmlet run` without a command (`rules/sole_writer.rs`),
//! and to the servers of a database (`second_servers/turns.rs`).
//!
//! | the earlier task | the new one |
//! |---|---|
//! | stops, or its service was removed | waits until the node has reported its end |
//! | is on a node that is down, and the host answers (`diagnosis/silent.rs`) | waits; the earlier task is not given up, and keeps serving |
//! | … and the host joins again without having left | waits: the new node does not know the old containers |
//! | … and the daemon returns | is withdrawn if the earlier task is still wanted |
//! | … and the host stops answering, or the user removes the node | starts |
//! | is on a host that no node reaches | starts once the node is down. If the host still reaches the storage, there are two writers: nothing here can fence it. |
//! | … and the host answers again | waits, unless it has a node already. That is a finding (`findings/nodes.rs`). |
//! | belongs to another service that continues | starts: the user has asked for both |

use super::wait;
use crate::decision::{Decision, Effect};
use crate::model::released_texts::HAS_LEFT;
use crate::model::{Node, NodeState, Service, Task, TaskState};
use crate::rules::sole_writer;
use crate::second_servers::Turns;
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
    let mut turns = tasks
        .first()
        .and_then(|first| Turns::new(state, first, decisions));
    tasks.retain(|task| {
        let reason = earlier.iter().find_map(|writer| writer.blocks(state, task));
        let reason = reason.or_else(|| sole_writer::obstacle(state, task));
        let reason = reason.or_else(|| super::volumes::earlier_copy(state, task));
        let Some(reason) = reason.or_else(|| turns.as_mut()?.obstacle(state, task)) else {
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
    node.is_some_and(Node::host_answers) && is_single_writer(state, task)
}

/// Whether a task writes to shared storage to which no other task of its slot may write at the same time.
pub(crate) fn is_single_writer(state: &State, task: &Task) -> bool {
    let service = || state.service(&task.service);
    task.spec.writes_shared_data() && service().is_some_and(Service::has_one_writer)
}

/// Whether a single writer was given up, and its node has not been back since. Its container may still run.
pub(crate) fn is_abandoned_writer(state: &State, task: &Task) -> bool {
    let node = || state.node(task.node.as_ref()?);
    let is_still_down = |node: &Node| {
        node.status.state == NodeState::Down
            && node.status.since <= task.status.at
            && node.status.message != HAS_LEFT
    };
    task.status.state == TaskState::Orphaned
        && node().is_some_and(is_still_down)
        && is_single_writer(state, task)
}

/// Whether a task was given up, and another node has got a task with its data.
pub(crate) fn is_replaced_writer(state: &State, task: &Task) -> bool {
    let is_successor = |other: &Task| {
        other.node.is_some()
            && other.node != task.node
            && (other.is_live() || other.status.at > task.status.at)
            && other.data_shared_with(task).is_some()
    };
    task.status.state == TaskState::Orphaned && state.tasks_of(&task.service).any(is_successor)
}

/// The single writers of a node whose end it has not reported.
pub(crate) fn possible_writers<'a>(
    state: &'a State,
    node: &'a Node,
) -> impl Iterator<Item = &'a Task> {
    // A node stops its writers before it says that it leaves.
    let has_left = node.status.message == HAS_LEFT;
    state.tasks_on(&node.id).filter(move |task| {
        (task.is_live() && !has_left && is_single_writer(state, task))
            || is_abandoned_writer(state, task)
    })
}

/// Whether the cluster waits for a single writer on a node that is not ready, or may be about to.
pub(crate) fn has_awaited_writer(state: &State, node: &Node) -> bool {
    (node.status.state == NodeState::Unknown || node.host_answers())
        && possible_writers(state, node).any(Task::is_live)
}

/// How a user ends the writers of a node that is down. A daemon without managers would restart a stopped container.
pub(crate) fn fencing_advice(state: &State, node: &Node) -> String {
    if state
        .nodes()
        .any(|other| other.id != node.id && other.is_same_machine(node))
    {
        return format!(
            "stop the old containers on that host (`docker ps`), which has rejoined as a new node; then run \
             `swarmlet node rm --force {}`",
            node.id
        );
    }
    let removal = format!("`swarmlet node rm --force {}`", node.id);
    if node.superseded {
        return format!(
            "shut that host down, or on that host run `swarmlet leave --force`; then run {removal}"
        );
    }
    format!(
        "start or reconnect swarmlet on that node; to remove the node instead, stop swarmlet and the container \
         there, then run {removal}"
    )
}

/// A task that has to go, and may still write to shared storage.
struct Writer<'a> {
    task: &'a Task,
    node: &'a Node,
}

fn writer<'a>(state: &'a State, task: &'a Task) -> Option<Writer<'a>> {
    if !(task.is_live() || is_abandoned_writer(state, task)) || !task.spec.writes_shared_data() {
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
    fn blocks(&self, state: &State, next: &Task) -> Option<String> {
        let is_down = self.node.status.state == NodeState::Down;
        // The successor in a slot is placed early, so that its node pulls the image meanwhile.
        if !is_down && (&next.service, next.slot) == (&self.task.service, self.task.slot) {
            return None;
        }
        let service = state.service(&self.task.service)?;
        let continues = !service.removing && state.tasks_of(&service.id).any(Task::is_member);
        if is_down && next.service != service.id && continues {
            return None;
        }
        let data = next.data_shared_with(self.task)?;
        let (name, host) = (self.task.name(), &self.node.description.hostname);
        Some(match is_down {
            false => format!(
                "the earlier task {name} on {host} still writes to {data}: waiting until it has stopped"
            ),
            true => format!(
                "task {name} may still write to {data} on {host}, which is marked down but is still reachable: {}",
                fencing_advice(state, self.node)
            ),
        })
    }
}

#[cfg(test)]
mod tests;
