//! Discards the rest of an upload, so that its client gets to read an early response. Many clients read only after their
//! last write, and a reset would fail that write.

use std::{
    future::poll_fn,
    task::{Context, Poll},
    time::Duration,
};

use tokio::time::timeout;

/// For the first bytes: several round trips on any network.
const FIRST_PAUSE: Duration = Duration::from_secs(2);
/// Between later bytes, and for all of them together. These are nginx's limits.
const PAUSE: Duration = Duration::from_secs(5);
const TOTAL: Duration = Duration::from_secs(30);

/// Runs for as long as bytes arrive, within the limits. `discard` drops some bytes, and returns whether more may follow.
pub(super) async fn linger(mut discard: impl FnMut(&mut Context<'_>) -> Poll<bool>) {
    let discarded = async {
        let mut pause = FIRST_PAUSE;
        while timeout(pause, poll_fn(&mut discard)).await == Ok(true) {
            pause = PAUSE;
        }
    };
    // An error or a timeout also ends the upload. The box keeps the two timers out of every caller's future.
    let _ = Box::pin(timeout(TOTAL, discarded)).await;
}

#[cfg(test)]
mod tests {
    use tokio::time::{Instant, interval_at};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn it_lasts_while_bytes_arrive_but_not_for_ever() {
        for (first_s, every_s, parts, expected_s) in
            [(9, 1, 9, 2), (1, 4, 3, 9), (1, 6, 9, 6), (1, 4, 99, 30)]
        {
            let begun = Instant::now();
            let [first, every] = [first_s, every_s].map(Duration::from_secs);
            let (mut arrivals, mut left) = (interval_at(begun + first, every), parts);
            linger(|cx| {
                arrivals.poll_tick(cx).map(|_| {
                    left -= 1;
                    left > 0
                })
            })
            .await;
            assert_eq!(begun.elapsed().as_secs(), expected_s);
        }
    }
}
