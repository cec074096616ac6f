//! Lets the periodic work of a daemon begin at the same moments. Waking an idle processor costs more than most of this work.
//!
//! Periods should divide each other, as 125 ms, 500 ms and 2 s do.

use std::sync::OnceLock;
use std::time::Duration;

use tokio::time::{Instant, Sleep, sleep_until};

/// Tokio wakes twice for a timer, unless it ends at a multiple of this time after the runtime's start.
const TIMER_SLOT_MS: u128 = 64;

/// Differs between nodes, so that they do not all call a manager at once.
static ORIGIN: OnceLock<Instant> = OnceLock::new();

/// Starts the beats. Call it right before building the runtime. Without it, each wait takes its whole period, which keeps
/// tests in virtual time repeatable.
pub fn start() {
    ORIGIN.get_or_init(Instant::now);
}

/// Waits for the next multiple of `period`, and up to 63 ms longer.
pub fn next(period: Duration) -> Sleep {
    sleep_until(match ORIGIN.get() {
        Some(origin) => *origin + beat_after(origin.elapsed(), period),
        None => Instant::now() + period,
    })
}

fn beat_after(elapsed: Duration, period: Duration) -> Duration {
    let multiple = (elapsed.as_millis() + 1).next_multiple_of(period.as_millis().max(1));
    Duration::from_nanos_u128(multiple.next_multiple_of(TIMER_SLOT_MS) * 1_000_000)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn periods_share_their_beats_and_do_not_drift() {
        let check = |period_ms| {
            let next = |at: &Duration| Some(beat_after(*at, Duration::from_millis(period_ms)));
            let beats = std::iter::successors(next(&Duration::ZERO), next);
            Vec::from_iter(beats.map(|at| at.as_millis()).take_while(|at| *at < 2_100))
        };
        assert_eq!(check(1_000), [1_024, 2_048]);
        assert_eq!(check(500), [512, 1_024, 1_536, 2_048]);
        assert_eq!(
            check(250),
            [256, 512, 768, 1_024, 1_280, 1_536, 1_792, 2_048]
        );
        assert_eq!(
            beat_after(Duration::from_millis(7_040), Duration::from_secs(1)).as_secs(),
            8
        );
    }
}
