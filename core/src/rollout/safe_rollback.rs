//! Decides when a rollback helps, and which command to advise for it.
//!
//! A plain rollback is relative: run late, it undoes the fix, and run twice, it goes too far or returns to the broken
//! version. Advice therefore names a command with a precondition.
//!
//! A restore can make a failed version work, as when a database loads a dump in its new format. The earlier images may not
//! read that data, so no rollback returns to them, unless the current version fails after the restore too.

use crate::model::{
    Deployment, DeploymentState, NAMESPACE_LABEL, OperationKind, Service, ServiceSpec, Task,
    TaskState, UpdateState,
};
use crate::state::State;

/// Why a rollback could take a service down.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum DataConflict {
    /// The volume, its service, and the image of the rollback.
    #[error(
        "volume {0} was restored for a later image of service {1}, and {2} may not be able to read it: to keep the \
         current version, deploy it again; to return anyway, deploy the earlier image, and then restore a backup for it"
    )]
    Restored(String, String, String),
    /// The volume and its service.
    #[error(
        "volume {0} is being restored for the current image of service {1}: wait for the restore, and check whether the service works"
    )]
    Restoring(String, String),
}

/// What `stack rollback --if-failed` finds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StackFailure {
    /// The latest change has not failed.
    None,
    /// A deployment or an update has failed. This is the last success, if there is one.
    Update(Option<u32>),
    /// The rollback to this deployment has failed.
    Rollback(u32),
}

/// Judges the latest change of a stack by its services and its history, oldest first.
#[must_use]
pub fn stack_failure(history: &[Deployment], services: &[Service]) -> StackFailure {
    let success = history
        .iter()
        .rfind(|deployment| deployment.state == DeploymentState::Succeeded);
    let update = StackFailure::Update(success.map(|deployment| deployment.number));
    match history.last().map(|latest| (latest.state, latest.restores)) {
        Some((DeploymentState::Failed, Some(target))) => StackFailure::Rollback(target),
        Some((DeploymentState::Running, Some(_))) => StackFailure::None,
        None | Some((DeploymentState::Failed, None)) => update,
        _ if services.iter().any(is_paused) => update,
        _ => StackFailure::None,
    }
}

/// Refuses a rollback to an image that may not read the service's restored data.
///
/// # Errors
/// The message names the volume, and the ways to go on.
pub fn check(state: &State, service: &Service, earlier: &ServiceSpec) -> Result<(), DataConflict> {
    let tasks = Vec::from_iter(state.tasks_of(&service.id));
    if returning_images(service, &tasks, earlier).next().is_some() {
        let mut volumes = tasks.iter().flat_map(|task| task.volumes());
        let is_restoring = |name: &String| {
            state
                .operation_on(name)
                .is_some_and(|operation| operation.kind == OperationKind::Restore)
        };
        if let Some(volume) = volumes.find(is_restoring) {
            return Err(DataConflict::Restoring(volume, service.spec.name.clone()));
        }
    }
    conflict(service, &tasks, earlier).map_or(Ok(()), Err)
}

/// The specification to which `service rollback` returns, and a note about the protection that it keeps.
#[must_use]
pub fn earlier_version(state: &State, service: &Service) -> Option<(ServiceSpec, Option<String>)> {
    let mut spec = service.previous_spec.as_deref()?.clone();
    let kept = crate::rules::protection::keep_alone(state, &service.spec, &mut spec);
    Some((spec, kept.map(|kept| protection_note(&kept))))
}

pub(crate) fn protection_note(kept: &str) -> String {
    format!(
        "note: {kept}: to change that, update the service's ports, or deploy with --allow-unguarded"
    )
}

/// The command that undoes the failed change of a stack, and nothing else.
#[must_use]
pub fn stack_command(stack: &str) -> String {
    format!("`swarmlet stack rollback --if-failed {stack}`")
}

/// The command that undoes the present version of a service, and no later one.
pub(crate) fn service_command(service: &Service) -> String {
    let (name, version) = (&service.spec.name, service.version.0);
    format!("`swarmlet service rollback --check-version {version} {name}`")
}

/// The command that undoes an update which has succeeded.
pub(crate) fn command_after_success(state: &State, service: &Service) -> String {
    let stack = service.spec.labels.get(NAMESPACE_LABEL);
    let mut history = stack.into_iter().flat_map(|stack| state.history(stack));
    let before = history.rfind(|deployment| {
        let spec = deployment.spec_of(&service.spec.name);
        deployment.state == DeploymentState::Succeeded
            && spec.is_some_and(|spec| !service.has_tasks_of(spec))
    });
    match before {
        Some(Deployment { number, stack, .. }) => {
            format!("`swarmlet stack rollback --to {number} {stack}`")
        }
        None => service_command(service),
    }
}

/// The command that undoes a paused update; `None` if no rollback would help.
pub(crate) fn command_after_pause(service: &Service, tasks: &[&Task]) -> Option<String> {
    let earlier = service.previous_spec.as_deref()?;
    if is_rollback(service) || conflict(service, tasks, earlier).is_some() {
        return None;
    }
    let stack = service.spec.labels.get(NAMESPACE_LABEL);
    Some(stack.map_or_else(|| service_command(service), |stack| stack_command(stack)))
}

/// Whether the current version of a service comes from a rollback.
pub(crate) fn is_rollback(service: &Service) -> bool {
    service.has_rolled_back() || service.stack_rollback_version == Some(service.spec_version)
}

/// The advice for a paused update that a restore has made work.
pub(crate) fn finish_advice(service: &Service, tasks: &[&Task]) -> Option<String> {
    let update = service
        .update_status
        .as_ref()
        .filter(|update| update.is_paused())?;
    let restore = service
        .restored_volumes
        .last()
        .filter(|restore| restore.at >= update.started_at)?;
    let how = if service.spec.labels.contains_key(NAMESPACE_LABEL) && !is_rollback(service) {
        "run `swarmlet stack deploy` with the same files".to_owned()
    } else {
        format!("run `swarmlet service update {}`", service.spec.name)
    };
    works(service, tasks).then(|| {
        format!(
            "this version runs since the restore of volume {}: to finish the update, {how}",
            restore.name
        )
    })
}

fn conflict(service: &Service, tasks: &[&Task], earlier: &ServiceSpec) -> Option<DataConflict> {
    service.restored_volumes.iter().find_map(|restore| {
        let image = returning_images(service, tasks, earlier)
            .find(|image| restore.earlier_images.contains(image))?;
        // A task that is only missing proves nothing: its host may be rebooting.
        let has_failed = |task: &&Task| {
            matches!(task.status.state, TaskState::Failed | TaskState::Rejected)
                && task.status.at > restore.at
        };
        (works(service, tasks) || !tasks.iter().any(has_failed)).then(|| {
            let image = image.split('@').next().unwrap_or_default().to_owned();
            DataConflict::Restored(restore.name.clone(), service.spec.name.clone(), image)
        })
    })
}

/// The images that a rollback would start anew. A paused update may have left tasks of the earlier version.
fn returning_images<'a>(
    service: &Service,
    tasks: &[&Task],
    earlier: &'a ServiceSpec,
) -> impl Iterator<Item = &'a String> {
    let images = earlier
        .task
        .containers
        .iter()
        .map(|container| &container.image);
    images.filter(move |image| {
        let members = tasks
            .iter()
            .filter(|task| task.is_member() && task.is_live());
        let specs = members.map(|task| &task.spec).chain([&service.spec.task]);
        specs
            .flat_map(|spec| &spec.containers)
            .all(|container| container.image != **image)
    })
}

fn works(service: &Service, tasks: &[&Task]) -> bool {
    tasks
        .iter()
        .any(|task| task.is_member() && task.is_healthy() && !service.is_outdated(task))
}

fn is_paused(service: &Service) -> bool {
    let update = service.update_status.as_ref();
    update.is_some_and(|update| update.state == UpdateState::Paused)
}
