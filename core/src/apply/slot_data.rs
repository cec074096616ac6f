//! Records that a service has slot data, and turns the slot data of a database into named volumes.

use std::sync::Arc;

use super::{Change, Outcome, Rejection, service, stack, volume};
use crate::changed::Changed;
use crate::model::{ServiceId, TaskId, TaskState};
use crate::rules::{SLOT_DATA, is_in_force, slot_mounts};
use crate::state::State;

/// Follows a task's report. The service keeps its version, so that a write does not make a user's change stale.
pub(super) fn note(state: &mut State, id: &TaskId) -> Option<Changed> {
    let task = state.task(id).filter(|_| is_in_force(state, SLOT_DATA))?;
    let service = state.service(&task.service)?;
    // Between two tasks of a slot, no live one has the data.
    let remains = || {
        let mut tasks = state.tasks_of(&service.id);
        task.status.state != TaskState::Running
            || tasks.any(|other| other.is_live() && other.has_slot_data())
    };
    let has_slot_data = task.has_slot_data() || (service.has_slot_data && remains());
    if has_slot_data == service.has_slot_data {
        return None;
    }
    let id = service.id.clone();
    state.service_mut(&id)?.has_slot_data = has_slot_data;
    Some(Changed::Service(id))
}

/// Adds a mount to both specifications of a service and to its tasks, so that none is outdated. The volumes get the nodes
/// of the live tasks.
pub(super) fn name_volume(
    state: &mut State,
    change: Change,
    id: &ServiceId,
    owner: &str,
    path: &str,
) -> Outcome {
    let present = &service::find(state, id)?.spec;
    let (name, before) = (present.name.clone(), present.task.clone());
    let service = state
        .service_mut(id)
        .ok_or_else(|| Rejection::ServiceNotFound(id.clone()))?;
    slot_mounts::add(&mut service.spec, owner, path);
    if service.spec.task == before {
        return Ok(Vec::new());
    }
    service.version = change.index;
    if let Some(previous) = &mut service.previous_spec {
        slot_mounts::add(previous, owner, path);
    }
    let after = service.spec.task.clone();
    let mut changed = vec![Changed::Service(id.clone())];
    for mut task in Vec::from_iter(state.tasks_of(id).cloned()) {
        let Some(spec) = task.spec.with_slot_mount(&name, owner, path) else {
            continue;
        };
        // Equal specifications share their memory.
        task.spec = if spec == *after {
            after.clone()
        } else {
            spec.into()
        };
        task.version = change.index;
        if task.is_live() && task.node.is_some() {
            stack::claim_volumes(state, &task);
            changed.extend(volume::settle(state, change, &task));
            task.volume_identities = volume::identities(state, &task);
        }
        changed.push(Changed::Task(task.id.clone()));
        state.put_task(Arc::new(task));
    }
    Ok(changed)
}
