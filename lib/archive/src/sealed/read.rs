//! Reads a backup, and finds the reason if that fails.

use std::io::{self, BufReader, Chain, Read, Write};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use age::DecryptError;
use age::stream::StreamReader;

use super::pipeline::{self, PART_BYTES};
use super::{
    Error, Header, Key, MAGIC, MAX_HEADER_BYTES, PADDING_UNIT, REMAINDER, SKIPPABLE, WAL_FORMAT,
};

const AGE_MAGIC: &[u8] = b"age-encryption.org/";
/// Ours has about 300 bytes. age itself would collect a header of any length in memory.
const MAX_AGE_HEADER_BYTES: u64 = 16 << 10;
/// From the specification of age: a chunk has 64 KiB and a tag.
const TAG_BYTES: u64 = 16;
const CHUNK_BYTES: u64 = (64 << 10) + TAG_BYTES;

type Plain<'a> = StreamReader<Chain<&'static [u8], Watched<'a>>>;

/// Yields the content of a backup. It reports the end only if the whole backup was intact.
///
/// It is not generic, so that it is compiled once, with this crate's optimisation.
pub struct Reader<'a> {
    header: Header,
    content: zstd::Decoder<'static, BufReader<Plain<'a>>>,
    input: Watch,
}

impl<'a> Reader<'a> {
    /// Reads and checks the header. `input` needs no buffer.
    pub fn open(input: impl Read + Send + 'a, key: &Key) -> Result<Self, Error> {
        Self::open_boxed(Box::new(input), key)
    }

    fn open_boxed(input: Box<dyn Read + Send + 'a>, key: &Key) -> Result<Self, Error> {
        let watch = Watch::default();
        let mut plain = decrypt(Watched(input, watch.clone()), key)?;
        let header = read_header(&mut plain, &watch)?;
        Ok(Self {
            header,
            content: zstd::Decoder::new(plain)?,
            input: watch,
        })
    }

    /// What the backup contains.
    pub fn header(&self) -> &Header {
        &self.header
    }

    /// Writes all of the content to `output`, on two processors, and returns its length. Nothing may have been read before.
    pub fn copy_to(self, output: &mut dyn Write) -> io::Result<u64> {
        let (mut plain, input) = (self.content.finish(), self.input);
        let decrypt = || {
            let mut part = Vec::with_capacity(PART_BYTES);
            let read = plain
                .by_ref()
                .take(PART_BYTES as u64)
                .read_to_end(&mut part);
            Ok((read.map_err(|_| input.reason())? > 0).then_some(part))
        };
        pipeline::run(decrypt, |parts| {
            let (mut content, mut buffer, mut total) =
                (zstd::Decoder::with_buffer(parts)?, vec![0; PART_BYTES], 0);
            while let length @ 1.. = content.read(&mut buffer).or(Err(Error::Altered))? {
                output.write_all(&buffer[..length])?;
                total += length as u64;
            }
            Ok(total)
        })
    }

    /// Discards the rest of the content, and succeeds if the whole backup was intact.
    pub fn finish(mut self) -> Result<(), Error> {
        io::copy(&mut self, &mut io::sink())?;
        Ok(())
    }
}

impl Read for Reader<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if !self.input.get().refused
            && let Ok(length) = self.content.read(buffer)
        {
            return Ok(length);
        }
        Err(self.input.reason().into())
    }
}

fn decrypt<'a>(mut input: Watched<'a>, key: &Key) -> Result<Plain<'a>, Error> {
    let watch = input.1.clone();
    let mut start = Vec::new();
    let read = (&mut input)
        .take(AGE_MAGIC.len() as u64)
        .read_to_end(&mut start);
    read.map_err(|_| watch.reason())?;
    if !AGE_MAGIC.starts_with(&start) {
        return Err(Error::NotABackup);
    }
    let decryptor = age::Decryptor::new(AGE_MAGIC.chain(input)).map_err(|_| watch.reason())?;
    {
        let mut seen = watch.get();
        seen.in_payload = true;
        seen.bytes = 0;
    }
    let keys = key.0.iter().map(|it| it as &dyn age::Identity);
    decryptor.decrypt(keys).map_err(|error| match error {
        DecryptError::NoMatchingKeys => Error::WrongKey,
        _ => Error::Altered,
    })
}

fn read_header(plain: &mut impl Read, watch: &Watch) -> Result<Header, Error> {
    let mut word = || {
        let mut word = [0; 4];
        plain.read_exact(&mut word).map_err(|_| watch.reason())?;
        Ok::<_, Error>(word)
    };
    if word()? != SKIPPABLE {
        return Err(Error::NotABackup);
    }
    let length = u32::from_le_bytes(word()?) as usize;
    if [word()?, word()?].concat() != MAGIC {
        return Err(Error::NotABackup);
    }
    // The version comes before everything that a later format may change.
    let format = u32::from_le_bytes(word()?);
    if format > WAL_FORMAT {
        return Err(Error::Newer(format));
    }
    let before_json = MAGIC.len() + 4;
    if !(before_json..=MAX_HEADER_BYTES).contains(&length) {
        return Err(Error::Altered);
    }
    let mut json = vec![0; length - before_json];
    plain.read_exact(&mut json).map_err(|_| watch.reason())?;
    serde_json::from_slice(&json).map_err(|_| Error::Altered)
}

/// What has happened to the input. age and zstd own the input, and their errors do not say this.
#[derive(Default)]
struct Seen {
    /// Counts from the start of age's header, and then from the start of its payload.
    bytes: u64,
    in_payload: bool,
    ended: bool,
    failure: Option<(io::ErrorKind, String)>,
    /// After one error, a later read must not look like the regular end.
    refused: bool,
}

#[derive(Clone, Default)]
struct Watch(Arc<Mutex<Seen>>);

impl Watch {
    fn get(&self) -> MutexGuard<'_, Seen> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Explains an error of age or zstd.
    fn reason(&self) -> Error {
        let mut seen = self.get();
        seen.refused = true;
        let has_full_length =
            seen.in_payload && seen.bytes % CHUNK_BYTES % PADDING_UNIT == REMAINDER + TAG_BYTES;
        match &seen.failure {
            Some((kind, text)) => Error::Io(io::Error::new(*kind, text.clone())),
            None if seen.ended && !has_full_length => Error::Truncated,
            None => Error::Altered,
        }
    }
}

struct Watched<'a>(Box<dyn Read + Send + 'a>, Watch);

impl Read for Watched<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let result = loop {
            match self.0.read(buffer) {
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                result => break result,
            }
        };
        let mut seen = self.1.get();
        match &result {
            Ok(0) => seen.ended |= !buffer.is_empty(),
            Ok(length) => seen.bytes += *length as u64,
            Err(error) => seen.failure = Some((error.kind(), error.to_string())),
        }
        if !seen.in_payload && seen.bytes > MAX_AGE_HEADER_BYTES {
            return Err(io::ErrorKind::InvalidData.into());
        }
        result
    }
}
