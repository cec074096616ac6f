//! Reserves disk space for the log, for the case that other programs have filled the disk.
//!
//! A starting manager must write a vote, and a leader must write an entry. On a completely full disk it would fail at
//! every start. So a file reserves some space, and a start on a full disk deletes that file.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use rustix::fs::{FallocateFlags, fallocate, statvfs};

/// Enough space for elections and reports until an administrator has freed more.
const RESERVE_BYTES: u64 = 16 << 20;

/// Below this, a start may fail: the store grows in larger steps.
const NEEDED_BYTES: u64 = 8 << 20;

/// Creates the reserve file if it is missing and the disk has room for it above `floor`.
///
/// # Errors
/// The system's error. Some file systems cannot preallocate space.
pub(super) fn hold(dir: &Path, free: u64, floor: u64) -> io::Result<()> {
    let path = path(dir);
    if free < floor + RESERVE_BYTES || path.exists() {
        return Ok(());
    }
    let held = File::create(&path).and_then(|file| {
        let allocated = fallocate(&file, FallocateFlags::empty(), 0, RESERVE_BYTES);
        allocated.map_err(io::Error::from)
    });
    if held.is_err() {
        // An incomplete file would be taken for a reserve.
        fs::remove_file(&path)?;
    }
    held
}

/// Deletes the reserve file if the disk is full.
///
/// # Errors
/// The system's error.
pub(super) fn release(dir: &Path) -> io::Result<()> {
    let found = match statvfs(dir) {
        Ok(found) => found,
        // The directory does not exist yet.
        Err(rustix::io::Errno::NOENT) => return Ok(()),
        Err(error) => return Err(error.into()),
    };
    match found.f_bavail.saturating_mul(found.f_frsize) < NEEDED_BYTES {
        true => give_up(dir),
        false => Ok(()),
    }
}

fn give_up(dir: &Path) -> io::Result<()> {
    match fs::remove_file(path(dir)) {
        Ok(()) => {
            tracing::warn!("the disk is full: the log now uses its reserved disk space");
            Ok(())
        }
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        Err(error) => Err(error),
    }
}

fn path(dir: &Path) -> PathBuf {
    dir.join("reserve")
}

/// The free space on the disk of `dir`. This blocks.
pub(super) fn free_bytes(dir: &Path) -> io::Result<u64> {
    #[cfg(test)]
    if let Some(free) = super::tests::disk::free_bytes(dir) {
        return Ok(free);
    }
    let found = statvfs(dir)?;
    Ok(found.f_bavail.saturating_mul(found.f_frsize))
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::MetadataExt;

    use super::*;

    #[test]
    fn space_is_set_aside_and_given_up() {
        let dir = tempfile::tempdir().unwrap();
        let taken = || fs::metadata(path(dir.path())).map_or(0, |found| found.blocks() * 512);
        hold(dir.path(), RESERVE_BYTES + 99, 100).unwrap();
        assert_eq!(taken(), 0, "there is too little");
        hold(dir.path(), RESERVE_BYTES + 100, 100).unwrap();
        assert!(taken() >= RESERVE_BYTES, "{}", taken());
        give_up(dir.path()).unwrap();
        give_up(dir.path()).unwrap();
        assert_eq!(taken(), 0);
        release(&dir.path().join("none")).unwrap();
    }
}
