//! Lets the disk work while a large file is still being written.

use std::os::fd::AsFd;

const STEP: u64 = 4 << 20;

/// Starts to write a file's new bytes to the disk, after each 4 MiB, so that a later sync has little left to do. The bytes
/// between the positions `before` and `after` were just written.
pub fn write_ahead(file: impl AsFd, before: u64, after: u64) {
    let (from, to) = (before / STEP * STEP, after / STEP * STEP);
    // The advice starts the writes without waiting, and drops only pages that are already written. It may fail freely.
    #[cfg(target_os = "linux")]
    if let Some(len) = std::num::NonZeroU64::new(to - from) {
        let _ = rustix::fs::fadvise(file, from, Some(len), rustix::fs::Advice::DontNeed);
    }
    #[cfg(not(target_os = "linux"))]
    let _ = (file, from, to);
}
