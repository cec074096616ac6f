//! Reads the headers of entries in the formats ustar, pax and GNU. Every length in the input has a limit.

use std::collections::BTreeMap;
use std::io::{self, Read, Write};
use std::ops::Range;
use std::str::FromStr;

use rustix::fs::FileType;

use super::entry::{
    ATTRIBUTE_KEY, Attributes, BLOCK, DELETE_KEY, Entry, Kind, Properties, USTAR, checksum, field,
    padding, stored, whole,
};
use super::holes::MAX_EXTENTS;
use super::target::Inside;
use super::{Error, shown};

/// Limits the long names and attributes of one entry. One attribute has at most 64 KiB.
const MAX_EXTENSION_BYTES: u64 = 8 << 20;

type Block = [u8; BLOCK];
type Records = BTreeMap<Vec<u8>, Vec<u8>>;

/// Reads up to the data of the next entry. At the end of the archive, reads the rest of the input.
pub(super) fn entry(input: &mut impl Read) -> Result<Option<Entry>, Error> {
    let mut records = Records::new();
    let mut allowed = MAX_EXTENSION_BYTES;
    loop {
        let block = read_block(input)?;
        if block == [0; BLOCK] {
            return end(input).map(|()| None);
        }
        if number::<u64>(&block[field::CHECKSUM]).ok() != Some(checksum(&block)) {
            return Err(invalid("a header has a wrong checksum"));
        }
        let kind = block[field::TYPE];
        if !b"xgLKV".contains(&kind) {
            return described(input, &block, &records).map(Some);
        }
        let length: u64 = number(&block[field::SIZE])?;
        let left = allowed.checked_sub(length);
        allowed = left.ok_or_else(|| invalid("the headers of an entry exceed 8 MiB"))?;
        let mut data = vec![0; length as usize + padding(length)];
        fill(input, &mut data)?;
        data.truncate(length as usize);
        match kind {
            b'x' => records.extend(parse_records(&data)?),
            b'L' => records.extend([(b"path".to_vec(), text(&data).to_vec())]),
            b'K' => records.extend([(b"linkpath".to_vec(), text(&data).to_vec())]),
            // Other global records are comments, such as the commit of `git archive`.
            b'g' => {
                if let Some(path) = parse_records(&data)?.remove(DELETE_KEY) {
                    return Ok(Some(Entry {
                        path,
                        kind: Kind::Deleted,
                        properties: Properties::default(),
                    }));
                }
            }
            // The label of a tape.
            _ => {}
        }
    }
}

/// Like [`entry`], with paths in the form of [`Inside`], which can be compared and encoded again.
pub(super) fn entry_inside(input: &mut impl Read) -> Result<Option<Entry>, Error> {
    let Some(mut entry) = entry(input)? else {
        return Ok(None);
    };
    entry.path = Inside::new(&entry.path)?.bytes().to_vec();
    if let Kind::HardLink(first) = &mut entry.kind {
        *first = Inside::new(first)?.bytes().to_vec();
    }
    Ok(Some(entry))
}

/// Copies exactly `length` bytes.
pub(super) fn pass_on(
    input: &mut impl Read,
    length: u64,
    output: &mut impl Write,
) -> Result<(), Error> {
    let copied = io::copy(&mut input.take(length), output).map_err(Error::Stream)?;
    (copied == length).then_some(()).ok_or(Error::Truncated)
}

pub(super) fn fill(input: &mut impl Read, buffer: &mut [u8]) -> Result<(), Error> {
    input
        .read_exact(buffer)
        .map_err(|error| match error.kind() {
            io::ErrorKind::UnexpectedEof if error.get_ref().is_none() => Error::Truncated,
            _ => Error::Stream(error),
        })
}

fn read_block(input: &mut impl Read) -> Result<Block, Error> {
    let mut block = [0; BLOCK];
    fill(input, &mut block)?;
    Ok(block)
}

/// Only zeros may follow the end. Other data would be files that are lost silently.
fn end(input: &mut impl Read) -> Result<(), Error> {
    let mut rest = Vec::new();
    loop {
        rest.clear();
        let read = input.by_ref().take(64 << 10).read_to_end(&mut rest);
        if read.map_err(Error::Stream)? == 0 {
            return Ok(());
        }
        if rest.iter().any(|&byte| byte != 0) {
            return Err(invalid("data follows its end"));
        }
    }
}

fn described(input: &mut impl Read, block: &Block, records: &Records) -> Result<Entry, Error> {
    let get = |key: &str| records.get(key.as_bytes());
    let path = get("GNU.sparse.name").or(get("path")).cloned();
    let path = path.unwrap_or_else(|| short_name(block));
    let link = || {
        get("linkpath")
            .cloned()
            .unwrap_or_else(|| text(&block[field::LINK]).to_vec())
    };
    let device = |kind| {
        let (major, minor) = (number(&block[field::MAJOR])?, number(&block[field::MINOR])?);
        Ok::<_, Error>(Kind::Special(kind, major, minor))
    };
    let value = |key, field: Range<usize>| match get(key) {
        Some(text) => decimal::<u64>(text),
        None => number(&block[field]),
    };
    let owner = |key, field| {
        // For `chown`, the largest number means "unchanged".
        let id = u32::try_from(value(key, field)?)
            .ok()
            .filter(|&id| id != u32::MAX);
        id.ok_or_else(|| invalid("an owner is out of range"))
    };
    let length = value("size", field::SIZE)?;
    let kind = match block[field::TYPE] {
        0 | b'0' if length == 0 && path.ends_with(b"/") => Kind::Directory,
        0 | b'0' | b'7' => file(input, records, length)?,
        b'S' => old_sparse_file(input, block, length)?,
        b'1' => Kind::HardLink(link()),
        b'2' => Kind::Symlink(link()),
        b'3' => device(FileType::CharacterDevice)?,
        b'4' => device(FileType::BlockDevice)?,
        b'5' => Kind::Directory,
        b'6' => Kind::Special(FileType::Fifo, 0, 0),
        other => {
            let (path, kind) = (shown(&path), char::from(other));
            return Err(Error::Invalid(format!(
                "{path:?} has the unsupported type {kind:?}"
            )));
        }
    };
    let properties = Properties {
        mode: number::<u32>(&block[field::MODE])? & 0o7777,
        uid: owner("uid", field::UID)?,
        gid: owner("gid", field::GID)?,
        mtime: match get("mtime") {
            Some(text) => time(text)?,
            None => (number(&block[field::MTIME])?, 0),
        },
        attributes: attributes(records)?,
    };
    Ok(Entry {
        path,
        kind,
        properties,
    })
}

fn short_name(block: &Block) -> Vec<u8> {
    let (prefix, name) = (text(&block[field::PREFIX]), text(&block[field::NAME]));
    // GNU's format has other fields in the place of the prefix.
    if &block[field::MAGIC] == USTAR && !prefix.is_empty() {
        [prefix, b"/", name].concat()
    } else {
        name.to_vec()
    }
}

fn file(input: &mut impl Read, records: &Records, length: u64) -> Result<Kind, Error> {
    if records.contains_key(b"GNU.sparse.size".as_slice()) {
        return Err(invalid(
            "it has holes in an old format: create it with --sparse-version=1.0",
        ));
    }
    let Some(size) = records.get(b"GNU.sparse.realsize".as_slice()) else {
        let extents = whole(length);
        return Ok(Kind::File {
            size: length,
            extents,
        });
    };
    // The data starts with lines: the number of extents, then the start and the length of each.
    let (mut numbers, mut line, mut left) = (Vec::<u64>::new(), Vec::new(), length);
    let is_complete = |numbers: &[u64]| {
        numbers
            .first()
            .is_some_and(|&n| numbers.len() as u64 > 2 * n)
    };
    while !is_complete(&numbers) {
        left = left.checked_sub(BLOCK as u64).ok_or_else(bad_map)?;
        for byte in read_block(input)? {
            if byte != b'\n' {
                line.push(byte);
                continue;
            }
            numbers.push(decimal(&line)?);
            line.clear();
            if numbers[0] > MAX_EXTENTS as u64 + 1 {
                return Err(bad_map());
            }
            if is_complete(&numbers) {
                break;
            }
        }
        if line.len() > BLOCK {
            return Err(bad_map());
        }
    }
    sparse_file(decimal(size)?, &numbers[1..], left)
}

/// The format of `tar --sparse`: four extents are in the header, and 21 in each further block.
fn old_sparse_file(input: &mut impl Read, header: &Block, length: u64) -> Result<Kind, Error> {
    let mut numbers = Vec::new();
    let (mut block, mut map) = (*header, 386..482);
    loop {
        for field in block[map.clone()]
            .chunks(12)
            .take_while(|field| field[0] != 0)
        {
            numbers.push(number(field)?);
        }
        if numbers.len() > 2 * (MAX_EXTENTS + 1) {
            return Err(bad_map());
        }
        if block[map.end] == 0 {
            return sparse_file(number(&header[483..495])?, &numbers, length);
        }
        (block, map) = (read_block(input)?, 0..504);
    }
}

fn sparse_file(size: u64, numbers: &[u64], length: u64) -> Result<Kind, Error> {
    let (mut extents, mut position) = (Vec::new(), 0);
    for &[start, length] in numbers.as_chunks::<2>().0 {
        let end = start
            .checked_add(length)
            .filter(|&end| position <= start && end <= size);
        position = end.ok_or_else(bad_map)?;
        extents.extend((length > 0).then_some(start..position));
    }
    if stored(&extents) != length {
        return Err(bad_map());
    }
    Ok(Kind::File { size, extents })
}

fn attributes(records: &Records) -> Result<Attributes, Error> {
    // `tar --acls` writes text with the names of users, which mean nothing on another host. An ACL without a mask only
    // repeats the mode.
    for (kind, mark) in [("access", "mask:"), ("default", ":")] {
        let text = records.get(format!("SCHILY.acl.{kind}").as_bytes());
        let binary = format!("SCHILY.xattr.system.posix_acl_{kind}");
        if text.is_some_and(|text| String::from_utf8_lossy(text).contains(mark))
            && !records.contains_key(binary.as_bytes())
        {
            return Err(invalid(
                "it has ACLs as text: create it with --xattrs instead of --acls",
            ));
        }
    }
    let attributes = records.iter().filter_map(|(key, value)| {
        let mut rest = key.strip_prefix(ATTRIBUTE_KEY)?;
        let mut name = Vec::new();
        loop {
            let (byte, after) = match rest {
                [b'%', b'2', b'5', after @ ..] => (b'%', after),
                [b'%', b'3', b'D', after @ ..] => (b'=', after),
                [byte, after @ ..] => (*byte, after),
                [] => return Some((name, value.clone())),
            };
            name.push(byte);
            rest = after;
        }
    });
    Ok(attributes.collect())
}

fn parse_records(mut data: &[u8]) -> Result<Records, Error> {
    let mut records = Records::new();
    while !data.is_empty() {
        let record = split(data, b' ').and_then(|(digits, _)| {
            let (record, rest) = data.split_at_checked(decimal(digits).ok()?)?;
            let record = record.get(digits.len() + 1..)?.strip_suffix(b"\n")?;
            Some((split(record, b'=')?, rest))
        });
        let ((key, value), rest) = record.ok_or_else(|| invalid("a pax record is malformed"))?;
        records.insert(key.to_vec(), value.to_vec());
        data = rest;
    }
    Ok(records)
}

fn time(text: &[u8]) -> Result<(i64, i64), Error> {
    let (whole, fraction) = split(text, b'.').unwrap_or((text, b""));
    let digits = Vec::from_iter(fraction.iter().chain(b"000000000").take(9).copied());
    let (seconds, nanoseconds): (i64, u32) = (decimal(whole)?, decimal(&digits)?);
    Ok(if whole.starts_with(b"-") && nanoseconds > 0 {
        (
            seconds.saturating_sub(1),
            1_000_000_000 - i64::from(nanoseconds),
        )
    } else {
        (seconds, nanoseconds.into())
    })
}

/// A field of a header: octal, or binary in two's complement after a set first bit.
fn number<T: TryFrom<i128>>(field: &[u8]) -> Result<T, Error> {
    let binary = |start| {
        field[1..]
            .iter()
            .fold(start, |sum: i128, &byte| sum * 256 + i128::from(byte))
    };
    let number = match (field[0], text(field).trim_ascii()) {
        (0x80, _) => Some(binary(0)),
        (0xff, _) => Some(binary(-1)),
        (_, []) => Some(0),
        (_, digits) => str::from_utf8(digits)
            .ok()
            .and_then(|digits| i128::from_str_radix(digits, 8).ok()),
    };
    number
        .and_then(|number| T::try_from(number).ok())
        .ok_or_else(bad_number)
}

fn decimal<T: FromStr>(text: &[u8]) -> Result<T, Error> {
    let number = str::from_utf8(text).ok().and_then(|text| text.parse().ok());
    number.ok_or_else(bad_number)
}

fn text(field: &[u8]) -> &[u8] {
    split(field, 0).map_or(field, |(text, _)| text)
}

fn split(bytes: &[u8], separator: u8) -> Option<(&[u8], &[u8])> {
    let index = bytes.iter().position(|&byte| byte == separator)?;
    Some((&bytes[..index], &bytes[index + 1..]))
}

fn invalid(reason: &str) -> Error {
    Error::Invalid(reason.to_owned())
}

fn bad_number() -> Error {
    invalid("a header has an invalid number")
}

fn bad_map() -> Error {
    invalid("the list of a file's holes is malformed or too long")
}
