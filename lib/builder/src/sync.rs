//! Writes an engine's images to its disks. The engine does not, so a power cut leaves it with empty files.

use std::fs::File;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

/// Syncs the file systems of an engine's directories. It skips those that this machine does not have.
///
/// # Errors
/// A disk has failed to write.
pub async fn sync_disks(directories: Vec<PathBuf>) -> io::Result<()> {
    let sync_all = move || {
        directories
            .iter()
            .try_for_each(|directory| sync_disk(directory))
    };
    tokio::task::spawn_blocking(sync_all).await?
}

fn sync_disk(directory: &Path) -> io::Result<()> {
    match File::open(directory) {
        #[cfg(target_os = "linux")]
        Ok(directory) => Ok(rustix::fs::syncfs(directory)?),
        // The engine runs on another machine, or in a virtual one.
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        // Only root can open the directory, but every user can sync all disks.
        _ => {
            rustix::fs::sync();
            Ok(())
        }
    }
}
