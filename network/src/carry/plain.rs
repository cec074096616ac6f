//! Carries a connection to a container of the client's own host: bytes without frames.

use std::io;
use std::ops::Range;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;

use super::turn::{Quota, Turns, in_turns};
use crate::buffer::{Buffer, Size};

/// Carries a connection until both directions have ended. `moved` is told how many bytes went
/// from the first socket to the second, and back.
///
/// # Errors
///
/// One side has reset the connection: both sockets must be reset.
pub(crate) fn forward<'a>(
    client: &'a mut TcpStream,
    server: &'a mut TcpStream,
    moved: impl FnMut(usize, usize),
) -> impl Future<Output = io::Result<()>> {
    in_turns(Forwarder {
        client,
        server,
        moved,
        out: Direction::default(),
        back: Direction::default(),
    })
}

struct Forwarder<'a, M> {
    client: &'a mut TcpStream,
    server: &'a mut TcpStream,
    moved: M,
    out: Direction,
    back: Direction,
}

impl<M: FnMut(usize, usize)> Turns for Forwarder<'_, M> {
    type Output = io::Result<()>;

    fn quotas(&mut self) -> [&mut Quota; 2] {
        [&mut self.out.quota, &mut self.back.quota]
    }

    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let (client, server, moved) = (&mut *self.client, &mut *self.server, &mut self.moved);
        let sent = self.out.poll(cx, client, server, |len| moved(len, 0))?;
        let received = self.back.poll(cx, server, client, |len| moved(0, len))?;
        if sent.is_ready() && received.is_ready() {
            return Poll::Ready(Ok(()));
        }
        Poll::Pending
    }
}

#[derive(Default)]
struct Direction {
    /// Bytes that the receiver has not taken yet.
    pending: Option<(Buffer, Range<usize>)>,
    size: Size,
    quota: Quota,
    must_shut_down: bool,
    has_ended: bool,
}

impl Direction {
    fn poll(
        &mut self,
        cx: &mut Context<'_>,
        from: &mut TcpStream,
        to: &mut TcpStream,
        mut moved: impl FnMut(usize),
    ) -> Poll<io::Result<()>> {
        loop {
            if let Some((buffer, left)) = &mut self.pending {
                while left.start < left.end {
                    let bytes = &buffer[left.clone()];
                    let written = ready!(Pin::new(&mut *to).poll_write(cx, bytes))?;
                    if written == 0 {
                        return Poll::Ready(Err(io::ErrorKind::WriteZero.into()));
                    }
                    left.start += written;
                    moved(written);
                }
                self.pending = None;
            }
            if self.must_shut_down {
                // Fails if the other end has gone completely: then no one waits for it.
                let _ = ready!(Pin::new(&mut *to).poll_shutdown(cx));
                self.must_shut_down = false;
            }
            if self.has_ended {
                return Poll::Ready(Ok(()));
            }
            ready!(self.quota.poll());
            ready!(from.poll_read_ready(cx))?;
            let mut buffer = Buffer::take(self.size);
            let mut free = ReadBuf::new(&mut buffer);
            ready!(Pin::new(&mut *from).poll_read(cx, &mut free))?;
            let len = free.filled().len();
            if len == 0 {
                self.has_ended = true;
                self.must_shut_down = true;
            } else {
                self.size = Size::after(len);
                self.quota.note(len);
                self.pending = Some((buffer, 0..len));
            }
        }
    }
}
