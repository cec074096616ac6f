//! Simulates slow disks, full disks, and disks that lose power at a given write.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

/// Disks by Raft directory.
static DISKS: Mutex<BTreeMap<PathBuf, Disk>> = Mutex::new(BTreeMap::new());

#[derive(Debug, Clone, Copy, Default)]
struct Disk {
    delay: Duration,
    cut: Option<PowerCut>,
    dead: bool,
    free_bytes: Option<u64>,
}

/// When a manager loses power. Nothing is written afterwards.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::raft) struct PowerCut {
    /// Number of writes that still succeed.
    pub(in crate::raft) after: u64,
    /// Whether the next write reaches the disk although Raft gets no confirmation.
    pub(in crate::raft) written: bool,
}

/// Makes each sync of a log take longer by `delay`.
pub(in crate::raft) fn slow_down(dir: &Path, delay: Duration) {
    disks().entry(dir.to_owned()).or_default().delay = delay;
}

/// Makes a disk report this free space.
pub(in crate::raft) fn leave_free(dir: &Path, mib: u64) {
    disks().entry(dir.to_owned()).or_default().free_bytes = Some(mib << 20);
}

/// The free space of a disk, if a test has set it.
pub(in crate::raft) fn free_bytes(dir: &Path) -> Option<u64> {
    disks().get(dir)?.free_bytes
}

/// Makes a manager lose power at one of its next writes.
pub(in crate::raft) fn cut_power(dir: &Path, cut: PowerCut) {
    disks().entry(dir.to_owned()).or_default().cut = Some(cut);
}

/// Restores a manager's power permanently. Returns whether it had lost power.
pub(in crate::raft) fn restore_power(dir: &Path) -> bool {
    let mut disks = disks();
    let disk = disks.entry(dir.to_owned()).or_default();
    disk.cut = None;
    std::mem::take(&mut disk.dead)
}

/// Whether a manager has lost power.
pub(in crate::raft) fn is_dead(dir: &Path) -> bool {
    disks().get(dir).is_some_and(|disk| disk.dead)
}

/// Called before each write. This blocks.
pub(in crate::raft) fn before_write(dir: &Path) -> io::Result<()> {
    let delay = disks().get(dir).map_or(Duration::ZERO, |disk| disk.delay);
    if !delay.is_zero() {
        std::thread::sleep(delay);
    }
    check(dir, false)
}

pub(in crate::raft) fn after_write(dir: &Path) -> io::Result<()> {
    check(dir, true)?;
    if let Some(disk) = disks().get_mut(dir)
        && let Some(cut) = &mut disk.cut
    {
        cut.after = cut.after.saturating_sub(1);
    }
    Ok(())
}

fn check(dir: &Path, written: bool) -> io::Result<()> {
    let mut disks = disks();
    let Some(disk) = disks.get_mut(dir) else {
        return Ok(());
    };
    disk.dead |= disk.cut == Some(PowerCut { after: 0, written });
    match disk.dead {
        true => Err(io::Error::other("the machine has lost power")),
        false => Ok(()),
    }
}

fn disks() -> MutexGuard<'static, BTreeMap<PathBuf, Disk>> {
    DISKS.lock().unwrap_or_else(PoisonError::into_inner)
}
