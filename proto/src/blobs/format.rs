//! The format of a blob: a sequence of *chunks*, each a zstd frame with 512 KiB of the content. The last has the rest.
//!
//! Chunks are compressed separately, so a transfer can continue after any of them, even from a sender that compresses
//! differently. Each has its length before it, in a frame that zstd skips: `zstd -d` reads the file of a blob.

use std::io::{self, Read, Seek, Write};

use bytes::{Buf, Bytes, BytesMut};
use ring::digest::{Context, SHA256};
use swarmlet_core::model::Digest;
use zstd::bulk::{Compressor, Decompressor};

/// The content of a chunk. Larger ones would compress little better, and each party holds a few in memory.
const CHUNK_BYTES: usize = 512 << 10;

/// The most that zstd makes of content that does not compress.
const MAX_FRAME_BYTES: usize = CHUNK_BYTES + (CHUNK_BYTES >> 7);

/// A skippable frame with four bytes, which are the length of the next frame.
const MAGIC: [u8; 8] = [0x50, 0x2A, 0x4D, 0x18, 4, 0, 0, 0];
const HEADER_BYTES: usize = MAGIC.len() + 4;

/// The default of zstd, which is faster than most uplinks.
const LEVEL: i32 = 3;

/// Whether an error of this module means that the data is wrong, as opposed to a failure of the disk or the connection.
#[must_use]
pub fn is_damage(error: &io::Error) -> bool {
    error.kind() == io::ErrorKind::InvalidData
}

fn damage(text: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, text)
}

/// The digest of a content in memory.
#[must_use]
pub fn digest_of(content: &[u8]) -> Digest {
    let mut hash = Context::new(&SHA256);
    hash.update(content);
    finish(hash)
}

fn finish(hash: Context) -> Digest {
    let mut digest = [0; 32];
    digest.copy_from_slice(hash.finish().as_ref());
    Digest(digest)
}

/// Writes a content as a blob, without its first `skipped` chunks, and returns the digest of all of it. After each chunk,
/// `progress` gets the numbers of bytes that were read and written for it.
///
/// # Errors
/// Those of `content` and `output`.
pub fn encode(
    mut content: impl Read,
    skipped: u64,
    mut output: impl Write,
    mut progress: impl FnMut(u64, u64),
) -> io::Result<Digest> {
    let (mut hash, mut compressor) = (Context::new(&SHA256), Compressor::new(LEVEL)?);
    let mut plain = Vec::with_capacity(CHUNK_BYTES);
    for position in 0..u64::MAX {
        plain.clear();
        let mut chunk = content.by_ref().take(CHUNK_BYTES as u64);
        if chunk.read_to_end(&mut plain)? == 0 {
            break;
        }
        hash.update(&plain);
        let mut written = 0;
        if position >= skipped {
            let frame = compressor.compress(&plain)?;
            output.write_all(&MAGIC)?;
            output.write_all(&(frame.len() as u32).to_le_bytes())?;
            output.write_all(&frame)?;
            written = HEADER_BYTES + frame.len();
        }
        progress(plain.len() as u64, written as u64);
    }
    Ok(finish(hash))
}

/// The length of the frame that follows a header.
fn frame_length(header: &[u8]) -> io::Result<usize> {
    let length = header.strip_prefix(&MAGIC[..]);
    let length = length.and_then(|rest| <[u8; 4]>::try_from(rest).ok());
    let length = length.map(|bytes| u32::from_le_bytes(bytes) as usize);
    length
        .filter(|length| *length <= MAX_FRAME_BYTES)
        .ok_or_else(|| damage("a chunk has no valid header"))
}

/// Moves a file past the first chunks of its blob.
///
/// # Errors
/// The file cannot be read, is damaged, or has fewer chunks.
pub fn skip_chunks(file: &mut (impl Read + Seek), count: u64) -> io::Result<()> {
    let mut header = [0; HEADER_BYTES];
    for _ in 0..count {
        file.read_exact(&mut header)?;
        file.seek_relative(frame_length(&header)? as i64)?;
    }
    Ok(())
}

/// Splits the bytes of a blob into chunks.
#[derive(Debug, Default)]
pub struct Chunker {
    rest: BytesMut,
}

impl Chunker {
    /// Adds the next bytes.
    pub fn push(&mut self, data: &[u8]) {
        self.rest.extend_from_slice(data);
    }

    /// Takes the next chunk with its header, if it is complete.
    ///
    /// # Errors
    /// The bytes are no blob.
    pub fn pop(&mut self) -> io::Result<Option<Bytes>> {
        let Some(header) = self.rest.get(..HEADER_BYTES) else {
            return Ok(None);
        };
        let length = HEADER_BYTES + frame_length(header)?;
        Ok((self.rest.len() >= length).then(|| self.rest.split_to(length).freeze()))
    }

    /// Takes the next chunk, and reads from `input` as needed. Returns `None` at the end.
    ///
    /// # Errors
    /// Those of `input`, or the bytes are no blob or end within a chunk.
    pub fn read(&mut self, input: &mut impl Read) -> io::Result<Option<Bytes>> {
        let mut buffer = vec![0; 64 << 10];
        loop {
            if let Some(chunk) = self.pop()? {
                return Ok(Some(chunk));
            }
            match input.read(&mut buffer)? {
                0 if self.rest.is_empty() => return Ok(None),
                0 => return Err(damage("the last chunk is cut off")),
                length => self.push(&buffer[..length]),
            }
        }
    }
}

/// Unpacks the chunks of a blob in order, and computes its digest.
pub struct Verifier {
    decompressor: Decompressor<'static>,
    hash: Context,
    bytes: u64,
}

impl Verifier {
    /// Starts before the first chunk.
    ///
    /// # Errors
    /// There is no memory.
    pub fn new() -> io::Result<Self> {
        Ok(Self {
            decompressor: Decompressor::new()?,
            hash: Context::new(&SHA256),
            bytes: 0,
        })
    }

    /// Returns the content of the next chunk, which comes from a [`Chunker`].
    ///
    /// # Errors
    /// The chunk is damaged.
    pub fn add(&mut self, chunk: &[u8]) -> io::Result<Vec<u8>> {
        if !self.bytes.is_multiple_of(CHUNK_BYTES as u64) {
            return Err(damage("a chunk follows the last one"));
        }
        let frame = chunk.get(HEADER_BYTES..).unwrap_or_default();
        let plain = self.decompressor.decompress(frame, CHUNK_BYTES).ok();
        let plain = plain.filter(|plain| !plain.is_empty());
        let plain = plain.ok_or_else(|| damage("a chunk cannot be unpacked"))?;
        self.hash.update(&plain);
        self.bytes += plain.len() as u64;
        Ok(plain)
    }

    /// Returns the length of the content.
    ///
    /// # Errors
    /// The chunks so far do not have this digest.
    pub fn check(&self, expected: &Digest) -> io::Result<u64> {
        match finish(self.hash.clone()) == *expected {
            true => Ok(self.bytes),
            false => Err(damage("the content does not match its digest")),
        }
    }
}

/// Reads the content of a blob. It reports the end only if the content has the digest.
pub struct Decoder<R> {
    input: R,
    digest: Digest,
    chunker: Chunker,
    verifier: Verifier,
    rest: Bytes,
}

impl<R: Read> Decoder<R> {
    /// `input` has the blob, and nothing after it.
    ///
    /// # Errors
    /// There is no memory.
    pub fn new(input: R, digest: Digest) -> io::Result<Self> {
        Ok(Self {
            input,
            digest,
            chunker: Chunker::default(),
            verifier: Verifier::new()?,
            rest: Bytes::new(),
        })
    }
}

impl<R: Read> Read for Decoder<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.rest.is_empty() {
            let Some(chunk) = self.chunker.read(&mut self.input)? else {
                return self.verifier.check(&self.digest).map(|_| 0);
            };
            self.rest = self.verifier.add(&chunk)?.into();
        }
        let length = buffer.len().min(self.rest.len());
        self.rest.copy_to_slice(&mut buffer[..length]);
        Ok(length)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Bytes that do not compress.
    fn noise(length: usize) -> Vec<u8> {
        let blocks = (0u32..).flat_map(|number| digest_of(&number.to_le_bytes()).0);
        blocks.take(length).collect()
    }

    fn encoded(content: &[u8], skipped: u64) -> Vec<u8> {
        let mut blob = Vec::new();
        let digest = encode(content, skipped, &mut blob, |_, _| {}).unwrap();
        assert_eq!(digest, digest_of(content));
        blob
    }

    fn decoded(blob: &[u8], digest: Digest) -> io::Result<Vec<u8>> {
        let mut content = Vec::new();
        Decoder::new(blob, digest)?.read_to_end(&mut content)?;
        Ok(content)
    }

    #[test]
    fn contents_of_any_length_read_back_also_with_plain_zstd() {
        for length in [0, 1, CHUNK_BYTES, 2 * CHUNK_BYTES + 7] {
            let content = noise(length);
            let blob = encoded(&content, 0);
            assert!(decoded(&blob, digest_of(&content)).unwrap() == content);
            assert!(length == 0 || zstd::decode_all(&blob[..]).unwrap() == content);
        }
    }

    #[test]
    fn a_client_and_a_holder_continue_at_the_same_place() {
        let content = noise(2 * CHUNK_BYTES + 7);
        let blob = encoded(&content, 0);
        for skipped in 0..=3 {
            let mut file = io::Cursor::new(&blob);
            skip_chunks(&mut file, skipped).unwrap();
            assert!(blob[file.position() as usize..] == encoded(&content, skipped));
        }
        assert!(skip_chunks(&mut io::Cursor::new(&blob), 4).is_err());
    }

    #[test]
    fn damage_never_looks_like_the_end() {
        let content = noise(CHUNK_BYTES + 7);
        let (blob, digest) = (encoded(&content, 0), digest_of(&content));
        let first = blob.len() - encoded(&content, 1).len();
        let flipped = [0, 10, 12, 1000, blob.len() - 1].map(|position| {
            let mut blob = blob.clone();
            blob[position] ^= 0x40;
            blob
        });
        let cut = [0, 5, first, blob.len() - 1].map(|length| blob[..length].to_vec());
        for damaged in flipped.into_iter().chain(cut).chain([blob.repeat(2)]) {
            assert!(is_damage(&decoded(&damaged, digest).err().unwrap()));
        }
    }
}
