//! Records a restore in the services that it may repair. `rollout/safe_rollback.rs` has the design.

use std::collections::BTreeSet;

use super::Change;
use crate::changed::Changed;
use crate::model::{
    NAMESPACE_LABEL, RestoredVolume, Service, ServiceSpec, Task, TaskState, Timestamp,
};
use crate::rules;
use crate::state::State;

pub(super) fn note(state: &mut State, change: Change, name: &String) -> Vec<Changed> {
    if !rules::is_in_force(state, rules::SERVICE_HISTORY) {
        return Vec::new();
    }
    let users = state.services().filter(|service| {
        let mut tasks = state.tasks_of(&service.id);
        !service.removing
            && tasks.any(|task| task.volumes().contains(name))
            && is_unproven(state, service)
    });
    let users =
        Vec::from_iter(users.map(|service| (service.id.clone(), earlier_images(state, service))));
    let mut changed = Vec::new();
    for (id, earlier_images) in users {
        let Some(service) = state.service_mut(&id) else {
            continue;
        };
        let records = &mut service.restored_volumes;
        records.retain(|record| record.name != *name);
        records.push(RestoredVolume {
            name: name.clone(),
            at: change.at,
            earlier_images,
        });
        service.version = change.index;
        changed.push(Changed::Service(id));
    }
    changed.extend(forget_failures(state, change, name));
    changed
}

/// Failures with the replaced data neither delay the waiting tasks, nor fail the command that waits for them.
fn forget_failures(state: &mut State, change: Change, name: &String) -> Vec<Changed> {
    let waiting = state.tasks().filter(|task| {
        task.is_live() && task.restart.failures > 0 && task.volumes().contains(name)
    });
    let ids = Vec::from_iter(waiting.map(|task| task.id.clone()));
    let forget = |task: &mut Task| {
        (task.restart.failures, task.restart.not_before) = (0, Timestamp::default())
    };
    ids.iter()
        .flat_map(|id| super::task::edit(state, change, id, forget).unwrap_or_default())
        .collect()
}

/// Whether the current version has not worked with the replaced data. An update also completes if its tasks crash late.
fn is_unproven(state: &State, service: &Service) -> bool {
    let has_failed =
        |task: &&Task| task.status.state == TaskState::Failed && !service.is_outdated(task);
    let keeps_failing = state
        .tasks_of(&service.id)
        .filter(has_failed)
        .any(|task| task.restart.failures > 0 || task.is_member());
    !service.spec.mode.is_job() && (service.is_held() || service.is_updating() || keeps_failing)
}

/// The images of all versions that a rollback could restore, in the containers that have mounts.
fn earlier_images(state: &State, service: &Service) -> Vec<String> {
    fn images(spec: &ServiceSpec) -> impl Iterator<Item = &String> {
        let containers = spec.task.containers.iter();
        containers
            .filter(|container| !container.mounts.is_empty())
            .map(|container| &container.image)
    }
    let stack = service.spec.labels.get(NAMESPACE_LABEL);
    let history = stack.into_iter().flat_map(|stack| state.history(stack));
    let specs = history.filter_map(|deployment| deployment.spec_of(&service.spec.name));
    let mut earlier = BTreeSet::from_iter(
        specs
            .chain(service.previous_spec.as_deref())
            .flat_map(images),
    );
    earlier.retain(|image| images(&service.spec).all(|current| current != *image));
    earlier.into_iter().cloned().collect()
}
