//! Thread-safe counters of the HTTP requests of one route.

use std::{
    sync::atomic::{AtomicU64, Ordering},
    time::Duration,
};

use crate::status::RequestCounts;

#[derive(Debug, Default)]
pub(crate) struct Requests {
    by_class: [AtomicU64; 5],
    times: [AtomicU64; RequestCounts::BOUNDS_US.len() + 1],
    sum_us: AtomicU64,
}

impl Requests {
    /// A status above 599 counts as 5xx.
    pub(crate) fn count(&self, status: u16, took: Duration) {
        let class = usize::from(status / 100).clamp(1, 5) - 1;
        let us = u64::try_from(took.as_micros()).unwrap_or(u64::MAX);
        let index = RequestCounts::BOUNDS_US.partition_point(|bound| *bound < us);
        self.by_class[class].fetch_add(1, Ordering::Relaxed);
        self.times[index].fetch_add(1, Ordering::Relaxed);
        self.sum_us.fetch_add(us, Ordering::Relaxed);
    }

    pub(crate) fn read(&self) -> RequestCounts {
        let read = |count: &AtomicU64| count.load(Ordering::Relaxed);
        RequestCounts {
            by_class: self.by_class.each_ref().map(read),
            times: self.times.iter().map(read).collect(),
            sum_us: read(&self.sum_us),
        }
    }
}
