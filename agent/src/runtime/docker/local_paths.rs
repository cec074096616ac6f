//! Gives a container the relative paths of its Compose file.
//!
//! 1. Before the container is created, the sources of its mounts must exist: a copy of each writable file, and the
//!    subpaths of volumes.
//! 2. Before it starts, its user is known. The volumes are [filled](filling), and the files get their owners.

use std::collections::BTreeMap;
use std::fs::{self, DirBuilder, File};
use std::io::{self, ErrorKind};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use swarmlet_core::model::{ContainerSpec, LocalKind, LocalPath, Mount, Task, path_below};

use super::slot_moves::note_upload;
use super::volumes::{fresh_identity, off_thread};
use super::{DockerRuntime, files};
use crate::runtime::filling::{self, Access, Tree, User};
use crate::runtime::placeholder::expand_mount;
use crate::runtime::{RuntimeError, Scope, plain_files};

impl DockerRuntime {
    /// Creates the sources of the mounts. Returns the path on the host for each target that mounts a subpath.
    pub(super) async fn provide_local_paths(
        &self,
        scope: &Scope,
        task: &Task,
    ) -> Result<BTreeMap<String, PathBuf>, RuntimeError> {
        let mut subpaths = BTreeMap::new();
        let Some(container) = task.spec.container() else {
            return Ok(subpaths);
        };
        for path in &container.local {
            if path.kind == LocalKind::Writable && has_config(container, path) {
                let from = plain_files::path(scope, &task.id, &path.target)?;
                let to = files::copy_path(scope, &task.id, &path.target);
                copy(&from, &to).map_err(|error| failed(path, &error))?;
            }
        }
        for mount in volumes(container) {
            let subpath = &mount.options.volume.subpath;
            if !subpath.is_empty() {
                let directory = self.fill_volume(scope, task, mount, None).await?;
                subpaths.extend(directory.map(|it| (mount.target.clone(), it.join(subpath))));
            }
        }
        Ok(subpaths)
    }

    /// Completes the relative paths for the user of the container `id`, which has not started yet.
    pub(super) async fn open_local_paths(
        &self,
        scope: &Scope,
        task: &Task,
        id: &str,
    ) -> Result<(), RuntimeError> {
        let Some(container) = task.spec.container().filter(|it| !it.local.is_empty()) else {
            return Ok(());
        };
        // A volume that has just replaced the one with the data gets no files.
        self.check_volumes(task).await?;
        let user = self.user_of(id).await?;
        for mount in volumes(container) {
            let writer = Some(user).filter(|_| !mount.read_only);
            self.fill_volume(scope, task, mount, writer).await?;
        }
        for path in &container.local {
            if has_config(container, path)
                && let Some(source) = files::source(scope, task, container, &path.target)?
            {
                let user = if path.is_public() {
                    User::default()
                } else {
                    user
                };
                let given = File::open(source)
                    .and_then(|it| filling::give(&it, access(path).for_user(user)));
                given.map_err(|error| failed(path, &error))?;
            }
        }
        Ok(())
    }

    /// Fills the volume of a mount, and returns its directory. `None` if the daemon cannot see it and the mount has no
    /// need for that.
    async fn fill_volume(
        &self,
        scope: &Scope,
        task: &Task,
        mount: &Mount,
        writer: Option<User>,
    ) -> Result<Option<PathBuf>, RuntimeError> {
        let tree = tree(scope, task, mount)?;
        let Mount {
            source: name,
            options,
            ..
        } = expand_mount(mount, scope, task)?;
        let volume = match self.inspect_named(&name).await? {
            Some(volume) => volume,
            None => {
                // Only the volume of a global service is still missing, unless it was just removed.
                self.check_volumes(task).await?;
                let labels = &options.volume.labels;
                self.create_if_missing(&name, labels, &fresh_identity()?)
                    .await?
            }
        };
        let subpath = options.volume.subpath;
        let Some(directory) = volume.directory else {
            if subpath.is_empty() && !tree.has_files() {
                return Ok(None);
            }
            return Err(RuntimeError::Rejected(format!(
                "cannot put the files of {} into volume {name}: the daemon cannot see its directory",
                mount.target
            )));
        };
        let fill = move || filling::fill(&directory, &subpath, &tree, writer).map(|()| directory);
        off_thread(fill).await?.map(Some).map_err(|error| {
            let text = format!("cannot prepare {} in volume {name}: {error}", mount.target);
            match error.kind() {
                ErrorKind::InvalidData => RuntimeError::Rejected(text),
                _ => RuntimeError::Refused(text),
            }
        })
    }
}

fn volumes(container: &ContainerSpec) -> Vec<&Mount> {
    let mounts = container.mounts.iter();
    mounts.filter(|it| container.is_local_volume(it)).collect()
}

/// A user may have removed the config by hand.
fn has_config(container: &ContainerSpec, path: &LocalPath) -> bool {
    container.files().any(|(_, it)| it.target == path.target)
}

/// What the user's machine has at the source of a mount.
fn tree(scope: &Scope, task: &Task, mount: &Mount) -> Result<Tree, RuntimeError> {
    let Some(container) = task.spec.container() else {
        return Ok(Tree::Covered);
    };
    let mut tree = Tree::Covered;
    // Directories are sorted before their contents.
    for path in &container.local {
        let below = path_below(&mount.target, &path.target);
        let Some(below) = below.filter(|_| container.volume_of(path) == Some(mount)) else {
            continue;
        };
        let new = match path.kind {
            LocalKind::Directory => Tree::Directory(access(path), BTreeMap::new()),
            _ if !has_config(container, path) => Tree::Covered,
            _ => {
                let content = fs::read(plain_files::path(scope, &task.id, &path.target)?);
                Tree::File(access(path), content.map_err(|error| failed(path, &error))?)
            }
        };
        match below {
            "" => tree = new,
            _ => tree.insert(below, new),
        }
    }
    let others = container.mounts.iter().map(|it| &it.target);
    for other in others.chain(container.files().map(|(_, it)| &it.target)) {
        if let Some(below) = path_below(&mount.target, other.trim_end_matches('/')) {
            tree.insert(below, Tree::Covered);
        }
    }
    Ok(tree)
}

fn access(path: &LocalPath) -> Access {
    let owner = User {
        uid: path.uid,
        gid: path.gid,
    };
    let mode = path.mode;
    Access { owner, mode }
}

fn copy(from: &Path, to: &Path) -> io::Result<()> {
    if let Some(parent) = to.parent() {
        DirBuilder::new()
            .recursive(true)
            .mode(0o700)
            .create(parent)?;
    }
    // An earlier container of the task may have left one. After any other failure, the copy fails, too.
    let _ = fs::remove_file(to);
    fs::copy(from, to)?;
    note_upload(to)
}

fn failed(path: &LocalPath, error: &io::Error) -> RuntimeError {
    RuntimeError::Refused(format!("cannot prepare {}: {error}", path.target))
}
