//! Unpacks the large read-only files and directories of Compose files, which the cluster stores as blobs.
//!
//! Each is unpacked once on a node, and all its containers mount that copy. A copy gets its name only when it is
//! complete and on the disk, and loses the name before it is removed. A copy that is here needs no manager.

use std::collections::BTreeMap;
use std::fs::{self, File, Permissions};
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::{Component, Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use swarmlet_archive::content::{TOP, unpack};
use swarmlet_core::model::{ContainerSpec, Digest, Mount, MountKind, path_below};
use swarmlet_proto::durable;

use super::load;
use crate::blobs::LocalBlob;
use crate::runtime::{RuntimeError, Scope};

/// The name of a copy that is being written or removed. A crash leaves it behind until the next use.
const INCOMPLETE: &str = "incomplete";

/// How long a copy stays after a task has asked for it. Its container exists by then, or the leader knows the task.
const RECENT: Duration = Duration::from_secs(60);

/// When a task last asked for each copy. The holder of the lock may change the copies. Clones share it.
#[derive(Debug, Clone, Default)]
pub(super) struct Directories(Arc<Mutex<Asked>>);

type Asked = BTreeMap<String, Instant>;

impl Directories {
    /// Makes sure that the sources of a container's stored mounts exist.
    pub(super) async fn provide(
        &self,
        scope: &Scope,
        container: &ContainerSpec,
    ) -> Result<(), RuntimeError> {
        let stored = || {
            let mounts = container.mounts.iter();
            mounts.filter_map(|mount| Some((mount.target.clone(), mount.stored()?)))
        };
        let failed = |target: &str, error: io::Error| {
            RuntimeError::Refused(format!("cannot unpack the files for {target}: {error}"))
        };
        for (target, digest) in stored().collect::<Vec<_>>() {
            let exists = self.locked(scope, move |directory, asked| {
                asked.insert(digest.hex(), Instant::now());
                directory.join(digest.hex()).try_exists()
            });
            if !exists.await.map_err(|error| failed(&target, error))? {
                let blob = load::blob(scope, &digest, &format!("the files for {target}")).await?;
                let added = self.locked(scope, move |directory, _| add(directory, &digest, blob));
                added.await.map_err(|error| failed(&target, error))?;
            }
        }
        for (target, digest) in stored().collect::<Vec<_>>() {
            let (top, points) = (
                source(scope, &digest),
                mount_points(scope, container, &target),
            );
            let added = self.locked(scope, move |_, _| {
                let mut points = points.iter();
                points.try_for_each(|(way, host)| add_mount_point(&top, way, host.as_deref()))
            });
            added.await.map_err(|error| failed(&target, error))?;
        }
        Ok(())
    }

    /// The names of the copies for which no task has asked lately.
    pub(super) async fn list(&self, scope: &Scope) -> Vec<String> {
        let listed = self.locked(scope, |directory, asked| {
            remove_incomplete(directory)?;
            let names = fs::read_dir(directory)?.flatten();
            let names = names.filter_map(|entry| entry.file_name().into_string().ok());
            Ok(names.filter(|name| !asked.contains_key(name)).collect())
        });
        // Most nodes have no such directory.
        listed.await.unwrap_or_default()
    }

    pub(super) async fn remove(&self, scope: &Scope, name: &str) -> Result<(), RuntimeError> {
        let name = name.to_owned();
        let removed = self.locked(scope, move |directory, asked| {
            let copy = directory.join(&name);
            if asked.contains_key(&name) || !copy.exists() {
                return Ok(());
            }
            remove_incomplete(directory)?;
            durable::publish(&copy, &directory.join(INCOMPLETE))?;
            tracing::info!(name, "removed an unused directory");
            remove_incomplete(directory)
        });
        let failed = |error: io::Error| RuntimeError::Refused(error.to_string());
        removed.await.map_err(failed)
    }

    /// Runs `work` in a thread, with the directory of the copies.
    async fn locked<T: Send + 'static>(
        &self,
        scope: &Scope,
        work: impl FnOnce(&Path, &mut Asked) -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        let (asked, directory) = (self.0.clone(), directory(scope));
        let working = tokio::task::spawn_blocking(move || {
            let mut asked = asked.lock().unwrap_or_else(PoisonError::into_inner);
            asked.retain(|_, at| at.elapsed() < RECENT);
            work(&directory, &mut asked)
        });
        working.await?
    }
}

/// The digest of the copy with this name.
pub(super) fn digest(name: &str) -> String {
    format!("sha256:{name}")
}

/// Gives a stored mount the path of its copy.
pub(super) fn located(scope: &Scope, mut mount: Mount) -> Mount {
    if let Some(digest) = mount.stored() {
        mount.source = source(scope, &digest).display().to_string();
    }
    mount
}

fn directory(scope: &Scope) -> PathBuf {
    scope.dir.join("directories")
}

fn source(scope: &Scope, digest: &Digest) -> PathBuf {
    directory(scope).join(digest.hex()).join(TOP)
}

fn add(directory: &Path, digest: &Digest, blob: LocalBlob) -> io::Result<()> {
    let (copy, new) = (directory.join(digest.hex()), directory.join(INCOMPLETE));
    if copy.exists() {
        return Ok(());
    }
    remove_incomplete(directory)?;
    fs::create_dir_all(&new)?;
    let write = || {
        let mut content = blob.reader()?;
        unpack(&mut content, &new)?;
        // The reader verifies the content at its end.
        io::copy(&mut content, &mut io::sink())?;
        rustix::fs::syncfs(File::open(&new)?)?;
        durable::publish(&new, &copy)
    };
    let written = write();
    remove_incomplete(directory)?;
    // The library's text names only the file, and its source the reason.
    written.map_err(|error| io::Error::other(super::root_cause(&error)))
}

fn remove_incomplete(directory: &Path) -> io::Result<()> {
    swarmlet_removal::remove_tree(directory.join(INCOMPLETE))
}

/// The container's other mounts below `target`. Each has the way to it, and a path of the host that is of the same kind,
/// or none for a file.
fn mount_points(
    scope: &Scope,
    container: &ContainerSpec,
    target: &str,
) -> Vec<(String, Option<PathBuf>)> {
    let files = container.files().map(|(_, file)| (&file.target, None));
    let mounts = container.mounts.iter().map(|mount| {
        let like = match mount.kind {
            MountKind::Bind => located(scope, mount.clone()).source.into(),
            MountKind::Volume | MountKind::Tmpfs => directory(scope),
        };
        (&mount.target, Some(like))
    });
    let below = files.chain(mounts).filter_map(|(other, like)| {
        let way = path_below(target, other).filter(|way| !way.is_empty())?;
        Some((way.to_owned(), like))
    });
    below.collect()
}

/// The engine cannot create a mount point within a read-only mount.
fn add_mount_point(top: &Path, way: &str, like: Option<&Path>) -> io::Result<()> {
    let is_file = like.is_none_or(|like| like.exists() && !like.is_dir());
    let (mut path, mut parts) = (top.to_owned(), Path::new(way).components().peekable());
    while let Some(Component::Normal(part)) = parts.next() {
        // A link may lead anywhere on this host. The engine resolves it within the container.
        if !fs::symlink_metadata(&path)?.is_dir() {
            break;
        }
        path.push(part);
        if fs::symlink_metadata(&path).is_ok() {
            continue;
        }
        if is_file && parts.peek().is_none() {
            File::create_new(&path)?;
        } else {
            fs::create_dir(&path)?;
            fs::set_permissions(&path, Permissions::from_mode(0o755))?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use swarmlet_archive::content::{Limits, pack};
    use swarmlet_core::model::{FileReference, MountOptions};

    use super::*;
    use crate::worker::fake;

    fn mount(kind: MountKind, source: &str, target: &str) -> Mount {
        Mount {
            kind,
            source: source.to_owned(),
            target: target.to_owned(),
            read_only: true,
            options: MountOptions::default(),
        }
    }

    #[tokio::test]
    async fn a_copy_is_made_once_and_stays_while_a_task_starts() {
        let (node, site) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        fs::write(site.path().join("index.html"), "hello").unwrap();
        std::os::unix::fs::symlink(".", site.path().join("link")).unwrap();
        let (mut stream, bytes, entries) = (Vec::new(), 10, 10);
        let limits = Limits { bytes, entries };
        pack(site.path(), &|_| false, limits, &mut stream).unwrap();
        let scope = fake::scope(node.path());
        let stored = scope.blobs.insert(&stream);
        let mut container = fake::task(1, |_| {}).spec.containers.remove(0);
        container.mounts = vec![
            mount(MountKind::Bind, &stored.to_string(), "/srv"),
            mount(MountKind::Volume, "uploads", "/srv/var/uploads"),
            mount(MountKind::Volume, "other", "/srv/link/other"),
            mount(MountKind::Volume, "other", "/srv/../other"),
        ];
        container.configs = vec![FileReference {
            target: "/srv/settings".to_owned(),
            ..FileReference::new("settings")
        }];
        fs::create_dir_all(directory(&scope).join(INCOMPLETE).join(TOP).join("half")).unwrap();
        let directories = Directories::default();
        directories.provide(&scope, &container).await.unwrap();
        let top = PathBuf::from(located(&scope, container.mounts[0].clone()).source);
        assert_eq!(fs::read_to_string(top.join("index.html")).unwrap(), "hello");
        assert!(top.join("var/uploads").is_dir() && top.join("settings").is_file());
        assert_eq!(fs::read_dir(&top).unwrap().count(), 4);
        assert!(!top.with_file_name("other").exists());

        swarmlet_removal::remove_tree(node.path().join("blobs")).unwrap();
        directories.provide(&scope, &container).await.unwrap();
        assert!(directories.list(&scope).await.is_empty());
        directories.remove(&scope, &stored.hex()).await.unwrap();
        assert!(top.exists());

        let later = Directories::default();
        assert_eq!(later.list(&scope).await, [stored.hex()]);
        later.remove(&scope, &stored.hex()).await.unwrap();
        assert_eq!(fs::read_dir(directory(&scope)).unwrap().count(), 0);
        let waits = later.provide(&scope, &container).await;
        assert!(matches!(waits, Err(RuntimeError::Unfinished(text)) if text.contains("/srv")));
    }
}
