//! What a pass has sent, and whether a file has changed since.

use std::fs::{File, Metadata};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::time::{SystemTime, UNIX_EPOCH};

use rustix::fs::{fstatfs, syncfs};

use super::Source;

/// The files that a pass has seen. It stays in the memory of the sender, and needs about 150 bytes for each file.
///
/// A file is unchanged if it has the same inode, size, mtime and ctime. No program can set the ctime, but there are two
/// ways to write without changing it:
///
/// - Within the same tick of the file system's clock, which is at most a second. So a file counts as changed if its
///   ctime is not at least a second older than the start of the pass.
/// - Through `mmap`, to a page that is already dirty. So a live pass first writes all dirty pages to the disk, after
///   which the next write to each page changes the ctime. tmpfs does not do this, so all its files count as changed.
#[derive(Debug)]
pub struct Listing {
    pub(super) top: Seen,
    pub(super) settled: Settled,
}

#[derive(Debug)]
pub(super) struct Seen {
    pub(super) name: Box<[u8]>,
    pub(super) stamp: Stamp,
    /// Sorted by name.
    pub(super) children: Box<[Seen]>,
}

impl Seen {
    pub(super) fn child(&self, name: &[u8]) -> Option<&Self> {
        let index = self
            .children
            .binary_search_by(|child| (*child.name).cmp(name));
        index.ok().map(|index| &self.children[index])
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Stamp {
    /// The device and the inode's number.
    pub(super) inode: (u64, u64),
    size: u64,
    mtime: (i64, i64),
    ctime: (i64, i64),
}

impl Stamp {
    pub(super) fn of(metadata: &Metadata) -> Self {
        Self {
            inode: (metadata.dev(), metadata.ino()),
            size: metadata.len(),
            mtime: (metadata.mtime(), metadata.mtime_nsec()),
            ctime: (metadata.ctime(), metadata.ctime_nsec()),
        }
    }
}

/// The second before which a ctime proves that a pass has read the final content.
#[derive(Clone, Copy, Debug)]
pub(super) struct Settled(i64);

impl Settled {
    pub(super) const NEVER: Self = Self(i64::MIN);

    /// Prepares a pass over a directory.
    pub(super) fn begin(directory: &File, source: Source) -> io::Result<Self> {
        const TMPFS_MAGIC: i128 = 0x0102_1994;
        let now = SystemTime::now().duration_since(UNIX_EPOCH);
        let now = now.ok().and_then(|now| i64::try_from(now.as_secs()).ok());
        if i128::from(fstatfs(directory)?.f_type) == TMPFS_MAGIC {
            return Ok(Self::NEVER);
        }
        if source == Source::Live {
            syncfs(directory)?;
        }
        Ok(now.map_or(Self::NEVER, |now| Self(now - 1)))
    }

    pub(super) fn is_unchanged(self, earlier: Option<&Seen>, stamp: Stamp) -> bool {
        stamp.ctime.0 < self.0 && earlier.is_some_and(|earlier| earlier.stamp == stamp)
    }
}
