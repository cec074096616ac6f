//! Finds, creates and removes names below the directory of an unpacking, without ever following a link.

use std::ffi::OsStr;
use std::io;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

use rustix::fs::{self, Mode, OFlags};
use rustix::io::Errno;

use super::attributes::Handle;
use super::entry::Properties;
use super::{Error, MAX_DEPTH, failed, shown};

/// A path below the top directory: names separated by single slashes, none of which is `.` or `..`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Inside(Vec<u8>);

impl Inside {
    pub(super) fn new(path: &[u8]) -> Result<Self, Error> {
        let names = path.split(|&byte| byte == b'/');
        let names = Vec::from_iter(names.filter(|name| !matches!(*name, b"" | b".")));
        if path.starts_with(b"/") || names.contains(&b"..".as_slice()) {
            return Err(Error::Outside(shown(path)));
        }
        if names.len() > MAX_DEPTH + 1 {
            return Err(Error::Invalid(format!(
                "an entry is more than {MAX_DEPTH} directories deep"
            )));
        }
        Ok(Self(names.join(&b'/')))
    }

    pub(super) fn bytes(&self) -> &[u8] {
        &self.0
    }

    /// The path of the parent and the last name. Both are empty for the top directory.
    pub(super) fn split(&self) -> (&[u8], &[u8]) {
        match self.0.iter().rposition(|&byte| byte == b'/') {
            Some(slash) => (&self.0[..slash], &self.0[slash + 1..]),
            None => (&[], &self.0),
        }
    }
}

/// Whether a path is `directory`, or below it. Both are the bytes of an [`Inside`].
pub(super) fn is_within(path: &[u8], directory: &[u8]) -> bool {
    directory.is_empty() || matches!(path.strip_prefix(directory), Some([] | [b'/', ..]))
}

pub(super) struct Target {
    top: OwnedFd,
    /// The parent of the previous entry, which most entries share. An entry replaces only names below its parent, so
    /// this stays valid until another parent takes its place.
    recent: Option<(Vec<u8>, OwnedFd)>,
}

impl Target {
    pub(super) fn open(directory: &Path) -> Result<Self, Error> {
        let top = fs::open(
            directory,
            OFlags::DIRECTORY | OFlags::CLOEXEC,
            Mode::empty(),
        );
        let top = top.map_err(failed("open", directory.as_os_str().as_bytes()))?;
        Ok(Self { top, recent: None })
    }

    /// Sets the properties of directories, which are sorted, and writes all files to the disk.
    pub(super) fn finish<'a>(
        &self,
        directories: impl DoubleEndedIterator<Item = (&'a Inside, &'a Properties)>,
    ) -> Result<(), Error> {
        // Children come before their parents, whose mode may forbid access.
        for (path, properties) in directories.rev() {
            let path = path.bytes();
            match self.directory(path) {
                Ok(directory) => Handle::Open(directory.as_fd()).set(properties, path)?,
                // A later entry has replaced it.
                Err(Errno::NOENT | Errno::NOTDIR | Errno::LOOP) => {}
                Err(error) => return Err(failed("open", path)(error)),
            }
        }
        // One call for all files: an `fsync` for each would take longer than the copy.
        fs::syncfs(&self.top).map_err(failed("flush", b""))
    }

    /// Opens the parent of a path. Missing directories are created, since archives need not list them.
    pub(super) fn parent(&mut self, path: &Inside) -> Result<BorrowedFd<'_>, Error> {
        let (parent, _) = path.split();
        let recent = match self.recent.take() {
            Some(recent) if recent.0 == parent => recent,
            _ => {
                let opened = self.walk(parent, |directory, name| {
                    match open_directory(directory, name) {
                        Err(Errno::NOENT) => {
                            fs::mkdirat(directory, name, Mode::from_raw_mode(0o755))?;
                            open_directory(directory, name)
                        }
                        opened => opened,
                    }
                });
                (
                    parent.to_vec(),
                    opened.map_err(|error| unreachable_parent(path, error))?,
                )
            }
        };
        let (_, directory) = &*self.recent.insert(recent);
        Ok(directory.as_fd())
    }

    /// Opens an existing directory, given by the bytes of an [`Inside`] or of its parent.
    pub(super) fn directory(&self, path: &[u8]) -> Result<OwnedFd, Errno> {
        self.walk(path, open_directory)
    }

    fn walk(
        &self,
        path: &[u8],
        open: impl Fn(BorrowedFd<'_>, &[u8]) -> Result<OwnedFd, Errno>,
    ) -> Result<OwnedFd, Errno> {
        let top = rustix::io::fcntl_dupfd_cloexec(&self.top, 0)?;
        let mut names = path
            .split(|&byte| byte == b'/')
            .filter(|name| !name.is_empty());
        names.try_fold(top, |directory, name| open(directory.as_fd(), name))
    }
}

pub(super) fn unreachable_parent(path: &Inside, error: Errno) -> Error {
    match error {
        Errno::LOOP | Errno::NOTDIR => Error::Outside(shown(path.bytes())),
        _ => failed("open the directory of", path.bytes())(error),
    }
}

pub(super) fn open_directory(parent: BorrowedFd<'_>, name: &[u8]) -> Result<OwnedFd, Errno> {
    let flags = OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    fs::openat(parent, name, flags, Mode::empty())
}

/// Creates a name, and removes what has that name first. To write into an existing file would change its other names.
pub(super) fn replace<T>(
    parent: BorrowedFd<'_>,
    name: &[u8],
    create: impl Fn() -> Result<T, Errno>,
) -> io::Result<T> {
    match create() {
        Err(Errno::EXIST) => remove(parent, name).and_then(|()| Ok(create()?)),
        created => Ok(created?),
    }
}

/// Removes a name with all that is below it. A missing name is no error.
pub(super) fn remove(parent: BorrowedFd<'_>, name: &[u8]) -> io::Result<()> {
    swarmlet_removal::remove_tree_at(parent, Path::new(OsStr::from_bytes(name)))
}
