//! Copies the data of a regular file after its header, whose length is binding.

use std::fs::File;
use std::io::{self, Write};
use std::os::unix::fs::FileExt;

use ring::digest::{Context, SHA256};

use super::entry::{Entry, stored};
use super::listing::Notes;
use super::live::Watch;
use super::{Error, databases, encode, failed};

pub(super) struct FileReader<'a> {
    buffer: &'a mut [u8],
    watch: Option<&'a Watch>,
    checksum: Option<Context>,
}

impl<'a> FileReader<'a> {
    pub(super) fn new(buffer: &'a mut [u8], watch: Option<&'a Watch>) -> Self {
        Self {
            buffer,
            watch,
            checksum: None,
        }
    }

    /// The checksum also covers the owner, the mode and the attributes.
    pub(super) fn with_checksum(mut self, entry: &Entry) -> Result<Self, Error> {
        let mut header = Vec::new();
        encode::entry(&mut header, entry).map_err(Error::Stream)?;
        self.checksum.insert(Context::new(&SHA256)).update(&header);
        Ok(self)
    }

    pub(super) fn copy(
        mut self,
        file: &File,
        entry: &Entry,
        output: &mut impl Write,
    ) -> Result<Notes, Error> {
        let mut notes = Notes::default();
        for mut extent in entry.extents().iter().cloned() {
            while !extent.is_empty() {
                let wanted = (extent.end - extent.start).min(self.buffer.len() as u64) as usize;
                let mut length = match file.read_at(&mut self.buffer[..wanted], extent.start) {
                    Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
                    Err(error) if self.watch.is_some_and(|watch| watch.is_stale(&error)) => 0,
                    length => length.map_err(failed("read", &entry.path))?,
                };
                if length == 0 {
                    // The file has shrunk, but the header has promised these bytes.
                    self.buffer[..wanted].fill(0);
                    (length, notes.is_torn) = (wanted, true);
                }
                let data = &self.buffer[..length];
                notes.is_database |= extent.start == 0 && databases::is_database(data);
                output.write_all(data).map_err(Error::Stream)?;
                if let Some(checksum) = &mut self.checksum {
                    checksum.update(data);
                }
                self.watch.inspect(|watch| watch.advance());
                extent.start += length as u64;
            }
        }
        encode::pad(output, stored(entry.extents())).map_err(Error::Stream)?;
        notes.checksum = self
            .checksum
            .and_then(|checksum| checksum.finish().as_ref().first_chunk().copied());
        Ok(notes)
    }
}
