//! Writes the headers of entries: ustar, with pax records for all that ustar cannot hold.
//!
//! The `tar` crate neither writes holes in the pax format nor reads them, and takes files by path.

use std::io::{self, Write};
use std::ops::Range;

use rustix::fs::FileType;

use super::entry::{
    ATTRIBUTE_KEY, BLOCK, DELETE_KEY, Entry, Kind, USTAR, checksum, field, padding, stored,
};

/// Writes all that precedes the data of an entry.
pub(super) fn entry(output: &mut impl Write, entry: &Entry) -> io::Result<()> {
    let mut header = Header::new();
    let mut name = [b"./", entry.path.as_slice()].concat();
    let (mut map, mut length) = (Vec::new(), 0);
    header.block[field::TYPE] = match &entry.kind {
        Kind::Deleted => {
            header.record(DELETE_KEY, &name);
            return extension(output, b'g', &header.records);
        }
        Kind::File { size, extents } => {
            length = stored(extents);
            if length < *size {
                // Version 1.0 of GNU's format. A program that does not know it extracts the map and the data, and must
                // not do so under the real name.
                header.record(b"GNU.sparse.major", b"1");
                header.record(b"GNU.sparse.minor", b"0");
                header.record(b"GNU.sparse.name", &name);
                header.record(b"GNU.sparse.realsize", size.to_string().as_bytes());
                name = [b"./GNUSparseFile.0/", entry.path.as_slice()].concat();
                name.truncate(field::NAME.len());
                map = sparse_map(*size, extents);
            }
            b'0'
        }
        Kind::HardLink(first) => {
            header.text(
                field::LINK,
                b"linkpath",
                &[b"./", first.as_slice()].concat(),
            );
            b'1'
        }
        Kind::Symlink(target) => {
            header.text(field::LINK, b"linkpath", target);
            b'2'
        }
        Kind::Special(kind, major, minor) => {
            // Linux has 12 and 20 bits for these, and the fields have 21.
            octal(&mut header.block[field::MAJOR], (*major).into());
            octal(&mut header.block[field::MINOR], (*minor).into());
            match kind {
                FileType::CharacterDevice => b'3',
                FileType::BlockDevice => b'4',
                _ => b'6',
            }
        }
        Kind::Directory => {
            name.extend((!entry.path.is_empty()).then_some(b'/'));
            b'5'
        }
    };
    let properties = &entry.properties;
    header.text(field::NAME, b"path", &name);
    octal(&mut header.block[field::MODE], properties.mode.into());
    header.number(field::UID, b"uid", properties.uid.into());
    header.number(field::GID, b"gid", properties.gid.into());
    header.number(field::SIZE, b"size", length + map.len() as u64);
    header.time(properties.mtime);
    for (name, value) in &properties.attributes {
        header.record(&attribute_key(name), value);
    }
    if !header.records.is_empty() {
        extension(output, b'x', &header.records)?;
    }
    output.write_all(&header.finish())?;
    output.write_all(&map)
}

/// Completes the last block of data that has this length.
pub(super) fn pad(output: &mut impl Write, length: u64) -> io::Result<()> {
    output.write_all(&[0; BLOCK][..padding(length)])
}

pub(super) fn end(output: &mut impl Write) -> io::Result<()> {
    output.write_all(&[0; 2 * BLOCK])?;
    output.flush()
}

struct Header {
    block: [u8; BLOCK],
    records: Vec<u8>,
}

impl Header {
    fn new() -> Self {
        let mut block = [0; BLOCK];
        block[field::MAGIC].copy_from_slice(USTAR);
        for number in [
            field::MODE,
            field::UID,
            field::GID,
            field::SIZE,
            field::MTIME,
        ] {
            octal(&mut block[number], 0);
        }
        let records = Vec::new();
        Self { block, records }
    }

    /// Adds `LENGTH KEY=VALUE\n`, where the length includes its own digits.
    fn record(&mut self, key: &[u8], value: &[u8]) {
        let rest = key.len() + value.len() + 3;
        let digits = |number: usize| number.ilog10() as usize + 1;
        let length = (rest + digits(rest + digits(rest))).to_string();
        for part in [length.as_bytes(), b" ", key, b"=", value, b"\n"] {
            self.records.extend_from_slice(part);
        }
    }

    fn text(&mut self, field: Range<usize>, key: &[u8], text: &[u8]) {
        let length = text.len().min(field.len());
        self.block[field][..length].copy_from_slice(&text[..length]);
        if length < text.len() {
            self.record(key, text);
        }
    }

    fn number(&mut self, field: Range<usize>, key: &[u8], number: u64) {
        if !octal(&mut self.block[field], number) {
            self.record(key, number.to_string().as_bytes());
        }
    }

    fn time(&mut self, (seconds, nanoseconds): (i64, i64)) {
        let field = &mut self.block[field::MTIME];
        let fits = u64::try_from(seconds).is_ok_and(|seconds| octal(field, seconds));
        if !fits || nanoseconds != 0 {
            let total = i128::from(seconds) * 1_000_000_000 + i128::from(nanoseconds);
            let sign = if total < 0 { "-" } else { "" };
            let (whole, fraction) = (total.abs() / 1_000_000_000, total.abs() % 1_000_000_000);
            self.record(b"mtime", format!("{sign}{whole}.{fraction:09}").as_bytes());
        }
    }

    fn finish(mut self) -> [u8; BLOCK] {
        let sum = checksum(&self.block);
        octal(&mut self.block[field::CHECKSUM], sum);
        self.block
    }
}

/// Writes pax records as an entry of the type `x` or `g`.
fn extension(output: &mut impl Write, kind: u8, records: &[u8]) -> io::Result<()> {
    let mut header = Header::new();
    header.text(field::NAME, b"path", b"./PaxHeader");
    octal(&mut header.block[field::SIZE], records.len() as u64);
    header.block[field::TYPE] = kind;
    output.write_all(&header.finish())?;
    output.write_all(records)?;
    pad(output, records.len() as u64)
}

/// Fills all but the last byte of a field. Returns whether the number fits; the field is unchanged otherwise.
fn octal(field: &mut [u8], number: u64) -> bool {
    let digits = field.len() - 1;
    let fits = number >> (3 * digits) == 0;
    if fits {
        for (place, digit) in field[..digits].iter_mut().rev().enumerate() {
            *digit = b'0' + ((number >> (3 * place)) & 7) as u8;
        }
    }
    fits
}

fn sparse_map(size: u64, extents: &[Range<u64>]) -> Vec<u8> {
    // GNU tar takes the size of the file from the last extent, which may be empty.
    let mut map = format!("{}\n", extents.len() + 1).into_bytes();
    for extent in extents.iter().chain([&(size..size)]) {
        map.extend(format!("{}\n{}\n", extent.start, extent.end - extent.start).bytes());
    }
    map.resize(map.len().next_multiple_of(BLOCK), 0);
    map
}

/// A key cannot contain `=`, so GNU tar escapes it.
fn attribute_key(name: &[u8]) -> Vec<u8> {
    let mut key = ATTRIBUTE_KEY.to_vec();
    for &byte in name {
        match byte {
            b'%' => key.extend_from_slice(b"%25"),
            b'=' => key.extend_from_slice(b"%3D"),
            _ => key.push(byte),
        }
    }
    key
}
