//! Keeps the data of an image's `VOLUME` that lies below a mount, such as `/var/lib/postgresql/data` below
//! `data:/var/lib/postgresql`.
//!
//! The engine covers that part of the mount with an anonymous volume, which ends with its container. Nodes put something
//! lasting in its place: see [`Keeping`], and `agent/src/runtime/docker/inner_volumes.rs`. [`anonymous_data`](crate::anonymous_data)
//! refuses what would still lose the data. The leader knows the paths from the statuses of tasks, and only those of main
//! containers.

use std::collections::BTreeSet;

use crate::model::{ContainerSpec, Mount, MountKind, Node, Task, TaskState, path_below, printable};
use crate::state::State;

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

/// The `VOLUME`s of a running task whose data is not in the mount above them, and stays behind if the task leaves its node.
#[must_use]
pub fn paths_apart<'a>(task: &'a Task, node: &Node) -> Vec<&'a str> {
    let apart = inner(task).filter(|volume| !keeps(node) || volume.keeping == Keeping::Apart);
    apart
        .filter(|_| serves(task))
        .map(|volume| volume.path)
        .collect()
}

pub(super) fn keeps(node: &Node) -> bool {
    node.description.schema >= KEPT_SINCE
}

/// Whether it runs, and is no job.
pub(super) fn serves(task: &Task) -> bool {
    task.status.state == TaskState::Running && task.desired == TaskState::Running
}

pub(super) fn has_mount_at(container: &ContainerSpec, path: &str) -> bool {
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

/// The `VOLUME`s of a task whose data is not in the mount above them.
pub(super) fn outside<'a>(
    state: &'a State,
    task: &'a Task,
    node: &'a Node,
) -> impl Iterator<Item = InnerVolume<'a>> {
    inner(task).filter(move |&volume| {
        // The specification does not name the driver of an external volume.
        let reported = state.reported_volume(&node.id, &volume.outer.source);
        let is_apart = match volume.keeping {
            Keeping::Inside => reported.is_some_and(|outer| outer.driver != 0),
            Keeping::Apart => !only_mirrors(state, volume),
        };
        is_apart || !keeps(node)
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
