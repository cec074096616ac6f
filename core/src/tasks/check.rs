//! Derives a task's health from the results of its checks.
//!
//! ```text
//! starting ──rise passes──► healthy ──fall failures──► unhealthy
//!     │                        ▲                           │
//!     │                        └───────rise passes─────────┘
//!     └──fall failures after the start period──► unhealthy
//! ```
//!
//! A single failed connection does not prove that a program is dead, and a single accepted one does not prove that
//! it works. Both transitions therefore need several equal results in a row.

use std::time::Duration;

use crate::model::Check;

/// Health of a task according to its checks.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Health {
    /// No check has passed yet.
    Starting,
    /// The checks pass.
    Healthy,
    /// The checks fail.
    Unhealthy,
}

/// Counts the results of a task's checks.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Tally {
    health: Health,
    /// Length of the current run of equal results; one of the two is always zero.
    passes: u32,
    failures: u32,
}

/// Time between checks while a task may be about to become healthy. Every update waits for a start, so this is
/// short. Nothing waits for the confirmation of a failure.
const QUICK: Duration = Duration::from_millis(200);

impl Tally {
    /// Starts from a known health.
    #[must_use]
    pub fn new(health: Health) -> Self {
        Self {
            health,
            passes: 0,
            failures: 0,
        }
    }

    /// The current health.
    #[must_use]
    pub fn health(&self) -> Health {
        self.health
    }

    /// Counts a result, `age` after the task's start. Returns whether [`Tally::health`] changed.
    pub fn record(&mut self, check: &Check, passed: bool, age: Duration) -> bool {
        let forgiven = self.health == Health::Starting && age < check.timing.start_period();
        (self.passes, self.failures) = match passed {
            true => (self.passes.saturating_add(1), 0),
            false if forgiven => (0, 0),
            false => (0, self.failures.saturating_add(1)),
        };
        let before = self.health;
        if self.passes >= check.timing.rise() {
            self.health = Health::Healthy;
        } else if self.failures >= check.timing.fall() {
            self.health = Health::Unhealthy;
        }
        self.health != before
    }

    /// Time from the start of the last check to that of the next, without jitter.
    #[must_use]
    pub fn pause(&self, check: &Check) -> Duration {
        let rises = match self.health {
            Health::Starting => true,
            Health::Healthy => false,
            Health::Unhealthy => self.passes > 0,
        };
        if rises {
            check.timing.interval().min(QUICK)
        } else {
            check.timing.interval()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::Probe;

    const START: Duration = Duration::from_secs(60);

    fn check() -> Check {
        Probe::Tcp { port: None }.into()
    }

    /// Records results (`+` is a pass) and compares the health after each: s, h or u.
    fn follow(tally: Tally, age: Duration, results: &str, expected: &str) {
        let mut tally = tally;
        let seen: String = results
            .chars()
            .map(|result| {
                let before = tally.health();
                let changed = tally.record(&check(), result == '+', age);
                assert_eq!(changed, tally.health() != before);
                match tally.health() {
                    Health::Starting => 's',
                    Health::Healthy => 'h',
                    Health::Unhealthy => 'u',
                }
            })
            .collect();
        assert_eq!(seen, expected, "after {results}");
    }

    #[test]
    fn both_ways_take_several_in_a_row() {
        let (starting, healthy) = (Tally::new(Health::Starting), Tally::new(Health::Healthy));
        follow(starting, START, "+-++", "sssh");
        follow(starting, START, "--+---", "sssssu");
        follow(healthy, START, "--+---+-++", "hhhhhuuuuh");
    }

    #[test]
    fn failures_of_the_start_do_not_count() {
        let starting = Tally::new(Health::Starting);
        let early = START.saturating_sub(Duration::from_millis(1));
        follow(starting, early, "-------++", "ssssssssh");
        // The start period ends with the first pass.
        follow(Tally::new(Health::Healthy), early, "---", "hhu");
    }

    #[test]
    fn what_may_rise_is_asked_more_often() {
        let pause = |health, results: &str| {
            let mut tally = Tally::new(health);
            for result in results.chars() {
                tally.record(&check(), result == '+', START);
            }
            tally.pause(&check())
        };
        let slow = check().timing.interval();
        assert_eq!(pause(Health::Starting, ""), QUICK);
        assert_eq!(pause(Health::Healthy, "--"), slow);
        assert_eq!(pause(Health::Unhealthy, "-"), slow);
        assert_eq!(pause(Health::Unhealthy, "-+"), QUICK);
    }
}
