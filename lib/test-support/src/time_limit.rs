//! Time limits of tests: the only way in which a test is late and not wrong.
//!
//! With plain `cargo test`, a missed limit fails the test. `integration-tests/run-tests` sets
//! [`RUN`]. A missed limit then prints a line that starts with `LATE: `, and the test continues, so
//! that it still checks for lost writes and connections. The runner repeats a test that was late
//! and passed. It never repeats a test that failed.
//!
//! A wait is late only if its condition is met after the limit. If the condition is never met, the
//! test fails. So callers need not say which waits stand for correctness.

use std::{
    env,
    panic::Location,
    time::{Duration, Instant},
};

use tokio::time::error::Elapsed;

/// The runner sets this variable to `first` or `repeat`.
pub const RUN: &str = "SWARMLET_TEST_RUN";

/// Under the runner, a wait gives up after this multiple of its limit.
const OVERTIME: u32 = 2;

/// Checks that something took at most `limit`.
///
/// # Panics
///
/// If it took longer, and no runner reads the output.
#[track_caller]
pub fn within(what: &str, took: Duration, limit: Duration) {
    if took > limit {
        let missed = format!("{what}: {took:.3?}, more than {limit:?}");
        assert!(has_runner(), "{missed}");
        eprintln!("LATE: {missed}");
    }
}

/// The limit of one wait.
#[derive(Clone, Copy, Debug)]
pub struct Deadline {
    started: Instant,
    limit: Duration,
}

impl Deadline {
    /// Starts the wait.
    #[must_use]
    pub fn after(limit: Duration) -> Self {
        let started = Instant::now();
        Self { started, limit }
    }

    /// The time until the wait must give up.
    #[must_use]
    pub fn remaining(self) -> Duration {
        let times = if has_runner() { OVERTIME } else { 1 };
        (self.limit * times).saturating_sub(self.started.elapsed())
    }

    /// Whether the wait must give up, and fail the test.
    #[must_use]
    pub fn has_passed(self) -> bool {
        self.remaining().is_zero()
    }

    /// Ends a wait whose condition is met. Without a runner there is no overtime to report.
    pub fn met(self, what: &str) {
        if has_runner() {
            within(what, self.started.elapsed(), self.limit);
        }
    }
}

/// Tokio's `timeout` with a [`Deadline`], for a future that must complete.
///
/// # Errors
///
/// If the deadline passes.
#[track_caller]
pub fn timeout<T>(
    limit: Duration,
    future: impl Future<Output = T>,
) -> impl Future<Output = Result<T, Elapsed>> {
    let (caller, deadline) = (Location::caller(), Deadline::after(limit));
    async move {
        let value = tokio::time::timeout(deadline.remaining(), future).await?;
        deadline.met(&format!("the wait at {caller}"));
        Ok(value)
    }
}

fn has_runner() -> bool {
    env::var_os(RUN).is_some()
}
