//! Keeps the data of an image's `VOLUME` that lies below a mount, such as `/var/lib/postgresql/data` below
//! `data:/var/lib/postgresql`.
//!
//! The engine covers that part of the mount with an anonymous volume, which ends with its container. Nodes put something
//! lasting in its place: see [`Keeping`], and `agent/src/runtime/docker/inner_volumes.rs`. The leader refuses what would
//! still lose the data. It knows the paths from the statuses of tasks, and only those of main containers.
//!
//! | the data | update, rollback, scale-down | backup of files, restore | move |
//! |---|---|---|---|
//! | is inside the mount | – | – | refused if the target runs version 0.3.0 |
//! | is kept apart | refused unless the task stays on its node | refused for the volume above it | refused |
//! | is on a node of version 0.3.0 | refused | refused | refused |
//!
//! A change that mounts anything at the path itself is never refused. Neither is the move from a terminating host, which
//! saves what it can.

use std::collections::BTreeSet;

use crate::model::{
    ContainerSpec, InvalidSpec, Mount, MountKind, Node, NodeState, Service, ServiceSpec, Task,
    TaskSpec, TaskState, path_below, printable,
};
use crate::rules::constraint::all_hold;
use crate::state::State;

use super::data_warnings::{addition, proposed_volume};

/// Nodes with this schema keep the data.
const KEPT_SINCE: u32 = 4;

/// The daemon's unit cannot write to these directories of a host.
const PROTECTED: [&str; 2] = ["/usr", "/boot"];

/// Where a node keeps the data of a `VOLUME` below a mount.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Keeping {
    /// In a directory of that mount, so that backups and moves have it.
    Inside,
    /// In a separate volume of the node, because the mount is read-only or the daemon cannot reach its files.
    Apart,
}

/// A `VOLUME` below a mount.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct InnerVolume<'a> {
    /// The absolute path that the image declares.
    pub path: &'a str,
    /// The nearest mount above it.
    pub outer: &'a Mount,
    /// The rest of the path, relative to `outer`.
    pub below: &'a str,
    /// Where its data is.
    pub keeping: Keeping,
}

/// Data that is not in the mount above it.
struct Outside<'a> {
    task: &'a Task,
    node: &'a Node,
    volume: InnerVolume<'a>,
}

impl<'a> InnerVolume<'a> {
    /// `None` if a mount is at the path itself, or if the nearest one above it holds no lasting data.
    #[must_use]
    pub fn at(mounts: &'a [Mount], path: &'a str) -> Option<Self> {
        let path = path.trim_end_matches('/');
        let above = mounts
            .iter()
            .filter_map(|mount| Some((mount, path_below(&mount.target, path)?)));
        let (outer, below) = above.min_by_key(|(_, below)| below.len())?;
        if below.split('/').any(|name| matches!(name, "" | "." | "..")) {
            return None;
        }
        let is_protected = |top: &&str| path_below(top, &outer.source).is_some();
        let is_open = match outer.kind {
            MountKind::Volume if !outer.source.is_empty() => {
                !outer.read_only && outer.options.volume.driver.is_plain()
            }
            MountKind::Bind if outer.is_written_data() => !PROTECTED.iter().any(is_protected),
            _ => return None,
        };
        let keeping = if is_open {
            Keeping::Inside
        } else {
            Keeping::Apart
        };
        Some(Self {
            path,
            outer,
            below,
            keeping,
        })
    }
}

impl Outside<'_> {
    fn is_on_old_node(&self) -> bool {
        !keeps(self.node)
    }

    /// Whether a successor with this specification would start without the data.
    fn is_lost_with(&self, state: &State, next: &TaskSpec) -> bool {
        let mounts = || next.containers.iter().flat_map(|one| &one.mounts);
        let is_recorded = |name: &String| state.volume(name).is_some_and(|it| !it.is_per_node);
        let is_tied = self.task.volumes().iter().any(is_recorded)
            && mounts().any(|mount| mount.source == self.volume.outer.source);
        let has_no_other_node = || {
            let mut others = state.nodes().filter(|node| node.id != self.node.id);
            !others.any(|node| all_hold(node, next))
        };
        let stays = is_tied || self.task.home.is_some() || has_no_other_node();
        self.is_on_old_node() || !stays
    }

    fn describe(&self) -> String {
        format!(
            "task {} stores the data of its image's VOLUME {} in an anonymous volume on {}, not in {}",
            self.task.name(),
            printable(self.volume.path),
            self.node.description.hostname,
            printable(&self.volume.outer.describe())
        )
    }

    fn upgrade_advice(&self) -> String {
        let host = &self.node.description.hostname;
        format!("upgrade swarmlet on {host} first, which replaces no task and keeps that data")
    }

    /// How to make the next update safe.
    fn update_advice(&self, spec: &ServiceSpec) -> String {
        if self.is_on_old_node() {
            return self.upgrade_advice();
        }
        format!(
            "keep the service on that node with the constraint node.hostname=={}, or {}",
            self.node.description.hostname,
            self.mount_advice(spec)
        )
    }

    fn mount_advice(&self, spec: &ServiceSpec) -> String {
        let path = printable(self.volume.path).to_string();
        let name = proposed_volume(spec, 0).replace("{{.Task.Slot}}", &self.task.place());
        let container = self.task.container_name();
        format!(
            "give the path its own volume: as root on {}, run `docker pause {container} && docker cp {container}:{path}/. - | \
             tar -x --numeric-owner -C \"$(docker volume inspect -f '{{{{.Mountpoint}}}}' $(docker volume create {name}))\"`, \
             then {}. If the data is not needed, mount a tmpfs there",
            self.node.description.hostname,
            addition(spec, &path, 0)
        )
    }
}

/// Refuses a specification whose tasks would replace others without their data.
///
/// # Errors
/// [`InvalidSpec`] names the first such task, and the way to go on.
pub fn admit(state: &State, service: &Service, spec: &ServiceSpec) -> Result<(), InvalidSpec> {
    let is_replaced =
        |task: &Task| !spec.makes(&task.spec.with_sources_of(&spec.task), &task.ports);
    let replicas = spec.mode.replicas();
    let shrinks = replicas < service.spec.mode.replicas();
    let is_lost = |data: &Outside<'_>| {
        let main = spec.task.container();
        let is_removed = shrinks && replicas < Some(data.task.slot);
        !main.is_some_and(|main| has_mount_at(main, data.volume.path))
            && (is_removed || is_replaced(data.task))
            && data.is_lost_with(state, &spec.task)
    };
    let tasks = state.tasks_of(&service.id);
    match tasks.flat_map(|task| outside(state, task)).find(is_lost) {
        None => Ok(()),
        Some(data) => Err(InvalidSpec(format!(
            "{}, and this change would lose it: {}",
            data.describe(),
            data.update_advice(&service.spec)
        ))),
    }
}

/// A sentence and a remedy for each task of a service whose successor would start without its data.
pub(crate) fn at_risk(state: &State, service: &Service) -> Vec<(String, String)> {
    let tasks = state.tasks_of(&service.id);
    let all = tasks.flat_map(|task| outside(state, task));
    all.filter(|data| data.is_lost_with(state, &data.task.spec))
        .map(|data| (data.describe(), data.update_advice(&service.spec)))
        .collect()
}

/// Why a backup of files or a restore of a volume must not begin.
pub(crate) fn hinders_copy(state: &State, name: &str) -> Option<String> {
    let mut all = users(state, name).flat_map(|task| outside(state, task));
    let is_below = |data: &Outside<'_>| {
        let source = &data.volume.outer.source;
        source == name || source.contains("{{")
    };
    let data = all.find(|data| data.is_on_old_node() || is_below(data))?;
    Some(refusal(state, &data))
}

/// Why a volume must not leave its node.
pub(crate) fn hinders_move(state: &State, name: &str) -> Option<String> {
    let mut all = users(state, name).flat_map(|task| outside(state, task));
    let data = all.find(|data| data.node.noticed().is_none())?;
    Some(refusal(state, &data))
}

/// Why a node must not get a volume: its engine would hide a part of the data.
pub(crate) fn hinders_target(state: &State, name: &str, target: &Node) -> Option<String> {
    if keeps(target) {
        return None;
    }
    let (task, volume) = users(state, name).find_map(|task| Some((task, inner(task).next()?)))?;
    let host = &target.description.hostname;
    Some(format!(
        "{host} would start service {} with an empty VOLUME {}: upgrade swarmlet on {host} first, or choose another node",
        task.service_name,
        printable(volume.path)
    ))
}

/// The directories of a volume in which its tasks have the data of an image's `VOLUME`.
#[must_use]
pub fn directories(state: &State, name: &str) -> Vec<String> {
    let mut found = BTreeSet::new();
    for task in users(state, name).filter(|task| task.is_member()) {
        let is_inside = |volume: &InnerVolume<'_>| {
            let source = volume.outer.source.replace("{{.Task.Slot}}", &task.place());
            volume.keeping == Keeping::Inside && source == name
        };
        found.extend(inner(task).filter(is_inside).map(|volume| {
            let path = format!("{}/{}", volume.outer.options.volume.subpath, volume.below);
            path.trim_start_matches('/').to_owned()
        }));
    }
    // A directory within another one may be empty.
    let is_outermost = |path: &&String| {
        !found
            .iter()
            .any(|outer| path_below(outer, path).is_some_and(|below| !below.is_empty()))
    };
    found.iter().filter(is_outermost).cloned().collect()
}

/// The paths of a running task whose data is in no named volume, and ends or stays behind if the task leaves its node.
#[must_use]
pub fn unnamed_paths<'a>(task: &'a Task, node: &Node) -> Vec<&'a str> {
    let Some(main) = task.spec.container().filter(|_| serves(task)) else {
        return Vec::new();
    };
    let is_inside = |path: &str| {
        let volume = InnerVolume::at(&main.mounts, path);
        keeps(node) && volume.is_some_and(|volume| volume.keeping == Keeping::Inside)
    };
    let of_image = declared(task).filter(|path| !has_mount_at(main, path) && !is_inside(path));
    let anonymous = main.mounts.iter().filter(|mount| {
        mount.kind == MountKind::Volume && mount.source.is_empty() && !mount.read_only
    });
    let anonymous = anonymous.map(|mount| mount.target.as_str());
    of_image.chain(anonymous).collect()
}

fn refusal(state: &State, data: &Outside<'_>) -> String {
    let advice = match state.service(&data.task.service) {
        Some(service) if !data.is_on_old_node() => data.mount_advice(&service.spec),
        _ => data.upgrade_advice(),
    };
    format!("{}: {advice}", data.describe())
}

fn keeps(node: &Node) -> bool {
    node.description.schema >= KEPT_SINCE
}

/// Whether it runs, and is no job.
fn serves(task: &Task) -> bool {
    task.status.state == TaskState::Running && task.desired == TaskState::Running
}

fn has_mount_at(container: &ContainerSpec, path: &str) -> bool {
    let mut mounts = container.mounts.iter();
    mounts.any(|mount| path_below(&mount.target, path) == Some(""))
}

fn users<'a>(state: &'a State, name: &str) -> impl Iterator<Item = &'a Task> {
    let tasks = state.tasks().filter(|task| inner(task).next().is_some());
    tasks.filter(move |task| task.volumes().iter().any(|volume| volume == name))
}

fn declared(task: &Task) -> impl Iterator<Item = &str> {
    let reports = task.status.container.iter();
    let paths = reports.flat_map(|report| &report.image_volumes);
    paths.map(|path| path.trim_end_matches('/'))
}

fn inner(task: &Task) -> impl Iterator<Item = InnerVolume<'_>> {
    declared(task).filter_map(|path| InnerVolume::at(&task.spec.container()?.mounts, path))
}

/// The data of a node that is down hinders nothing: a restore may be the only way on.
fn outside<'a>(state: &'a State, task: &'a Task) -> impl Iterator<Item = Outside<'a>> {
    inner(task).filter_map(move |volume| {
        let node = state.node(task.node.as_ref()?)?;
        // The specification does not name the driver of an external volume.
        let reported = state.reported_volume(&node.id, &volume.outer.source);
        let is_apart = match volume.keeping {
            Keeping::Inside => reported.is_some_and(|outer| outer.driver != 0),
            Keeping::Apart => !only_mirrors(state, volume),
        };
        let is_there = serves(task) && node.status.state != NodeState::Down;
        (is_there && (is_apart || !keeps(node))).then_some(Outside { task, node, volume })
    })
}

/// Whether another task writes this directory of the volume. A reader with the image of the database has no data of its
/// own there, and must not prevent backups.
fn only_mirrors(state: &State, volume: InnerVolume<'_>) -> bool {
    state.tasks().flat_map(inner).any(|other| {
        other.keeping == Keeping::Inside
            && (&other.outer.source, other.below) == (&volume.outer.source, volume.below)
    })
}

#[cfg(test)]
#[path = "inner_volumes_tests.rs"]
mod tests;
