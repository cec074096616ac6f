//! A CPU limit as the kernel takes it: a time that may be used in each period.

/// The kernel's default period.
const PERIOD_US: u64 = 100_000;

/// The kernel's longest period.
const LONG_PERIOD_US: u64 = 1_000_000;

/// The kernel accepts no smaller quota.
const LEAST_QUOTA_US: u64 = 1000;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct CpuQuota {
    pub(super) quota_us: u64,
    pub(super) period_us: u64,
}

impl CpuQuota {
    /// `None` for zero, which means no limit.
    pub(super) fn of(nano_cpus: u64) -> Option<Self> {
        let per = |period_us| Self {
            quota_us: nano_cpus / (1_000_000_000 / period_us),
            period_us,
        };
        let quota = match per(PERIOD_US) {
            usual if usual.quota_us >= LEAST_QUOTA_US => usual,
            _ => per(LONG_PERIOD_US),
        };
        (nano_cpus != 0).then_some(quota)
    }

    /// Whether the limit is too small for the default period, and so for the engines' `NanoCpus`.
    pub(super) fn needs_long_period(self) -> bool {
        self.period_us != PERIOD_US
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn small_limits_have_a_long_period() {
        let of = |nano_cpus| CpuQuota::of(nano_cpus).map(|found| (found.quota_us, found.period_us));
        assert_eq!(of(0), None);
        assert_eq!(of(4_000_000), Some((4000, 1_000_000)));
        assert_eq!(of(10_000_000), Some((1000, 100_000)));
        assert_eq!(of(2_500_000_000), Some((250_000, 100_000)));
        assert_eq!(of(u64::MAX), Some((1_844_674_407_370_955, 100_000)));
    }
}
