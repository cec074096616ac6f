//! Exponential back-off.

use std::time::Duration;

/// Delays that double with each failure, up to a limit. Callers add their own jitter.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Backoff {
    /// The delay after the first failure.
    pub first: Duration,
    /// The limit of all delays.
    pub longest: Duration,
}

impl Backoff {
    /// Creates a back-off from its first delay and its limit.
    #[must_use]
    pub const fn new(first: Duration, longest: Duration) -> Self {
        Self { first, longest }
    }

    /// The delay that follows this number of earlier delays.
    #[must_use]
    pub fn delay(self, earlier: u32) -> Duration {
        let factor = 2_u32.saturating_pow(earlier);
        self.first.saturating_mul(factor).min(self.longest)
    }

    /// The delay that follows `previous`.
    #[must_use]
    pub fn after(self, previous: Duration) -> Duration {
        previous.saturating_mul(2).min(self.longest)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn delays_double_up_to_the_limit_and_never_overflow() {
        let backoff = Backoff::new(Duration::from_secs(3), Duration::from_secs(20));
        let delays = [0, 1, 2, 3, 32, u32::MAX].map(|earlier| backoff.delay(earlier));
        assert_eq!(delays.map(|delay| delay.as_secs()), [3, 6, 12, 20, 20, 20]);
        for pair in delays.windows(2) {
            assert_eq!(backoff.after(pair[0]), pair[1]);
        }
        assert_eq!(backoff.after(Duration::MAX), backoff.longest);
    }
}
