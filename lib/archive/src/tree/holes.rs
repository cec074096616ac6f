//! Finds the parts of a file that contain data.

use std::fs::{File, Metadata};
use std::io;
use std::ops::Range;
use std::os::unix::fs::MetadataExt;

use rustix::fs::{SeekFrom, seek};
use rustix::io::Errno;

use super::entry::{BLOCK, whole};

/// Limits the memory for one file to about 30 MB. The holes after so many extents are packed as zeros.
pub(super) const MAX_EXTENTS: usize = 500_000;

/// The result is ascending and within the size in `metadata`, also if the file changes meanwhile.
pub(super) fn extents(file: &File, metadata: &Metadata) -> io::Result<Vec<Range<u64>>> {
    let (size, block) = (metadata.len(), BLOCK as u64);
    // The number of allocated blocks does not prove that a larger file has no holes: it includes blocks for attributes
    // and blocks that are reserved after the end.
    if size <= 4096 && metadata.blocks() > 0 {
        return Ok(whole(size));
    }
    let (mut extents, mut position) = (Vec::new(), 0);
    while position < size {
        let found = seek(file, SeekFrom::Data(position))
            .and_then(|start| Ok(start..seek(file, SeekFrom::Hole(start))?));
        let found = match found {
            Ok(found) if found.start >= size => break,
            Ok(found) if extents.len() + 1 == MAX_EXTENTS => found.start..size,
            Ok(found) => found,
            Err(Errno::NXIO) => break,
            // The file system does not know where its holes are.
            Err(Errno::INVAL | Errno::NOTSUP) => return Ok(whole(size)),
            Err(error) => return Err(error.into()),
        };
        // GNU tar reads each extent from whole blocks.
        let start = (found.start / block * block).max(position);
        position = found.end.max(start + 1).next_multiple_of(block).min(size);
        extents.push(start..position);
    }
    Ok(extents)
}
