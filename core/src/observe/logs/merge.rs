//! Merges several logs into one, ordered by time.
//!
//! Each source is already ordered, so the next line is the earliest head of all sources, once every source has
//! one. A silent source must not delay the others for ever, so each wait has a limit. The limit depends on whether
//! the log is read to its end or followed:
//!
//! ```text
//!            first line within `opening`          a line within `patience`
//!   added ───────────────────────────────▶ heard ──────────────────────────▶ heard …
//!     │ not: give up                         │ not:  Stalls   give up
//!     ▼                                      ▼       Follows  the others no longer wait for
//!   gone                                   …                  it until it is heard again
//! ```
//!
//! A log that is read to its end must be complete; if a source stalls, the result is partial and the user must be
//! told. A source that is followed may be silent most of the time: that is no failure.

use std::collections::BTreeMap;
use std::time::Duration;

/// How long to wait for silent sources.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Patience {
    /// For logs that are read to their end: a source that is silent for longer is given up.
    Stalls(Duration),
    /// For logs that are followed: a source that is silent for longer no longer delays the others.
    Follows(Duration),
}

/// The next step for the reader.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Next {
    /// Take the head of this source.
    Take(u64),
    /// Remove this source, which was silent for too long, and tell the user.
    GiveUp(u64),
    /// Wait until this moment, unless a source reports earlier.
    WaitUntil(Duration),
    /// Wait until a source reports.
    Wait,
    /// There are no sources.
    Nothing,
}

#[derive(Debug, Clone, Copy)]
struct Source {
    /// Time of its next line in nanoseconds; `None` until the line arrives.
    head: Option<u64>,
    /// Since when the merger has been waiting for a line.
    since: Duration,
    /// The deadline for its first sign of life; `None` once it has reported.
    opening: Option<Duration>,
}

/// Merges lines by time. Its own clock is a duration since any fixed point.
#[derive(Debug)]
pub struct Merge {
    patience: Patience,
    sources: BTreeMap<u64, Source>,
    /// A source in the middle of a long line: the rest of the line comes before anything else.
    unfinished: Option<u64>,
}

impl Merge {
    /// A merger without sources.
    #[must_use]
    pub fn new(patience: Patience) -> Self {
        Self {
            patience,
            sources: BTreeMap::new(),
            unfinished: None,
        }
    }

    /// Adds a source. It must report for the first time by `opening`.
    pub fn add(&mut self, id: u64, now: Duration, opening: Duration) {
        let source = Source {
            head: None,
            since: now,
            opening: Some(opening),
        };
        self.sources.insert(id, source);
    }

    /// Records that a source has opened, although it may not have sent a line yet.
    pub fn opened(&mut self, id: u64, now: Duration) {
        if let Some(source) = self.sources.get_mut(&id) {
            source.opening = None;
            source.since = now;
        }
    }

    /// Records the time of a source's next line.
    pub fn head(&mut self, id: u64, at: u64) {
        if let Some(source) = self.sources.get_mut(&id) {
            source.opening = None;
            source.head = Some(at);
        }
    }

    /// Records that a source's head was taken. If `unfinished` is set, the line continues in the source's next
    /// head.
    pub fn taken(&mut self, id: u64, now: Duration, unfinished: bool) {
        if let Some(source) = self.sources.get_mut(&id) {
            source.head = None;
            source.since = now;
        }
        self.unfinished = unfinished.then_some(id);
    }

    /// Removes a source.
    pub fn remove(&mut self, id: u64) {
        self.sources.remove(&id);
    }

    /// The next step at this moment.
    #[must_use]
    pub fn next(&self, now: Duration) -> Next {
        if self.sources.is_empty() {
            return Next::Nothing;
        }
        let has_head = |id| self.sources.get(&id).is_some_and(|it| it.head.is_some());
        if let Some(id) = self.unfinished.filter(|&id| has_head(id)) {
            return Next::Take(id);
        }
        let mut earliest: Option<(u64, u64)> = None;
        let mut until: Option<Duration> = None;
        for (&id, source) in &self.sources {
            if let Some(at) = source.head {
                earliest = Some(earliest.map_or((at, id), |other| other.min((at, id))));
                continue;
            }
            let limit = source.opening.unwrap_or(source.since + self.limit());
            if limit > now {
                until = Some(until.map_or(limit, |other| other.min(limit)));
            } else if source.opening.is_some() || matches!(self.patience, Patience::Stalls(_)) {
                return Next::GiveUp(id);
            }
        }
        match (until, earliest) {
            (Some(until), _) => Next::WaitUntil(until),
            (None, Some((_, id))) => Next::Take(id),
            (None, None) => Next::Wait,
        }
    }

    fn limit(&self) -> Duration {
        match self.patience {
            Patience::Stalls(limit) | Patience::Follows(limit) => limit,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const STALL: Patience = Patience::Stalls(Duration::from_millis(1000));
    const FOLLOW: Patience = Patience::Follows(Duration::from_millis(100));

    fn ms(ms: u64) -> Duration {
        Duration::from_millis(ms)
    }

    /// Two sources that opened at 0.
    fn two(patience: Patience) -> Merge {
        let mut merge = Merge::new(patience);
        for id in [1, 2] {
            merge.add(id, ms(0), ms(500));
            merge.opened(id, ms(0));
        }
        merge
    }

    #[test]
    fn the_earliest_of_all_heads_comes_first() {
        for patience in [STALL, FOLLOW] {
            let mut merge = two(patience);
            merge.head(1, 20);
            let Next::WaitUntil(_) = merge.next(ms(1)) else {
                panic!("it did not wait for the other source");
            };
            merge.head(2, 10);
            assert_eq!(merge.next(ms(1)), Next::Take(2));
            merge.taken(2, ms(1), false);
            merge.head(2, 30);
            assert_eq!(merge.next(ms(1)), Next::Take(1));
        }
    }

    #[test]
    fn lines_of_one_moment_come_by_source() {
        let mut merge = two(STALL);
        merge.head(2, 10);
        merge.head(1, 10);
        assert_eq!(merge.next(ms(0)), Next::Take(1));
    }

    #[test]
    fn a_source_that_never_opens_is_given_up() {
        for patience in [STALL, FOLLOW] {
            let mut merge = Merge::new(patience);
            merge.add(7, ms(0), ms(500));
            assert_eq!(merge.next(ms(499)), Next::WaitUntil(ms(500)));
            assert_eq!(merge.next(ms(500)), Next::GiveUp(7));
            merge.remove(7);
            assert_eq!(merge.next(ms(500)), Next::Nothing);
        }
    }

    #[test]
    fn one_that_is_read_to_its_end_must_not_stall() {
        let mut merge = two(STALL);
        merge.head(1, 5);
        assert_eq!(merge.next(ms(999)), Next::WaitUntil(ms(1000)));
        assert_eq!(merge.next(ms(1000)), Next::GiveUp(2));
        merge.remove(2);
        assert_eq!(merge.next(ms(1000)), Next::Take(1));
    }

    #[test]
    fn one_that_is_followed_may_be_silent() {
        let mut merge = two(FOLLOW);
        assert_eq!(merge.next(ms(100)), Next::Wait);
        merge.head(1, 5);
        // The other source has been silent for long, so nothing waits for it.
        assert_eq!(merge.next(ms(200)), Next::Take(1));
        merge.taken(1, ms(200), false);
        merge.head(2, 6);
        // The first source sent a line a moment ago, so it may still have an earlier one.
        assert_eq!(merge.next(ms(210)), Next::WaitUntil(ms(300)));
        assert_eq!(merge.next(ms(300)), Next::Take(2));
    }

    #[test]
    fn a_long_line_is_not_broken_by_another_source() {
        let mut merge = two(FOLLOW);
        merge.head(1, 10);
        merge.head(2, 20);
        assert_eq!(merge.next(ms(1)), Next::Take(1));
        merge.taken(1, ms(1), true);
        assert_eq!(merge.next(ms(2)), Next::WaitUntil(ms(101)));
        merge.head(1, 30);
        assert_eq!(merge.next(ms(2)), Next::Take(1));
        merge.taken(1, ms(2), true);
        // The rest of the line never arrives, and the others continue.
        assert_eq!(merge.next(ms(102)), Next::Take(2));
    }

    #[test]
    fn a_slow_taker_loses_nothing() {
        let mut merge = two(STALL);
        merge.head(1, 1);
        merge.head(2, 2);
        // The reader was away for an hour. A source's clock runs only while the merger waits for it.
        let late = ms(3_600_000);
        assert_eq!(merge.next(late), Next::Take(1));
        merge.taken(1, late, false);
        assert_eq!(merge.next(late), Next::WaitUntil(late + ms(1000)));
    }
}
