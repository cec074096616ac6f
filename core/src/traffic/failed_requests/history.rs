//! The latest requests of tasks, in steps of time.
//!
//! A window ends at the newest request and not at the present, so evidence does not expire while no client comes.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::model::{RequestTotals, Timestamp};

/// Fewer requests prove nothing.
pub(super) const SAMPLE: u64 = 20;

/// The longest window.
pub(super) const KEPT: Duration = Duration::from_secs(60);

/// Nodes report no more often.
const STEP_MS: u64 = 500;

/// A version that fails half of its requests has such a streak of good ones once in 256 tries.
const GOOD_STREAK: u64 = 8;

/// The window that says what happens now.
pub(super) const PRESENT: Duration = Duration::from_secs(2);

#[derive(Debug, Clone, Default)]
pub(super) struct History(BTreeMap<Timestamp, RequestTotals>);

pub(super) static NO_REQUESTS: History = History(BTreeMap::new());

pub(super) fn step_of(now: Timestamp) -> Timestamp {
    Timestamp(now.0 - now.0 % STEP_MS)
}

impl History {
    /// Adds requests, and forgets those that no window needs.
    pub(super) fn record(&mut self, totals: RequestTotals, now: Timestamp) {
        self.0.entry(step_of(now)).or_default().add(totals);
        if let Some((oldest, _)) = self.window(KEPT, SAMPLE).last() {
            self.0 = self.0.split_off(&oldest);
        }
    }

    /// The requests of several tasks together.
    pub(super) fn pooled<'a>(mut histories: impl Iterator<Item = &'a Self>) -> Self {
        let mut pool = histories.next().cloned().unwrap_or_default();
        for (at, totals) in histories.flat_map(|history| &history.0) {
            pool.0.entry(*at).or_default().add(*totals);
        }
        pool
    }

    /// The requests of the last `span` that had any, and earlier ones until they are a [`SAMPLE`].
    pub(super) fn latest(&self, span: Duration) -> RequestTotals {
        self.sum(span, SAMPLE)
    }

    /// What [`History::latest`] returned at `end`.
    pub(super) fn latest_until(&self, span: Duration, end: Timestamp) -> RequestTotals {
        if self.newest() <= Some(end) {
            return self.latest(span);
        }
        let earlier = self.0.range(..=end).map(|(at, totals)| (*at, *totals));
        Self(earlier.collect()).latest(span)
    }

    pub(super) fn last_error(&self) -> Option<Timestamp> {
        let mut steps = self.0.iter().rev();
        steps.find_map(|(at, totals)| (totals.errors > 0).then_some(*at))
    }

    /// Whether the very last requests fail. On a quiet site, a sample reaches back into a warm-up that is over.
    pub(super) fn keeps_failing(&self) -> bool {
        let last = |requests| self.sum(Duration::ZERO, requests);
        last(1).errors > 0 && last(GOOD_STREAK).reaches(50)
    }

    /// Whether the newest requests show that the tasks work, even if some fail.
    pub(super) fn answers_well(&self) -> bool {
        let present = self.latest(PRESENT);
        self.has_recovered_for(PRESENT) || (present.requests >= SAMPLE && !present.reaches(25))
    }

    /// Whether several requests have succeeded since the last error, up to this time after it. The time keeps the files of
    /// one page from acquitting a version. On a quiet site, one good request long after the error must do.
    pub(super) fn has_recovered_for(&self, span: Duration) -> bool {
        let steps = self.0.values().rev();
        let good = steps.take_while(|totals| totals.errors == 0);
        let streak = good.fold(0, |sum: u64, totals| sum.saturating_add(totals.requests));
        let times = self.newest().zip(self.last_error());
        match times.map(|(newest, error)| newest.since(error)) {
            Some(calm) => calm >= KEPT || (calm >= span && streak >= GOOD_STREAK),
            None => streak >= GOOD_STREAK,
        }
    }

    pub(super) fn newest(&self) -> Option<Timestamp> {
        self.0.keys().next_back().copied()
    }

    pub(super) fn sum(&self, span: Duration, sample: u64) -> RequestTotals {
        let mut sum = RequestTotals::default();
        self.window(span, sample)
            .for_each(|(_, totals)| sum.add(totals));
        sum
    }

    /// The steps that cover both the span and the sample, newest first.
    fn window(
        &self,
        span: Duration,
        sample: u64,
    ) -> impl Iterator<Item = (Timestamp, RequestTotals)> {
        let (newest, mut requests) = (self.newest().unwrap_or_default(), 0_u64);
        let steps = self.0.iter().rev().map(|(at, totals)| (*at, *totals));
        steps.take_while(move |(at, totals)| {
            let is_needed = newest.since(*at) < span || requests < sample;
            requests = requests.saturating_add(totals.requests);
            is_needed
        })
    }
}
