//! Writes a backup.

use std::io::{self, BufRead, Read, Write};
use std::iter;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use age::stream::StreamWriter;
use ring::digest::{Context, SHA256};

use super::pipeline::{self, PART_BYTES};
use super::{
    DIFFERENCE_FORMAT, FORMAT, Header, Key, Kind, MAGIC, MAX_HEADER_BYTES, PADDING_UNIT, REMAINDER,
    SKIPPABLE, WAL_FORMAT,
};

/// The default of zstd. It needs about 3 MB, and higher levels are slower than a disk.
const LEVEL: i32 = 3;

/// Takes the content of a backup. Without [`Writer::finish`], readers refuse the result as truncated.
pub struct Writer<W: Write> {
    compressor: zstd::Encoder<'static, Vec<u8>>,
    stored: Stored<W>,
}

/// Encrypts into the output, and keeps account of it.
struct Stored<W> {
    cipher: Cipher,
    output: W,
    hash: Context,
    bytes: u64,
}

/// Encrypts into memory. It is not generic, so that it is compiled once, with this crate's optimisation. Nor does it see the
/// errors of the output, whose kind age would drop.
struct Cipher {
    /// `None` after the end.
    stream: Option<StreamWriter<Pending>>,
    pending: Pending,
    plain_bytes: u64,
}

/// Encrypted bytes on their way to the output. age keeps its writer to itself, so they are shared.
#[derive(Clone, Default)]
struct Pending(Arc<Mutex<Vec<u8>>>);

/// Describes a finished backup as it is stored.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Summary {
    /// The size of the file.
    pub bytes: u64,
    /// What `sha256sum` prints for the file.
    pub sha256: String,
}

impl<W: Write> Writer<W> {
    /// Writes the start of a backup to `output`, which needs no buffer.
    pub fn new(output: W, key: &Key, header: &Header) -> io::Result<Self> {
        let format = match header.kind {
            Kind::Wal => WAL_FORMAT,
            Kind::Difference | Kind::Listing => DIFFERENCE_FORMAT,
            Kind::Cluster | Kind::Volume | Kind::Dump | Kind::Images => FORMAT,
        };
        Self::with_format(output, key, format, &serde_json::to_vec(header)?)
    }

    pub(super) fn with_format(
        output: W,
        key: &Key,
        format: u32,
        header: &[u8],
    ) -> io::Result<Self> {
        let frame = [MAGIC.as_slice(), &format.to_le_bytes(), header].concat();
        if frame.len() > MAX_HEADER_BYTES {
            return Err(io::Error::other("the labels of the backup exceed 1 MiB"));
        }
        let mut stored = Stored {
            cipher: Cipher::new(key)?,
            output,
            hash: Context::new(&SHA256),
            bytes: 0,
        };
        stored.put(&skippable(&frame))?;
        let mut compressor = zstd::Encoder::new(Vec::new(), LEVEL)?;
        compressor.include_checksum(true)?;
        Ok(Self { compressor, stored })
    }

    /// Takes all of `input`, on two processors. The errors of `input` are passed on unchanged.
    pub fn copy_from(&mut self, input: &mut (dyn Read + Send)) -> io::Result<()> {
        let (compressor, mut buffer) = (&mut self.compressor, vec![0; PART_BYTES]);
        let compress = || {
            let length = input.read(&mut buffer)?;
            compressor.write_all(&buffer[..length])?;
            let next = Vec::with_capacity(PART_BYTES + PART_BYTES / 2);
            Ok((length > 0).then(|| std::mem::replace(compressor.get_mut(), next)))
        };
        pipeline::run(compress, |mut parts| {
            while let part @ [_, ..] = parts.fill_buf()? {
                self.stored.put(part)?;
                let length = part.len();
                parts.consume(length);
            }
            Ok(())
        })
    }

    /// Writes the end, flushes the output and returns it.
    pub fn finish(self) -> io::Result<(W, Summary)> {
        let Self {
            compressor,
            mut stored,
        } = self;
        stored.put(&compressor.finish()?)?;
        stored.cipher.finish()?;
        stored.take_pending()?;
        stored.output.flush()?;
        let (hash, bytes) = (stored.hash.finish(), stored.bytes);
        let sha256 = String::from_iter(hash.as_ref().iter().map(|byte| format!("{byte:02x}")));
        Ok((stored.output, Summary { bytes, sha256 }))
    }

    fn store_compressed(&mut self) -> io::Result<()> {
        self.stored.put(self.compressor.get_ref())?;
        self.compressor.get_mut().clear();
        Ok(())
    }
}

impl<W: Write> Write for Writer<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let written = self.compressor.write(bytes)?;
        self.store_compressed().map(|()| written)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.compressor.flush()?;
        self.store_compressed()?;
        self.stored.output.flush()
    }
}

impl<W: Write> Stored<W> {
    fn put(&mut self, plain: &[u8]) -> io::Result<()> {
        self.cipher.encrypt(plain)?;
        self.take_pending()
    }

    fn take_pending(&mut self) -> io::Result<()> {
        let mut pending = self.cipher.pending.bytes();
        self.output.write_all(&pending)?;
        self.hash.update(&pending);
        self.bytes += pending.len() as u64;
        pending.clear();
        Ok(())
    }
}

impl Cipher {
    fn new(key: &Key) -> io::Result<Self> {
        let (recipient, pending) = (key.0[0].to_public(), Pending::default());
        let recipients = iter::once(&recipient as &dyn age::Recipient);
        let encryptor = age::Encryptor::with_recipients(recipients).map_err(io::Error::other)?;
        Ok(Self {
            stream: Some(encryptor.wrap_output(pending.clone())?),
            pending,
            plain_bytes: 0,
        })
    }

    #[inline(never)]
    fn encrypt(&mut self, plain: &[u8]) -> io::Result<()> {
        self.plain_bytes += plain.len() as u64;
        self.stream
            .as_mut()
            .ok_or(io::ErrorKind::BrokenPipe)?
            .write_all(plain)
    }

    /// Adds the padding and the last chunk.
    fn finish(&mut self) -> io::Result<()> {
        let unpadded = (self.plain_bytes + 8) % PADDING_UNIT;
        let padding = (PADDING_UNIT + REMAINDER - unpadded) % PADDING_UNIT;
        self.encrypt(&skippable(&vec![0; padding as usize]))?;
        self.stream
            .take()
            .ok_or(io::ErrorKind::BrokenPipe)?
            .finish()
            .map(drop)
    }
}

impl Pending {
    fn bytes(&self) -> MutexGuard<'_, Vec<u8>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Write for Pending {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.bytes().write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

fn skippable(frame: &[u8]) -> Vec<u8> {
    [&SKIPPABLE[..], &(frame.len() as u32).to_le_bytes(), frame].concat()
}
