//! Refuses changes that would discard data which looks persistent, but is in an anonymous volume.
//!
//! | the data | update, rollback, scale-down | backup of files, restore | move |
//! |---|---|---|---|
//! | an image's `VOLUME` below a mount, [kept apart](crate::inner_volumes::Keeping) | refused unless the task stays on its node | refused for the volume above it | refused |
//! | the same on a node of version 0.3.0 | refused | refused | refused |
//! | an image's `VOLUME` above a mount that has stayed empty | refused | refused | refused |
//! | a volume of a stack whose `name` was empty under version 0.4.0 | refused | refused | refused |
//!
//! In the first two cases, a change that mounts anything at the path itself is accepted. In the others, that is the obvious
//! repair, and it would start the task with an empty volume. So the change must mount the copy that `saving.rs` advises.
//! The move from a terminating host is never refused: it saves what it can.

mod saving;
#[cfg(test)]
mod tests;

use super::inner_volumes::{self, has_mount_at, keeps, serves};
use crate::model::{
    ContainerSpec, InvalidSpec, Mount, MountKind, NAMESPACE_LABEL, Node, NodeState, Service,
    ServiceSpec, Task, TaskSpec, printable,
};
use crate::rules::constraint::all_hold;
use crate::state::State;

/// An anonymous volume with data, in a running task.
struct AnonymousData<'a> {
    service: &'a Service,
    task: &'a Task,
    node: &'a Node,
    container: &'a ContainerSpec,
    path: &'a str,
    /// Its position among those of the container.
    index: usize,
    cause: Cause<'a>,
}

#[derive(Clone, Copy)]
enum Cause<'a> {
    /// The node keeps the data apart from this mount above it, and passes it on to its next task.
    KeptApart(&'a Mount),
    /// The node's version does not keep data below this mount.
    OldNode(&'a Mount),
    AboveEmptyMount,
    EmptyName,
}

impl AnonymousData<'_> {
    /// Whether a successor with this specification would start without the data.
    fn is_lost_with(&self, state: &State, next: &TaskSpec) -> bool {
        let container = next.counterpart(self.container);
        let is_mounted = container.is_some_and(|next| has_mount_at(next, self.path));
        match self.cause {
            Cause::KeptApart(outer) => !is_mounted && !self.stays(state, outer, next),
            Cause::OldNode(_) => !is_mounted,
            Cause::AboveEmptyMount | Cause::EmptyName => {
                !container.is_some_and(|next| self.is_saved_for(state, next))
            }
        }
    }

    /// Whether the successor gets the same node.
    fn stays(&self, state: &State, outer: &Mount, next: &TaskSpec) -> bool {
        let mut mounts = next.containers.iter().flat_map(|one| &one.mounts);
        let is_recorded =
            |name: &String| state.volume(name).is_some_and(|volume| !volume.is_per_node);
        let is_tied = self.task.volumes().iter().any(is_recorded)
            && mounts.any(|mount| mount.source == outer.source);
        let mut others = state.nodes().filter(|node| node.id != self.node.id);
        is_tied || self.task.home.is_some() || !others.any(|node| all_hold(node, next))
    }

    /// The name of the service or of the sidecar.
    fn owner(&self) -> &str {
        let sidecar = self.container.sidecar.as_ref();
        sidecar.map_or(&self.task.service_name, |sidecar| &sidecar.name)
    }

    fn describe(&self) -> String {
        let of_image = "its image's VOLUME ";
        let (what, why) = match self.cause {
            Cause::KeptApart(outer) | Cause::OldNode(outer) => {
                (of_image, format!("not in {}", printable(&outer.describe())))
            }
            Cause::AboveEmptyMount => (
                of_image,
                "while a mount below that path is empty".to_owned(),
            ),
            Cause::EmptyName => ("", "because the volume's name was empty".to_owned()),
        };
        format!(
            "task {} stores the data of {what}{} in an anonymous volume on {}, {why}",
            self.task.name_of(self.owner()),
            printable(self.path),
            self.node.description.hostname,
        )
    }

    /// How to make the next update safe.
    fn update_advice(&self, state: &State) -> String {
        let (host, advice) = (&self.node.description.hostname, self.saving_advice(state));
        match self.cause {
            Cause::KeptApart(_) => {
                format!(
                    "to keep the service on that node, add the constraint node.hostname=={host}; or, {advice}"
                )
            }
            _ => advice,
        }
    }

    fn operation_refusal(&self, state: &State) -> String {
        let way_out = match self.cause {
            Cause::KeptApart(_) | Cause::OldNode(_) => "mount a tmpfs there",
            _ => "first scale the service to 0 with --allow-data-loss",
        };
        format!(
            "{}: {}; if that data is not needed, {way_out}",
            self.describe(),
            self.saving_advice(state)
        )
    }
}

/// Refuses a specification whose tasks would replace others without their data.
///
/// # Errors
/// [`InvalidSpec`] names the first such task, and the way to go on.
pub fn admit(state: &State, service: &Service, spec: &ServiceSpec) -> Result<(), InvalidSpec> {
    admit_with_files(state, service, spec, &[])
}

/// As [`admit`], in a deployment that changes the secrets and configs with the names `new_files`.
///
/// # Errors
/// As [`admit`].
pub fn admit_with_files(
    state: &State,
    service: &Service,
    spec: &ServiceSpec,
    new_files: &[String],
) -> Result<(), InvalidSpec> {
    saving::check_copies_stay(&service.spec, spec)?;
    lost_by(state, service, spec, new_files).first().map_or(Ok(()), |data| {
        Err(InvalidSpec(format!(
            "{}, and this change may lose it: {}; to accept that instead, pass --allow-data-loss",
            data.describe(),
            data.update_advice(state)
        )))
    })
}

/// A sentence for each anonymous volume that a change with `--allow-data-loss` discards.
pub(crate) fn discarded(
    state: &State,
    service: &Service,
    spec: &ServiceSpec,
    new_files: &[String],
) -> Vec<String> {
    let lost = lost_by(state, service, spec, new_files).into_iter();
    lost.map(|data| format!("{}, and this change may lose it", data.describe()))
        .collect()
}

fn lost_by<'a>(
    state: &'a State,
    service: &'a Service,
    spec: &ServiceSpec,
    new_files: &[String],
) -> Vec<AnonymousData<'a>> {
    let mut all = Vec::from_iter(of_service(state, service));
    if all.is_empty() {
        return all;
    }
    let spec = crate::defaults::as_applied(state, service, spec, new_files);
    let replicas = spec.mode.replicas();
    let shrinks = replicas < service.spec.mode.replicas();
    let ends = |task: &Task| {
        (shrinks && replicas < Some(task.slot))
            || !spec.makes(&task.spec.with_sources_of(&spec.task), &task.ports)
    };
    all.retain(|data| ends(data.task) && data.is_lost_with(state, &spec.task));
    all
}

/// Why the tasks of a service must not move to other nodes.
#[must_use]
pub fn hinders_rebalance(state: &State, service: &Service) -> Option<String> {
    let (text, remedy) = at_risk(state, service).into_iter().next()?;
    Some(format!("{text}, and a move would lose it: {remedy}"))
}

/// Whether an advice names this volume as the place for a copy. No service mounts it yet.
#[must_use]
pub fn is_advised_copy(state: &State, name: &str) -> bool {
    let mut all = state.tasks().flat_map(|task| of_task(state, task));
    all.any(|data| data.copy(state).name == name)
}

/// A sentence and a remedy for each task of a service whose successor would start without its data.
pub(crate) fn at_risk(state: &State, service: &Service) -> Vec<(String, String)> {
    of_service(state, service)
        .filter(|data| data.is_lost_with(state, &data.task.spec))
        .map(|data| (data.describe(), data.update_advice(state)))
        .collect()
}

/// Why a backup of files or a restore of a volume must not begin. Both replace the volume's tasks.
pub(crate) fn hinders_copy(state: &State, name: &str) -> Option<String> {
    let data = of_users(state, name).find(|data| match data.cause {
        Cause::KeptApart(outer) => outer.source == name || outer.source.contains("{{"),
        _ => true,
    })?;
    Some(data.operation_refusal(state))
}

/// Why a volume must not leave its node.
pub(crate) fn hinders_move(state: &State, name: &str) -> Option<String> {
    let data = of_users(state, name).find(|data| data.node.noticed().is_none())?;
    Some(data.operation_refusal(state))
}

fn of_service<'a>(
    state: &'a State,
    service: &'a Service,
) -> impl Iterator<Item = AnonymousData<'a>> {
    state
        .tasks_of(&service.id)
        .flat_map(move |task| of_task(state, task))
}

fn of_users<'a>(state: &'a State, name: &'a str) -> impl Iterator<Item = AnonymousData<'a>> {
    let all = state.tasks().flat_map(move |task| of_task(state, task));
    all.filter(move |data| data.task.volumes().iter().any(|volume| volume == name))
}

/// The data of a node that is down hinders nothing: a restore may be the only way on.
fn of_task<'a>(state: &'a State, task: &'a Task) -> Vec<AnonymousData<'a>> {
    let node = task
        .node
        .as_ref()
        .filter(|_| serves(task))
        .and_then(|id| state.node(id));
    let node = node.filter(|node| node.status.state != NodeState::Down);
    let Some((node, service)) = node.zip(state.service(&task.service)) else {
        return Vec::new();
    };
    let mut all = Vec::new();
    for container in &task.spec.containers {
        let mut paths = Vec::new();
        if container.sidecar.is_none() {
            let cause = if keeps(node) {
                Cause::KeptApart
            } else {
                Cause::OldNode
            };
            let outside = inner_volumes::outside(state, task, node);
            paths.extend(outside.map(|volume| (volume.path, cause(volume.outer))));
        }
        let unnamed = container
            .mounts
            .iter()
            .filter(|mount| had_empty_name(&service.spec, mount));
        paths.extend(unnamed.map(|mount| (mount.target.trim_end_matches('/'), Cause::EmptyName)));
        let above = task
            .volume_files(container)
            .into_iter()
            .flat_map(|files| &files.above_empty_mount);
        paths.extend(above.map(|path| (path.as_str(), Cause::AboveEmptyMount)));
        all.extend(
            paths
                .into_iter()
                .enumerate()
                .map(|(index, (path, cause))| AnonymousData {
                    service,
                    task,
                    node,
                    container,
                    path,
                    index,
                    cause,
                }),
        );
    }
    all
}

/// The translation of a Compose file names every other volume. Docker's clients and `--mount-add` ask for an anonymous
/// volume on purpose. Only an external volume lacks the stack's label, and a volume with a device keeps its data there.
fn had_empty_name(spec: &ServiceSpec, mount: &Mount) -> bool {
    let is_from_file = || {
        spec.labels.contains_key(NAMESPACE_LABEL)
            && spec.docker_form.is_empty()
            && !spec
                .origins
                .by_hand
                .contains_key(&format!("mount {}", mount.target))
    };
    let options = &mount.options.volume;
    mount.kind == MountKind::Volume
        && mount.source.is_empty()
        && !mount.read_only
        && !options.driver.options.contains_key("device")
        && (options.labels.contains_key(NAMESPACE_LABEL) || is_from_file())
}
