//! Gives secrets and configs the owners that a container sees if the engine has `userns-remap`.
//!
//! Such an engine maps the user and group IDs of containers to another range on the host. A file that the host's root owns
//! appears as owned by `nobody` in a container, which cannot read it if its mode is 0400.

use std::fs;
use std::io;
use std::os::unix::fs::{MetadataExt, chown};
use std::path::Path;
use std::sync::PoisonError;

use bollard::models::SystemInfo;
use swarmlet_core::model::Task;

use super::{DockerRuntime, files};
use crate::runtime::{RuntimeError, Scope};

/// The host's user and group that are root in containers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct RemappedRoot {
    uid: u32,
    gid: u32,
}

impl RemappedRoot {
    /// The API names the two only in the engine's directory, such as `/var/lib/docker/165536.165536`.
    pub(super) fn of(info: &SystemInfo) -> Option<Self> {
        let mut options = info.security_options.iter().flatten();
        options.find(|option| *option == "name=userns")?;
        let (_, name) = info.docker_root_dir.as_ref()?.rsplit_once('/')?;
        let (uid, gid) = name.split_once('.')?;
        Some(Self {
            uid: uid.parse().ok()?,
            gid: gid.parse().ok()?,
        })
    }

    /// A repeated call changes nothing.
    fn shift(self, file: &Path) -> io::Result<()> {
        let found = fs::metadata(file)?;
        let shifted = |id: u32, root: u32| (id < root).then(|| root.saturating_add(id));
        chown(
            file,
            shifted(found.uid(), self.uid),
            shifted(found.gid(), self.gid),
        )
    }
}

impl DockerRuntime {
    /// Call it when the files of a new container have their final owners.
    pub(super) fn remap_files(&self, scope: &Scope, task: &Task) -> Result<(), RuntimeError> {
        let root = self.remapped_root.lock();
        let root = *root.unwrap_or_else(PoisonError::into_inner);
        let (Some(root), Some(container)) = (root, task.spec.container()) else {
            return Ok(());
        };
        if container.engine.settings.userns.as_deref() == Some("host") {
            return Ok(());
        }
        for (_, file) in container.files() {
            let target = &file.target;
            if let Some(source) = files::source(scope, task, container, target)? {
                root.shift(&source).map_err(|error| {
                    RuntimeError::Refused(format!("cannot change the owner of {target}: {error}"))
                })?;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn the_remapped_root_is_read_from_the_directory() {
        let check = |option: &str, directory: &str| {
            let info = json!({"SecurityOptions": [option], "DockerRootDir": directory});
            let root = RemappedRoot::of(&serde_json::from_value(info).unwrap());
            root.map(|root| (root.uid, root.gid))
        };
        let remapped = "/var/lib/docker/165536.231072";
        assert_eq!(check("name=userns", remapped), Some((165_536, 231_072)));
        assert_eq!(check("name=rootless", remapped), None);
        assert_eq!(check("name=userns", "/var/lib/docker"), None);
    }
}
