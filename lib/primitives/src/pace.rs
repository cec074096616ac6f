//! Limits how often a sender sends its news.

use std::ops::Add;
use std::time::Duration;

/// One message for each interval, but a few may follow each other at once after a pause. A task passes several states within
/// milliseconds, and a user would otherwise wait an interval for each. `T` is a point in time.
#[derive(Debug, Clone, Copy)]
pub struct Pace<T> {
    interval: Duration,
    /// From when each of the next messages may be sent, the earliest first.
    free_at: [T; BURST],
}

const BURST: usize = 3;

impl<T: Copy + Ord + Add<Duration, Output = T>> Pace<T> {
    /// A sender that has paused until `now`.
    pub fn new(interval: Duration, now: T) -> Self {
        Self {
            interval,
            free_at: [now; BURST],
        }
    }

    /// The earliest time for the next message.
    pub fn next(&self) -> T {
        self.free_at[0]
    }

    /// Records a message.
    pub fn note(&mut self, now: T) {
        let free_at = self.free_at[BURST - 1].max(now) + self.interval;
        self.free_at.rotate_left(1);
        self.free_at[BURST - 1] = free_at;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_burst_needs_a_pause_before_it() {
        let mut pace = Pace::new(Duration::from_millis(50), Duration::ZERO);
        let sent = [0, 1, 2, 3, 60, 110, 160, 900, 900, 900, 900].map(|ms| {
            let now = pace.next().max(Duration::from_millis(ms));
            pace.note(now);
            now.as_millis()
        });
        assert_eq!(sent, [0, 1, 2, 50, 100, 150, 200, 900, 900, 900, 950]);
    }
}
