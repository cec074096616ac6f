//! The status of a listener that forwards HTTP requests.

use serde::{Deserialize, Serialize};

/// What a listener with HTTP has in addition to the others.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct RouteStatus {
    /// The prefix; empty for all paths.
    pub path: String,
    /// Whether clients use TLS.
    pub tls: bool,
    /// The requests that have ended.
    pub requests: RequestCounts,
}

/// Requests by status and by latency. The latency is the time from the head of the request to the
/// head of the response.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct RequestCounts {
    /// From 1xx to 5xx.
    pub by_class: [u64; 5],
    /// Number of requests up to each of [`RequestCounts::BOUNDS_US`] and above the previous bound.
    /// The last entry counts the requests above all bounds.
    pub times: Vec<u64>,
    /// Sum of all latencies, in microseconds.
    pub sum_us: u64,
}

impl RequestCounts {
    /// Upper bounds in microseconds, ascending.
    pub const BOUNDS_US: [u64; 14] = [
        1_000, 2_500, 5_000, 10_000, 25_000, 50_000, 100_000, 250_000, 500_000, 1_000_000,
        2_000_000, 5_000_000, 10_000_000, 30_000_000,
    ];

    /// The number of requests.
    #[must_use]
    pub fn total(&self) -> u64 {
        self.by_class.iter().sum()
    }

    /// The requests after an earlier reading.
    #[must_use]
    pub fn since(&self, earlier: &Self) -> Self {
        let mut recent = self.clone();
        let classes = recent.by_class.iter_mut().zip(&earlier.by_class);
        for (count, before) in classes.chain(recent.times.iter_mut().zip(&earlier.times)) {
            *count = count.saturating_sub(*before);
        }
        recent.sum_us = self.sum_us.saturating_sub(earlier.sum_us);
        recent
    }

    /// The latency that this percentage of the requests did not exceed, rounded up to the next
    /// bound, and at most the last bound. `None` if there were no requests.
    #[must_use]
    pub fn percentile_us(&self, percent: u64) -> Option<u64> {
        let total: u64 = self.times.iter().sum();
        let mut below = 0;
        let index = self.times.iter().position(|count| {
            below += count;
            below > 0 && below * 100 >= total * percent
        })?;
        Some(Self::BOUNDS_US[index.min(Self::BOUNDS_US.len() - 1)])
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn percentiles_are_of_the_requests_between_two_readings() {
        let counts = |by_class, times: &[u64]| RequestCounts {
            by_class,
            times: times.to_vec(),
            sum_us: 0,
        };
        let earlier = counts([0, 900, 0, 0, 0], &[900, 0, 0]);
        let recent = counts([0, 998, 0, 0, 2], &[900, 98, 2]).since(&earlier);
        assert_eq!((recent.total(), recent.by_class[4]), (100, 2));
        assert_eq!(recent.percentile_us(50), Some(2_500));
        assert_eq!(recent.percentile_us(99), Some(5_000));
        assert_eq!(earlier.since(&earlier).percentile_us(50), None);
    }
}
