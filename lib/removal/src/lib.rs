//! The only recursive deletion in swarmlet. It crosses no mount and follows no link; `clippy.toml` forbids the others.
//!
//! A bind mount can have the device number of its parent, and only new kernels report mount IDs. But every kernel refuses
//! `rmdir` on a mount point with `EBUSY`, before it looks for entries. So a directory is entered only after `rmdir` has
//! called it not empty.
//!
//! Docker's own deletion crosses mounts, so callers check [`MountPoints`] before they ask it to remove a volume.

mod mount_points;
#[cfg(test)]
mod tests;

use std::ffi::{OsStr, OsString};
use std::io;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use rustix::fs::{self, AtFlags, CWD, Dir, Mode, OFlags};
use rustix::io::Errno;

pub use mount_points::MountPoints;

/// A directory that is being emptied.
struct OpenDirectory {
    descriptor: OwnedFd,
    name: OsString,
    remaining: Vec<OsString>,
}

/// Removes a file, a link, or a directory with its content. A missing path is no error.
///
/// # Errors
/// The first failure, after everything else was removed. A mount point stays, with its content and the directories above
/// it, and has the kind [`io::ErrorKind::ResourceBusy`].
pub fn remove_tree(path: impl AsRef<Path>) -> io::Result<()> {
    // With a slash at its end, the path of a link would mean the link's target.
    remove_tree_at(CWD, path.as_ref().components().as_path())
}

/// As [`remove_tree`], for a name in an open directory.
///
/// # Errors
/// See [`remove_tree`].
pub fn remove_tree_at(parent: BorrowedFd<'_>, name: &Path) -> io::Result<()> {
    // A list instead of recursion, because a container decides how deep its directories are.
    let mut open: Vec<OpenDirectory> = Vec::new();
    let (mut next, mut failure) = (Some(name.as_os_str().to_owned()), None);
    loop {
        let (name, is_emptied) = match next.take().or_else(|| open.last_mut()?.remaining.pop()) {
            Some(name) => (name, false),
            None => match open.pop() {
                Some(emptied) => (emptied.name, true),
                None => return failure.map_or(Ok(()), Err),
            },
        };
        let above = open.last().map_or(parent, |last| last.descriptor.as_fd());
        let result = if is_emptied {
            fs::unlinkat(above, &name, AtFlags::REMOVEDIR).map(|()| None)
        } else {
            remove_or_open(above, &name)
        };
        match result {
            Ok(directory) => open.extend(directory),
            Err(Errno::NOENT) => {}
            Err(error) => drop(failure.get_or_insert_with(|| explain(&open, &name, error))),
        }
    }
}

/// Removes a file or an empty directory, and opens any other directory.
fn remove_or_open(parent: BorrowedFd<'_>, name: &OsStr) -> Result<Option<OpenDirectory>, Errno> {
    let has_entries = || match fs::unlinkat(parent, name, AtFlags::REMOVEDIR) {
        Err(Errno::NOTEMPTY | Errno::EXIST) => Ok(true),
        // An immutable file.
        Err(Errno::NOTDIR) => Err(Errno::PERM),
        removed => removed.map(|()| false),
    };
    match fs::unlinkat(parent, name, AtFlags::empty()) {
        // macOS has the second code for a directory.
        Err(Errno::ISDIR | Errno::PERM) => {}
        removed => return removed.map(|()| None),
    }
    if !has_entries()? {
        return Ok(None);
    }
    let flags = OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    let descriptor = fs::openat(parent, name, flags, Mode::empty())?;
    // Something may have been mounted since the first question. A later mount does not change the descriptor.
    if !has_entries()? {
        return Ok(None);
    }
    if !Mode::from_raw_mode(fs::fstat(&descriptor)?.st_mode).contains(Mode::RWXU) {
        // Only root can empty a read-only directory. A failure here shows at the first entry.
        let _ = fs::fchmod(&descriptor, Mode::RWXU);
    }
    let mut remaining = Vec::new();
    for entry in Dir::read_from(&descriptor)? {
        match entry?.file_name().to_bytes() {
            b"." | b".." => {}
            name => remaining.push(OsStr::from_bytes(name).to_owned()),
        }
    }
    Ok(Some(OpenDirectory {
        descriptor,
        name: name.to_owned(),
        remaining,
    }))
}

fn explain(above: &[OpenDirectory], name: &OsStr, error: Errno) -> io::Error {
    let names = above.iter().map(|directory| directory.name.as_os_str());
    let (path, cause) = (
        PathBuf::from_iter(names.chain([name])),
        io::Error::from(error),
    );
    let text = if error == Errno::BUSY {
        format!("{path:?} is a mount point or in use, and swarmlet deletes nothing there")
    } else {
        format!("{path:?}: {cause}")
    };
    io::Error::new(cause.kind(), text)
}
