//! Temporary files and sizes on the disk of a volume.

use std::collections::BTreeSet;
use std::fs::{self, File, OpenOptions};
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use swarmlet_archive::tree::STAGING_PREFIX;
use swarmlet_proto::v1::VolumeReply;

use crate::random::random;

/// A file next to the directory of a volume. It has no name, so not even a crash leaves it behind.
pub(super) fn temporary(directory: &Path) -> io::Result<File> {
    let path = directory.with_file_name(format!("spool-{:x}", random()));
    let mut options = OpenOptions::new();
    options.read(true).write(true).create_new(true).mode(0o600);
    let file = options.open(&path)?;
    fs::remove_file(path).map(|()| file)
}

pub(super) fn free_bytes(directory: &Path) -> io::Result<u64> {
    let disk = rustix::fs::statvfs(directory)?;
    Ok(disk.f_bavail.saturating_mul(disk.f_frsize))
}

/// How large a [`temporary`] file may grow. The node's tasks must still be able to write.
pub(super) fn spare_bytes(directory: &Path) -> io::Result<u64> {
    const RESERVE_BYTES: u64 = 64 << 20;
    Ok(free_bytes(directory.parent().unwrap_or(directory))?.saturating_sub(RESERVE_BYTES))
}

/// Whether the directory `path` of `top` has a file at any depth. A link out of `top` does not count.
pub(super) fn has_files_below(top: &Path, path: &str) -> bool {
    let (Ok(top), Ok(inner)) = (fs::canonicalize(top), fs::canonicalize(top.join(path))) else {
        return false;
    };
    inner.starts_with(top) && usage(inner).is_ok_and(|found| found.files > 0)
}

/// Estimates the files below a directory, their space on the disk and their length. Files may vanish meanwhile.
pub(super) fn usage(top: PathBuf) -> io::Result<VolumeReply> {
    fs::read_dir(&top)?;
    let (mut files, mut bytes, mut length) = (0, 0, 0_u64);
    let (mut linked, mut directories) = (BTreeSet::new(), vec![top.clone()]);
    while let Some(directory) = directories.pop() {
        for entry in fs::read_dir(&directory).into_iter().flatten().flatten() {
            let Ok(found) = entry.metadata() else {
                continue;
            };
            if found.is_dir() {
                let is_staged = directory == top
                    && entry
                        .file_name()
                        .as_bytes()
                        .starts_with(STAGING_PREFIX.as_bytes());
                directories.extend((!is_staged).then(|| entry.path()));
                continue;
            }
            files += 1;
            if found.nlink() == 1 || linked.insert(found.ino()) {
                bytes += found.blocks() * 512;
                length = length.saturating_add(found.len());
            }
        }
    }
    Ok(VolumeReply {
        exists: true,
        files,
        bytes,
        length: Some(length),
        ..VolumeReply::default()
    })
}
