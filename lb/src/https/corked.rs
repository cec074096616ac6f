//! Sends all that h2 writes in one turn together. h2 flushes after each DATA frame, which would cost each response a TLS
//! record and a system call.

use std::{
    io::{self, IoSlice},
    pin::Pin,
    sync::{Arc, Mutex},
    task::{Context, Poll, ready},
};

use bytes::{Buf, BytesMut};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use super::{lock, wire::Stream};

/// Two TLS records.
const MAX_UNSENT: usize = 32 * 1024;

/// A stream that ignores flushes. Its owner calls [`Corked::poll_send`] before its task sleeps.
#[derive(Clone)]
pub(super) struct Corked(Arc<Mutex<State>>);

struct State {
    stream: Stream,
    /// An idle connection has no buffer.
    unsent: BytesMut,
}

impl Corked {
    pub(super) fn new(stream: Stream) -> Self {
        Self(Arc::new(Mutex::new(State {
            stream,
            unsent: BytesMut::new(),
        })))
    }

    pub(super) fn poll_send(&self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let mut state = lock(&self.0);
        ready!(state.poll_drain(cx))?;
        state.unsent = BytesMut::new();
        Pin::new(&mut state.stream).poll_flush(cx)
    }
}

impl State {
    fn poll_drain(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        while !self.unsent.is_empty() {
            match ready!(Pin::new(&mut self.stream).poll_write(cx, &self.unsent))? {
                0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                sent => self.unsent.advance(sent),
            }
        }
        Poll::Ready(Ok(()))
    }
}

impl AsyncRead for Corked {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut lock(&self.0).stream).poll_read(cx, buffer)
    }
}

impl AsyncWrite for Corked {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(cx, &[IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let mut state = lock(&self.0);
        if state.unsent.len() == MAX_UNSENT {
            ready!(state.poll_drain(cx))?;
        }
        let (before, unsent) = (state.unsent.len(), &mut state.unsent);
        unsent.reserve(MAX_UNSENT - before);
        for slice in slices {
            unsent.extend_from_slice(&slice[..slice.len().min(MAX_UNSENT - unsent.len())]);
        }
        Poll::Ready(Ok(unsent.len() - before))
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.poll_send(cx))?;
        Pin::new(&mut lock(&self.0).stream).poll_shutdown(cx)
    }
}
