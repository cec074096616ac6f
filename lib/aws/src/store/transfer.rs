//! One file or object on its way into the store, or out of it.

use std::io;

use bytes::{Buf, Bytes};
use swarmlet_core::model::Location;
use tokio::fs::File;
use tokio::io::AsyncReadExt;
use tokio::runtime::Handle;

use super::error::StoreError;
use super::files::NewFile;
use crate::s3::{Parts, Ranges};

/// The largest piece that [`Download::next`] returns. It fits into one gRPC message.
const CHUNK_BYTES: usize = 256 << 10;

/// Nothing appears at the location before [`finish`](Self::finish) succeeds. Dropping it discards what was written.
pub struct Upload {
    pub(super) location: Location,
    pub(super) sink: Sink,
    pub(super) written_bytes: u64,
    /// A write has failed or was cancelled, so bytes may be missing.
    pub(super) has_gap: bool,
}

pub(super) enum Sink {
    File(Box<NewFile>),
    Object(Box<Parts>),
}

/// The content of one file or object.
pub struct Download {
    pub(super) location: Location,
    pub(super) origin: Origin,
    pub(super) total_bytes: u64,
    pub(super) unread: Bytes,
}

pub(super) enum Origin {
    File(Box<File>),
    Object(Box<Ranges>),
}

/// An [`Upload`] as [`io::Write`], or a [`Download`] as [`io::Read`], for a thread of `spawn_blocking`.
pub struct Blocking<T> {
    transfer: T,
    runtime: Handle,
}

impl Upload {
    /// Appends bytes. It waits while the store is slower than the writer.
    pub async fn write(&mut self, bytes: &[u8]) -> Result<(), StoreError> {
        self.refuse_gap()?;
        self.has_gap = true;
        let location = &self.location;
        match &mut self.sink {
            Sink::File(file) => file
                .write(bytes)
                .await
                .map_err(|error| StoreError::of_file("write", location, &error))?,
            Sink::Object(parts) => parts
                .write(bytes)
                .await
                .map_err(|error| StoreError::of_bucket("write", location, &error))?,
        }
        self.has_gap = false;
        self.written_bytes += bytes.len() as u64;
        Ok(())
    }

    /// Stores the content durably, replaces what was at the location, and returns the size in bytes.
    pub async fn finish(mut self) -> Result<u64, StoreError> {
        let location = &self.location;
        let result = match (self.refuse_gap(), &mut self.sink) {
            (Err(error), _) => Err(error),
            (Ok(()), Sink::File(file)) => file
                .finish()
                .await
                .map_err(|error| StoreError::of_file("write", location, &error)),
            (Ok(()), Sink::Object(parts)) => parts
                .finish()
                .await
                .map_err(|error| StoreError::of_bucket("write", location, &error)),
        };
        let written_bytes = self.written_bytes;
        self.abort().await;
        result.map(|()| written_bytes)
    }

    /// Discards what was written. A drop does the same in the background, which a process that exits does not wait for.
    pub async fn abort(mut self) {
        if let Sink::Object(parts) = &mut self.sink {
            parts.abort().await;
        }
    }

    /// Call it within the runtime. [`Blocking::into_inner`] returns the upload, which must still be finished.
    #[must_use]
    pub fn blocking(self) -> Blocking<Self> {
        Blocking::new(self)
    }

    fn refuse_gap(&self) -> Result<(), StoreError> {
        match self.has_gap {
            true => Err(StoreError::Failed(format!(
                "cannot write {}: an earlier write has failed",
                self.location
            ))),
            false => Ok(()),
        }
    }
}

impl Download {
    /// The size of the whole content; zero for a pipe.
    #[must_use]
    pub fn total_bytes(&self) -> u64 {
        self.total_bytes
    }

    /// The next piece, of at most 256 KiB and never empty; `None` at the end.
    pub async fn next(&mut self) -> Result<Option<Bytes>, StoreError> {
        self.fill().await?;
        let length = self.unread.len().min(CHUNK_BYTES);
        Ok((length > 0).then(|| self.unread.split_to(length)))
    }

    /// Call it within the runtime.
    #[must_use]
    pub fn blocking(self) -> Blocking<Self> {
        Blocking::new(self)
    }

    async fn fill(&mut self) -> Result<(), StoreError> {
        if !self.unread.is_empty() {
            return Ok(());
        }
        let location = &self.location;
        self.unread = match &mut self.origin {
            Origin::File(file) => {
                let mut bytes = Vec::with_capacity(CHUNK_BYTES);
                let read = file.read_buf(&mut bytes).await;
                read.map_err(|error| StoreError::of_file("read", location, &error))?;
                bytes.into()
            }
            Origin::Object(ranges) => {
                let range = ranges.next().await;
                range
                    .map_err(|error| StoreError::of_bucket("read", location, &error))?
                    .unwrap_or_default()
            }
        };
        Ok(())
    }
}

impl<T> Blocking<T> {
    fn new(transfer: T) -> Self {
        Self {
            transfer,
            runtime: Handle::current(),
        }
    }

    /// The upload or the download.
    pub fn into_inner(self) -> T {
        self.transfer
    }
}

impl io::Write for Blocking<Upload> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let written = self.runtime.block_on(self.transfer.write(bytes));
        written.map(|()| bytes.len()).map_err(io::Error::other)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl io::Read for Blocking<Download> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.runtime
            .block_on(self.transfer.fill())
            .map_err(io::Error::other)?;
        let length = self.transfer.unread.len().min(buffer.len());
        self.transfer.unread.copy_to_slice(&mut buffer[..length]);
        Ok(length)
    }
}
