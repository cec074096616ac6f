//! The cluster's clock: the same `now` for decisions, whichever manager leads.
//!
//! Decisions compare timestamps in the state with `now` all the time: back-offs, drains, deadlines of updates.
//! With the leader's wall clock, a change of leader would break these comparisons, because the clocks of two
//! managers may differ by minutes. Everything would be overdue at once, or nothing would happen for minutes.
//!
//! The first leader therefore reads its wall clock once, for the first timestamp. From then on, monotonic clocks
//! measure the time. The leader sends its time with every message to the other managers, and the next leader
//! continues from the last time it received. Each leader slowly moves the time towards its wall clock, because
//! people read the timestamps.

use std::time::Duration;

use crate::model::Timestamp;

/// Until the cluster's clock agrees with the wall clock, it runs faster or slower by one part in this many. It
/// makes up for ten minutes within four hours, and no wait becomes noticeably longer or shorter.
const SLEW: u32 = 20;

/// If the wall clock is ahead by more than this, the cluster's clock jumps to it at once: either the time came
/// from a clock that had not been set yet, or the machine was suspended. A wrong time zone makes a smaller
/// difference.
const LEAP: Duration = Duration::from_secs(24 * 3600);

/// One manager's copy of the cluster's clock.
///
/// `uptime` is a monotonic clock of the manager's process.
#[derive(Debug, Clone, Copy, Default)]
pub struct Clock {
    /// The time since 1970 at a moment of `uptime`; `None` until the time was received or read.
    reading: Option<(Duration, Duration)>,
}

impl Clock {
    /// Records the time that the leader sends.
    pub fn hear(&mut self, time: Timestamp, uptime: Duration) {
        self.reading = Some((since_epoch(time), uptime));
    }

    /// The time for a leader's next decision or proposal. It is never earlier than `written`, the time of the last
    /// log entry.
    pub fn now(&mut self, written: Timestamp, wall: Timestamp, uptime: Duration) -> Timestamp {
        let wall = since_epoch(wall);
        let time = match self.reading {
            // No leader was heard since this process started, so all managers were off. Only the wall clock knows
            // for how long.
            None => wall,
            Some((time, at)) => {
                let passed = uptime.saturating_sub(at);
                let time = time + passed;
                let step = passed / SLEW;
                if wall > time + LEAP {
                    wall
                } else {
                    wall.clamp(time.saturating_sub(step), time + step)
                }
            }
        };
        let time = time.max(since_epoch(written));
        self.reading = Some((time, uptime));
        Timestamp(u64::try_from(time.as_millis()).unwrap_or(u64::MAX))
    }
}

fn since_epoch(time: Timestamp) -> Duration {
    Duration::from_millis(time.0)
}

#[cfg(test)]
mod tests {
    use super::*;

    const BEGIN: Timestamp = Timestamp(1_700_000_000_000);
    const TEN_MINUTES: Duration = Duration::from_secs(600);

    fn seconds(number: u64) -> Duration {
        Duration::from_secs(number)
    }

    /// A clock that receives the time at 100 s of its manager's uptime. The manager becomes leader a second later,
    /// with this wall clock.
    #[track_caller]
    fn check_takeover(wall: Timestamp) {
        let mut clock = Clock::default();
        clock.hear(BEGIN, seconds(100));
        let mut last = clock.now(BEGIN, wall, seconds(101));
        let begun = last;
        assert!(last.since(BEGIN) >= Duration::from_millis(950), "{last}");
        assert!(last.since(BEGIN) <= Duration::from_millis(1050), "{last}");
        for second in 102..=161 {
            let now = clock.now(last, wall.after(seconds(second - 101)), seconds(second));
            assert!(now > last, "{now} follows {last}");
            last = now;
        }
        let minute = last.since(begun);
        assert!((seconds(57)..=seconds(63)).contains(&minute), "{minute:?}");
    }

    #[test]
    fn a_new_leader_goes_on_with_the_time_whatever_its_own_clock_shows() {
        check_takeover(BEGIN.after(seconds(1)));
        check_takeover(BEGIN.after(TEN_MINUTES));
        check_takeover(Timestamp(BEGIN.0 - 600_000));
    }

    #[test]
    fn the_time_comes_to_agree_with_the_wall_clock() {
        for (wall, within) in [
            (BEGIN.after(TEN_MINUTES), 12_000),
            (Timestamp(BEGIN.0 - 600_000), 12_000),
        ] {
            let mut clock = Clock::default();
            clock.hear(BEGIN, Duration::ZERO);
            let mut now = BEGIN;
            for uptime in 1..=within {
                now = clock.now(now, wall.after(seconds(uptime)), seconds(uptime));
            }
            assert_eq!(now, wall.after(seconds(within)));
        }
    }

    #[test]
    fn after_a_rest_of_all_managers_the_wall_clock_tells_how_long_it_was() {
        let night = BEGIN.after(seconds(8 * 3600));
        assert_eq!(Clock::default().now(BEGIN, night, seconds(3)), night);
        // Even then, the time does not go back.
        let behind = Timestamp(BEGIN.0 - 600_000);
        let mut clock = Clock::default();
        assert_eq!(clock.now(BEGIN, behind, seconds(3)), BEGIN);
        let later = clock.now(BEGIN, behind.after(seconds(20)), seconds(23));
        assert_eq!(later, BEGIN.after(seconds(19)));
    }

    #[test]
    fn a_clock_that_had_not_been_set_is_not_believed_any_longer() {
        let mut clock = Clock::default();
        clock.now(Timestamp(0), Timestamp(7), seconds(1));
        assert_eq!(clock.now(Timestamp(7), BEGIN, seconds(2)), BEGIN);
    }

    #[test]
    fn frequent_readings_lose_nothing() {
        let mut clock = Clock::default();
        clock.hear(BEGIN, Duration::ZERO);
        let mut now = BEGIN;
        for step in 1..=100_000_u64 {
            let uptime = Duration::from_micros(step * 100);
            now = clock.now(now, BEGIN.after(uptime), uptime);
        }
        // The wall clock shows whole milliseconds.
        assert!(now.0.abs_diff(BEGIN.after(seconds(10)).0) <= 1, "{now}");
    }

    #[test]
    fn only_a_wall_clock_far_ahead_is_followed_at_once() {
        let limit = BEGIN.after(LEAP);
        let check = |wall: Timestamp, expected: Timestamp| {
            let mut clock = Clock::default();
            clock.hear(BEGIN, seconds(1));
            assert_eq!(clock.now(BEGIN, wall, seconds(1)), expected, "{wall}");
        };
        check(limit, BEGIN);
        let beyond = limit.after(Duration::from_millis(1));
        check(beyond, beyond);
    }
}
