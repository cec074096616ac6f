//! Keeps needless polls out of the way of requests.
//!
//! `select!` polls all its branches whenever one is woken. Each request would thus take the locks of every timer and
//! signal of its connection, several times.

use std::{
    future::poll_fn,
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    task::{Context, Poll, Wake, Waker},
};

/// Remembers a wake, and passes it on.
struct Alarm {
    task: Waker,
    has_rung: AtomicBool,
}

/// Polls the future only if it has asked for that. It must stay in one task.
pub(super) fn seldom<F: Future>(future: F) -> impl Future<Output = F::Output> + Unpin {
    let (mut future, mut alarm) = (Box::pin(future), None);
    poll_fn(move |cx| {
        let alarm = alarm.get_or_insert_with(|| {
            Arc::new(Alarm {
                task: cx.waker().clone(),
                has_rung: AtomicBool::new(true),
            })
        });
        // The load is cheaper than the swap.
        if !alarm.has_rung.load(Ordering::Relaxed) || !alarm.has_rung.swap(false, Ordering::Acquire)
        {
            return Poll::Pending;
        }
        future
            .as_mut()
            .poll(&mut Context::from_waker(&Arc::clone(alarm).into()))
    })
}

/// Runs `work`, unless `interruption` ends first. This costs each poll of the work less than `select!` does.
pub(super) fn unless<W: Future>(
    interruption: impl Future<Output = ()>,
    mut work: Pin<&mut W>,
) -> impl Future<Output = Option<W::Output>> {
    let mut interruption = seldom(interruption);
    poll_fn(move |cx| match Pin::new(&mut interruption).poll(cx) {
        Poll::Ready(()) => Poll::Ready(None),
        Poll::Pending => work.as_mut().poll(cx).map(Some),
    })
}

impl Wake for Alarm {
    fn wake(self: Arc<Self>) {
        self.has_rung.store(true, Ordering::Release);
        self.task.wake_by_ref();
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
                wakers[0].wake_by_ref();
            }
            Poll::Ready(())
        }));
        task.await.unwrap();
    }
}
