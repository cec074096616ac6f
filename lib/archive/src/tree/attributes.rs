//! Reads and sets the owner, mode, time and extended attributes of an open file.

use std::fs::File;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd};

use rustix::fs::{
    self, AtFlags, CWD, Gid, Mode, Timespec, Timestamps, UTIME_OMIT, Uid, XattrFlags,
};
use rustix::io::Errno;

use super::entry::{Attributes, Properties};
use super::pack::properties;
use super::{Error, failed};

/// The limit of Linux for one value, and for the list of names.
const MAX_BYTES: usize = 64 << 10;

#[derive(Clone, Copy)]
pub(super) enum Handle<'a> {
    /// A regular file or a directory.
    Open(BorrowedFd<'a>),
    /// A FIFO or a device, opened with `O_PATH`. Most calls accept such a descriptor only as a name in `/proc`, which
    /// leads to the file itself.
    Special(BorrowedFd<'a>),
    /// As `Special`, but without a mode.
    Symlink(BorrowedFd<'a>),
}

impl Handle<'_> {
    pub(super) fn attributes(self) -> Result<Attributes, Errno> {
        let mut attributes = Attributes::new();
        for name in self.names()? {
            let mut value = vec![0; MAX_BYTES];
            let length = match self {
                Self::Open(fd) => fs::fgetxattr(fd, &name, &mut value[..]),
                Self::Special(fd) | Self::Symlink(fd) => {
                    fs::getxattr(in_proc(fd), &name, &mut value[..])
                }
            };
            match length {
                Ok(length) => attributes.push((name, value[..length].to_vec())),
                // It was removed a moment ago.
                Err(Errno::NODATA) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(attributes)
    }

    /// The order matters: a new owner removes capabilities and the setuid bit, and an ACL changes the mode.
    pub(super) fn set(self, properties: &Properties, path: &[u8]) -> Result<(), Error> {
        let (Self::Open(fd) | Self::Special(fd) | Self::Symlink(fd)) = self;
        let (uid, gid) = (Uid::from_raw(properties.uid), Gid::from_raw(properties.gid));
        fs::chownat(fd, c"", Some(uid), Some(gid), AtFlags::EMPTY_PATH)
            .map_err(failed("set the owner of", path))?;
        self.remove_acls()
            .map_err(failed("remove the inherited ACL of", path))?;
        for (name, value) in properties
            .attributes
            .iter()
            .filter(|(name, _)| is_kept(name))
        {
            let flags = XattrFlags::empty();
            match self {
                Self::Open(_) => fs::fsetxattr(fd, name, value, flags),
                _ => fs::setxattr(in_proc(fd), name, value, flags),
            }
            .map_err(failed("set the extended attributes of", path))?;
        }
        let mode = Mode::from_raw_mode(properties.mode);
        match self {
            Self::Open(_) => fs::fchmod(fd, mode),
            Self::Special(_) => fs::chmod(in_proc(fd), mode),
            Self::Symlink(_) => Ok(()),
        }
        .map_err(failed("set the mode of", path))?;
        let (tv_sec, tv_nsec) = properties.mtime;
        let times = Timestamps {
            last_access: Timespec {
                tv_sec: 0,
                tv_nsec: UTIME_OMIT,
            },
            last_modification: Timespec { tv_sec, tv_nsec },
        };
        match self {
            Self::Open(_) => fs::futimens(fd, &times),
            _ => fs::utimensat(CWD, in_proc(fd), &times, AtFlags::empty()),
        }
        .map_err(failed("set the time of", path))
    }

    /// A new file inherits the default ACL of its directory, and `chmod` would put that into effect.
    fn remove_acls(self) -> Result<(), Errno> {
        for name in ["system.posix_acl_access", "system.posix_acl_default"] {
            let removed = match self {
                Self::Open(fd) => fs::fremovexattr(fd, name),
                Self::Special(fd) => fs::removexattr(in_proc(fd), name),
                Self::Symlink(_) => Ok(()),
            };
            // Systems differ in their error for an ACL that is missing, or that a file cannot have.
            if removed.is_err() && self.names()?.iter().any(|found| found == name.as_bytes()) {
                return removed;
            }
        }
        Ok(())
    }

    fn names(self) -> Result<Vec<Vec<u8>>, Errno> {
        let list = |buffer: &mut [u8]| match self {
            Self::Open(fd) => fs::flistxattr(fd, buffer),
            Self::Special(fd) | Self::Symlink(fd) => fs::listxattr(in_proc(fd), buffer),
        };
        // Most files have no attributes, and need no large buffer.
        let mut names = vec![0; 256];
        let length = match list(&mut names) {
            Err(Errno::NOTSUP) => 0,
            Err(Errno::RANGE) => {
                names.resize(MAX_BYTES, 0);
                list(&mut names)?
            }
            length => length?,
        };
        let names = names[..length].split(|&byte| byte == 0);
        Ok(names
            .filter(|name| is_kept(name))
            .map(<[u8]>::to_vec)
            .collect())
    }
}

/// Gives one directory the owner, mode, time and extended attributes of another.
pub fn copy_rights(from: &File, to: &File) -> Result<(), Error> {
    let attributes = Handle::Open(from.as_fd()).attributes();
    let properties = Properties {
        attributes: attributes.map_err(failed("read the extended attributes of", b""))?,
        ..properties(&from.metadata().map_err(failed("read", b""))?)
    };
    clear(to.as_fd()).map_err(failed("set the extended attributes of", b""))?;
    Handle::Open(to.as_fd()).set(&properties, b"")
}

/// Removes the attributes of an open file that an archive would contain.
pub(super) fn clear(fd: BorrowedFd<'_>) -> Result<(), Errno> {
    for name in Handle::Open(fd).names()? {
        match fs::fremovexattr(fd, &name) {
            // XFS lists an ACL under two names.
            Ok(()) | Err(Errno::NODATA) => {}
            Err(error) => return Err(error),
        }
    }
    Ok(())
}

pub(super) fn in_proc(fd: BorrowedFd<'_>) -> String {
    format!("/proc/self/fd/{}", fd.as_raw_fd())
}

/// Other attributes belong to one kind of file system, or to the security policy of one host.
fn is_kept(name: &[u8]) -> bool {
    let has = |prefixes: &[&str]| {
        prefixes
            .iter()
            .any(|prefix| name.starts_with(prefix.as_bytes()))
    };
    has(&["user.", "trusted.", "security.", "system.posix_acl_"])
        && !has(&["security.selinux", "security.SMACK", "security.evm"])
}
