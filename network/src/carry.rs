//! Carries one connection over a link. The link can be reused afterwards.
//!
//! Each direction is a sequence of frames: the length as u32, and the bytes. A length of 0 ends
//! the direction, and the length [`RESET`] resets the connection. Each direction ends with exactly
//! one of these two frames. The receiver of a reset sends its last frame, if it has not done so
//! yet. Both sides therefore know when the link is free, even after a reset.
//!
//! Both directions run in one task and share no lock. They move bulk data in [turns](turn).

mod framed;
mod plain;
mod turn;

use std::io;
use std::ops::Range;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use swarmlet_lb::DelayedReset;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;

use self::turn::{Quota, Turns, in_turns};
use crate::buffer::{Buffer, Size};
use crate::link::PATIENCE;

pub(crate) use framed::Framed;
pub(crate) use plain::forward;

/// The length that stands for a reset.
const RESET: u32 = u32::MAX;
const HEADER_LEN: usize = 4;

/// How a connection ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Ended {
    /// Both directions ended in order.
    Closed,
    /// One side has reset the connection: the socket must be reset as well.
    Reset,
}

/// Carries a connection until both directions have ended. `moved` is told how many bytes were
/// taken from the socket, and how many were given to it.
///
/// # Errors
///
/// The link has failed. The socket must then be reset, after [`until_delivered`].
pub(crate) fn carry<'a, L>(
    socket: &'a mut TcpStream,
    link: &'a mut L,
    moved: impl FnMut(usize, usize),
) -> impl Future<Output = io::Result<Ended>>
where
    L: AsyncRead + AsyncWrite + Unpin,
{
    in_turns(Carrier {
        socket,
        link,
        moved,
        out: Out::default(),
        back: Back::default(),
        is_reset: false,
        link_failure: None,
    })
}

/// Waits until a socket that is about to be reset has delivered its bytes, or its peer has stopped reading. Boxed, so that
/// an idle connection has no memory for it.
pub(crate) fn until_delivered(socket: &TcpStream) -> Pin<Box<impl Future<Output = ()>>> {
    Box::pin(DelayedReset::new(PATIENCE).wait(socket))
}

struct Carrier<'a, L, M> {
    socket: &'a mut TcpStream,
    link: &'a mut L,
    moved: M,
    out: Out,
    back: Back,
    /// Nothing more is read from the socket or written to it.
    is_reset: bool,
    /// A write to the link has failed. The frames that have arrived before are still delivered.
    link_failure: Option<Box<(io::ErrorKind, DelayedReset)>>,
}

/// From the socket to the link.
#[derive(Default)]
struct Out {
    /// A frame, header first, and the part of it that the link has not taken yet.
    frame: Option<(Buffer, Range<usize>)>,
    size: Size,
    quota: Quota,
    /// The last frame is in the buffer, or was sent.
    has_ended: bool,
}

/// From the link to the socket.
#[derive(Default)]
struct Back {
    /// The header of the next frame, as far as it has arrived.
    header: [u8; HEADER_LEN],
    header_len: usize,
    /// Bytes of the present frame that are still to come.
    frame_left: usize,
    /// Received bytes, and the part of them that the socket has not taken yet.
    received: Option<(Buffer, Range<usize>)>,
    quota: Quota,
    must_shut_down: bool,
    /// The socket was reset. What it has received before is still passed on: it may explain why an upload was refused.
    has_write_failed: bool,
    /// The last frame was received.
    has_ended: bool,
}

impl<L, M> Turns for Carrier<'_, L, M>
where
    L: AsyncRead + AsyncWrite + Unpin,
    M: FnMut(usize, usize),
{
    type Output = io::Result<Ended>;

    fn quotas(&mut self) -> [&mut Quota; 2] {
        [&mut self.out.quota, &mut self.back.quota]
    }

    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<Ended>> {
        loop {
            let was_reset = self.is_reset;
            let out = self.poll_out_until_failure(cx);
            let back = self.poll_back(cx)?;
            if let Some((kind, reset)) = self.link_failure.as_deref_mut() {
                if back.is_pending() {
                    ready!(reset.poll(cx, self.socket, Poll::Pending));
                }
                return Poll::Ready(Err((*kind).into()));
            }
            if out.is_ready() && back.is_ready() {
                let ended = if self.is_reset {
                    Ended::Reset
                } else {
                    Ended::Closed
                };
                return Poll::Ready(Ok(ended));
            }
            // A reset that `poll_back` has noticed wakes no one: `poll_out` must still report it.
            if was_reset == self.is_reset {
                return Poll::Pending;
            }
        }
    }
}

impl<L, M> Carrier<'_, L, M>
where
    L: AsyncRead + AsyncWrite + Unpin,
    M: FnMut(usize, usize),
{
    fn poll_out_until_failure(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        if self.link_failure.is_none()
            && let Err(error) = ready!(self.poll_out(cx))
        {
            self.link_failure = Some(Box::new((error.kind(), DelayedReset::new(PATIENCE))));
        }
        Poll::Ready(())
    }

    fn poll_out(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        loop {
            if let Some((buffer, pending)) = &mut self.out.frame {
                while pending.start < pending.end {
                    let bytes = &buffer[pending.clone()];
                    let written = ready!(Pin::new(&mut *self.link).poll_write(cx, bytes))?;
                    if written == 0 {
                        return Poll::Ready(Err(io::ErrorKind::WriteZero.into()));
                    }
                    pending.start += written;
                }
                ready!(Pin::new(&mut *self.link).poll_flush(cx))?;
                self.out.frame = None;
            }
            if self.out.has_ended {
                return Poll::Ready(Ok(()));
            }
            if self.is_reset {
                self.out.end(RESET);
                continue;
            }
            ready!(self.out.quota.poll());
            // An error is reported by the read.
            let _ = ready!(self.socket.poll_read_ready(cx));
            let mut buffer = Buffer::take(self.out.size);
            let mut free = ReadBuf::new(&mut buffer[HEADER_LEN..]);
            let read = ready!(Pin::new(&mut *self.socket).poll_read(cx, &mut free));
            let len = free.filled().len();
            match read {
                Ok(()) if len == 0 && self.back.has_write_failed => self.is_reset = true,
                Ok(()) if len == 0 => self.out.end(0),
                Ok(()) => {
                    self.out.send(buffer, len);
                    self.out.quota.note(len);
                    (self.moved)(len, 0);
                }
                Err(_) => self.is_reset = true,
            }
        }
    }

    fn poll_back(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        loop {
            ready!(self.poll_deliver(cx))?;
            if self.back.must_shut_down {
                // Fails if the socket's other end has gone completely: then no one waits for it.
                let _ = ready!(Pin::new(&mut *self.socket).poll_shutdown(cx));
                self.back.must_shut_down = false;
            }
            if self.back.has_ended {
                return Poll::Ready(Ok(()));
            }
            if self.back.frame_left == 0 {
                match ready!(self.poll_header(cx))? {
                    0 => {
                        self.back.has_ended = true;
                        self.back.must_shut_down = !self.is_reset;
                    }
                    RESET => {
                        self.back.has_ended = true;
                        self.is_reset = true;
                    }
                    len => self.back.frame_left = len as usize,
                }
                continue;
            }
            ready!(self.back.quota.poll());
            ready!(self.poll_receive(cx))?;
        }
    }

    /// Takes as much of the present frame as has arrived, and does not wait for more.
    fn poll_receive(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let mut buffer = Buffer::take(Size::fitting(self.back.frame_left));
        let wanted = buffer.len().min(self.back.frame_left);
        let len = ready!(poll_read(self.link, cx, &mut buffer[..wanted]))?;
        self.back.frame_left -= len;
        self.back.quota.note(len);
        self.back.received = Some((buffer, 0..len));
        Poll::Ready(Ok(()))
    }

    /// Writes the received bytes to the socket, or discards them after a reset.
    fn poll_deliver(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        while let Some((buffer, pending)) = &mut self.back.received
            && pending.start < pending.end
            && !self.is_reset
            && !self.back.has_write_failed
        {
            match ready!(Pin::new(&mut *self.socket).poll_write(cx, &buffer[pending.clone()])) {
                Ok(written) if written > 0 => {
                    pending.start += written;
                    (self.moved)(0, written);
                }
                // The last frame was an end, so only a closed link can report the reset.
                _ if self.out.has_ended => {
                    return Poll::Ready(Err(io::ErrorKind::ConnectionReset.into()));
                }
                _ => self.back.has_write_failed = true,
            }
        }
        self.back.received = None;
        Poll::Ready(Ok(()))
    }

    /// Reads the length of the next frame, which may arrive in parts.
    fn poll_header(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<u32>> {
        while self.back.header_len < HEADER_LEN {
            let missing = &mut self.back.header[self.back.header_len..];
            self.back.header_len += ready!(poll_read(self.link, cx, missing))?;
        }
        self.back.header_len = 0;
        Poll::Ready(Ok(u32::from_be_bytes(self.back.header)))
    }
}

impl Out {
    /// Makes a frame of the bytes behind the header.
    fn send(&mut self, mut buffer: Buffer, len: usize) {
        self.size = Size::after(len);
        // Far below `RESET`, because buffers are small.
        let header = u32::try_from(len).unwrap_or(RESET);
        buffer[..HEADER_LEN].copy_from_slice(&header.to_be_bytes());
        self.frame = Some((buffer, 0..HEADER_LEN + len));
    }

    /// Makes the last frame.
    fn end(&mut self, header: u32) {
        self.has_ended = true;
        let mut buffer = Buffer::take(Size::Small);
        buffer[..HEADER_LEN].copy_from_slice(&header.to_be_bytes());
        self.frame = Some((buffer, 0..HEADER_LEN));
    }
}

/// Reads at least one byte. A link must not end before the last frame.
fn poll_read(
    link: &mut (impl AsyncRead + Unpin),
    cx: &mut Context<'_>,
    bytes: &mut [u8],
) -> Poll<io::Result<usize>> {
    let mut free = ReadBuf::new(bytes);
    ready!(Pin::new(link).poll_read(cx, &mut free))?;
    Poll::Ready(match free.filled().len() {
        0 => Err(io::ErrorKind::UnexpectedEof.into()),
        len => Ok(len),
    })
}

#[cfg(test)]
mod tests;
