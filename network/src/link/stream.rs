//! A TLS connection between two relays that holds no buffer while it is idle.
//!
//! With tokio-rustls, each connection keeps 4 KiB for received records, and takes them from the socket in steps of that
//! size. This module uses the unbuffered interface of rustls instead. It only stores and moves bytes: rustls finds,
//! checks, decrypts and encrypts all records, and renews the keys.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use rustls::client::UnbufferedClientConnection;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::server::UnbufferedServerConnection;
use rustls::unbuffered::{
    ConnectionState, EncodeError, EncryptError, InsufficientSizeError, UnbufferedStatus,
};
use rustls::{ClientConfig, CommonState, ServerConfig};
use swarmlet_lb::socket_buffers::ReceiveLimit;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;

use super::socket::Watched;
use crate::buffer::Backlog;

/// How many bytes are encrypted before they are written with one system call.
const MAX_WRITE: usize = 128 * 1024;
/// Maximum number of received bytes that rustls cannot use yet: its own limit for a message of the handshake.
const MAX_INCOMPLETE: usize = 64 * 1024;

/// An established connection. Written bytes are certain to be sent only after a flush.
pub(crate) struct Stream {
    tls: Tls,
    socket: Watched,
    bytes: Backlogs,
    /// rustls must not be used after an error.
    has_failed: bool,
    /// The other side has sent `close_notify`.
    has_ended: bool,
}

enum Tls {
    Client(UnbufferedClientConnection),
    Server(UnbufferedServerConnection),
}

#[derive(Default)]
struct Backlogs {
    /// Records that rustls has not taken yet.
    received: Backlog,
    /// Plain text that the reader has not taken yet.
    unread: Backlog,
    /// Records that the socket has not taken yet.
    unsent: Backlog,
}

/// What the caller wants from rustls.
enum Wish<'a, 'b> {
    Nothing,
    Read(&'a mut ReadBuf<'b>),
    Write(&'a [u8]),
    Close,
}

/// The result of one call of rustls.
#[derive(PartialEq, Eq)]
enum Step {
    Again,
    /// The wish is fulfilled.
    Done,
    /// All complete records are processed.
    NeedsBytes,
    /// The other side has sent `close_notify`.
    Ended,
}

impl Stream {
    /// Makes the dialler's handshake.
    pub(crate) async fn connect(
        config: Arc<ClientConfig>,
        name: ServerName<'static>,
        socket: Watched,
    ) -> io::Result<Box<Self>> {
        let tls = UnbufferedClientConnection::new(config, name).map_err(invalid)?;
        Self::new(Tls::Client(tls), socket).handshake().await
    }

    /// Makes the acceptor's handshake.
    pub(crate) async fn accept(
        config: Arc<ServerConfig>,
        socket: Watched,
    ) -> io::Result<Box<Self>> {
        let tls = UnbufferedServerConnection::new(config).map_err(invalid)?;
        Self::new(Tls::Server(tls), socket).handshake().await
    }

    pub(crate) fn peer_certificates(&self) -> &[CertificateDer<'static>] {
        self.common().peer_certificates().unwrap_or_default()
    }

    pub(crate) fn socket(&self) -> &TcpStream {
        self.socket.socket()
    }

    pub(crate) fn receive_limit(&mut self) -> &mut ReceiveLimit {
        self.socket.receive_limit()
    }

    /// Whether the other side has sent nothing, not even the end.
    pub(crate) fn is_silent(&self) -> bool {
        self.socket.is_silent()
            && self.bytes.received.is_empty()
            && self.bytes.unread.is_empty()
            && !self.has_ended
    }

    pub(super) fn move_to_current_runtime(mut self: Box<Self>) -> io::Result<Box<Self>> {
        self.socket = self.socket.move_to_current_runtime()?;
        Ok(self)
    }

    fn new(tls: Tls, socket: Watched) -> Box<Self> {
        Box::new(Self {
            tls,
            socket,
            bytes: Backlogs::default(),
            has_failed: false,
            has_ended: false,
        })
    }

    async fn handshake(mut self: Box<Self>) -> io::Result<Box<Self>> {
        std::future::poll_fn(|cx| self.poll_handshake(cx)).await?;
        Ok(self)
    }

    fn poll_handshake(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        loop {
            self.run(cx, Wish::Nothing)?;
            ready!(self.socket.poll_send(cx, &mut self.bytes.unsent))?;
            if !self.common().is_handshaking() {
                return Poll::Ready(Ok(()));
            }
            ready!(self.poll_receive(cx))?;
        }
    }

    fn poll_receive(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        if self.bytes.received.len() > MAX_INCOMPLETE {
            return Poll::Ready(Err(invalid("a TLS message is too long")));
        }
        match ready!(self.socket.poll_receive(cx, &mut self.bytes.received))? {
            // Without `close_notify`, an attacker may have cut the stream.
            0 => Poll::Ready(Err(io::ErrorKind::UnexpectedEof.into())),
            _ => Poll::Ready(Ok(())),
        }
    }

    /// Runs rustls until the wish is fulfilled, which this returns, or nothing is left to do.
    fn run(&mut self, cx: &mut Context<'_>, mut wish: Wish<'_, '_>) -> io::Result<bool> {
        if self.has_failed {
            return Err(invalid("the TLS connection has failed"));
        }
        loop {
            match self.step(&mut wish) {
                Ok(Step::Again) => {}
                Ok(Step::Ended) => self.has_ended = true,
                Ok(step) => return Ok(step == Step::Done),
                Err(error) => {
                    self.fail(cx);
                    return Err(error);
                }
            }
        }
    }

    /// Sends the alert that tells the other side the reason, if that needs no waiting.
    fn fail(&mut self, cx: &mut Context<'_>) {
        self.has_failed = true;
        while self.common().wants_write() && self.step(&mut Wish::Nothing).is_ok() {}
        // The first error is the one to report.
        let _ = self.socket.poll_send(cx, &mut self.bytes.unsent);
    }

    fn step(&mut self, wish: &mut Wish<'_, '_>) -> io::Result<Step> {
        let Backlogs {
            received,
            unread,
            unsent,
        } = &mut self.bytes;
        let (discard, step) = match &mut self.tls {
            Tls::Client(tls) => follow(tls.process_tls_records(received), wish, unread, unsent),
            Tls::Server(tls) => follow(tls.process_tls_records(received), wish, unread, unsent),
        };
        received.consume(discard);
        step
    }

    fn common(&self) -> &CommonState {
        match &self.tls {
            Tls::Client(tls) => tls,
            Tls::Server(tls) => tls,
        }
    }

    /// Waits until earlier records are sent, which bounds their memory.
    fn poll_encrypt(&mut self, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<()>> {
        ready!(self.socket.poll_send(cx, &mut self.bytes.unsent))?;
        if !self.run(cx, Wish::Write(bytes))? {
            return Poll::Ready(Err(io::ErrorKind::BrokenPipe.into()));
        }
        // If the socket is full, the next write or flush continues.
        let _ = self.socket.poll_send(cx, &mut self.bytes.unsent)?;
        Poll::Ready(Ok(()))
    }
}

/// Does what rustls asks for. Also returns how many of the received bytes it no longer needs.
fn follow<Side>(
    status: UnbufferedStatus<'_, '_, Side>,
    wish: &mut Wish<'_, '_>,
    unread: &mut Backlog,
    unsent: &mut Backlog,
) -> (usize, io::Result<Step>) {
    let mut discard = status.discard;
    let step = status.state.map_err(invalid).and_then(|state| match state {
        ConnectionState::ReadTraffic(mut traffic) => {
            let Some(record) = traffic.next_record() else {
                return Ok(Step::Again);
            };
            let record = record.map_err(invalid)?;
            discard += record.discard;
            deliver(record.payload, wish, unread)
        }
        ConnectionState::EncodeTlsData(mut data) => {
            store(unsent, 0, |room| match data.encode(room) {
                Err(EncodeError::InsufficientSize(size)) => Ok(Err(size)),
                other => other.map(Ok).map_err(invalid),
            })?;
            Ok(Step::Again)
        }
        // The records are in `unsent`, before all later ones.
        ConnectionState::TransmitTlsData(data) => {
            data.done();
            Ok(Step::Again)
        }
        ConnectionState::WriteTraffic(mut traffic) => {
            let bytes = match wish {
                Wish::Write(bytes) => Some(*bytes),
                Wish::Close => None,
                Wish::Nothing | Wish::Read(_) => return Ok(Step::NeedsBytes),
            };
            store(unsent, bytes.map_or(0, <[u8]>::len), |room| {
                let encrypted = match bytes {
                    Some(bytes) => traffic.encrypt(bytes, room),
                    None => traffic.queue_close_notify(room),
                };
                match encrypted {
                    Err(EncryptError::InsufficientSize(size)) => Ok(Err(size)),
                    other => other.map(Ok).map_err(invalid),
                }
            })?;
            Ok(Step::Done)
        }
        ConnectionState::BlockedHandshake | ConnectionState::Closed => Ok(Step::NeedsBytes),
        ConnectionState::PeerClosed => Ok(Step::Ended),
        // Relays accept no early data.
        other => Err(invalid(format!("unexpected TLS state {other:?}"))),
    });
    (discard, step)
}

/// Gives plain text to the reader, and keeps the rest. A reader has taken all that was kept before.
fn deliver(mut plain: &[u8], wish: &mut Wish<'_, '_>, unread: &mut Backlog) -> io::Result<Step> {
    let mut step = Step::Again;
    if let Wish::Read(wanted) = wish
        && !plain.is_empty()
    {
        let (now, later) = plain.split_at(plain.len().min(wanted.remaining()));
        wanted.put_slice(now);
        (plain, step) = (later, Step::Done);
    }
    unread.extend(plain)?;
    Ok(step)
}

/// Appends the records that `write` makes of `len` bytes. If it lacks room, it writes nothing and says how much it needs.
fn store(
    unsent: &mut Backlog,
    len: usize,
    mut write: impl FnMut(&mut [u8]) -> io::Result<Result<usize, InsufficientSizeError>>,
) -> io::Result<()> {
    let mut least = len;
    loop {
        let mut written = Ok(Ok(0));
        unsent.append(least, |room| {
            written = write(room);
            written.as_ref().map_or(0, |len| len.unwrap_or(0))
        })?;
        match written? {
            Ok(_) => return Ok(()),
            Err(lack) => least = lack.required_size,
        }
    }
}

fn invalid(error: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, error)
}

impl AsyncRead for Stream {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        wanted: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        let (unread, room) = (&mut this.bytes.unread, wanted.remaining());
        let len = unread.len().min(room);
        wanted.put_slice(&unread[..len]);
        unread.consume(len);
        // All records that are there, because each return costs the caller a write. The socket is read only without any:
        // it must not seem to be awaited while the caller is stuck with these bytes.
        while wanted.remaining() > 0 {
            let has_bytes = wanted.remaining() < room;
            match this.run(cx, Wish::Read(wanted)) {
                Ok(true) => {}
                Ok(false) if !has_bytes && !this.has_ended => ready!(this.poll_receive(cx))?,
                Err(error) if !has_bytes => return Poll::Ready(Err(error)),
                // A link that has failed fails again.
                Ok(false) | Err(_) => break,
            }
        }
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for Stream {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let bytes = &bytes[..bytes.len().min(MAX_WRITE)];
        ready!(self.get_mut().poll_encrypt(cx, bytes))?;
        Poll::Ready(Ok(bytes.len()))
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        this.socket.poll_send(cx, &mut this.bytes.unsent)
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        // rustls makes `close_notify` only once.
        this.run(cx, Wish::Close)?;
        ready!(this.socket.poll_send(cx, &mut this.bytes.unsent))?;
        this.socket.poll_shutdown(cx)
    }
}

#[cfg(test)]
pub(super) mod tests;
