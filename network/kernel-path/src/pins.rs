//! Where the maps of a network namespace are pinned: `swarmlet-path-INODE/VERSION-COOKIE/`.
//!
//! Namespaces may share a file system. The pins of a namespace outlive it, and a later one may get its inode. The
//! cookie tells the two apart, and the later one removes the pins of the earlier one.

use std::fs;
use std::io;
use std::os::fd::AsFd;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use rustix::fs::statfs;
use rustix::mount::{MountFlags, mount};
use swarmlet_netlink::Netlink;

use crate::layout::VERSION;
use crate::system;

/// `f_type` of a BPF file system: linux/magic.h.
const BPF_FS_MAGIC: u32 = 0xcafe_4a11;

pub(crate) struct Pins {
    all: PathBuf,
    cookie: u64,
}

impl Pins {
    pub(crate) fn locate(file_system: &Path, netlink: &Netlink) -> io::Result<Self> {
        let inode = fs::metadata("/proc/thread-self/ns/net")?.ino();
        Ok(Self {
            all: file_system.join(format!("swarmlet-path-{inode}")),
            cookie: system::namespace_cookie(netlink.as_fd())?,
        })
    }

    /// Whether this namespace has maps, of any version.
    pub(crate) fn exist(&self) -> bool {
        let suffix = format!("-{}", self.cookie);
        let mut entries = fs::read_dir(&self.all).into_iter().flatten().flatten();
        entries.any(|entry| entry.file_name().to_string_lossy().ends_with(&suffix))
    }

    pub(crate) fn own(&self) -> PathBuf {
        self.all.join(format!("{VERSION}-{}", self.cookie))
    }

    pub(crate) fn remove_others(&self) -> io::Result<()> {
        for entry in fs::read_dir(&self.all)? {
            let path = entry?.path();
            if path != self.own() {
                swarmlet_removal::remove_tree(path)?;
            }
        }
        Ok(())
    }

    /// Takes back a failed first start.
    pub(crate) fn remove_own(&self) -> io::Result<()> {
        swarmlet_removal::remove_tree(self.own())?;
        match fs::remove_dir(&self.all) {
            Err(error) if error.kind() == io::ErrorKind::DirectoryNotEmpty => Ok(()),
            result => result,
        }
    }

    pub(crate) fn remove_all(&self) -> io::Result<()> {
        swarmlet_removal::remove_tree(&self.all)
    }
}

/// Mounts a BPF file system, unless there is one.
pub(crate) fn mount_file_system(path: &Path) -> io::Result<()> {
    if statfs(path)?.f_type as u32 == BPF_FS_MAGIC {
        return Ok(());
    }
    let flags = MountFlags::NOSUID | MountFlags::NODEV | MountFlags::NOEXEC;
    Ok(mount("bpf", path, "bpf", flags, Some(c"mode=700"))?)
}
