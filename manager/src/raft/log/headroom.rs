//! Keeps disk space allocated to the file of the log, so that removals can be stored on a full disk.
//!
//! A reserve in another file does not serve for this. Once it is deleted, the task that has filled the disk takes its
//! space within milliseconds. The blocks of this file are allocated beyond its end, and no other program can get them.
//! The store also makes its file shorter, which frees them, so that is skipped while the disk is full. The store accepts
//! a longer file, because a crash leaves one, too.

use std::fs::{File, OpenOptions};
use std::io;
use std::ops::Bound;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use redb::backends::FileBackend;
use redb::{BackendError, DatabaseError, StorageBackend};
use rustix::fs::{FallocateFlags, fallocate, fstatfs};
use swarmlet_core::disk_space::LEADER_FLOOR_BYTES;

use super::LogStore;
use crate::raft::reserve::free_bytes;

/// Room for thousands of entries. A removal takes about ten, and a few more for each task.
const HEADROOM_BYTES: u64 = 4 << 20;

/// With less room behind the end of the file, no further entry is written to a full disk.
const LAST_BYTES: u64 = HEADROOM_BYTES / 4;

/// The magic number of Btrfs, which needs new blocks for each write.
const BTRFS: u32 = 0x9123_683E;

/// The file of the log, as the store uses it.
#[derive(Debug)]
pub(super) struct LogFile {
    backend: FileBackend,
    dir: PathBuf,
}

/// Allocates the headroom of the log in `dir`, if the disk has room for it. This blocks.
///
/// # Errors
/// The system's error. Some file systems cannot preallocate space.
pub(crate) fn allocate(dir: &Path) -> io::Result<()> {
    let path = LogStore::path(dir);
    let found = path.metadata()?;
    // The store grows by doubling its file.
    let wanted = 2 * found.len() + HEADROOM_BYTES;
    let missing = wanted.saturating_sub(found.blocks() * 512);
    if missing > 0 && free_bytes(dir)? >= LEADER_FLOOR_BYTES + missing {
        let file = OpenOptions::new().write(true).open(path)?;
        fallocate(file, FallocateFlags::KEEP_SIZE, 0, wanted)?;
    }
    Ok(())
}

/// Whether the log in `dir` can store small entries without free space. This blocks.
pub(crate) fn is_left(dir: &Path) -> io::Result<bool> {
    let file = File::open(LogStore::path(dir))?;
    let (found, kind) = (file.metadata()?, fstatfs(&file)?.f_type);
    Ok(i128::from(kind) != i128::from(BTRFS) && found.blocks() * 512 >= found.len() + LAST_BYTES)
}

impl LogFile {
    pub(super) fn open(path: &Path) -> Result<Self, DatabaseError> {
        let file = OpenOptions::new().read(true).write(true).open(path)?;
        // The store would make a new database of it.
        if file.metadata()?.len() == 0 {
            return Err(io::Error::new(io::ErrorKind::InvalidData, "the file is empty").into());
        }
        Ok(Self {
            backend: FileBackend::new(file)?,
            dir: path.parent().unwrap_or(path).to_owned(),
        })
    }
}

type Offset = Bound<u64>;

impl StorageBackend for LogFile {
    fn set_len(&self, len: u64) -> io::Result<()> {
        let is_full = || free_bytes(&self.dir).is_ok_and(|free| free < LEADER_FLOOR_BYTES);
        if len <= self.len()? && is_full() {
            return Ok(());
        }
        self.backend.set_len(len)?;
        if let Err(error) = allocate(&self.dir) {
            tracing::debug!(%error, "cannot allocate disk space for the log");
        }
        Ok(())
    }

    fn len(&self) -> io::Result<u64> {
        self.backend.len()
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> io::Result<()> {
        self.backend.read(offset, out)
    }

    fn sync_data(&self) -> io::Result<()> {
        self.backend.sync_data()
    }

    fn write(&self, offset: u64, data: &[u8]) -> io::Result<()> {
        self.backend.write(offset, data)
    }

    fn close(&self) -> io::Result<()> {
        self.backend.close()
    }

    fn try_lock_range(&self, start: Offset, end: Offset) -> Result<bool, BackendError> {
        self.backend.try_lock_range(start, end)
    }

    fn try_lock_shared_range(&self, start: Offset, end: Offset) -> Result<bool, BackendError> {
        self.backend.try_lock_shared_range(start, end)
    }

    fn lock_range(&self, start: Offset, end: Offset) -> Result<(), BackendError> {
        self.backend.lock_range(start, end)
    }

    fn lock_shared_range(&self, start: Offset, end: Offset) -> Result<(), BackendError> {
        self.backend.lock_shared_range(start, end)
    }

    fn unlock_range(&self, start: Offset, end: Offset) -> Result<(), BackendError> {
        self.backend.unlock_range(start, end)
    }

    fn query_lock_range(&self, start: Offset, end: Offset) -> Result<bool, BackendError> {
        self.backend.query_lock_range(start, end)
    }
}
