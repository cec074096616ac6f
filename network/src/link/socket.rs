//! The socket below the TLS of a link.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use swarmlet_lb::socket_buffers::ReceiveLimit;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;

use crate::buffer::{Backlog, Size};
use crate::watchdog::Watchdog;

/// Fails once the other host is lost.
#[derive(Debug)]
pub(crate) struct Watched {
    socket: TcpStream,
    watchdog: Watchdog,
    /// For the next read.
    size: Size,
    receive_limit: ReceiveLimit,
}

impl Watched {
    pub(super) fn new(socket: TcpStream, watchdog: Watchdog, receive_limit: ReceiveLimit) -> Self {
        Self {
            socket,
            watchdog,
            size: Size::default(),
            receive_limit,
        }
    }

    pub(super) fn socket(&self) -> &TcpStream {
        &self.socket
    }

    pub(super) fn receive_limit(&mut self) -> &mut ReceiveLimit {
        &mut self.receive_limit
    }

    /// Whether there is nothing to read, not even the end.
    pub(super) fn is_silent(&self) -> bool {
        swarmlet_lb::Transport::is_silent(&self.socket)
    }

    pub(super) fn move_to_current_runtime(mut self) -> io::Result<Self> {
        self.socket = TcpStream::from_std(self.socket.into_std()?)?;
        self.watchdog.stop();
        Ok(self)
    }

    /// Appends received bytes, and returns their number: 0 at the end.
    pub(super) fn poll_receive(
        &mut self,
        cx: &mut Context<'_>,
        received: &mut Backlog,
    ) -> Poll<io::Result<usize>> {
        self.watchdog.check(&self.socket, cx)?;
        self.receive_limit.note_waiting();
        ready!(self.socket.poll_read_ready(cx))?;
        let least = self.size.bytes().saturating_sub(received.len());
        let mut read = Poll::Pending;
        let len = received.append(least.max(Size::Small.bytes()), |room| {
            let mut room = ReadBuf::new(room);
            read = Pin::new(&mut self.socket).poll_read(cx, &mut room);
            room.filled().len()
        })?;
        ready!(read)?;
        self.size = Size::after(len);
        self.receive_limit.note_read(&self.socket, len);
        Poll::Ready(Ok(len))
    }

    /// Sends all bytes.
    pub(super) fn poll_send(
        &mut self,
        cx: &mut Context<'_>,
        unsent: &mut Backlog,
    ) -> Poll<io::Result<()>> {
        while !unsent.is_empty() {
            self.watchdog.before_write(&self.socket, cx)?;
            match ready!(Pin::new(&mut self.socket).poll_write(cx, unsent))? {
                0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                written => unsent.consume(written),
            }
        }
        Poll::Ready(Ok(()))
    }

    pub(super) fn poll_shutdown(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_shutdown(cx)
    }
}
