//! The store's operations on files. As an object does, a file appears only when it is complete.

use std::hash::{BuildHasher, RandomState};
use std::io;
use std::path::{Path, PathBuf};

use swarmlet_core::backup_sets::Entry;
use tokio::fs::{self, File};
use tokio::io::AsyncWriteExt;

/// The end of the name of a file that is still written.
const PARTIAL: &str = ".partial";

/// `CLUSTER/TIME/volumes/NAME` is the deepest name of a set.
const MAX_DEPTH: usize = 4;

/// A file under a temporary name, which is removed unless it is finished.
pub(super) struct NewFile {
    file: File,
    temporary: PathBuf,
    path: PathBuf,
}

impl NewFile {
    pub(super) async fn create(name: &str) -> io::Result<Self> {
        // A rename would replace a device or a pipe.
        let existing = fs::metadata(name).await;
        if name.ends_with('/') || existing.is_ok_and(|found| !found.is_file()) {
            return Err(io::Error::other("it is not a regular file: specify a file"));
        }
        // A link stays, and the file that it names is replaced.
        let path = fs::canonicalize(name).await.unwrap_or_else(|_| name.into());
        fs::create_dir_all(directory(&path)).await?;
        let unique = RandomState::new().hash_one(());
        let temporary = directory(&path).join(format!(".swarmlet-{unique:016x}{PARTIAL}"));
        let mut options = fs::OpenOptions::new();
        options.write(true).create_new(true).mode(0o600);
        Ok(Self {
            file: options.open(&temporary).await?,
            temporary,
            path,
        })
    }

    pub(super) async fn write(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.file.write_all(bytes).await
    }

    pub(super) async fn finish(&mut self) -> io::Result<()> {
        // Only the flush reports the error of the last write.
        self.file.flush().await?;
        self.file.sync_all().await?;
        fs::rename(&self.temporary, &self.path).await?;
        File::open(directory(&self.path)).await?.sync_all().await
    }
}

impl Drop for NewFile {
    fn drop(&mut self) {
        // A finished file no longer has this name.
        let _ = std::fs::remove_file(&self.temporary);
    }
}

/// Passes on the files below a directory; none if it does not exist. Links are not followed.
pub(super) async fn list(root: &str, mut visit: impl FnMut(Entry)) -> io::Result<()> {
    let mut pending = vec![String::new()];
    while let Some(above) = pending.pop() {
        let mut found = match fs::read_dir(Path::new(root).join(&above)).await {
            Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
            // Such as lost+found.
            Err(error) if error.kind() == io::ErrorKind::PermissionDenied && !above.is_empty() => {
                continue;
            }
            found => found?,
        };
        while let Some(entry) = found.next_entry().await? {
            let name = format!("{above}{}", entry.file_name().to_string_lossy());
            let metadata = match entry.metadata().await {
                Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
                metadata => metadata?,
            };
            if metadata.is_file() {
                let bytes = metadata.len();
                visit(Entry { name, bytes });
            } else if metadata.is_dir() && name.split('/').count() < MAX_DEPTH {
                pending.push(format!("{name}/"));
            }
        }
    }
    Ok(())
}

pub(super) async fn delete(path: impl AsRef<Path>) -> io::Result<()> {
    match fs::remove_file(path).await {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        result => result,
    }
}

/// Removes the files that killed writers have left below a directory.
pub(super) async fn delete_partial(root: &str) -> io::Result<()> {
    let mut partial = Vec::new();
    list(root, |entry| {
        let file = entry.name.rsplit('/').next().unwrap_or_default();
        if file.starts_with(".swarmlet-") && file.ends_with(PARTIAL) {
            partial.push(entry.name);
        }
    })
    .await?;
    for name in partial {
        delete(Path::new(root).join(name)).await?;
    }
    Ok(())
}

fn directory(path: &Path) -> &Path {
    let parent = path
        .parent()
        .filter(|parent| !parent.as_os_str().is_empty());
    parent.unwrap_or(Path::new("."))
}
