//! Protects the daemon when the host runs out of memory: its code stays in memory, and the kernel kills a container first.
//!
//! The kernel kills the process with the highest score: its share of the memory in thousandths, plus an adjustment.
//! Children inherit the adjustment. Containers do not, because the engine starts them.

use std::path::Path;
use std::sync::{Mutex, PoisonError};
use std::{fs, io};

use rustix::mm::{MlockAllFlags, mlockall};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// The limit counts whole mappings, used or not: the program, and the main thread's stack as it grows.
const LOCK_LIMIT_BYTES: u64 = 256 << 20;

const OWN_ADJUSTMENT: &str = "/proc/self/oom_score_adj";

/// As in `packaging/swarmlet.service`. A daemon that leaks half of the memory is still killed.
const PROTECTED: i32 = -500;

/// Gives this process and its later children the protection of the systemd unit. A value that an administrator has
/// chosen stays.
///
/// # Errors
/// The process lacks `CAP_SYS_RESOURCE`.
pub fn protect() -> io::Result<()> {
    let path = Path::new(OWN_ADJUSTMENT);
    if read(path)? == 0 {
        fs::write(path, PROTECTED.to_string())?;
    }
    Ok(())
}

/// Keeps the code that the daemon has used in memory. On a host without free memory, the kernel would drop each page
/// before its next use, and the daemon could neither send a heartbeat nor kill a container.
///
/// Call it before the first thread starts. Later mappings are not locked, so the allocator can still return memory.
///
/// # Errors
/// The process lacks `CAP_SYS_RESOURCE`.
pub fn lock_code() -> io::Result<()> {
    let limit = getrlimit(Resource::Memlock);
    let raise = |bytes: Option<u64>| bytes.map(|bytes| bytes.max(LOCK_LIMIT_BYTES));
    let raised = Rlimit {
        current: raise(limit.current),
        maximum: raise(limit.maximum),
    };
    setrlimit(Resource::Memlock, raised)?;
    Ok(mlockall(MlockAllFlags::CURRENT | MlockAllFlags::ONFAULT)?)
}

/// Starts a process of a task, which must not inherit the protection.
///
/// The daemon gives its protection up for that moment. Changing the child afterwards would miss the processes that it
/// has already started, and running code between `fork` and `exec` needs `unsafe`.
pub(crate) fn spawn_unprotected<T>(spawn: impl FnOnce() -> io::Result<T>) -> io::Result<T> {
    without_protection(Path::new(OWN_ADJUSTMENT), spawn)
}

fn without_protection<T>(path: &Path, spawn: impl FnOnce() -> io::Result<T>) -> io::Result<T> {
    static SPAWNING: Mutex<()> = Mutex::new(());
    let _spawning = SPAWNING.lock().unwrap_or_else(PoisonError::into_inner);
    let own = read(path)?;
    if own >= 0 {
        return spawn();
    }
    fs::write(path, "0")?;
    let child = spawn();
    if let Err(error) = fs::write(path, own.to_string()) {
        tracing::warn!(%error, "cannot protect the daemon from the OOM killer");
    }
    child
}

/// The adjustment of another process.
pub(crate) fn adjustment_of(pid: u32) -> io::Result<i32> {
    read(Path::new(&format!("/proc/{pid}/oom_score_adj")))
}

fn read(path: &Path) -> io::Result<i32> {
    let text = fs::read_to_string(path)?;
    text.trim().parse().map_err(io::Error::other)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_task_starts_without_protection_and_the_daemon_keeps_it() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let path = file.path();
        for (own, inherited) in [(-500, 0), (-1000, 0), (0, 0), (200, 200)] {
            fs::write(path, format!("{own}\n")).unwrap();
            assert_eq!(without_protection(path, || read(path)).unwrap(), inherited);
            assert_eq!(read(path).unwrap(), own);
            without_protection(path, || fs::read("/nonexistent")).unwrap_err();
            assert_eq!(read(path).unwrap(), own);
        }
    }

    #[test]
    fn the_unit_has_the_same_protection() {
        let unit = include_str!("../../packaging/swarmlet.service");
        assert!(unit.contains(&format!("\nOOMScoreAdjust={PROTECTED}\n")));
    }
}
