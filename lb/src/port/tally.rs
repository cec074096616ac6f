//! What one group of a split has served, in total and for each cohort of clients with cookies.

use std::{
    cmp::Reverse,
    sync::{
        OnceLock,
        atomic::{AtomicU64, Ordering},
    },
    time::{Duration, Instant},
};

use super::watch::Watched;
use crate::table::GroupCounts;

/// How many cohorts of a group are reported. The worst one of the cluster need not be the worst one of each balancer.
const REPORTED: usize = 3;

/// Each request counts in exactly one tally.
#[derive(Debug, Default)]
pub(super) struct Tallies {
    common: Tally,
    cohorts: OnceLock<Vec<Tally>>,
}

#[derive(Debug, Default)]
pub(super) struct Tally {
    pub(super) requests: AtomicU64,
    pub(super) errors: AtomicU64,
    timed: AtomicU64,
    slower: [AtomicU64; GroupCounts::BOUNDS_MS.len()],
    pub(super) watched: Watched,
}

impl Tallies {
    pub(super) fn of(&self, cohort: Option<u8>) -> &Tally {
        let all = || (0..=u8::MAX).map(|_| Tally::default()).collect();
        cohort.map_or(&self.common, |cohort| {
            &self.cohorts.get_or_init(all)[usize::from(cohort)]
        })
    }

    /// The total, with its worst cohorts.
    pub(super) fn read(&self) -> GroupCounts {
        let now = Instant::now();
        let mut total = self.common.read(now);
        for (cohort, tally) in (0..=u8::MAX).zip(self.cohorts.get().into_iter().flatten()) {
            let counts = tally.read(now);
            add(&mut total, &counts);
            if harm(&counts) > (0, 0) {
                total.cohorts.push((cohort, counts));
            }
        }
        total
            .cohorts
            .sort_by_key(|(_, counts)| Reverse(harm(counts)));
        total.cohorts.truncate(REPORTED);
        total
    }
}

impl Tally {
    fn read(&self, now: Instant) -> GroupCounts {
        let read = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
        GroupCounts {
            requests: read(&self.requests),
            errors: read(&self.errors),
            timed: read(&self.timed),
            slower: self.slower.iter().map(read).collect(),
            answers: Some(self.watched.read(now)),
            cohorts: Vec::new(),
        }
    }

    pub(super) fn time(&self, latency: Duration) {
        count(&self.timed);
        for (counter, bound) in self.slower.iter().zip(GroupCounts::BOUNDS_MS) {
            if latency <= Duration::from_millis(bound) {
                break;
            }
            count(counter);
        }
    }
}

pub(super) fn count(counter: &AtomicU64) {
    counter.fetch_add(1, Ordering::Relaxed);
}

/// Failures weigh more than any number of rejected or slow requests, as in `core/src/rollout/release/cohorts.rs`.
fn harm(counts: &GroupCounts) -> (u64, u64) {
    let answers = counts.answers.unwrap_or_default();
    let slow: u64 = counts.slower.iter().sum();
    (
        counts.errors + answers.abandoned + answers.waiting,
        answers.rejected + slow,
    )
}

fn add(total: &mut GroupCounts, part: &GroupCounts) {
    total.requests += part.requests;
    total.errors += part.errors;
    total.timed += part.timed;
    for (total, part) in total.slower.iter_mut().zip(&part.slower) {
        *total += part;
    }
    if let Some((total, part)) = total.answers.as_mut().zip(part.answers) {
        total.good += part.good;
        total.rejected += part.rejected;
        total.abandoned += part.abandoned;
        total.waiting += part.waiting;
        total.pending += part.pending;
        total.held += part.held;
    }
}
