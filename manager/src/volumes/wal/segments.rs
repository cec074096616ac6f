//! Joins the pieces of a recovery into a tar archive of whole segment files, and checks their records on the way.

use std::io::{self, Read, Write};

use swarmlet_core::wal::{InvalidWal, Object, Piece, Recovery, Scanner, Stop};

/// A history file has a line for each failover.
const MAX_HISTORY_BYTES: u64 = 1 << 20;

/// The size of a block of tar.
const BLOCK_BYTES: u64 = 512;

/// Why the archive is not complete. `E` is the error of opening an object.
#[derive(Debug)]
pub(super) enum JoinError<E> {
    Open(E),
    Read(Object, io::Error),
    /// The object has another length than its name says.
    Length(Object),
    /// The piece at which it was noticed; `None` if no single one is at fault.
    Invalid(Option<Object>, InvalidWal),
    Write(io::Error),
}

/// The objects of a recovery after its base, in the order in which they are read.
pub(super) fn objects(recovery: &Recovery) -> Vec<Object> {
    let history = recovery.history.map(Object::History);
    history
        .into_iter()
        .chain(recovery.pieces.iter().copied().map(Object::Piece))
        .collect()
}

/// `open` gives the content of each of the [`objects`].
pub(super) fn join<R: Read, E>(
    recovery: &Recovery,
    mut open: impl FnMut(Object) -> Result<R, E>,
    output: &mut impl Write,
) -> Result<Stop, JoinError<E>> {
    let (archive, mut scanner, mut position) = (
        recovery.archive,
        Scanner::new(recovery),
        recovery.base.start,
    );
    if let Some(fork) = recovery.history {
        let (object, mut content) = (Object::History(fork), Vec::new());
        let read = open(object)
            .map_err(JoinError::Open)?
            .take(MAX_HISTORY_BYTES)
            .read_to_end(&mut content);
        let bytes = read.map_err(|error| JoinError::Read(object, error))? as u64;
        begin_file(output, &format!("{:08X}.history", fork.timeline), bytes)?;
        output.write_all(&content).map_err(JoinError::Write)?;
        pad(output, bytes.next_multiple_of(BLOCK_BYTES) - bytes)?;
    }
    let mut segment = Vec::new();
    for piece in &recovery.pieces {
        if position == archive.segment_start(position) {
            segment.clear();
            begin_file(
                output,
                &archive.segment_name(piece.timeline, position),
                archive.segment_bytes,
            )?;
        }
        let content = open(Object::Piece(*piece)).map_err(JoinError::Open)?;
        let new = append(
            piece,
            piece.start % archive.segment_bytes,
            content,
            &mut segment,
        )?;
        scanner
            .feed(new)
            .map_err(|invalid| JoinError::Invalid(Some(Object::Piece(*piece)), invalid))?;
        output.write_all(new).map_err(JoinError::Write)?;
        position = piece.end;
    }
    pad(
        output,
        position.next_multiple_of(archive.segment_bytes) - position + 2 * BLOCK_BYTES,
    )?;
    scanner.finish().map_err(|invalid| {
        let last = recovery
            .pieces
            .last()
            .filter(|_| !matches!(invalid, InvalidWal::Dropping(_)));
        JoinError::Invalid(last.copied().map(Object::Piece), invalid)
    })
}

/// Adds a piece to the bytes of its segment, and returns the new ones. Where pieces overlap, they must agree: a new leader
/// repeats some WAL, and the database may have lost and rewritten that meanwhile.
fn append<'a, E>(
    piece: &Piece,
    offset: u64,
    content: impl Read,
    segment: &'a mut Vec<u8>,
) -> Result<&'a [u8], JoinError<E>> {
    let (object, length, known) = (
        Object::Piece(*piece),
        piece.end - piece.start,
        segment.len(),
    );
    let read = content.take(length + 1).read_to_end(segment);
    if read.map_err(|error| JoinError::Read(object, error))? as u64 != length {
        return Err(JoinError::Length(object));
    }
    let start = usize::try_from(offset).map_or(known, |offset| offset.min(known));
    let repeated = known..(2 * known - start).min(segment.len());
    if segment[start..known] != segment[repeated.clone()] {
        return Err(JoinError::Invalid(
            Some(object),
            InvalidWal::Broken(piece.start),
        ));
    }
    segment.drain(repeated);
    Ok(&segment[known..])
}

fn begin_file<E>(output: &mut impl Write, name: &str, bytes: u64) -> Result<(), JoinError<E>> {
    let mut header = tar::Header::new_ustar();
    header.set_path(name).map_err(JoinError::Write)?;
    header.set_size(bytes);
    header.set_mode(0o600);
    header.set_uid(0);
    header.set_gid(0);
    header.set_mtime(1);
    header.set_entry_type(tar::EntryType::Regular);
    header.set_cksum();
    output
        .write_all(header.as_bytes())
        .map_err(JoinError::Write)
}

fn pad<E>(output: &mut impl Write, bytes: u64) -> Result<(), JoinError<E>> {
    io::copy(&mut io::repeat(0).take(bytes), output)
        .map(drop)
        .map_err(JoinError::Write)
}
