//! What operations on volumes mean for placement.

use std::collections::BTreeSet;

use super::filter::{self, Refusal};
use crate::model::{Node, NodeState, OperationPhase, Task};
use crate::rules::placement;
use crate::state::State;

/// Why a task is not placed; `None` if none of its volumes is held.
pub(super) fn held(state: &State, task: &Task) -> Option<String> {
    let operation = state.hold_of(task)?;
    let (kind, subject) = (operation.kind, operation.subject());
    let target = operation.target.as_ref().and_then(|id| state.node(id));
    let is_awaited = operation.phase == OperationPhase::Installing;
    Some(match target {
        Some(node) if is_awaited && node.status.state == NodeState::Down => format!(
            "the {kind} of {subject} waits for {}, which is down: start that node, or remove it with `swarmlet node rm`",
            node.description.hostname
        ),
        _ => format!("waits for the {kind} of {subject}"),
    })
}

/// Whether a node could run the services of volumes if it had them: also those without tasks, and all tasks together.
///
/// # Errors
/// The name of a service that the node cannot run, with the reason.
pub(crate) fn could_take(
    state: &State,
    node: &Node,
    volumes: &[String],
) -> Result<(), (String, Refusal)> {
    let uses = |names: Vec<String>| names.iter().any(|name| volumes.contains(name));
    let mut load = state.load(&node.id).into_owned();
    for service in state.services().filter(|service| !service.removing) {
        let of_service = |refusal: Refusal| (service.spec.name.clone(), refusal);
        if uses(service.shared_volumes()) {
            filter::refuses(node, &service.spec.task).map_err(of_service)?;
        }
        // A slot may have a task and its replacement, of which one will run.
        let mut slots = BTreeSet::new();
        for task in state.tasks_of(&service.id) {
            let will_run = task.is_member() && task.is_live() && uses(task.volumes());
            if will_run && slots.insert(task.slot) {
                filter::lasting(node, task).map_err(of_service)?;
                let fits = placement::fits(node, &load, load.of_service(&service.id), task);
                fits.map_err(|obstacle| of_service(obstacle.into()))?;
                load.add(task);
            }
        }
    }
    Ok(())
}
