//! Decides whether a host is low on memory.

/// The kernel counts the code of running programs as available. A host with less than this evicts it, and may be too slow
/// to report anything.
const MIN_THRESHOLD_BYTES: u64 = 128 << 20;

/// A large host with this much left still starts a task.
const MAX_THRESHOLD_BYTES: u64 = 256 << 20;

/// How much memory a host has left.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MemoryLevel {
    /// Nothing needs to be reported.
    Enough,
    /// The kernel may soon kill a process.
    Low,
}

impl MemoryLevel {
    /// The level after a measurement. It recovers only a quarter above the threshold, so that it does not flap.
    #[must_use]
    pub fn next(self, available_bytes: u64, total_bytes: u64) -> Self {
        let threshold = low_memory_threshold(total_bytes);
        let needed = match self {
            Self::Enough => threshold,
            Self::Low => threshold + threshold / 4,
        };
        if available_bytes < needed {
            Self::Low
        } else {
            Self::Enough
        }
    }
}

/// A tenth of the host's memory, within bounds, and never more than half of it.
#[must_use]
pub fn low_memory_threshold(total_bytes: u64) -> u64 {
    (total_bytes / 10)
        .clamp(MIN_THRESHOLD_BYTES, MAX_THRESHOLD_BYTES)
        .min(total_bytes / 2)
}

#[cfg(test)]
mod tests {
    use super::MemoryLevel::{Enough, Low};

    #[test]
    fn memory_is_low_below_a_tenth_within_128_and_256_mib() {
        for (before, available_mib, total_mib, expected) in [
            (Enough, 128, 464, Enough),
            (Enough, 127, 464, Low),
            (Enough, 200, 2000, Enough),
            (Enough, 199, 2000, Low),
            (Low, 249, 2000, Low),
            (Low, 250, 2000, Enough),
            (Enough, 100, 200, Enough),
            (Enough, 300, 64_000, Enough),
            (Enough, 255, 64_000, Low),
            (Enough, 0, 0, Enough),
        ] {
            let found = before.next(available_mib << 20, total_mib << 20);
            assert_eq!(found, expected, "{available_mib} of {total_mib}");
        }
    }
}
