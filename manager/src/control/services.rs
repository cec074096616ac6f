//! Changes and rules of service specifications, and the form in which services are shown.

use prost::Message;
use tonic::Status;

use swarmlet_core::admission;
use swarmlet_core::edit::{self, ServiceEdit};
use swarmlet_core::model::{
    InvalidSpec, MAX_SPEC_BYTES, NAMESPACE_LABEL, Service, ServiceSpec, Shared, Task, TaskSpec,
};
use swarmlet_core::schema::{self, Asked, Feature};
use swarmlet_core::state::State;
use swarmlet_core::{defaults, images, placeholders, secret_variables};
use swarmlet_proto::convert::pack_tasks;
use swarmlet_proto::v1;
use swarmlet_proto::v1::update_service_request::Change;

use crate::status;

/// Applies a change to the specification of a service.
pub(super) fn changed(
    state: &State,
    features: &[Feature],
    before: &ServiceSpec,
    change: &Change,
) -> Result<ServiceSpec, Status> {
    let mut spec = match change {
        Change::Spec(spec) => {
            let mut spec = spec.clone().try_into()?;
            keep_credentials(before, &mut spec);
            edit::keep_autoscaling(before, &mut spec);
            secret_variables::keep_texts(before, &mut spec);
            placeholders::keep_texts(before, &mut spec);
            spec
        }
        Change::Edit(edit) => {
            let mut spec = before.clone();
            ServiceEdit::try_from(edit.clone())?
                .apply(&mut spec)
                .map_err(|error| status::of_edit(&error))?;
            // Docker's JSON would keep a password that the user has removed.
            let [old, new] =
                [before, &spec].map(|spec| spec.task.container().map(|one| (&one.env, &one.args)));
            if old != new {
                spec.docker_form.clear();
            }
            spec
        }
        Change::Replicas(replicas) => {
            edit::scaled(before, *replicas).map_err(|error| status::of_spec(&error))?
        }
    };
    // Other changes must not replace tasks because someone has pushed an image with the name of theirs.
    let names_image = match change {
        Change::Spec(_) => true,
        Change::Edit(edit) => edit.set.as_ref().is_some_and(|set| set.image.is_some()),
        Change::Replicas(_) => false,
    };
    if names_image {
        images::pin(state, Some(before), &mut spec);
    }
    if !matches!(change, Change::Spec(_)) {
        spec.normalize();
        edit::note_changes_by_hand(before, &mut spec);
    }
    validated(state, features, Some(before), spec)
}

/// Normalizes a specification, and refuses one that the current cluster cannot run. `before` is the specification that
/// it replaces.
pub(super) fn validated(
    state: &State,
    features: &[Feature],
    before: Option<&ServiceSpec>,
    mut spec: ServiceSpec,
) -> Result<ServiceSpec, Status> {
    if spec.one_off.is_some() || before.is_some_and(|before| before.one_off.is_some()) {
        return Err(Status::invalid_argument(format!(
            "{} is a one-time command of another service, and cannot be changed: change the service that it was \
             started from",
            spec.name
        )));
    }
    spec.fill_mounts()
        .map_err(|error| status::of_spec(&error))?;
    placeholders::protect_escapes(state, before, &mut spec);
    defaults::choose_step_users(state, before, &mut spec);
    schema::drop_early_origins(state, &mut spec);
    schema::drop_early_dependencies(state, &mut spec);
    schema::drop_early_local_paths(state, before, &mut spec);
    let size = v1::ServiceSpec::from(&spec).encoded_len();
    // The log entry that carries the specification has its own size limit, and contains more than the specification.
    if size > MAX_SPEC_BYTES {
        return Err(Status::invalid_argument(format!(
            "the service specification is too large: {size} bytes, at most {MAX_SPEC_BYTES}"
        )));
    }
    spec.normalize();
    spec.validate()
        .and_then(|()| admission::service(state, before, &spec))
        .and_then(|()| admission::replicas(state, before, &spec, size))
        // One command deploys all services of a stack.
        .map_err(|error| match spec.labels.contains_key(NAMESPACE_LABEL) {
            true => InvalidSpec(format!("service {}: {error}", spec.name)),
            false => error,
        })
        .map_err(|error| status::of_spec(&error))?;
    schema::check(state, features, Asked::Service(&spec))
        .map_err(|error| status::of_feature(&error))?;
    Ok(spec)
}

/// Keeps the registry credentials if a new specification contains none. Credentials are never shown, so a client that reads a
/// specification, changes it and sends it back cannot include them. If the new image is in another registry, the
/// credentials are dropped, because the owner of that registry would receive them.
pub(super) fn keep_credentials(old: &ServiceSpec, new: &mut ServiceSpec) {
    for new in &mut new.task.containers {
        if let Some(old) = old.task.counterpart(new)
            && new.registry_auth.is_none()
            && new.shares_registry(old)
        {
            new.registry_auth.clone_from(&old.registry_auth);
        }
    }
}

/// Returns a service without its credentials.
pub(super) fn shown(service: &Service) -> v1::Service {
    let mut service = service.clone();
    hide_credentials(&mut service.spec.task);
    if let Some(previous) = &mut service.previous_spec {
        hide_credentials(&mut previous.task);
    }
    (&service).into()
}

/// Returns tasks without credentials, and the specifications that they refer to.
pub(super) fn tasks_shown<'a>(
    tasks: impl Iterator<Item = &'a Task>,
) -> (Vec<v1::Task>, Vec<v1::TaskSpec>) {
    let (tasks, mut specs) = pack_tasks(tasks);
    for container in specs.iter_mut().flat_map(|spec| &mut spec.containers) {
        container.registry_auth = None;
    }
    (tasks, specs)
}

/// Returns a task without its credentials.
pub(super) fn task_shown(task: &Task) -> v1::Task {
    let mut task = task.clone();
    hide_credentials(&mut task.spec);
    (&task).into()
}

fn hide_credentials(spec: &mut Shared<TaskSpec>) {
    let mut containers = spec.containers.iter();
    if containers.all(|container| container.registry_auth.is_none()) {
        // A change would copy the specification for each of a thousand tasks.
        return;
    }
    for container in &mut spec.containers {
        container.registry_auth = None;
    }
}
