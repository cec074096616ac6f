//! Tells connections that are in use from those that rest in a client's pool, so that a drain waits only for the first.
//!
//! The relay knows no protocol. If the client has spoken last, it awaits an answer, however long this takes. If the
//! task has spoken last, or neither side has, the connection is idle after a silence. The relay never closes it: the client's
//! next request might be on its way.

use std::convert::Infallible;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use swarmlet_lb::choice::Usage;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep_until};

/// The silence after which a connection is idle. A task may pause within an answer, or send something else first, such
/// as the tickets of TLS. Half of the default drain timeout.
pub const SILENCE: Duration = Duration::from_secs(5);

/// The activity of one connection.
pub(super) struct Activity<F> {
    state: Mutex<State>,
    /// Wakes [`Activity::watch`] if it has no deadline.
    answered: Notify,
    /// Is told each change.
    tell: F,
}

struct State {
    /// When the task last spoke; `None` if the client has spoken since.
    answered_at: Option<Instant>,
    usage: Usage,
    /// Whether [`Activity::watch`] will look again without being woken.
    has_deadline: bool,
}

impl<F: Fn(Usage)> Activity<F> {
    pub(super) fn new(tell: F) -> Self {
        Self {
            state: Mutex::new(State {
                answered_at: Some(Instant::now()),
                usage: Usage::Busy,
                has_deadline: true,
            }),
            answered: Notify::new(),
            tell,
        }
    }

    /// Records that bytes have moved: so many to the client, or else some to the task.
    pub(super) fn note(&self, to_client: usize) {
        let mut state = self.lock();
        state.answered_at = (to_client > 0).then(Instant::now);
        if state.usage == Usage::Idle {
            state.usage = Usage::Busy;
            (self.tell)(Usage::Busy);
        }
        if to_client > 0 && !state.has_deadline {
            state.has_deadline = true;
            self.answered.notify_one();
        }
    }

    /// Notices when the connection becomes idle. Its timer fires at most once for each silence, not for each message.
    pub(super) async fn watch(&self) -> Infallible {
        loop {
            match self.check(Instant::now()) {
                Some(deadline) => sleep_until(deadline).await,
                None => self.answered.notified().await,
            }
        }
    }

    /// Returns when to check again.
    fn check(&self, now: Instant) -> Option<Instant> {
        let mut state = self.lock();
        let deadline = state.answered_at.map(|at| at + SILENCE);
        if state.usage == Usage::Busy && deadline.is_some_and(|at| at <= now) {
            state.usage = Usage::Idle;
            (self.tell)(Usage::Idle);
        }
        let deadline = deadline.filter(|&at| at > now);
        state.has_deadline = deadline.is_some();
        deadline
    }

    /// Only the connection's own task takes the lock.
    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::timeout;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_connection_is_idle_after_an_answer_and_a_silence() {
        let told = Mutex::new(Usage::Busy);
        let activity = Activity::new(|usage| *told.lock().unwrap() = usage);
        let mut watch = std::pin::pin!(activity.watch());
        let mut after = async |seconds| {
            let _ = timeout(Duration::from_secs(seconds), &mut watch).await;
            *told.lock().unwrap()
        };
        let (request, answer) = (|| activity.note(0), || activity.note(1));
        assert_eq!(after(4).await, Usage::Busy, "it has just been opened");
        assert_eq!(after(2).await, Usage::Idle);
        for _ in 0..2 {
            request();
            assert_eq!(after(0).await, Usage::Busy);
            assert_eq!(after(600).await, Usage::Busy, "the answer is slow");
            for _ in 0..3 {
                answer();
                assert_eq!(after(4).await, Usage::Busy, "the answer may continue");
            }
            assert_eq!(after(2).await, Usage::Idle);
        }
        answer();
        assert_eq!(after(4).await, Usage::Busy);
        assert_eq!(after(2).await, Usage::Idle);
    }
}
