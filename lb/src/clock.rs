//! Wall-clock time for output to users, and a cheap monotonic clock for long timeouts.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

// rustix's clock crashes under Valgrind, which counts the balancer's instructions.
use nix::time::{ClockId, clock_gettime};

/// The longest tick of Linux.
const TICK: Duration = Duration::from_millis(10);

/// The time of the kernel's last tick. It needs no read of the processor's counter.
#[derive(Debug, Clone, Copy)]
pub(crate) struct CoarseInstant(Duration);

impl CoarseInstant {
    pub(crate) fn now() -> Self {
        // Every kernel since 2.6.32 has this clock.
        Self(clock_gettime(ClockId::CLOCK_MONOTONIC_COARSE).map_or(Duration::ZERO, Duration::from))
    }

    /// Up to two ticks less than the true time, and never more.
    pub(crate) fn elapsed(self) -> Duration {
        Self::now().0.saturating_sub(self.0 + TICK)
    }
}

/// Milliseconds since the Unix epoch.
pub(crate) fn now_ms() -> u64 {
    now_ns() / 1_000_000
}

/// Nanoseconds since the Unix epoch.
pub(crate) fn now_ns() -> u64 {
    let since_epoch = SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .unwrap_or(Duration::ZERO);
    u64::try_from(since_epoch.as_nanos()).unwrap_or(u64::MAX)
}
