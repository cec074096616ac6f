//! One entry of an archive, independent of its encoding.

use std::ops::Range;

use rustix::fs::FileType;

/// Tar pads headers and data to this size.
pub(super) const BLOCK: usize = 512;

/// The key of a global pax header that deletes the name in its value. Tar has no standard for deletions.
pub(super) const DELETE_KEY: &[u8] = b"SWARMLET.delete";

/// Precedes the name of an extended attribute in a pax key.
pub(super) const ATTRIBUTE_KEY: &[u8] = b"SCHILY.xattr.";

/// The fields of a header block.
pub(super) mod field {
    use std::ops::Range;

    pub(crate) const NAME: Range<usize> = 0..100;
    pub(crate) const MODE: Range<usize> = 100..108;
    pub(crate) const UID: Range<usize> = 108..116;
    pub(crate) const GID: Range<usize> = 116..124;
    pub(crate) const SIZE: Range<usize> = 124..136;
    pub(crate) const MTIME: Range<usize> = 136..148;
    pub(crate) const CHECKSUM: Range<usize> = 148..156;
    pub(crate) const TYPE: usize = 156;
    pub(crate) const LINK: Range<usize> = 157..257;
    pub(crate) const MAGIC: Range<usize> = 257..265;
    pub(crate) const MAJOR: Range<usize> = 329..337;
    pub(crate) const MINOR: Range<usize> = 337..345;
    pub(crate) const PREFIX: Range<usize> = 345..500;
}

/// The magic and version of POSIX headers.
pub(super) const USTAR: &[u8] = b"ustar\x0000";

/// Names and values of extended attributes.
pub(super) type Attributes = Vec<(Vec<u8>, Vec<u8>)>;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Entry {
    pub(super) path: Vec<u8>,
    pub(super) kind: Kind,
    pub(super) properties: Properties,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    /// The bytes of `extents` follow the entry. The rest of the file consists of holes.
    File {
        size: u64,
        extents: Vec<Range<u64>>,
    },
    Directory,
    Symlink(Vec<u8>),
    /// A further name of the file with this path.
    HardLink(Vec<u8>),
    /// A FIFO, or a device with its major and minor number.
    Special(FileType, u32, u32),
    Deleted,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Properties {
    pub(super) mode: u32,
    pub(super) uid: u32,
    pub(super) gid: u32,
    /// Seconds since 1970, and nanoseconds after that second.
    pub(super) mtime: (i64, i64),
    pub(super) attributes: Attributes,
}

impl Entry {
    /// The parts of a regular file that follow the entry.
    pub(super) fn extents(&self) -> &[Range<u64>] {
        match &self.kind {
            Kind::File { extents, .. } => extents,
            _ => &[],
        }
    }

    /// The bytes between its headers and the next entry.
    pub(super) fn data_bytes(&self) -> u64 {
        let length = stored(self.extents());
        length.saturating_add(padding(length) as u64)
    }
}

/// The bytes that these extents take in an archive.
pub(super) fn stored(extents: &[Range<u64>]) -> u64 {
    extents.iter().map(|extent| extent.end - extent.start).sum()
}

/// The extents of a file without holes.
pub(super) fn whole(size: u64) -> Vec<Range<u64>> {
    Vec::from_iter((size > 0).then_some(0..size))
}

/// The number of zeros that follow data of this length.
pub(super) fn padding(length: u64) -> usize {
    (length.wrapping_neg() % BLOCK as u64) as usize
}

/// The sum of a header's bytes, in which the checksum itself counts as spaces.
pub(super) fn checksum(block: &[u8; BLOCK]) -> u64 {
    let sum = |bytes: &[u8]| bytes.iter().map(|&byte| u64::from(byte)).sum::<u64>();
    sum(block) - sum(&block[field::CHECKSUM]) + 8 * u64::from(b' ')
}
