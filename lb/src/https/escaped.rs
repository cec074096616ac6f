//! A client's stream with the request lines that [`Escaper`] makes of it.

use std::{
    io::{self, IoSlice},
    pin::Pin,
    task::{Context, Poll, ready},
};

use bytes::Bytes;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use super::{seldom::PollFilter, wire::Stream};
use crate::route::Escaper;

pub(super) struct Escaped {
    stream: Stream,
    reads: PollFilter,
    escaper: Escaper,
    /// A replacement, which is longer than the bytes that were read.
    unread: Bytes,
}

impl Escaped {
    pub(super) fn new(stream: Stream) -> Self {
        Self {
            stream,
            reads: PollFilter::default(),
            escaper: Escaper::default(),
            unread: Bytes::new(),
        }
    }
}

impl AsyncRead for Escaped {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        if this.unread.is_empty() {
            let before = buffer.filled().len();
            let stream = Pin::new(&mut this.stream);
            ready!(this.reads.poll(cx, |cx| stream.poll_read(cx, buffer)))?;
            let Some(replacement) = this.escaper.escape(&buffer.filled()[before..]) else {
                return Poll::Ready(Ok(()));
            };
            buffer.set_filled(before);
            this.unread = replacement.into();
        }
        let len = buffer.remaining().min(this.unread.len());
        buffer.put_slice(&this.unread.split_to(len));
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for Escaped {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(cx, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write_vectored(cx, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}
