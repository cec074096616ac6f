//! Notices that the other host of a link is lost while bytes are on their way to it.
//!
//! The kernel sends no keepalive probes then, and repeats the bytes for a quarter of an hour.
//! `TCP_USER_TIMEOUT` would shorten this, but it also ends a link whose container is alive and does
//! not read for that long.

use std::cell::RefCell;
use std::io;
use std::iter::once;
use std::pin::Pin;
use std::task::Context;
use std::time::Duration;

use swarmlet_lb::{Finding, TcpInfoReader};
use tokio::net::TcpStream;
use tokio::time::{Instant, Sleep, sleep};

/// How often the kernel is asked within the patience. A lost host is noticed one interval late at most.
const CHECKS: u32 = 10;

thread_local! {
    static KERNEL: RefCell<TcpInfoReader> = RefCell::default();
}

/// Watches one socket. An idle socket needs no timer.
#[derive(Debug)]
pub(crate) struct Watchdog {
    patience: Duration,
    /// `None` if all bytes were acknowledged.
    next_check: Option<Pin<Box<Sleep>>>,
}

impl Watchdog {
    pub(crate) fn new(patience: Duration) -> Self {
        Self {
            patience,
            next_check: None,
        }
    }

    /// Drops the timer, which belongs to a runtime. The next write starts another.
    pub(crate) fn stop(&mut self) {
        self.next_check = None;
    }

    /// Like [`Watchdog::check`], for a socket that is about to get bytes.
    pub(crate) fn before_write(
        &mut self,
        socket: &TcpStream,
        cx: &mut Context<'_>,
    ) -> io::Result<()> {
        self.check(socket, cx)?;
        if self.next_check.is_some() {
            return Ok(());
        }
        self.next_check = Some(Box::pin(sleep(self.patience / CHECKS)));
        self.check(socket, cx)
    }

    /// Fails if the other host is lost. Otherwise the task is woken for the next check.
    pub(crate) fn check(&mut self, socket: &TcpStream, cx: &mut Context<'_>) -> io::Result<()> {
        while let Some(next) = &mut self.next_check
            && next.as_mut().poll(cx).is_ready()
        {
            let patience_ms = self.patience.as_millis() as u64;
            match KERNEL.with_borrow_mut(|kernel| kernel.inspect(once(socket), patience_ms)) {
                Finding::Quiet => self.next_check = None,
                Finding::Slow => next.as_mut().reset(Instant::now() + self.patience / CHECKS),
                Finding::Dead => return Err(io::ErrorKind::TimedOut.into()),
            }
        }
        Ok(())
    }
}
