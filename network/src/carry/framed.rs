//! The frames of a link as a stream of bytes, for a user in this process that needs no socket.

use std::future::poll_fn;
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use super::{Ended, HEADER_LEN, RESET, poll_read};
use crate::buffer::{Backlog, Size};

/// The state of one connection. Each method takes the same link.
#[derive(Default)]
pub(crate) struct Framed {
    unsent: Backlog,
    has_sent_end: bool,
    header: [u8; HEADER_LEN],
    header_len: usize,
    frame_left: usize,
    received_end: Option<Ended>,
}

impl Framed {
    /// Whether no frame has begun, and no direction has ended.
    pub(crate) fn is_between_frames(&self) -> bool {
        self.header_len == 0
            && self.frame_left == 0
            && self.received_end.is_none()
            && !self.has_sent_end
    }

    pub(crate) fn poll_read(
        &mut self,
        link: &mut (impl AsyncRead + Unpin),
        cx: &mut Context<'_>,
        wanted: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        while self.frame_left == 0 && self.received_end.is_none() {
            self.header_len += ready!(poll_read(link, cx, &mut self.header[self.header_len..]))?;
            if self.header_len == HEADER_LEN {
                self.header_len = 0;
                match u32::from_be_bytes(self.header) {
                    0 => self.received_end = Some(Ended::Closed),
                    RESET => self.received_end = Some(Ended::Reset),
                    len => self.frame_left = len as usize,
                }
            }
        }
        if self.received_end == Some(Ended::Reset) {
            return Poll::Ready(Err(io::ErrorKind::ConnectionReset.into()));
        }
        if let len @ 1.. = wanted.remaining().min(self.frame_left) {
            let read = ready!(poll_read(link, cx, wanted.initialize_unfilled_to(len)))?;
            wanted.advance(read);
            self.frame_left -= read;
        }
        Poll::Ready(Ok(()))
    }

    /// Makes one frame, which a flush or the next write sends.
    pub(crate) fn poll_write(
        &mut self,
        link: &mut (impl AsyncWrite + Unpin),
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        if self.has_sent_end || self.received_end == Some(Ended::Reset) {
            return Poll::Ready(Err(io::ErrorKind::BrokenPipe.into()));
        }
        ready!(self.poll_flush(link, cx))?;
        let len = slices
            .iter()
            .map(|slice| slice.len())
            .sum::<usize>()
            .min(Size::Bulk.bytes() - HEADER_LEN);
        // An empty frame would be the end.
        if len > 0 {
            self.unsent.append(HEADER_LEN + len, |room| {
                let (header, mut data) = room[..HEADER_LEN + len].split_at_mut(HEADER_LEN);
                header.copy_from_slice(&(len as u32).to_be_bytes());
                HEADER_LEN + io::Write::write_vectored(&mut data, slices).unwrap_or(0)
            })?;
        }
        Poll::Ready(Ok(len))
    }

    pub(crate) fn poll_flush(
        &mut self,
        link: &mut (impl AsyncWrite + Unpin),
        cx: &mut Context<'_>,
    ) -> Poll<io::Result<()>> {
        while !self.unsent.is_empty() {
            match ready!(Pin::new(&mut *link).poll_write(cx, &self.unsent))? {
                0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                written => self.unsent.consume(written),
            }
        }
        Pin::new(link).poll_flush(cx)
    }

    /// Sends the last frame of this direction, unless that was done.
    pub(crate) fn poll_end(
        &mut self,
        link: &mut (impl AsyncWrite + Unpin),
        cx: &mut Context<'_>,
        end: Ended,
    ) -> Poll<io::Result<()>> {
        ready!(self.poll_flush(link, cx))?;
        if !std::mem::replace(&mut self.has_sent_end, true) {
            self.unsent
                .extend(&if end == Ended::Reset { RESET } else { 0 }.to_be_bytes())?;
        }
        self.poll_flush(link, cx)
    }

    /// Ends both directions. Returns whether the link is free; otherwise it must be closed, which is a reset.
    pub(crate) async fn finish(
        mut self,
        link: &mut (impl AsyncRead + AsyncWrite + Unpin),
        end: Ended,
    ) -> bool {
        if (self.has_sent_end && end == Ended::Reset)
            || poll_fn(|cx| self.poll_end(link, cx, end)).await.is_err()
        {
            return false;
        }
        // As with a closed socket, any further byte causes a reset. So only the last frame matters, and not the result.
        let _ = poll_fn(|cx| self.poll_read(link, cx, &mut ReadBuf::new(&mut [0]))).await;
        self.received_end.is_some()
    }
}
