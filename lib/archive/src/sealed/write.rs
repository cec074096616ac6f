//! Writes a backup.

use std::io::{self, Write};
use std::iter;
use std::sync::{Arc, OnceLock};

use age::stream::StreamWriter;
use ring::digest::{Context, SHA256};

use super::{
    DIFFERENCE_FORMAT, FORMAT, Header, Key, Kind, MAGIC, MAX_HEADER_BYTES, PADDING_UNIT, REMAINDER,
    SKIPPABLE, WAL_FORMAT,
};

/// The default of zstd. It needs about 3 MB, and higher levels are slower than a disk.
const LEVEL: i32 = 3;

/// Takes the content of a backup. Without [`Writer::finish`], readers refuse the result as truncated.
pub struct Writer<W: Write> {
    content: zstd::Encoder<'static, Counted<StreamWriter<Counted<Hashed<W>>>>>,
}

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
        let recipient = key.0[0].to_public();
        let recipients = iter::once(&recipient as &dyn age::Recipient);
        let encryptor = age::Encryptor::with_recipients(recipients).map_err(io::Error::other)?;
        let failure = Arc::new(OnceLock::new());
        let output = Counted::new(Hashed {
            output,
            hash: Context::new(&SHA256),
            failure: Arc::clone(&failure),
        });
        // age drops the kind of an error while it writes its header, and quotes the error's debug form.
        let original = |error| match failure.get() {
            Some((kind, text)) => io::Error::new(*kind, text.as_str()),
            None => error,
        };
        let mut plain = Counted::new(encryptor.wrap_output(output).map_err(original)?);
        write_skippable(&mut plain, &frame)?;
        let mut content = zstd::Encoder::new(plain, LEVEL)?;
        content.include_checksum(true)?;
        Ok(Self { content })
    }

    /// Writes the end, flushes the output and returns it.
    pub fn finish(self) -> io::Result<(W, Summary)> {
        let mut plain = self.content.finish()?;
        let unpadded = (plain.bytes + 8) % PADDING_UNIT;
        let padding = (PADDING_UNIT + REMAINDER - unpadded) % PADDING_UNIT;
        write_skippable(&mut plain, &vec![0; padding as usize])?;
        let Counted { inner, bytes } = plain.inner.finish()?;
        let Hashed {
            mut output, hash, ..
        } = inner;
        output.flush()?;
        let hash = hash.finish();
        let sha256 = String::from_iter(hash.as_ref().iter().map(|byte| format!("{byte:02x}")));
        Ok((output, Summary { bytes, sha256 }))
    }
}

impl<W: Write> Write for Writer<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.content.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.content.flush()
    }
}

fn write_skippable(output: &mut impl Write, frame: &[u8]) -> io::Result<()> {
    output.write_all(&SKIPPABLE)?;
    output.write_all(&(frame.len() as u32).to_le_bytes())?;
    output.write_all(frame)
}

struct Counted<W> {
    inner: W,
    bytes: u64,
}

impl<W> Counted<W> {
    fn new(inner: W) -> Self {
        Self { inner, bytes: 0 }
    }
}

impl<W: Write> Write for Counted<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let written = self.inner.write(bytes)?;
        self.bytes += written as u64;
        Ok(written)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.inner.flush()
    }
}

struct Hashed<W> {
    output: W,
    hash: Context,
    /// The first error of `output`.
    failure: Arc<OnceLock<(io::ErrorKind, String)>>,
}

impl<W: Write> Write for Hashed<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let written = self.output.write(bytes).inspect_err(|error| {
            self.failure
                .get_or_init(|| (error.kind(), error.to_string()));
        })?;
        self.hash.update(&bytes[..written]);
        Ok(written)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.output.flush()
    }
}
