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
    for piece in &recovery.pieces {
        if position == archive.segment_start(position) {
            begin_file(
                output,
                &archive.segment_name(piece.timeline, position),
                archive.segment_bytes,
            )?;
        }
        let content = open(Object::Piece(*piece)).map_err(JoinError::Open)?;
        copy_piece(piece, position, content, &mut scanner, output)?;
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

/// Passes a piece on from `position`. Its predecessor has had the bytes before that.
fn copy_piece<E>(
    piece: &Piece,
    position: u64,
    mut content: impl Read,
    scanner: &mut Scanner,
    output: &mut impl Write,
) -> Result<(), JoinError<E>> {
    let (object, mut buffer, mut at) = (Object::Piece(*piece), vec![0; 64 << 10], piece.start);
    loop {
        let length = content
            .read(&mut buffer)
            .map_err(|error| JoinError::Read(object, error))?;
        let known =
            usize::try_from(position.saturating_sub(at)).map_or(length, |known| known.min(length));
        at += length as u64;
        if length == 0 || at > piece.end {
            return (at == piece.end)
                .then_some(())
                .ok_or(JoinError::Length(object));
        }
        scanner
            .feed(&buffer[known..length])
            .map_err(|invalid| JoinError::Invalid(Some(object), invalid))?;
        output
            .write_all(&buffer[known..length])
            .map_err(JoinError::Write)?;
    }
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
