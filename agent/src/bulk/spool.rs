//! A consistent copy of a volume on its own disk. The tasks stop only for the second pass, and not for the upload.

use std::fs::File;
use std::io::{self, Read, Seek, Write};
use std::path::Path;

use swarmlet_archive::tree::{self, Listing, Merged, Source};

use super::disk::{spare_bytes, temporary};

/// All files of a volume, as of the last pass.
pub(super) struct Spool {
    first: File,
    /// The differences of the later passes.
    later: Vec<File>,
    pub(super) listing: Listing,
}

/// A file that leaves some space to the tasks.
struct Limited {
    file: File,
    bytes_left: u64,
}

impl Spool {
    /// Reads what has changed since `earlier`. `None` if the disk has no room; the manager then reads the volume directly.
    pub(super) fn pass(
        directory: &Path,
        source: Source,
        earlier: Option<Self>,
    ) -> io::Result<Option<Self>> {
        let Ok(file) = temporary(directory) else {
            return Ok(None);
        };
        let mut output = Limited {
            file,
            bytes_left: spare_bytes(directory)?,
        };
        let since = earlier.as_ref().map(|earlier| &earlier.listing);
        let listing = match tree::pack(directory, source, since, &mut output) {
            Err(tree::Error::Stream(_)) => return Ok(None),
            packed => packed.map_err(io::Error::other)?.listing,
        };
        output.file.rewind()?;
        Ok(Some(match earlier {
            Some(Self {
                first, mut later, ..
            }) => {
                later.push(output.file);
                Self {
                    first,
                    later,
                    listing,
                }
            }
            None => Self {
                first: output.file,
                later: Vec::new(),
                listing,
            },
        }))
    }

    /// One complete tar stream.
    pub(super) fn content(self) -> Box<dyn Read + Send> {
        let later = self.later.into_iter();
        later.fold(Box::new(self.first), |base, difference| {
            Box::new(Merged::new(base, Box::new(difference)))
        })
    }
}

impl Write for Limited {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let left = self.bytes_left.checked_sub(bytes.len() as u64);
        self.bytes_left = left.ok_or(io::ErrorKind::StorageFull)?;
        self.file.write_all(bytes).map(|()| bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.file.flush()
    }
}
