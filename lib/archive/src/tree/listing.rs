//! What a pass has sent, and whether a file has changed since.

use std::fs::{File, Metadata};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::time::{SystemTime, UNIX_EPOCH};

use rustix::fs::{fstatfs, syncfs};

use super::Source;
use super::entry::BLOCK;

/// The files that a pass has seen. It needs about 150 bytes of memory for each file.
///
/// A file is unchanged if it has the same inode, size, mtime and ctime. No program can set the ctime, but there are two
/// ways to write without changing it:
///
/// - Within the same tick of the file system's clock, which is at most a second. So a file counts as changed if its
///   ctime is not at least a second older than the start of the pass.
/// - Through `mmap`, to a page that is already dirty. So a live pass first writes all dirty pages to the disk, after
///   which the next write to each page changes the ctime. tmpfs does not do this, so all its files count as changed.
///
/// The files of a FUSE file system also count as changed, because many of those have no real ctime.
#[derive(Debug)]
pub struct Listing {
    pub(super) top: Seen,
    pub(super) settled: Settled,
}

#[derive(Debug)]
pub(super) struct Seen {
    pub(super) name: Box<[u8]>,
    pub(super) stamp: Stamp,
    pub(super) notes: Notes,
    /// Sorted by name.
    pub(super) children: Box<[Seen]>,
}

/// What a pass has sent under a name.
#[derive(Clone, Copy, Debug, Default)]
#[expect(
    clippy::struct_excessive_bools,
    reason = "the flags of a stored listing"
)]
pub(super) struct Notes {
    pub(super) is_directory: bool,
    /// Whether an earlier name has the data.
    pub(super) is_link: bool,
    /// Whether zeros stand for data that could not be read.
    pub(super) is_torn: bool,
    pub(super) is_database: bool,
    /// The start of the entry's SHA-256, for a file of a full backup whose times prove nothing.
    pub(super) checksum: Option<[u8; 16]>,
}

impl Listing {
    /// The number of its entries other than directories.
    pub fn files(&self) -> u64 {
        self.top.sum(|_| 1)
    }

    /// The sum of their lengths. A file with several names counts once.
    pub fn length(&self) -> u64 {
        self.top.sum(Seen::length)
    }

    /// About the bytes that its files take in a stream.
    pub fn weight(&self) -> u64 {
        self.top.weight()
    }
}

impl Seen {
    pub(super) fn directory(name: Box<[u8]>, metadata: &Metadata, children: Box<[Self]>) -> Self {
        let notes = Notes {
            is_directory: true,
            ..Notes::default()
        };
        Self {
            name,
            stamp: Stamp::of(metadata),
            notes,
            children,
        }
    }

    pub(super) fn weight(&self) -> u64 {
        self.sum(|file| file.length().saturating_add(BLOCK as u64))
    }

    fn length(&self) -> u64 {
        if self.notes.is_link {
            0
        } else {
            self.stamp.size
        }
    }

    fn sum(&self, of_file: fn(&Self) -> u64) -> u64 {
        if !self.notes.is_directory {
            return of_file(self);
        }
        self.children
            .iter()
            .map(|child| child.sum(of_file))
            .fold(0, u64::saturating_add)
    }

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
    pub(super) size: u64,
    pub(super) mtime: (i64, i64),
    pub(super) ctime: (i64, i64),
}

impl Stamp {
    /// Compares the stamps of two passes. The number of a device changes when it is mounted again.
    pub(super) fn matches(self, other: Self) -> bool {
        Self {
            inode: (other.inode.0, self.inode.1),
            ..self
        } == other
    }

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
pub(super) struct Settled(pub(super) i64);

impl Settled {
    pub(super) const NEVER: Self = Self(i64::MIN);

    /// Prepares a pass over a directory.
    pub(super) fn begin(directory: &File, source: Source) -> io::Result<Self> {
        const TMPFS_MAGIC: i128 = 0x0102_1994;
        const FUSE_MAGIC: i128 = 0x6573_5546;
        let now = SystemTime::now().duration_since(UNIX_EPOCH);
        let now = now.ok().and_then(|now| i64::try_from(now.as_secs()).ok());
        if matches!(
            i128::from(fstatfs(directory)?.f_type),
            TMPFS_MAGIC | FUSE_MAGIC
        ) {
            return Ok(Self::NEVER);
        }
        if source == Source::Live {
            syncfs(directory)?;
        }
        Ok(now.map_or(Self::NEVER, |now| Self(now - 1)))
    }

    /// Whether every later write changes this stamp.
    pub(super) fn covers(self, stamp: Stamp) -> bool {
        stamp.ctime.0 < self.0
    }

    pub(super) fn is_unchanged(self, earlier: Option<&Seen>, stamp: Stamp) -> bool {
        self.covers(stamp)
            && earlier.is_some_and(|earlier| earlier.stamp.matches(stamp) && !earlier.notes.is_torn)
    }
}
