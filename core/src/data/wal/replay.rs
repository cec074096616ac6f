//! The container in which a base and its WAL become a dump. It is a [loader](crate::operations::loader) that has only the
//! base's image and a scratch volume, so it needs no service and can reach nothing.

use crate::command::Command;
use crate::images::BASE_REPOSITORY;
use crate::model::{
    Attachment, Availability, Constraint, ContainerSpec, EndpointMode, EngineNetwork, HealthCheck,
    HealthTest, ImageChange, ImageContent, ImageReference, ModeKind, Mount, MountKind,
    MountOptions, Node, OneOff, Operation, OperationId, OperationKind, RestartCondition,
    RuntimeKind, ServiceSpec, StoredImage, Task, TaskSpec, Version,
};
use crate::operations::loader::{job_id, scratch_prefix};
use crate::operations::{Plan, Refused, plan_verify};
use crate::state::State;

/// Where the scripts expect the scratch volume.
const SCRATCH: &str = "/swarmlet-replay";

/// The image of the container that has a volume, as a task without settings.
#[must_use]
pub fn image_of(task: &Task, volume: &str) -> TaskSpec {
    let mut parts = task.parts();
    let part = parts.find(|part| part.volumes().iter().any(|name| name == volume));
    let container = part.as_ref().unwrap_or(task).spec.container();
    let image = container.map(|container| ContainerSpec {
        image: container.image.clone(),
        platforms: container.platforms.clone(),
        stored_image: container.stored_image.clone(),
        ..ContainerSpec::default()
    });
    TaskSpec {
        containers: Vec::from_iter(image),
        ..TaskSpec::default()
    }
}

/// Names the stored images of all kept bases, so that they outlast the schedule and its destination.
#[must_use]
pub fn keep_images(state: &State) -> Vec<Command> {
    let notes = state
        .backup_schedule()
        .into_iter()
        .flat_map(|schedule| &schedule.wal);
    let contents = notes
        .flat_map(|status| &status.images)
        .filter_map(|spec| spec.container()?.stored_image.clone());
    let put = |content: ImageContent| ImageChange::Put {
        name: format!("{BASE_REPOSITORY}:{:.12}", content.id().hex()),
        content,
        built_by: None,
    };
    contents
        .map(|content| Command::ChangeImages(Box::new(put(content))))
        .collect()
}

/// Plans the operation `id` for a replay of the backups of `name`. It prefers the node of a test restore.
///
/// # Errors
/// No node has the architecture on which the base was made.
pub fn plan_replay(
    state: &State,
    name: &str,
    architecture: &str,
    id: &OperationId,
) -> Result<Plan, Refused> {
    let preferred = plan_verify(state, name, None)
        .ok()
        .and_then(|plan| plan.target);
    let is_suitable = |node: &&Node| {
        node.is_ready()
            && node.spec.availability == Availability::Active
            && node.description.runtime == RuntimeKind::Docker
            && node.description.platform.arch == architecture
    };
    let cost = |node: &&Node| {
        let tasks = state.tasks_on(&node.id).filter(|task| task.is_live());
        (preferred.as_ref() != Some(&node.id), tasks.count())
    };
    let node = state.nodes().filter(is_suitable).min_by_key(cost).ok_or_else(|| {
        Refused::new(format!(
            "the base was made on {architecture}, and no active node with Docker has that architecture: add one, or choose a \
             dump with --set"
        ))
    })?;
    Ok(Plan {
        kind: OperationKind::Verify,
        volumes: vec![format!("{name}-replay-{}", id.short())],
        source: None,
        target: Some(node.id.clone()),
    })
}

/// The job of a replay with this image. It only waits for scripts.
#[must_use]
pub fn replay_job(state: &State, operation: &Operation, image: &str) -> ServiceSpec {
    let containers = || state.kept_specs().flat_map(|spec| &spec.containers);
    let known = containers().find(|container| container.image == image);
    // A stored image is the same under any name.
    let stored = state
        .images()
        .find(|stored| image.ends_with(&format!("@{}", stored.content.id())));
    let wanted = image.parse::<ImageReference>().ok();
    let mut same_source = containers().filter(|container| {
        let pair = container
            .image
            .parse::<ImageReference>()
            .ok()
            .zip(wanted.as_ref());
        pair.is_some_and(|(other, wanted)| other.has_repository_of(wanted))
    });
    let mut container = ContainerSpec {
        image: stored.map_or(image.to_owned(), StoredImage::reference),
        platforms: known
            .map(|known| known.platforms.clone())
            .unwrap_or_default(),
        stored_image: stored
            .map(|stored| stored.content.clone())
            .or_else(|| known?.stored_image.clone()),
        registry_auth: same_source.find_map(|container| container.registry_auth.clone()),
        env: vec![format!("PGDATA={SCRATCH}/data")],
        labels: [(OneOff::LABEL.to_owned(), OneOff::LOAD.to_owned())].into(),
        mounts: vec![Mount {
            kind: MountKind::Volume,
            source: format!("{}0", scratch_prefix(&operation.id, "{{.Node.ID}}")),
            target: SCRATCH.to_owned(),
            read_only: false,
            options: MountOptions::default(),
        }],
        health: Some(HealthCheck {
            test: HealthTest::Disabled,
            ..HealthCheck::default()
        }),
        ..ContainerSpec::default()
    };
    container.settings.user = Some("0".to_owned());
    await_scripts(&mut container);
    let mut task = TaskSpec {
        containers: vec![container],
        networks: vec![Attachment {
            network: EngineNetwork::None.name().to_owned(),
            aliases: Vec::new(),
        }],
        ..TaskSpec::default()
    };
    task.restart.condition = Some(RestartCondition::None);
    let pin = operation.target.iter().map(|id| format!("node.id=={id}"));
    task.placement.constraints = pin
        .filter_map(|text| text.parse::<Constraint>().ok())
        .collect();
    let mut job = ServiceSpec {
        name: format!("swarmlet-replay-{}", operation.id.short()),
        mode: ModeKind::ReplicatedJob.initial(),
        task: task.into(),
        // As its own parent, it is removed only with its operation.
        one_off: Some(OneOff {
            parent: job_id(&operation.id),
            version: Version::default(),
            step: None,
        }),
        ..ServiceSpec::default()
    };
    job.lb.endpoint_mode = Some(EndpointMode::Dnsrr);
    job.normalize();
    job
}

/// Replaces the program of a container with one that only waits.
pub(super) fn await_scripts(container: &mut ContainerSpec) {
    container.entrypoint = ["sh", "-c"].map(str::to_owned).into();
    container.args = vec!["trap exit TERM; while :; do sleep 60 & wait; done".to_owned()];
    container.settings.stop_signal = Some("SIGTERM".to_owned());
}
