//! Memory for bytes in transit.
//!
//! Most connections are idle most of the time. They hold no buffer then: ten thousand of them
//! would need hundreds of megabytes.

use std::cell::RefCell;
use std::io;
use std::ops::{Deref, DerefMut};
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;

use crate::watchdog::Watchdog;

/// Maximum number of bytes that a thread keeps in free buffers of each size. More are in use at the
/// same time only while connections are blocked.
const MAX_FREE_BYTES: usize = 1 << 20;

thread_local! {
    static FREE: RefCell<[Vec<Vec<u8>>; 3]> = RefCell::default();
}

/// The length of a buffer.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Size {
    /// As much as one TLS record can carry.
    #[default]
    Small,
    /// As much as one datagram can carry.
    Large,
    /// For connections that move bulk data: fewer system calls and wake-ups.
    Bulk,
}

impl Size {
    pub(crate) const fn bytes(self) -> usize {
        match self {
            Self::Small => 16 * 1024,
            Self::Large => 64 * 1024,
            Self::Bulk => 256 * 1024,
        }
    }

    /// The smallest size for `len` bytes, or the largest one.
    pub(crate) fn fitting(len: usize) -> Self {
        let mut sizes = [Self::Small, Self::Large].into_iter();
        sizes.find(|size| len <= size.bytes()).unwrap_or(Self::Bulk)
    }

    /// The size for the next read, after one that received `len` bytes.
    pub(crate) fn after(len: usize) -> Self {
        Self::fitting(2 * len)
    }
}

/// A buffer from the thread's free ones, which returns there when dropped. Its contents are
/// arbitrary.
#[derive(Debug)]
pub(crate) struct Buffer {
    bytes: Vec<u8>,
    size: Size,
}

impl Buffer {
    pub(crate) fn take(size: Size) -> Self {
        let free = FREE.with_borrow_mut(|free| free[size as usize].pop());
        Self {
            bytes: free.unwrap_or_else(|| vec![0; size.bytes()]),
            size,
        }
    }
}

impl Deref for Buffer {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        &self.bytes
    }
}

impl DerefMut for Buffer {
    fn deref_mut(&mut self) -> &mut [u8] {
        &mut self.bytes
    }
}

impl Drop for Buffer {
    fn drop(&mut self) {
        let bytes = std::mem::take(&mut self.bytes);
        // Fails only while the thread ends: then the memory is simply released.
        let _ = FREE.try_with(|free| {
            let free = &mut free.borrow_mut()[self.size as usize];
            if free.len() < MAX_FREE_BYTES / self.size.bytes() {
                free.push(bytes);
            }
        });
    }
}

/// A socket below TLS. rustls itself reads 4 KiB at a time; this reads as much as there is.
#[derive(Debug)]
pub(crate) struct ReadAhead {
    socket: TcpStream,
    watchdog: Watchdog,
    /// Received bytes that TLS has not taken yet.
    received: Option<(Buffer, std::ops::Range<usize>)>,
    size: Size,
}

impl ReadAhead {
    pub(crate) fn new(socket: TcpStream, watchdog: Watchdog) -> Self {
        Self {
            socket,
            watchdog,
            received: None,
            size: Size::default(),
        }
    }

    pub(crate) fn socket(&self) -> &TcpStream {
        &self.socket
    }

    /// Whether the other side has sent nothing, not even the end.
    pub(crate) fn is_silent(&self) -> bool {
        let next = self.socket.try_read(&mut [0]);
        self.received.is_none()
            && matches!(next, Err(error) if error.kind() == io::ErrorKind::WouldBlock)
    }
}

impl AsyncRead for ReadAhead {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        wanted: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        if this.received.is_none() {
            this.watchdog.check(&this.socket, cx)?;
            ready!(this.socket.poll_read_ready(cx))?;
            let mut buffer = Buffer::take(this.size);
            let mut free = ReadBuf::new(&mut buffer);
            ready!(Pin::new(&mut this.socket).poll_read(cx, &mut free))?;
            let len = free.filled().len();
            this.size = Size::after(len);
            this.received = Some((buffer, 0..len));
        }
        if let Some((buffer, left)) = &mut this.received {
            let len = left.len().min(wanted.remaining());
            wanted.put_slice(&buffer[left.start..left.start + len]);
            left.start += len;
            if left.start == left.end {
                this.received = None;
            }
        }
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for ReadAhead {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(cx, &[io::IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let this = self.get_mut();
        this.watchdog.before_write(&this.socket, cx)?;
        Pin::new(&mut this.socket).poll_write_vectored(cx, bytes)
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.get_mut().socket).poll_flush(cx)
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.get_mut().socket).poll_shutdown(cx)
    }
}
