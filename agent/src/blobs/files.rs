//! The files of the store. Everything here blocks.

use std::fs::{self, File};
use std::io::{self, Seek, SeekFrom, Write};
use std::path::{Path, PathBuf};

use swarmlet_core::model::Digest;
use swarmlet_proto::blobs::{Chunker, Verifier, is_damage};
use swarmlet_proto::{durable, v1};

use super::LocalBlob;

/// The extension of a blob that is not complete.
const PARTIAL: &str = "part";

/// Data is written to the disk in steps of this size. Gigabytes at once would delay the writes of Raft for seconds.
const SYNC_BYTES: u64 = 16 << 20;

/// Opens a blob; `None` if it is missing or damaged. Without the length of its content, it is verified first.
pub(super) fn open(
    path: PathBuf,
    digest: Digest,
    bytes: Option<u64>,
) -> io::Result<Option<LocalBlob>> {
    let file = match File::open(&path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        opened => opened?,
    };
    let blob = LocalBlob {
        bytes: bytes.unwrap_or_default(),
        digest,
        file,
        path: path.clone(),
    };
    if bytes.is_some() {
        return Ok(Some(blob));
    }
    match io::copy(&mut blob.reader()?, &mut io::sink()) {
        Ok(bytes) => open(path, digest, Some(bytes)),
        // The reader has removed it.
        Err(_) if !path.exists() => Ok(None),
        Err(error) => Err(error),
    }
}

/// The blobs in a directory, complete or not.
pub(super) fn list(dir: &Path) -> io::Result<Vec<v1::BlobFile>> {
    let entries = match fs::read_dir(dir) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        entries => entries?,
    };
    let mut files = Vec::new();
    for entry in entries {
        let entry = entry?;
        let name = entry.file_name().to_string_lossy().into_owned();
        let partial = name.strip_suffix(PARTIAL);
        let partial = partial.and_then(|rest| rest.strip_suffix('.'));
        let digest = format!("sha256:{}", partial.unwrap_or(&name));
        // A file can be renamed or removed at this moment.
        if let (Ok(_), Ok(metadata)) = (digest.parse::<Digest>(), entry.metadata()) {
            files.push(v1::BlobFile {
                digest,
                bytes: metadata.len(),
                is_partial: partial.is_some(),
            });
        }
    }
    Ok(files)
}

/// Removes a blob, complete or not.
pub(super) fn remove(path: &Path) -> io::Result<()> {
    for path in [path, &path.with_extension(PARTIAL)] {
        match fs::remove_file(path) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            _ => {}
        }
    }
    Ok(())
}

/// The free space for a directory, which need not exist yet.
pub(super) fn free_bytes(dir: &Path) -> io::Result<u64> {
    let existing = dir.ancestors().find(|dir| dir.exists()).unwrap_or(dir);
    let disk = rustix::fs::statvfs(existing)?;
    Ok(disk.f_bavail.saturating_mul(disk.f_frsize))
}

/// The size of what an earlier transfer of a blob has left.
pub(super) fn partial_bytes(path: &Path) -> u64 {
    fs::metadata(path.with_extension(PARTIAL)).map_or(0, |metadata| metadata.len())
}

/// A blob that is being received.
pub(super) struct Partial {
    /// The name that it will get.
    path: PathBuf,
    file: File,
    chunker: Chunker,
    verifier: Verifier,
    pub(super) chunks: u64,
    /// The length of the file.
    pub(super) bytes: u64,
    synced_bytes: u64,
}

impl Partial {
    /// Continues after the last intact chunk of an earlier transfer, if there was one.
    pub(super) fn resume(path: PathBuf) -> io::Result<Self> {
        path.parent().map_or(Ok(()), durable::private_directory)?;
        let mut options = File::options();
        options.read(true).write(true).create(true).truncate(false);
        let mut file = options.open(path.with_extension(PARTIAL))?;
        let (mut chunker, mut verifier) = (Chunker::default(), Verifier::new()?);
        let (mut chunks, mut bytes) = (0, 0);
        while let Ok(Some(chunk)) = chunker.read(&mut file)
            && verifier.add(&chunk).is_ok()
        {
            chunks += 1;
            bytes += chunk.len() as u64;
        }
        file.set_len(bytes)?;
        file.seek(SeekFrom::Start(bytes))?;
        Ok(Self {
            path,
            file,
            chunker: Chunker::default(),
            verifier,
            chunks,
            bytes,
            synced_bytes: bytes,
        })
    }

    /// Adds the next bytes.
    pub(super) fn write(&mut self, data: &[u8]) -> io::Result<()> {
        let written = self.append(data);
        self.discard_after(written)
    }

    /// Gives the file its name, and returns the length of its content.
    pub(super) fn finish(&self, digest: &Digest) -> io::Result<u64> {
        let bytes = self.discard_after(self.verifier.check(digest))?;
        self.file.sync_all()?;
        durable::publish(&self.path.with_extension(PARTIAL), &self.path)?;
        Ok(bytes)
    }

    fn append(&mut self, data: &[u8]) -> io::Result<()> {
        self.chunker.push(data);
        while let Some(chunk) = self.chunker.pop()? {
            self.verifier.add(&chunk)?;
            self.file.write_all(&chunk)?;
            self.chunks += 1;
            swarmlet_archive::write_ahead(&self.file, self.bytes, self.bytes + chunk.len() as u64);
            self.bytes += chunk.len() as u64;
        }
        if self.bytes >= self.synced_bytes + SYNC_BYTES {
            self.file.sync_data()?;
            self.synced_bytes = self.bytes;
        }
        Ok(())
    }

    /// Removes the file if any of it may be wrong, or if it has filled the disk.
    fn discard_after<T>(&self, result: io::Result<T>) -> io::Result<T> {
        if let Err(error) = &result
            && (is_damage(error) || error.kind() == io::ErrorKind::StorageFull)
        {
            remove(&self.path)?;
        }
        result
    }
}
