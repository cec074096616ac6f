//! Keeps needless polls out of the way of requests.
//!
//! `select!` polls all its branches whenever one is woken, and hyper tries to read in each of its turns. Each request
//! would thus take the locks of every timer, signal and socket of its two connections, several times.

use std::{
    cell::Cell,
    future::poll_fn,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    task::{Context, Poll, Wake, Waker},
};

thread_local!(static IS_MUTED: Cell<bool> = const { Cell::new(false) });

/// Repeats a pending poll only after its wake.
#[derive(Default)]
pub(super) struct PollFilter(Option<(Arc<Alarm>, Waker)>);

/// The waker of a [`PollFilter`].
struct Alarm {
    task: Waker,
    has_rung: AtomicBool,
}

/// Polls the future only if it has asked for that.
pub(super) fn seldom<F: Future>(future: F) -> impl Future<Output = F::Output> {
    let (mut future, mut filter) = (Box::pin(future), PollFilter::default());
    poll_fn(move |cx| filter.poll(cx, |cx| future.as_mut().poll(cx)))
}

/// If `is_muted`, filters ignore the wakes that `run` causes.
pub(super) fn muted<T>(is_muted: bool, run: impl FnOnce() -> T) -> T {
    IS_MUTED.set(is_muted);
    let result = run();
    IS_MUTED.set(false);
    result
}

impl PollFilter {
    pub(super) fn poll<T>(
        &mut self,
        cx: &Context<'_>,
        poll: impl FnOnce(&mut Context<'_>) -> Poll<T>,
    ) -> Poll<T> {
        // After an upgrade, another task may read the stream.
        self.0
            .take_if(|(alarm, _)| !alarm.task.will_wake(cx.waker()));
        let (alarm, waker) = self.0.get_or_insert_with(|| {
            let alarm = Arc::new(Alarm {
                task: cx.waker().clone(),
                has_rung: AtomicBool::new(true),
            });
            (Arc::clone(&alarm), alarm.into())
        });
        // The load is cheaper than the swap.
        if !alarm.has_rung.load(Ordering::Relaxed) || !alarm.has_rung.swap(false, Ordering::Acquire)
        {
            return Poll::Pending;
        }
        let polled = poll(&mut Context::from_waker(waker));
        if polled.is_ready() {
            alarm.has_rung.store(true, Ordering::Release);
        }
        polled
    }
}

impl Wake for Alarm {
    fn wake(self: Arc<Self>) {
        if !IS_MUTED.get() {
            self.has_rung.store(true, Ordering::Release);
            self.task.wake_by_ref();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::{pin::pin, sync::mpsc::channel};

    use super::*;

    #[tokio::test]
    async fn a_future_is_polled_again_only_after_its_wake() {
        let task = tokio::spawn(poll_fn(|cx| {
            let (sender, polls) = channel::<Waker>();
            let mut future = pin!(seldom(poll_fn(|cx| {
                sender.send(cx.waker().clone()).unwrap();
                Poll::<()>::Pending
            })));
            for _ in 0..3 {
                for _ in 0..5 {
                    assert!(future.as_mut().poll(cx).is_pending());
                }
                let wakers: Vec<Waker> = polls.try_iter().collect();
                assert_eq!(wakers.len(), 1);
                muted(true, || wakers[0].wake_by_ref());
                assert!(future.as_mut().poll(cx).is_pending() && polls.try_recv().is_err());
                wakers[0].wake_by_ref();
            }
            Poll::Ready(())
        }));
        task.await.unwrap();
    }
}
