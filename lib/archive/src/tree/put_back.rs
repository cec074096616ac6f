//! Writes a [`Selection`] into a directory that containers use.
//!
//! - No name disappears, and existing directories keep their owners and modes.
//! - A file gets its name only when it is complete, so readers see the old or the new content. A directory gets its name
//!   only with its stored rights. Neither inherits an ACL.
//! - No link is followed, even if a container creates one meanwhile.
//! - Conflicts are found before the first change. After an interruption, a repetition completes the work.

use std::collections::HashMap;
use std::io::{BufReader, Seek, SeekFrom};
use std::os::fd::{AsFd, BorrowedFd};
use std::path::Path;

use ring::digest::{SHA256, digest};
use rustix::fs::{self, AtFlags, FileType, Mode, OFlags, RenameFlags};
use rustix::io::Errno;
use rustix::process::geteuid;

use super::attributes::Handle;
use super::entry::{Entry, Kind, Properties, stored};
use super::select::{PathError, Selection};
use super::target::{Inside, Target, open_directory, unreachable_parent};
use super::unpack::create;
use super::{Error, Totals, decode, failed};

/// What happens to files that exist.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Existing {
    /// They are an error.
    Refuse,
    /// They get the content of the selection.
    Overwrite,
    /// They stay as they are.
    Keep,
}

/// Whether `path` below `directory` is anything but an empty directory.
pub fn is_occupied(directory: &Path, path: &[u8]) -> Result<bool, PathError> {
    let (target, path) = (Target::open(directory)?, Inside::new(path)?);
    match file_type(&target, &path)? {
        Some(FileType::Directory) => {
            let entries = target.directory(path.bytes()).and_then(fs::Dir::new);
            let mut entries = entries.map_err(failed("list", path.bytes()))?.flatten();
            Ok(entries.any(|entry| !matches!(entry.file_name().to_bytes(), b"." | b"..")))
        }
        other => Ok(other.is_some()),
    }
}

impl Selection {
    /// The files are on the disk afterwards.
    pub fn put_back(&self, directory: &Path, existing: Existing) -> Result<Totals, PathError> {
        let mut target = Target::open(directory)?;
        self.check(&target, existing)?;
        let (mut totals, mut created, mut first_names) =
            (Totals::default(), Vec::new(), HashMap::new());
        for (path, &offset) in self.offsets.iter().filter(|(path, _)| !path.is_empty()) {
            let (inside, entry) = (Inside::new(path)?, self.entry(offset)?);
            if entry.kind == Kind::Directory {
                if make_directory(target.parent(&inside)?, &inside, &entry.properties)? {
                    created.push((inside, entry.properties));
                }
                continue;
            }
            if existing == Existing::Keep && file_type(&target, &inside)?.is_some() {
                continue;
            }
            let first = Inside::new(first_names.entry(offset).or_insert(path))?;
            self.put_file(&mut target, &inside, &first, &entry, existing)?;
            totals.files += 1;
            if first == inside {
                totals.bytes += stored(entry.extents());
            }
        }
        target.finish(created.iter().map(|(path, properties)| (path, properties)))?;
        Ok(totals)
    }

    fn check(&self, target: &Target, existing: Existing) -> Result<(), PathError> {
        for database in &self.databases {
            // A missing one, such as a user's upload, has no writer.
            if file_type(target, &Inside::new(database)?)?.is_some() {
                return Err(PathError::Database(database.clone()));
            }
        }
        for (path, &offset) in &self.offsets {
            let Some(found) = file_type(target, &Inside::new(path)?)? else {
                continue;
            };
            if found.is_dir() != (self.entry(offset)?.kind == Kind::Directory) {
                return Err(PathError::OtherKind(path.clone()));
            }
            if !found.is_dir() && existing == Existing::Refuse {
                return Err(PathError::Exists(path.clone()));
            }
        }
        Ok(())
    }

    /// Leaves the spool at the data of the entry.
    fn entry(&self, offset: u64) -> Result<Entry, Error> {
        (&self.spool)
            .seek(SeekFrom::Start(offset))
            .map_err(Error::Stream)?;
        decode::entry(&mut &self.spool)?.ok_or(Error::Truncated)
    }

    /// `first` is the name under which the file has been written already, or else `path`.
    fn put_file(
        &self,
        target: &mut Target,
        path: &Inside,
        first: &Inside,
        entry: &Entry,
        existing: Existing,
    ) -> Result<(), PathError> {
        let source = (first != path)
            .then(|| target.directory(first.split().0))
            .transpose();
        let source = source.map_err(|error| unreachable_parent(first, error))?;
        let (parent, name) = (target.parent(path)?, path.split().1);
        let temporary = temporary_name(name);
        // The name usually does not exist.
        let discard = || fs::unlinkat(parent, &temporary, AtFlags::empty()).unwrap_or_default();
        discard();
        let written = match source {
            Some(source) => fs::linkat(
                source,
                first.split().1,
                parent,
                &temporary,
                AtFlags::empty(),
            )
            .map_err(failed("create the hard link", path.bytes())),
            None => create(
                &mut BufReader::with_capacity(64 << 10, &self.spool),
                parent,
                &temporary,
                entry,
                path.bytes(),
            )
            .and_then(|file| {
                file.map_or(Ok(()), |file| {
                    file.sync_all().map_err(failed("write", path.bytes()))
                })
            }),
        };
        written.inspect_err(|_| discard())?;
        match rename(parent, &temporary, name, existing).inspect_err(|_| discard()) {
            Err(Errno::EXIST) => Err(PathError::Exists(path.bytes().to_vec())),
            renamed => Ok(renamed.map_err(failed("replace", path.bytes()))?),
        }
    }
}

fn rename(parent: BorrowedFd<'_>, from: &[u8], to: &[u8], existing: Existing) -> Result<(), Errno> {
    if existing != Existing::Overwrite {
        match fs::renameat_with(parent, from, parent, to, RenameFlags::NOREPLACE) {
            // NFS lacks the flag. The kernel reports an existing name before that.
            Err(Errno::INVAL) => {}
            result => return result,
        }
    }
    fs::renameat(parent, from, parent, to)
}

/// A repetition has the same name, and so removes what a crash has left.
fn temporary_name(name: &[u8]) -> Vec<u8> {
    let hash = digest(&SHA256, name);
    let hash = String::from_iter(hash.as_ref()[..8].iter().map(|byte| format!("{byte:02x}")));
    format!(".swarmlet-restore-{hash}").into_bytes()
}

/// Returns whether the directory is new. It gets its rights at once, because a repetition would not change them.
fn make_directory(
    parent: BorrowedFd<'_>,
    path: &Inside,
    properties: &Properties,
) -> Result<bool, Error> {
    let (name, not_created) = (path.split().1, failed::<Errno>("create", path.bytes()));
    if fs::statat(parent, name, AtFlags::SYMLINK_NOFOLLOW).is_ok() {
        return Ok(false);
    }
    let temporary = temporary_name(name);
    // The name usually does not exist.
    let discard = || fs::unlinkat(parent, &temporary, AtFlags::REMOVEDIR).unwrap_or_default();
    discard();
    fs::mkdirat(parent, &temporary, Mode::RWXU).map_err(&not_created)?;
    let directory = open_directory(parent, &temporary).map_err(&not_created)?;
    // Only root can fill a read-only directory.
    let writable = if geteuid().is_root() { 0 } else { 0o700 };
    let rights = Properties {
        mode: properties.mode | writable,
        ..properties.clone()
    };
    let set = Handle::Open(directory.as_fd()).set(&rights, path.bytes());
    set.inspect_err(|_| discard())?;
    match rename(parent, &temporary, name, Existing::Refuse).inspect_err(|_| discard()) {
        Err(Errno::EXIST) => Ok(false),
        renamed => renamed.map(|()| true).map_err(not_created),
    }
}

fn file_type(target: &Target, path: &Inside) -> Result<Option<FileType>, PathError> {
    let (parent, name) = path.split();
    let name = if name.is_empty() { b"." } else { name };
    let flags = OFlags::PATH | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    let found = target
        .directory(parent)
        .and_then(|parent| fs::openat(parent, name, flags, Mode::empty()));
    match found.and_then(fs::fstat) {
        Ok(found) => Ok(Some(FileType::from_raw_mode(found.st_mode))),
        Err(Errno::NOENT) => Ok(None),
        Err(Errno::LOOP | Errno::NOTDIR) => {
            // The error names the topmost parent that is in the way.
            file_type(target, &Inside::new(parent)?)?;
            Err(PathError::OtherKind(parent.to_vec()))
        }
        Err(error) => Err(failed("open", path.bytes())(error).into()),
    }
}
