//! The socket below the TLS of a link.

use std::io::{self, IoSlice};
use std::ops::Range;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;

use crate::buffer::{Buffer, Size};
use crate::watchdog::Watchdog;

/// Fails once the other host is lost.
#[derive(Debug)]
pub(crate) struct Watched {
    socket: TcpStream,
    watchdog: Watchdog,
    /// rustls reads 4 KiB at a time, which would cost a system call each.
    received: Option<(Buffer, Range<usize>)>,
    /// For the next read.
    size: Size,
}

impl Watched {
    pub(super) fn new(socket: TcpStream, watchdog: Watchdog) -> Self {
        Self {
            socket,
            watchdog,
            received: None,
            size: Size::default(),
        }
    }

    pub(super) fn socket(&self) -> &TcpStream {
        &self.socket
    }

    /// Whether there is nothing to read, not even the end.
    pub(super) fn is_silent(&self) -> bool {
        let next = self.socket.try_read(&mut [0]);
        self.received.is_none()
            && matches!(next, Err(error) if error.kind() == io::ErrorKind::WouldBlock)
    }
}

impl AsyncRead for Watched {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        wanted: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        let (buffer, mut unread) = match this.received.take() {
            Some(received) => received,
            None => {
                this.watchdog.check(&this.socket, cx)?;
                ready!(this.socket.poll_read_ready(cx))?;
                let mut buffer = Buffer::take(this.size);
                let mut room = ReadBuf::new(&mut buffer);
                ready!(Pin::new(&mut this.socket).poll_read(cx, &mut room))?;
                let len = room.filled().len();
                this.size = Size::after(len);
                (buffer, 0..len)
            }
        };
        let len = unread.len().min(wanted.remaining());
        wanted.put_slice(&buffer[unread.start..][..len]);
        unread.start += len;
        this.received = (!unread.is_empty()).then_some((buffer, unread));
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for Watched {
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
        records: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let this = self.get_mut();
        this.watchdog.before_write(&this.socket, cx)?;
        match records {
            // `send` skips the kernel's layer for files.
            [record] => Pin::new(&mut this.socket).poll_write(cx, record),
            _ => Pin::new(&mut this.socket).poll_write_vectored(cx, records),
        }
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_shutdown(cx)
    }
}
