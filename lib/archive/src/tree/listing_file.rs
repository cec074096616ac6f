//! A [`Listing`] as a stream, which is stored next to a full backup.
//!
//! ```text
//! listing = settled entry
//! entry   = length name inode size mtime mtime-ns ctime ctime-ns flags [checksum] count entry…
//! ```
//!
//! Each number has 8 bytes, the lowest first. No restore needs a listing: without one, the next backup is a full one.

use std::io::{self, BufReader, BufWriter, Read, Write};

use super::listing::{Listing, Notes, Seen, Settled, Stamp};
use super::{BUFFER_BYTES, MAX_DEPTH};

/// More than any file system allows.
const MAX_NAME_BYTES: u64 = 4096;

impl Listing {
    /// Writes it to `output`, which needs no buffer.
    pub fn write(&self, output: &mut dyn Write) -> io::Result<()> {
        let mut output = BufWriter::with_capacity(BUFFER_BYTES, output);
        output.write_all(&self.settled.0.to_le_bytes())?;
        write_entry(&mut output, &self.top)?;
        output.flush()
    }

    /// Reads `input` to its end.
    pub fn read(input: &mut dyn Read) -> io::Result<Self> {
        let mut input = BufReader::with_capacity(BUFFER_BYTES, input);
        let settled = Settled(i64::from_le_bytes(bytes(&mut input)?));
        let top = read_entry(&mut input, 0)?;
        if input.read(&mut [0])? > 0 {
            return Err(malformed());
        }
        Ok(Self { top, settled })
    }
}

fn write_entry(output: &mut impl Write, entry: &Seen) -> io::Result<()> {
    let Seen {
        name,
        stamp,
        notes,
        children,
    } = entry;
    output.write_all(&(name.len() as u64).to_le_bytes())?;
    output.write_all(name)?;
    let flags = [
        notes.is_link,
        notes.is_torn,
        notes.is_database,
        notes.is_directory,
        notes.checksum.is_some(),
    ];
    let flags = flags
        .iter()
        .rev()
        .fold(0, |bits, &flag| bits << 1 | u64::from(flag));
    let times =
        [stamp.mtime.0, stamp.mtime.1, stamp.ctime.0, stamp.ctime.1].map(i64::cast_unsigned);
    for number in [stamp.inode.1, stamp.size]
        .into_iter()
        .chain(times)
        .chain([flags])
    {
        output.write_all(&number.to_le_bytes())?;
    }
    if let Some(checksum) = &notes.checksum {
        output.write_all(checksum)?;
    }
    output.write_all(&(children.len() as u64).to_le_bytes())?;
    children
        .iter()
        .try_for_each(|child| write_entry(output, child))
}

fn read_entry(input: &mut impl Read, depth: usize) -> io::Result<Seen> {
    let length = u64::from_le_bytes(bytes(input)?);
    if length > MAX_NAME_BYTES || depth > MAX_DEPTH + 1 {
        return Err(malformed());
    }
    let mut name = vec![0; length as usize].into_boxed_slice();
    input.read_exact(&mut name)?;
    let mut number = || bytes(input).map(i64::from_le_bytes);
    let stamp = Stamp {
        inode: (0, number()?.cast_unsigned()),
        size: number()?.cast_unsigned(),
        mtime: (number()?, number()?),
        ctime: (number()?, number()?),
    };
    let flags = number()?;
    let [is_link, is_torn, is_database, is_directory, has_checksum] =
        std::array::from_fn(|bit| flags >> bit & 1 == 1);
    let checksum = has_checksum.then(|| bytes(input)).transpose()?;
    let mut children = Vec::new();
    for _ in 0..u64::from_le_bytes(bytes(input)?) {
        children.push(read_entry(input, depth + 1)?);
    }
    let notes = Notes {
        is_directory,
        is_link,
        is_torn,
        is_database,
        checksum,
    };
    Ok(Seen {
        name,
        stamp,
        notes,
        children: children.into(),
    })
}

fn bytes<const N: usize>(input: &mut impl Read) -> io::Result<[u8; N]> {
    let mut bytes = [0; N];
    input.read_exact(&mut bytes).map(|()| bytes)
}

fn malformed() -> io::Error {
    io::Error::new(
        io::ErrorKind::InvalidData,
        "the listing of the full backup is malformed",
    )
}
