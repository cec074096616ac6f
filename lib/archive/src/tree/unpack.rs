//! Applies the entries of a stream to a directory.

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::fs::File;
use std::io::{self, BufRead, BufReader, Read};
use std::ops::Range;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::FileExt;
use std::path::Path;

use rustix::fs::{self, AtFlags, Mode, OFlags};
use rustix::io::Errno;

use super::attributes::{self, Handle};
use super::entry::{BLOCK, Entry, Kind, Properties, padding, stored};
use super::target::{Inside, Target, open_directory, remove, replace, unreachable_parent};
use super::{BUFFER_BYTES, Error, Totals, decode, failed, shown};

/// The mode of a file until it is complete.
const PRIVATE: Mode = Mode::RUSR.union(Mode::WUSR);

type Input<'a> = BufReader<&'a mut dyn Read>;

/// Applies a stream of [`pack`](super::pack) or of GNU tar to `directory`, which must exist. Reads `input` to its end,
/// so a sealed backup has been verified on success, and each pass needs a separate stream. The files are then on the disk.
pub fn unpack(mut input: impl Read, directory: &Path) -> Result<Totals, Error> {
    Ok(unpack_from(&mut input, directory, None)?.0)
}

/// Like [`unpack`], for a directory that others can change. Also returns by how much the stream has changed the number of
/// entries other than directories.
pub fn unpack_counted(mut input: impl Read, directory: &Path) -> Result<(Totals, i64), Error> {
    unpack_from(&mut input, directory, Some(0))
}

/// Not generic, so that it is compiled once, with this crate's optimisation.
fn unpack_from(
    input: &mut dyn Read,
    directory: &Path,
    growth: Option<i64>,
) -> Result<(Totals, i64), Error> {
    let mut unpacker = Unpacker {
        input: BufReader::with_capacity(BUFFER_BYTES, input),
        target: Target::open(directory)?,
        directories: BTreeMap::new(),
        totals: Totals::default(),
        growth,
    };
    while let Some(entry) = decode::entry(&mut unpacker.input)? {
        unpacker.apply(entry)?;
    }
    unpacker.target.finish(unpacker.directories.iter())?;
    Ok((unpacker.totals, unpacker.growth.unwrap_or(0)))
}

struct Unpacker<'a> {
    input: Input<'a>,
    target: Target,
    /// These are set at the end: a new file changes the time of its directory, and inherits its default ACL.
    directories: BTreeMap<Inside, Properties>,
    totals: Totals,
    /// `None` saves a system call for each entry.
    growth: Option<i64>,
}

impl Unpacker<'_> {
    fn apply(&mut self, entry: Entry) -> Result<(), Error> {
        let inside = Inside::new(&entry.path)?;
        let (path, (_, name)) = (inside.bytes(), inside.split());
        match entry.kind {
            Kind::Directory => {}
            _ if name.is_empty() => {
                return Err(Error::Invalid(
                    "an entry would replace the top directory".to_owned(),
                ));
            }
            Kind::Deleted => self.totals.deleted += 1,
            _ => self.totals.files += 1,
        }
        let parent = self.target.parent(&inside)?;
        self.totals.bytes = self.totals.bytes.saturating_add(stored(entry.extents()));
        if let Some(growth) = &mut self.growth {
            let is_directory = matches!(entry.kind, Kind::Directory);
            *growth += i64::from(!is_directory && !matches!(entry.kind, Kind::Deleted));
            *growth -= replaced_files(parent, name, is_directory);
        }
        match &entry.kind {
            Kind::Directory => {
                prepare_directory(parent, name).map_err(failed("create", path))?;
                self.directories.insert(inside.clone(), entry.properties);
                Ok(())
            }
            Kind::HardLink(first) => self.link(&Inside::new(first)?, &inside),
            Kind::Deleted => remove(parent, name).map_err(failed("remove", path)),
            _ => create(&mut self.input, parent, name, &entry, path).map(drop),
        }
    }

    fn link(&mut self, first: &Inside, path: &Inside) -> Result<(), Error> {
        // GNU tar writes this for a file that is named twice in its arguments.
        if first == path {
            return Ok(());
        }
        let ((first_parent, first_name), (_, name)) = (first.split(), path.split());
        if first_name.is_empty() {
            let path = shown(path.bytes());
            return Err(Error::Invalid(format!(
                "{path:?} is a hard link to a directory"
            )));
        }
        let from = self.target.directory(first_parent);
        let from = from.map_err(|error| unreachable_parent(first, error))?;
        let parent = self.target.parent(path)?;
        // Without a flag, `linkat` does not follow a symbolic link.
        let link = || fs::linkat(&from, first_name, parent, name, AtFlags::empty());
        replace(parent, name, link).map_err(failed("create the hard link", path.bytes()))
    }
}

/// Creates a symbolic link, a special file, or a regular file, which it returns. `path` is for messages.
pub(super) fn create(
    input: &mut impl BufRead,
    parent: BorrowedFd<'_>,
    name: &[u8],
    entry: &Entry,
    path: &[u8],
) -> Result<Option<File>, Error> {
    let (not_created, properties) = (failed::<io::Error>("create", path), &entry.properties);
    match &entry.kind {
        Kind::File { size, extents } => {
            let flags = OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL | OFlags::CLOEXEC;
            let file = replace(parent, name, || fs::openat(parent, name, flags, PRIVATE));
            let file = File::from(file.map_err(not_created)?);
            write_data(input, &file, *size, extents, path)?;
            Handle::Open(file.as_fd()).set(properties, path)?;
            return Ok(Some(file));
        }
        Kind::Symlink(target) => {
            let link = create_unopened(parent, name, || fs::symlinkat(target, parent, name));
            Handle::Symlink(link.map_err(not_created)?.as_fd()).set(properties, path)?;
        }
        &Kind::Special(kind, major, minor) => {
            let device = fs::makedev(major, minor);
            let node = create_unopened(parent, name, || {
                fs::mknodat(parent, name, kind, PRIVATE, device)
            });
            Handle::Special(node.map_err(not_created)?.as_fd()).set(properties, path)?;
        }
        Kind::Directory | Kind::HardLink(_) | Kind::Deleted => {
            return Err(not_created(Errno::INVAL.into()));
        }
    }
    Ok(None)
}

/// The number of entries other than directories that a new entry with this name removes.
fn replaced_files(parent: BorrowedFd<'_>, name: &[u8], keeps_directory: bool) -> i64 {
    let top = Path::new(&attributes::in_proc(parent)).join(OsStr::from_bytes(name));
    match top.symlink_metadata() {
        Ok(found) if !found.is_dir() => return 1,
        Ok(_) if !keeps_directory => {}
        _ => return 0,
    }
    let (mut files, mut directories) = (0, vec![top]);
    while let Some(directory) = directories.pop() {
        for entry in directory.read_dir().into_iter().flatten().flatten() {
            if entry.file_type().is_ok_and(|kind| kind.is_dir()) {
                directories.push(entry.path());
            } else {
                files += 1;
            }
        }
    }
    files
}

/// Leaves a writable directory without attributes. An existing one keeps its files.
fn prepare_directory(parent: BorrowedFd<'_>, name: &[u8]) -> io::Result<()> {
    let name = if name.is_empty() { b"." } else { name };
    let directory = match open_directory(parent, name) {
        Err(Errno::NOENT | Errno::NOTDIR | Errno::LOOP) => {
            replace(parent, name, || fs::mkdirat(parent, name, Mode::RWXU))?;
            open_directory(parent, name)?
        }
        directory => directory?,
    };
    fs::fchmod(&directory, Mode::RWXU)?;
    Ok(attributes::clear(directory.as_fd())?)
}

/// Returns a descriptor with `O_PATH`, which neither follows a link nor opens a device.
fn create_unopened(
    parent: BorrowedFd<'_>,
    name: &[u8],
    create: impl Fn() -> Result<(), Errno>,
) -> io::Result<OwnedFd> {
    replace(parent, name, create)?;
    let flags = OFlags::PATH | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    Ok(fs::openat(parent, name, flags, Mode::empty())?)
}

fn write_data(
    input: &mut impl BufRead,
    file: &File,
    size: u64,
    extents: &[Range<u64>],
    path: &[u8],
) -> Result<(), Error> {
    for mut extent in extents.iter().cloned() {
        while !extent.is_empty() {
            let data = match input.fill_buf() {
                Ok([]) => return Err(Error::Truncated),
                Ok(data) => data,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
                Err(error) => return Err(Error::Stream(error)),
            };
            let length = (extent.end - extent.start).min(data.len() as u64) as usize;
            file.write_all_at(&data[..length], extent.start)
                .map_err(failed("write", path))?;
            input.consume(length);
            crate::write_ahead(file, extent.start, extent.start + length as u64);
            extent.start += length as u64;
        }
    }
    if extents.last().map_or(0, |last| last.end) < size {
        file.set_len(size).map_err(failed("write", path))?;
    }
    decode::fill(input, &mut [0; BLOCK][..padding(stored(extents))])
}
