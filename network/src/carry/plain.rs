//! Carries a connection to a container of the client's own host: bytes without frames.

use std::io;
use std::ops::Range;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;

use crate::buffer::{Buffer, Size};

/// Carries a connection until both directions have ended. `moved` is told how many bytes went
/// from the first socket to the second, and back.
///
/// # Errors
///
/// One side has reset the connection: both sockets must be reset.
pub(crate) async fn forward(
    client: &mut TcpStream,
    server: &mut TcpStream,
    mut moved: impl FnMut(usize, usize),
) -> io::Result<()> {
    let (mut out, mut back) = (Direction::default(), Direction::default());
    std::future::poll_fn(|cx| {
        let sent = out.poll(cx, client, server, |len| moved(len, 0))?;
        let received = back.poll(cx, server, client, |len| moved(0, len))?;
        if sent.is_ready() && received.is_ready() {
            return Poll::Ready(Ok(()));
        }
        Poll::Pending
    })
    .await
}

#[derive(Default)]
struct Direction {
    /// Bytes that the receiver has not taken yet.
    pending: Option<(Buffer, Range<usize>)>,
    size: Size,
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
                self.pending = Some((buffer, 0..len));
            }
        }
    }
}
