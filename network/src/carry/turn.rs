//! Limits how many bytes a connection moves before the others have their turn.
//!
//! tokio interrupts a task only after 128 reads and writes, which can be 16 MiB. It also asks the kernel for events only
//! after 61 tasks, or if none is left. A small request would wait for all of that.

use std::future::poll_fn;
use std::pin::pin;
use std::task::{Context, Poll};

use tokio::task::yield_now;

/// A direction reads no more in a turn once it has this many bytes. Its last read can have a whole buffer, so bulk data
/// still moves in large steps.
const TURN: u32 = 128 * 1024;

/// The bytes that one direction has read in the present turn.
#[derive(Default)]
pub(super) struct Quota(u32);

/// A connection with a [`Quota`] for each direction.
pub(super) trait Turns {
    type Output;

    fn quotas(&mut self) -> [&mut Quota; 2];

    /// Like [`Future::poll`], but a direction that has used up its quota needs no waker.
    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<Self::Output>;
}

impl Quota {
    /// Pending if the direction must not read again in this turn.
    pub(super) fn poll(&self) -> Poll<()> {
        if self.0 < TURN {
            Poll::Ready(())
        } else {
            Poll::Pending
        }
    }

    pub(super) fn note(&mut self, len: usize) {
        self.0 = self.0.saturating_add(len.try_into().unwrap_or(u32::MAX));
    }
}

/// Runs a connection. This is no `async fn`, whose future would have room for its argument twice.
pub(super) fn in_turns<T: Turns>(mut connection: T) -> impl Future<Output = T::Output> {
    poll_fn(move |cx| {
        let polled = connection.poll(cx);
        let quotas = connection.quotas().map(std::mem::take);
        if polled.is_pending() && quotas.iter().any(|quota| quota.poll().is_pending()) {
            // This wakes the task after the runtime has fetched new events. A direct wake would put it before them.
            if pin!(yield_now()).poll(cx).is_ready() {
                cx.waker().wake_by_ref();
            }
        }
        polled
    })
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;
    use std::sync::Arc;
    use std::sync::atomic::{AtomicUsize, Ordering};
    use std::task::ready;

    use tokio::net::UnixStream;

    use super::*;

    /// A download that could always move more. A request arrives during its tenth turn.
    struct Download {
        quotas: [Quota; 2],
        steps: Arc<AtomicUsize>,
        requester: std::os::unix::net::UnixStream,
    }

    impl Turns for Download {
        type Output = ();

        fn quotas(&mut self) -> [&mut Quota; 2] {
            self.quotas.each_mut()
        }

        fn poll(&mut self, _: &mut Context<'_>) -> Poll<()> {
            loop {
                ready!(self.quotas[1].poll());
                self.quotas[1].note(TURN as usize);
                match self.steps.fetch_add(1, Ordering::Relaxed) + 1 {
                    10 => self.requester.write_all(b"?").unwrap(),
                    200 => return Poll::Ready(()),
                    _ => {}
                }
            }
        }
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 1)]
    async fn a_request_waits_for_one_turn_of_a_download_at_most() {
        let (requester, socket) = std::os::unix::net::UnixStream::pair().unwrap();
        socket.set_nonblocking(true).unwrap();
        let socket = UnixStream::from_std(socket).unwrap();
        let steps = Arc::new(AtomicUsize::new(0));
        let download = Download {
            quotas: Default::default(),
            steps: Arc::clone(&steps),
            requester,
        };
        let request = tokio::spawn(async move {
            let download = tokio::spawn(in_turns(download));
            socket.readable().await.unwrap();
            let waited_for = steps.load(Ordering::Relaxed);
            download.await.unwrap();
            waited_for
        });
        assert!((10..=11).contains(&request.await.unwrap()));
    }
}
