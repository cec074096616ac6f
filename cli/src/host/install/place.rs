//! Writes one file of an installation.

use std::fmt;
use std::fs::{self, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::{OpenOptionsExt, PermissionsExt};
use std::path::PathBuf;

use anyhow::{Context, Result};
use swarmlet_proto::durable;

/// Result of installing a file.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Change {
    /// The file is new or was changed.
    Written(PathBuf),
    /// The file is already correct, or belongs to the administrator.
    Kept(PathBuf),
}

impl Change {
    pub(super) fn is_one(&self) -> bool {
        matches!(self, Self::Written(_))
    }
}

impl fmt::Display for Change {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Written(path) => write!(f, "Wrote {}", path.display()),
            Self::Kept(path) => write!(f, "Kept the existing {}", path.display()),
        }
    }
}

/// Writes a file atomically, unless it already has these contents. A running program is replaced
/// by a new file, never overwritten.
pub(super) fn place(path: PathBuf, bytes: &[u8], mode: u32) -> Result<Change> {
    let is_file = fs::symlink_metadata(&path)
        .is_ok_and(|found| found.is_file() && found.permissions().mode() & 0o7777 == mode);
    if is_file && fs::read(&path).is_ok_and(|found| found == bytes) {
        return Ok(Change::Kept(path));
    }
    let write = || -> io::Result<()> {
        if let Some(directory) = path.parent() {
            fs::create_dir_all(directory)?;
        }
        let temporary = durable::new_name(&path);
        let mut file = OpenOptions::new()
            .create(true)
            .write(true)
            .truncate(true)
            .mode(mode)
            .open(&temporary)?;
        // Independent of the umask.
        file.set_permissions(fs::Permissions::from_mode(mode))?;
        file.write_all(bytes)?;
        file.sync_all()?;
        durable::publish(&temporary, &path)
    };
    write().with_context(|| format!("cannot write {}", path.display()))?;
    Ok(Change::Written(path))
}
