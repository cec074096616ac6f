//! Says which tasks start again after an operation, and which ones cannot.

use std::collections::BTreeSet;

use crate::model::{Availability, Node, NodeId, Operation, Task, Timestamp};
use crate::state::State;

/// The services whose tasks will run once an operation has succeeded. `state` is from before the tasks are stopped.
#[must_use]
pub fn restarted(state: &State, operation: &Operation) -> Vec<String> {
    // A task that could not start before a backup cannot start after it either.
    let target = operation.target.as_ref();
    let takes_waiting = target.is_some_and(|id| inactive(state, id).is_none());
    services(state, operation, |task| {
        task.node.is_some() || takes_waiting
    })
}

/// A sentence for the user if the tasks of an ended operation wait, because the node of their volumes is drained or paused.
#[must_use]
pub fn stranded(state: &State, operation: &Operation) -> Option<String> {
    let name = operation.volumes.first()?;
    let host = &inactive(state, &state.volume(name)?.node)?
        .description
        .hostname;
    let has_held = state.operation(&operation.id)?.held_at != Timestamp::default();
    let services = services(state, operation, |_| {
        has_held && operation.kind.stops_tasks()
    });
    (!services.is_empty()).then(|| {
        format!(
            "The tasks of {} stay stopped, because {host} is paused or drained: activate the node with `swarmlet \
             node update --availability active {host}`; to move the volume instead, run `swarmlet volume move \
             {name} NODE`",
            services.join(", ")
        )
    })
}

fn inactive<'a>(state: &'a State, node: &NodeId) -> Option<&'a Node> {
    let node = state.node(node);
    node.filter(|node| node.spec.availability != Availability::Active)
}

/// The services with tasks that have the volumes of an operation, or wait for them.
fn services(state: &State, operation: &Operation, counts: impl Fn(&Task) -> bool) -> Vec<String> {
    let tasks = state.tasks().filter(|it| it.is_member() && it.is_live());
    let tasks = tasks.filter(|task| counts(task) && operation.touches(&task.volumes()));
    let names: BTreeSet<&String> = tasks.map(|task| &task.service_name).collect();
    names.into_iter().cloned().collect()
}
