//! What operations on volumes mean for placement.

use std::collections::BTreeMap;

use super::filter::{self, Refusal};
use crate::model::{Node, NodeState, OperationPhase, Service, Task};
use crate::rules::{host_paths, placement, work};
use crate::state::State;

/// Why a task is not placed; `None` if none of its volumes is held.
pub(super) fn held(state: &State, task: &Task) -> Option<String> {
    let operation = work::barrier(state, task)?;
    let (kind, subject) = (operation.kind, operation.subject());
    let target = operation.target.as_ref().and_then(|id| state.node(id));
    let is_awaited = operation.phase == OperationPhase::Installing;
    Some(match target {
        Some(node) if is_awaited && node.status.state == NodeState::Down => format!(
            "the {kind} of {subject} waits for {}, which is down: start that node, or remove it with `swarmlet node \
             rm {}`",
            node.description.hostname, node.id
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
    // Steps and runs have the constraints of their parent, or of an earlier version that no longer matters.
    let lasts = |service: &&Service| !service.removing && service.spec.one_off.is_none();
    for service in state.services().filter(lasts) {
        let of_service = |refusal: Refusal| (service.spec.name.clone(), refusal);
        if uses(service.shared_volumes()) {
            filter::refuses(node, &service.spec.task).map_err(of_service)?;
        }
        for task in successors(state, service).filter(|task| uses(task.volumes())) {
            filter::lasting(node, &task).map_err(of_service)?;
            if needs_host_path_elsewhere(state, node, &task) {
                return Err(of_service(Refusal::HostPath));
            }
            let fits = placement::fits(node, &load, load.of_service(&service.id), &task);
            fits.map_err(|obstacle| of_service(obstacle.into()))?;
            load.add(&task);
        }
    }
    Ok(())
}

/// Whether a node could run a further container with the constraints and the reservations of a task.
pub(crate) fn fits_copy(state: &State, node: &Node, task: &Task) -> bool {
    let mut copy = task.clone();
    copy.ports.clear();
    filter::lasting(node, &copy).is_ok()
        && placement::fits(node, &state.load(&node.id), 0, &copy).is_ok()
}

/// Whether a host path ties a task to another node that still runs it. The volumes of any other node may be rescued.
fn needs_host_path_elsewhere(state: &State, node: &Node, task: &Task) -> bool {
    let home = host_paths::elsewhere(state, &node.id, task)
        .and_then(|record| host_paths::home(state, record));
    home.is_some_and(|home| home.noticed().is_none() && filter::lasting(home, task).is_ok())
}

/// The task that each slot gets after a stop. It has the current version, unless the update stands still before that slot.
fn successors(state: &State, service: &Service) -> impl Iterator<Item = Task> {
    let tasks = state.tasks_of(&service.id);
    let mut tasks: Vec<&Task> = tasks.filter(|it| it.is_member() && it.is_live()).collect();
    tasks.sort_by_key(|task| task.spec_version);
    let newest: BTreeMap<u32, &Task> = tasks.into_iter().map(|it| (it.slot, it)).collect();
    newest.into_values().cloned().map(|mut task| {
        if !service.is_held() {
            task.spec = service.spec.task.clone();
            task.ports.clone_from(&service.spec.ports);
        }
        task
    })
}
