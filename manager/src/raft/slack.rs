//! Tells slow managers from dead ones: all time limits of Raft grow by a slack while delays keep occurring.
//!
//! As in Lifeguard, a manager watches its own health too. Its delays are late timers, and slow answers to small calls.
//! Followers also use their leader's slack, which comes with each append. One outage says nothing about the next
//! moment, so it slows no election down. But a manager that has just stood still itself cannot judge the silence of others.

use std::collections::VecDeque;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use swarmlet_proto::beat;
use tokio::time::Instant;

/// The default limits leave room for this delay.
const USUAL: Duration = Duration::from_millis(100);

/// A stall is measured up to this much too short.
const WATCH_EVERY: Duration = Duration::from_millis(125);

/// A longer delay is an outage.
const OUTAGE: Duration = Duration::from_secs(4);

/// A delay counts once this many separate ones within [`MEMORY`] were as long.
const REPEATS: usize = 3;
const MEMORY: Duration = Duration::from_secs(15);

/// On a full link, a heartbeat that TCP must send twice more takes about this many round trips.
const FACTOR: u32 = 4;

/// A dead leader is replaced after this time at the latest.
const MAX_SLACK: Duration = Duration::from_secs(8);

/// How long one late timer counts: enough for all nodes to be heard again.
const RECOVERY: Duration = Duration::from_secs(4);

/// A follower needs to hear only its leader. What arrives within this time after a late timer may have waited in a queue.
const BACKLOG: Duration = Duration::from_secs(1);

#[derive(Debug, Default)]
pub(crate) struct Slack(Mutex<Delays>);

#[derive(Debug, Default)]
struct Delays {
    /// Each with its end, the oldest first.
    own: VecDeque<(Instant, Duration)>,
    /// The longest recent delay of a timer, and its end.
    stall: Option<(Instant, Duration)>,
    /// The leader's slack, and when it was heard.
    told: Option<(Instant, Duration)>,
}

impl Slack {
    /// Records that something which was due at `since` has happened now.
    pub(crate) fn note(&self, since: Instant) {
        let delay = since.elapsed();
        if !(USUAL..OUTAGE).contains(&delay) {
            return;
        }
        let own = &mut self.lock().own;
        own.retain(|(end, _)| end.elapsed() < MEMORY);
        match own.back_mut() {
            // Both have waited for the same thing.
            Some((end, longest)) if since < *end => *longest = delay.max(*longest),
            _ => own.push_back((Instant::now(), delay)),
        }
    }

    /// Watches how late timers are. It waits for nothing else: a leader with a slow disk should be replaced.
    pub(crate) async fn watch(&self) {
        loop {
            let timer = beat::next(WATCH_EVERY);
            let due = timer.deadline();
            timer.await;
            self.note_timer(due);
        }
    }

    fn note_timer(&self, due: Instant) {
        self.note(due);
        if due.elapsed() > self.stall() {
            self.lock().stall = Some((Instant::now(), due.elapsed()));
        }
    }

    fn stall(&self) -> Duration {
        let stall = self
            .lock()
            .stall
            .filter(|(end, _)| end.elapsed() < RECOVERY);
        stall.map_or(Duration::ZERO, |(_, delay)| delay)
    }

    pub(crate) fn hear(&self, leaders: Duration) {
        let mut delays = self.lock();
        delays.stall.take_if(|(end, _)| end.elapsed() >= BACKLOG);
        delays.told = Some((Instant::now(), leaders.min(MAX_SLACK)));
    }

    /// The slack that follows from this manager's own delays.
    pub(crate) fn own(&self) -> Duration {
        let mut delays: Vec<_> = self.lock().own.iter().filter_map(recent).collect();
        delays.sort_unstable();
        let repeated = delays.into_iter().nth_back(REPEATS - 1).unwrap_or_default();
        (repeated.max(self.stall()).saturating_sub(USUAL) * FACTOR).min(MAX_SLACK)
    }

    pub(crate) fn get(&self) -> Duration {
        let told = self.lock().told.as_ref().and_then(recent);
        self.own().max(told.unwrap_or_default())
    }

    fn lock(&self) -> MutexGuard<'_, Delays> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn recent((at, delay): &(Instant, Duration)) -> Option<Duration> {
    (at.elapsed() < MEMORY).then_some(*delay)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The slack after delays that follow each other. Five calls have waited during each.
    async fn check(delays_ms: &[u64]) -> u128 {
        let slack = Slack::default();
        for &delay in delays_ms {
            let since = Instant::now();
            tokio::time::advance(Duration::from_millis(delay)).await;
            (0..5).for_each(|_| slack.note(since));
        }
        slack.get().as_millis()
    }

    #[tokio::test(start_paused = true)]
    async fn one_late_timer_counts_briefly() {
        let (slack, due) = (Slack::default(), Instant::now());
        tokio::time::advance(Duration::from_millis(600)).await;
        slack.note_timer(due);
        assert_eq!(slack.get(), Duration::from_secs(2));
        tokio::time::advance(RECOVERY).await;
        assert_eq!(slack.get(), Duration::ZERO);
    }

    #[tokio::test(start_paused = true)]
    async fn a_follower_has_recovered_once_it_hears_news_of_its_leader() {
        let (slack, due) = (Slack::default(), Instant::now());
        tokio::time::advance(Duration::from_secs(5)).await;
        slack.note_timer(due);
        slack.hear(Duration::ZERO);
        assert_eq!(slack.get(), MAX_SLACK);
        tokio::time::advance(BACKLOG).await;
        slack.hear(Duration::ZERO);
        assert_eq!(slack.get(), Duration::ZERO);
    }

    #[tokio::test(start_paused = true)]
    async fn only_repeated_and_recent_delays_count() {
        assert_eq!(check(&[90; 20]).await, 0);
        assert_eq!(check(&[3_000, 3_000]).await, 0);
        assert_eq!(check(&[400, 3_000, 500]).await, 1_200);
        assert_eq!(check(&[3_000; 3]).await, 8_000);
        assert_eq!(check(&[400, 400, 400, 15_000]).await, 0);
    }
}
