//! Names the data that a task writes outside named volumes and host paths. [`slot_data`](crate::slot_data) has the design.

use std::borrow::Cow;

use super::{
    ContainerSpec, LocalKind, Mount, MountKind, MountOptions, Task, TaskSpec, Timestamp, path_below,
};

/// Leaves room for a task's name within the 255 bytes of a volume's name.
const MAX_PATH_BYTES: usize = 120;

/// Marks a volume in which a node keeps the slot data of a task that has ended.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LeftCopy {
    /// When that task ended, by the node's clock.
    pub at: Timestamp,
    /// The stack of that task; empty if it had none.
    pub stack: String,
}

/// What the managers tell a node about the slot data of a task's predecessor.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Succession {
    /// No user has asked for an overlap, so the task waits while a predecessor with slot data runs.
    AwaitsData,
    /// Another node has the latest data of the slot, so a copy on this node is outdated.
    StartsFresh,
}

/// The volume for the slot data at a path, such as `shop_db.1.var.lib.mysql`. Nodes store it, so it must never change.
#[must_use]
pub fn slot_volume_name(task_name: &str, path: &str) -> String {
    let is_plain = |letter: char| letter.is_ascii_alphanumeric() || "/_-".contains(letter);
    let path = path.trim_matches('/');
    let letters = path.chars().take(MAX_PATH_BYTES);
    let dotted = String::from_iter(letters.map(|letter| match letter {
        '/' | '.' => '.',
        _ if is_plain(letter) => letter,
        _ => '_',
    }));
    if path.len() <= MAX_PATH_BYTES && path.chars().all(is_plain) {
        return format!("{task_name}.{dotted}");
    }
    // FNV-1a. No plain path has two dots in a row.
    let hash = path.bytes().fold(0x811c_9dc5_u32, |hash, byte| {
        (hash ^ u32::from(byte)).wrapping_mul(0x0100_0193)
    });
    format!("{task_name}.{dotted}..{hash:08x}")
}

impl ContainerSpec {
    /// The name of the sidecar, or else that of its service.
    pub(crate) fn owner<'a>(&'a self, service_name: &'a str) -> &'a str {
        let sidecar = self.sidecar.as_ref();
        sidecar.map_or(service_name, |sidecar| &sidecar.name)
    }

    /// Whether the nearest mount at or above a path is a named volume, a host path, or a tmpfs at the path itself.
    pub(crate) fn stores_elsewhere(&self, path: &str) -> bool {
        let above = self.mounts.iter();
        let above = above.filter_map(|mount| Some((path_below(&mount.target, path)?, mount)));
        above
            .min_by_key(|(below, _)| below.len())
            .is_some_and(|(below, mount)| {
                !mount.source.is_empty() || (below.is_empty() && mount.kind == MountKind::Tmpfs)
            })
    }

    fn is_slot_data(&self, path: &str) -> bool {
        let local = self.local_path(path);
        local.is_some_and(|local| local.kind == LocalKind::Writable) || !self.stores_elsewhere(path)
    }

    /// The mounts that give each slot a named volume in place of its slot data.
    pub(crate) fn slot_mounts<'a>(
        &'a self,
        service_name: &'a str,
    ) -> impl Iterator<Item = &'a Mount> {
        let owner = self.owner(service_name);
        self.mounts.iter().filter(move |mount| {
            mount.source.starts_with(owner) && mount.source == slot_source(owner, &mount.target)
        })
    }

    /// Adds such a mount, unless the data at the path is stored elsewhere.
    pub(crate) fn name_volume(&mut self, service_name: &str, path: &str) {
        if self.stores_elsewhere(path) {
            return;
        }
        let mount = Mount {
            kind: MountKind::Volume,
            source: slot_source(self.owner(service_name), path),
            target: path.to_owned(),
            read_only: false,
            options: MountOptions::default(),
        };
        self.mounts
            .retain(|other| path_below(&other.target, path) != Some(""));
        self.mounts.push(mount);
        self.mounts
            .sort_by(|one, other| one.target.cmp(&other.target));
    }
}

fn slot_source(owner: &str, path: &str) -> String {
    slot_volume_name(&format!("{owner}.{{{{.Task.Slot}}}}"), path)
}

impl TaskSpec {
    /// The same, with the slot mounts of `other`, except where it stores that path elsewhere.
    pub(crate) fn with_slot_mounts_of(&self, service_name: &str, other: &Self) -> Cow<'_, Self> {
        let mut spec = Cow::Borrowed(self);
        for container in &other.containers {
            let owner = container.owner(service_name);
            for mount in container.slot_mounts(service_name) {
                let named = spec.with_slot_mount(service_name, owner, &mount.target);
                spec = named.map_or(spec, Cow::Owned);
            }
        }
        spec
    }

    /// The same, with a named volume for each slot at a path of the container `owner`. `None` if that changes nothing.
    pub(crate) fn with_slot_mount(
        &self,
        service_name: &str,
        owner: &str,
        path: &str,
    ) -> Option<Self> {
        let mut containers = self.containers.iter();
        let index = containers.position(|container| {
            container.owner(service_name) == owner && !container.stores_elsewhere(path)
        })?;
        let mut spec = self.clone();
        spec.containers[index].name_volume(service_name, path);
        Some(spec)
    }
}

impl Task {
    /// The paths at which its containers have slot data: they have changed it, or have got it from a predecessor.
    pub fn slot_data(&self) -> impl Iterator<Item = (&ContainerSpec, &str)> {
        self.spec.containers.iter().flat_map(|container| {
            let reports = self.volume_files(container).into_iter();
            let changed = reports.flat_map(|files| &files.changed);
            let kept = changed.filter(|path| container.is_slot_data(path));
            kept.map(move |path| (container, path.as_str()))
        })
    }

    /// Whether any of its containers has [slot data](Self::slot_data).
    #[must_use]
    pub fn has_slot_data(&self) -> bool {
        self.slot_data().next().is_some()
    }

    /// Whether it has a place for slot data. Redis, for example, may write its first file only when it stops.
    #[must_use]
    pub fn may_have_slot_data(&self) -> bool {
        let has_place = |container: &ContainerSpec| {
            let is_anonymous = |mount: &Mount| {
                mount.kind == MountKind::Volume && mount.source.is_empty() && !mount.read_only
            };
            let mut local = container.local.iter();
            container.mounts.iter().any(is_anonymous)
                || local.any(|path| path.kind == LocalKind::Writable)
        };
        let has_image_volume = self.status.container.as_ref().is_some_and(|status| {
            let is_unnamed = |path: &String| {
                let main = self.spec.container();
                main.is_some_and(|main| !main.stores_elsewhere(path.trim_end_matches('/')))
            };
            status.image_volumes.iter().any(is_unnamed)
                || status
                    .sidecars
                    .iter()
                    .any(|sidecar| sidecar.has_image_volumes)
        });
        has_image_volume || self.spec.containers.iter().any(has_place)
    }

    /// The named volumes that have taken the place of its slot data, each with its path.
    pub fn slot_volumes(&self) -> impl Iterator<Item = (String, &str)> {
        self.spec.containers.iter().flat_map(|container| {
            let name = self.name_of(container.owner(&self.service_name));
            let mounts = container.slot_mounts(&self.service_name);
            mounts.map(move |mount| {
                (
                    slot_volume_name(&name, &mount.target),
                    mount.target.as_str(),
                )
            })
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_path_has_its_own_valid_name() {
        for (path, expected) in [
            ("/var/lib/mysql/", "db.1.var.lib.mysql"),
            ("/app/node_modules", "db.1.app.node_modules"),
            ("/app/app/db", "db.1.app.app.db"),
            ("/app/app.db", "db.1.app.app.db..b047dd60"),
            ("/my é", "db.1.my__..a6886c35"),
        ] {
            assert_eq!(slot_volume_name("db.1", path), expected);
        }
        let long = ["a", "b"].map(|end| slot_volume_name("db.1", &("/x".repeat(2000) + end)));
        assert!(long[0] != long[1] && long[0].len() < 140, "{long:?}");
    }
}
