//! Takes one file or directory out of a stream, into a temporary file. `put_back.rs` then writes it to its place.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io::{self, BufReader, Read, Seek, Write};

use super::entry::{Entry, Kind};
use super::target::{Inside, is_within};
use super::{BUFFER_BYTES, Error, databases, decode, encode, shown};

/// The entries at, above and below one path. The stream that they came from was complete and intact.
pub struct Selection {
    pub(super) path: Vec<u8>,
    pub(super) spool: File,
    /// Where the spool has the last entry of each path. For a hard link, that is the entry with the data.
    pub(super) offsets: BTreeMap<Vec<u8>, u64>,
    /// The files and directories of databases below the path.
    pub(super) databases: BTreeSet<Vec<u8>>,
}

/// What to take out of a stream.
#[derive(Clone, Copy, Debug)]
pub struct Selector<'a> {
    /// Relative to the top directory.
    pub path: &'a [u8],
    /// The path of an earlier [`PathError::Linked`].
    pub linked: Option<&'a [u8]>,
    /// The limit for the temporary file.
    pub max_bytes: u64,
}

/// Why a path cannot be restored.
#[derive(Debug, thiserror::Error)]
pub enum PathError {
    /// The stream has no such entry.
    #[error(
        "the backup has no {:?}: check the path, which begins at the top of the volume and has no links or wildcards, or \
         choose an older backup with --set",
        shown(.0)
    )]
    Missing(Vec<u8>),
    /// The data of hard links has already passed. It is at or below this path, which a second attempt must keep.
    #[error("the path has hard links to {:?}", shown(.0))]
    Linked(Vec<u8>),
    /// This file or directory is a database.
    #[error(
        "{:?} is a database, which cannot be restored in parts or while it runs: restore the whole volume, or get the files \
         with `swarmlet volume export VOLUME >FILE`",
        shown(.0)
    )]
    Database(Vec<u8>),
    /// Only one side has a directory with this path.
    #[error(
        "{:?} is a directory in only one of the backup and the volume, and links are not followed: rename it in the volume, \
         and repeat the command",
        shown(.0)
    )]
    OtherKind(Vec<u8>),
    /// This path exists, and may not be replaced.
    #[error("{:?} has appeared in the volume meanwhile: repeat the command", shown(.0))]
    Exists(Vec<u8>),
    /// See [`Selector::max_bytes`].
    #[error(
        "the disk has no room for a temporary copy: free some space, or restore smaller folders with --path"
    )]
    TooLarge,
    /// Any other reason.
    #[error(transparent)]
    Other(#[from] Error),
}

impl Selector<'_> {
    /// Reads `input` to its end. `spool` must be empty.
    pub fn select(self, input: &mut dyn Read, spool: File) -> Result<Selection, PathError> {
        let path = Inside::new(self.path)?.bytes().to_vec();
        let mut input = BufReader::with_capacity(BUFFER_BYTES, input);
        let mut selection = Selection {
            path: path.clone(),
            spool,
            offsets: BTreeMap::new(),
            databases: BTreeSet::new(),
        };
        let mut linked: Option<Vec<u8>> = None;
        while let Some(entry) = decode::entry_inside(&mut input)? {
            let inside = Inside::new(&entry.path)?;
            if databases::marks_directory(inside.split().1) {
                selection.note_database(inside.split().0)?;
            }
            let is_wanted = is_within(&entry.path, &path);
            let is_kept = is_wanted
                || (entry.kind == Kind::Directory && is_within(&path, &entry.path))
                || self
                    .linked
                    .is_some_and(|linked| is_within(&entry.path, linked));
            match &entry.kind {
                Kind::HardLink(first) if is_wanted => match selection.offsets.get(first).copied() {
                    Some(offset) => drop(selection.offsets.insert(entry.path, offset)),
                    None => linked = Some(common_parent(linked.as_ref().unwrap_or(first), first)),
                },
                Kind::HardLink(_) | Kind::Deleted => {}
                _ if is_kept => selection.keep(entry, &mut input, self.max_bytes)?,
                _ => decode::pass_on(&mut input, entry.data_bytes(), &mut io::sink())?,
            }
        }
        if let Some(linked) = linked {
            return Err(PathError::Linked(linked));
        }
        selection
            .offsets
            .retain(|name, _| is_within(name, &path) || is_within(&path, name));
        if !selection.offsets.keys().any(|name| is_within(name, &path)) {
            return Err(PathError::Missing(path));
        }
        Ok(selection)
    }
}

impl Selection {
    fn keep(
        &mut self,
        entry: Entry,
        input: &mut impl Read,
        max_bytes: u64,
    ) -> Result<(), PathError> {
        let offset = self.spool.stream_position().map_err(Error::Stream)?;
        if offset.saturating_add(entry.data_bytes()) > max_bytes {
            return Err(PathError::TooLarge);
        }
        let mut start = vec![0; entry.data_bytes().min(databases::START_BYTES as u64) as usize];
        decode::fill(input, &mut start)?;
        if databases::is_database(&start) {
            self.note_database(&entry.path)?;
        }
        encode::entry(&mut self.spool, &entry).map_err(Error::Stream)?;
        self.spool.write_all(&start).map_err(Error::Stream)?;
        decode::pass_on(
            input,
            entry.data_bytes() - start.len() as u64,
            &mut self.spool,
        )?;
        self.offsets.insert(entry.path, offset);
        Ok(())
    }

    fn note_database(&mut self, database: &[u8]) -> Result<(), PathError> {
        if is_within(&self.path, database) {
            return Err(PathError::Database(database.to_vec()));
        }
        if is_within(database, &self.path) {
            self.databases.insert(database.to_vec());
        }
        Ok(())
    }
}

fn common_parent(one: &[u8], other: &[u8]) -> Vec<u8> {
    let [one, other] = [one, other].map(|path| path.split(|&byte| byte == b'/'));
    let same = one.zip(other).take_while(|(one, other)| one == other);
    Vec::from_iter(same.map(|(name, _)| name)).join(&b'/')
}
