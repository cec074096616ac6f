//! Holds back a reset until the peer has taken the bytes before it.
//!
//! A reset discards all that the peer has not acknowledged, although the other side of the proxy may have sent it long
//! ago. The kernel has no event for an empty queue, so this module asks it at growing intervals. The engines do the same
//! in `connection/resetting.rs`.

use std::{
    cell::RefCell,
    future::poll_fn,
    pin::Pin,
    task::{Context, Poll, ready},
    time::Duration,
};

use tokio::{
    net::TcpStream,
    time::{Instant, Sleep, sleep},
};

use crate::{
    connection::{SendQueue, next_queue_check_ms},
    tcp_info::TcpInfoReader,
};

thread_local! {
    static KERNEL: RefCell<TcpInfoReader> = RefCell::default();
}

/// The wait before the reset of one socket.
#[derive(Debug)]
pub struct DelayedReset {
    stall_limit: Duration,
    begun: Instant,
    next_check: Pin<Box<Sleep>>,
    is_written: bool,
}

impl DelayedReset {
    /// The wait ends early if the peer takes no byte for `stall_limit`.
    #[must_use]
    pub fn new(stall_limit: Duration) -> Self {
        Self {
            stall_limit,
            begun: Instant::now(),
            next_check: Box::pin(sleep(Duration::from_millis(next_queue_check_ms(0)))),
            is_written: false,
        }
    }

    /// Waits until a socket that gets no more bytes may be reset.
    pub async fn wait(mut self, socket: &TcpStream) {
        poll_fn(|cx| self.poll(cx, socket, Poll::Ready(()))).await;
    }

    /// Ready once the socket may be reset. `written` is pending while the caller has more bytes for the socket.
    pub fn poll(
        &mut self,
        cx: &mut Context<'_>,
        socket: &TcpStream,
        written: Poll<()>,
    ) -> Poll<()> {
        let ms = |time: Duration| u64::try_from(time.as_millis()).unwrap_or(u64::MAX);
        loop {
            let is_just_written =
                written.is_ready() && !std::mem::replace(&mut self.is_written, true);
            if !is_just_written {
                ready!(self.next_check.as_mut().poll(cx));
            }
            match KERNEL.with_borrow_mut(|kernel| kernel.send_queue(socket, ms(self.stall_limit))) {
                SendQueue::Stalled => return Poll::Ready(()),
                SendQueue::Empty if self.is_written => return Poll::Ready(()),
                SendQueue::Empty | SendQueue::Moving => {}
            }
            let pause = Duration::from_millis(next_queue_check_ms(ms(self.begun.elapsed())));
            self.next_check.as_mut().reset(Instant::now() + pause);
        }
    }
}
