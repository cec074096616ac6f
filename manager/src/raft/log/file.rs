//! Opens the file of the log.

use std::fs;
use std::path::Path;
use std::time::{Duration, Instant};

use redb::{Builder, Database, DatabaseError, ReadableDatabase};
use swarmlet_proto::format::NewerFormat;

use super::headroom::LogFile;
use super::{LogError, read_head};
use crate::raft::error::RaftError;
use crate::raft::seal::{SealError, Sealer};

/// Entries are written once and read once or twice soon after. redb's default cache of 1 GiB is far too large for
/// this.
const CACHE_BYTES: usize = 16 << 20;
/// How long to wait until a previous process has closed the file.
const LOCK_PATIENCE: Duration = Duration::from_secs(2);

/// Looks at the format before the file is opened for writing, which changes it. After a crash, the store must first
/// repair its own pages; the format is then checked with the rest.
pub(super) fn newer_format(path: &Path, sealer: &Sealer) -> Option<NewerFormat> {
    let database = builder().open_read_only(path).ok()?;
    match read_head(&database.begin_read().ok()?, sealer) {
        Err(LogError::Seal(_, SealError::Newer(format))) => Some(format),
        _ => None,
    }
}

/// Verifies every page when opening.
pub(super) fn builder() -> Builder {
    let mut builder = Database::builder();
    builder
        .set_cache_size(CACHE_BYTES)
        .set_check_integrity_on_open(true);
    builder
}

/// Opens the file. Waits a little if a previous process still has it open.
pub(super) fn open_database(path: &Path) -> Result<Database, RaftError> {
    let began = Instant::now();
    loop {
        match LogFile::open(path).and_then(|file| builder().create_with_backend(file)) {
            Ok(database) => return Ok(database),
            Err(DatabaseError::DatabaseAlreadyOpen) if began.elapsed() < LOCK_PATIENCE => {
                std::thread::sleep(Duration::from_millis(20));
            }
            Err(DatabaseError::DatabaseAlreadyOpen) => {
                return Err(RaftError::Locked {
                    path: path.to_owned(),
                });
            }
            Err(error) => return Err(unopened(path, error)),
        }
    }
}

/// Separates refusals of the operating system, such as a full disk, from damage. Refusals have an OS error number;
/// the store's own errors, such as a file that is too short, have none.
pub(super) fn unopened(path: &Path, error: DatabaseError) -> RaftError {
    match error {
        DatabaseError::Storage(redb::StorageError::Io(error)) if error.raw_os_error().is_some() => {
            RaftError::file("open", path, &error)
        }
        error => RaftError::damaged(path, error),
    }
}

pub(super) fn restrict(path: &Path) -> std::io::Result<()> {
    use std::os::unix::fs::PermissionsExt;
    fs::set_permissions(path, fs::Permissions::from_mode(0o600))
}
