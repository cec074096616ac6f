//! Files and directories of the user's machine that a Compose file mounts with a relative path.
//!
//! Their contents are configs of the container. A [`LocalPath`] adds what a config cannot say: that the container may
//! change it, for how long, and which directories exist. It also has the mount that version 0.1.0 made at its place, so
//! that an unchanged file is recognized: see [`ContainerSpec::without_local_paths`].

use serde::Serialize;

use super::container::ContainerSpec;
use super::invalid::{InvalidSpec, invalid};
use super::mount::{Mount, MountKind};

/// A file or a directory of the user's machine in a container.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct LocalPath {
    /// The absolute path in the container, without a slash at its end.
    pub target: String,
    /// What it is.
    #[serde(rename = "Type")]
    pub kind: LocalKind,
    /// Its owner on the user's machine. A container's user other than root takes precedence.
    #[serde(rename = "UID")]
    pub uid: u32,
    /// Its group on the user's machine.
    #[serde(rename = "GID")]
    pub gid: u32,
    /// Its permissions. They replace those of the config.
    pub mode: u32,
    /// The mount that version 0.1.0 made at the target.
    #[serde(skip)]
    pub earlier: Option<Mount>,
}

/// The kind of a [`LocalPath`]. Each kind of file has a config with the same target.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum LocalKind {
    /// A directory in a volume, or a read-only temporary file system.
    Directory,
    /// A file that the container only reads.
    ReadOnly,
    /// A file whose changes are [slot data](crate::slot_data).
    Writable,
    /// A file in a volume.
    Kept,
}

impl LocalPath {
    /// Whether everyone may use the file as its owner does, so that the owner does not matter.
    #[must_use]
    pub fn is_public(&self) -> bool {
        self.kind == LocalKind::ReadOnly && (self.mode >> 6) & !self.mode & 0o5 == 0
    }
}

/// The way from a directory to a path in it: empty for the directory itself, and `None` for a path outside.
#[must_use]
pub fn path_below<'a>(directory: &str, path: &'a str) -> Option<&'a str> {
    match path.strip_prefix(directory.trim_end_matches('/'))? {
        "" => Some(""),
        rest => rest.strip_prefix('/'),
    }
}

impl ContainerSpec {
    /// The local path at a target.
    #[must_use]
    pub fn local_path(&self, target: &str) -> Option<&LocalPath> {
        let target = target.trim_end_matches('/');
        self.local.iter().find(|path| path.target == target)
    }

    /// Whether a mount is the volume of a local path.
    #[must_use]
    pub fn is_local_volume(&self, mount: &Mount) -> bool {
        let kind = || self.local_path(&mount.target).map(|path| path.kind);
        mount.kind == MountKind::Volume
            && matches!(kind(), Some(LocalKind::Directory | LocalKind::Kept))
    }

    /// The volume that contains a local path, unless a user has since removed or covered its mount.
    #[must_use]
    pub fn volume_of(&self, path: &LocalPath) -> Option<&Mount> {
        let above = |mount: &&Mount| path_below(&mount.target, &path.target).is_some();
        let mounts = self.mounts.iter().filter(above);
        let nearest = mounts.max_by_key(|mount| mount.target.len())?;
        let is_stored = matches!(path.kind, LocalKind::Directory | LocalKind::Kept);
        (is_stored && self.is_local_volume(nearest)).then_some(nearest)
    }

    /// The container that version 0.1.0 makes of the same Compose file.
    #[must_use]
    pub fn without_local_paths(&self) -> Self {
        let others = self.mounts.iter();
        let others = others.filter(|mount| self.local_path(&mount.target).is_none());
        let earlier = self.local.iter().filter_map(|path| path.earlier.as_ref());
        let mut mounts: Vec<Mount> = others.chain(earlier).cloned().collect();
        mounts.sort_by(|one, other| one.target.cmp(&other.target));
        Self {
            mounts,
            local: Vec::new(),
            ..self.clone()
        }
    }

    /// Whether [`without_local_paths`](Self::without_local_paths) gives a directory another volume.
    #[must_use]
    pub fn has_nested_volume(&self) -> bool {
        self.local.iter().any(|path| {
            let earlier = path.earlier.as_ref();
            let earlier = earlier.filter(|mount| mount.kind == MountKind::Volume);
            let mut both = earlier.zip(self.volume_of(path)).into_iter();
            both.any(|(earlier, now)| earlier.source != now.source)
        })
    }

    pub(super) fn validate_local_paths(&self) -> Result<(), InvalidSpec> {
        for path in &self.local {
            let LocalPath { target, mode, .. } = path;
            let below = self
                .volume_of(path)
                .and_then(|it| path_below(&it.target, target));
            // The agent creates these paths in a volume, and `..` would lead out of it.
            if !target.starts_with('/')
                || below.is_some_and(|it| it.split('/').any(|part| part == ".."))
            {
                return invalid(format!(
                    "invalid target {target:?} of a relative path: expected an absolute path without .."
                ));
            }
            if *mode > 0o7777 {
                return invalid(format!(
                    "invalid mode {mode:o} of {target}: expected permissions up to 7777"
                ));
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::FileReference;
    use crate::testing::{World, service_id, spec, volume};

    fn path(target: &str, kind: LocalKind, mode: u32) -> LocalPath {
        LocalPath {
            target: target.to_owned(),
            kind,
            uid: 1000,
            gid: 1000,
            mode,
            earlier: None,
        }
    }

    fn at(target: &str, name: &str) -> Mount {
        Mount {
            target: target.to_owned(),
            ..volume(name)
        }
    }

    /// Adds `./data:/data` as this version does.
    fn add_data(container: &mut ContainerSpec) {
        let mut mount = at("/data", "data");
        container.local = vec![LocalPath {
            earlier: Some(mount.clone()),
            ..path("/data", LocalKind::Directory, 0o755)
        }];
        mount.options.volume.no_copy = true;
        container.mounts = vec![mount];
    }

    #[test]
    fn local_paths_come_with_the_next_change() {
        let mut world = World::new(1);
        let mut earlier = spec("db", 1);
        earlier.task.containers[0].mounts = vec![at("/data", "data")];
        world.create(1, earlier);
        let stored = |world: &World| world.state.service(&service_id(1)).unwrap().clone();
        let before = stored(&world);
        world.update(1, |it| add_data(&mut it.task.containers[0]));
        assert_eq!(stored(&world), before);
        world.update(1, |it| {
            add_data(&mut it.task.containers[0]);
            it.task.containers[0].env.push("A=1".to_owned());
        });
        let changed = stored(&world);
        assert_eq!(changed.spec.task.containers[0].local.len(), 1);
        world.update(1, |it| it.task.containers[0].local[0].mode = 0o700);
        assert_ne!(stored(&world).spec_version, changed.spec_version);
    }

    #[test]
    fn a_path_is_in_the_nearest_mount() {
        let mut container = ContainerSpec::default();
        add_data(&mut container);
        container.mounts.push(at("/data/other/", "other"));
        for (target, kind, expected) in [
            ("/data", LocalKind::Directory, true),
            ("/data/a/b", LocalKind::Kept, true),
            ("/data/a", LocalKind::Writable, false),
            ("/data/other/a", LocalKind::Kept, false),
            ("/database", LocalKind::Kept, false),
        ] {
            let found = container.volume_of(&path(target, kind, 0o644));
            assert_eq!(found.is_some(), expected, "{target}");
        }
        assert!(!container.has_nested_volume());
        container.mounts[0].source = "outer".to_owned();
        assert!(container.has_nested_volume());
    }

    #[test]
    fn only_a_kept_file_shares_its_target_with_a_mount() {
        let mut container = ContainerSpec {
            mounts: vec![at("/users", "users")],
            configs: vec![FileReference {
                target: "/users".to_owned(),
                ..FileReference::new("users")
            }],
            ..ContainerSpec::default()
        };
        assert!(container.validate_files().is_err());
        container.local = vec![path("/users", LocalKind::Kept, 0o644)];
        assert!(container.validate_files().is_ok());
        container
            .local
            .push(path("/users/../b", LocalKind::Kept, 0));
        assert!(container.validate_files().is_err());
    }

    #[test]
    fn the_owner_matters_if_others_may_do_less() {
        for (mode, expected) in [(0o644, true), (0o755, true), (0o640, false), (0o744, false)] {
            let found = path("/a", LocalKind::ReadOnly, mode).is_public();
            assert_eq!(found, expected, "{mode:o}");
        }
        assert!(!path("/a", LocalKind::Writable, 0o644).is_public());
    }
}
