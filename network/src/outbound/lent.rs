//! A link that a thread of the balancer reads and writes itself. It returns to the relay when its connection ends.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use swarmlet_lb::Transport;
use swarmlet_lb::socket_buffers::ReceiveLimit;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio::sync::oneshot;
use tokio::time::timeout;

use crate::carry::{Ended, Framed};
use crate::link::{Link, Stream};

/// How long a task may take to close its side, before the link is closed instead of used again.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(10);

pub(crate) struct LentLink {
    /// Present until the drop.
    loan: Option<(Connection, oneshot::Sender<Connection>)>,
}

struct Connection {
    link: Link,
    framed: Framed,
    end: Ended,
}

impl LentLink {
    /// The future must run in the relay. It ends the connection after the drop.
    pub(super) fn new(link: Link) -> (Self, impl Future<Output = Option<()>>) {
        let (sender, returned) = oneshot::channel();
        let connection = Connection {
            link,
            framed: Framed::default(),
            end: Ended::Reset,
        };
        let taken_back = async move {
            let Connection { link, framed, end } = returned.await.ok()?;
            let mut link = link.move_to_current_runtime().ok()?;
            let is_free = timeout(CLOSE_TIMEOUT, framed.finish(&mut *link.stream, end))
                .await
                .ok()?;
            is_free.then(|| link.give_back())
        };
        (
            Self {
                loan: Some((connection, sender)),
            },
            taken_back,
        )
    }

    /// Without this, each arriving byte would first wake a thread of the relay.
    pub(crate) fn move_to_current_runtime(mut self) -> Option<Self> {
        let (mut connection, sender) = self.loan.take()?;
        connection.link = connection.link.move_to_current_runtime().ok()?;
        self.loan = Some((connection, sender));
        Some(self)
    }

    fn connection(&self) -> &Connection {
        &self.loan.as_ref().expect("only the drop takes the loan").0
    }

    fn parts(&mut self) -> (&mut Framed, &mut Stream) {
        let (connection, _) = self.loan.as_mut().expect("only the drop takes the loan");
        (&mut connection.framed, &mut connection.link.stream)
    }
}

impl Transport for LentLink {
    fn socket(&self) -> &TcpStream {
        self.connection().link.stream.socket()
    }

    fn is_silent(&self) -> bool {
        let Connection { link, framed, .. } = self.connection();
        framed.is_between_frames() && link.stream.is_silent()
    }

    fn close_in_order(&mut self) {
        if let Some((connection, _)) = &mut self.loan {
            connection.end = Ended::Closed;
        }
    }

    fn receive_limit(&mut self) -> Option<&mut ReceiveLimit> {
        Some(self.parts().1.receive_limit())
    }
}

impl AsyncRead for LentLink {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        wanted: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let (framed, link) = self.get_mut().parts();
        framed.poll_read(link, cx, wanted)
    }
}

impl AsyncWrite for LentLink {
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
        let (framed, link) = self.get_mut().parts();
        framed.poll_write(link, cx, slices)
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let (framed, link) = self.get_mut().parts();
        framed.poll_flush(link, cx)
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let (framed, link) = self.get_mut().parts();
        framed.poll_end(link, cx, Ended::Closed)
    }
}

impl Drop for LentLink {
    fn drop(&mut self) {
        if let Some((connection, sender)) = self.loan.take() {
            // If the relay has ended, the link is closed.
            let _ = sender.send(connection);
        }
    }
}
