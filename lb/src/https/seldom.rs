//! Keeps timers and signals out of the way of requests.
//!
//! `select!` polls all its branches whenever one is woken. Each request would thus take the locks of
//! every timer and signal of its two connections, several times.

use std::{
    future::poll_fn,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    task::{Context, Poll, Wake, Waker},
};

/// The waker of one poll.
struct Alarm {
    task: Waker,
    has_rung: AtomicBool,
}

/// Polls the future only if it has asked for that.
pub(super) fn seldom<F: Future>(future: F) -> impl Future<Output = F::Output> {
    let mut future = Box::pin(future);
    let mut last: Option<Arc<Alarm>> = None;
    poll_fn(move |cx| {
        if let Some(alarm) = &last
            && alarm.task.will_wake(cx.waker())
            && !alarm.has_rung.load(Ordering::Acquire)
        {
            return Poll::Pending;
        }
        let alarm = Arc::new(Alarm {
            task: cx.waker().clone(),
            has_rung: AtomicBool::new(false),
        });
        last = Some(Arc::clone(&alarm));
        let waker = Waker::from(alarm);
        future.as_mut().poll(&mut Context::from_waker(&waker))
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
