//! Streams of large amounts of data: between a manager and a node, and between a client and a manager.
//!
//! Each direction of a call carries [`v1::BulkFrame`]s, which form a sequence of small messages and of *bodies* of any
//! length. The module knows nothing about their meaning, so volumes, backups and image layers can use it alike.
//!
//! - **Memory is bounded.** A few frames wait in each direction, and a sender waits for its receiver.
//! - **A body is verified.** It ends with its length and checksum. A [`Reader`] reports the end only if both match, so a
//!   body that was cut off never looks complete. TLS protects each connection; the checksum also covers a manager that
//!   [relays](Inlet::relay) the body between two nodes.
//! - **A failure has a text**, and may have a [kind](error_kind). It reaches the other side in the place of the next frame.
//!
//! Archives are written and read by blocking code, so [`Writer`] and [`Reader`] block: use them in `spawn_blocking`. Such
//! a task cannot be cancelled, but it gets an error once the [guard](Link::guard) of its link is dropped.

use std::io;
use std::pin::Pin;
use std::time::Duration;

use bytes::{Buf, Bytes, BytesMut};
use crc32fast::Hasher;
use prost::Message;
use tokio::runtime::Handle;
use tokio::sync::mpsc;
use tokio::time::timeout;
use tokio_stream::wrappers::ReceiverStream;
use tokio_stream::{Stream, StreamExt};
use tokio_util::sync::{CancellationToken, DropGuard};
use tonic::Status;

use crate::v1::bulk_frame::Kind;
use crate::{error_kind, v1};

/// The size of a frame of data. Each one costs a switch between threads, which is negligible at this size.
const FRAME_BYTES: usize = 256 << 10;

/// Maximum number of frames that wait for the connection.
const WAITING: usize = 4;

/// How long a further receiver of a relayed body may hold up the main one.
const COPY_STALL: Duration = Duration::from_secs(3);

/// The frames that one side sends, for the request of a call. A server [answers](answer) with them.
pub type Frames = ReceiverStream<v1::BulkFrame>;

/// Frames as a server sends them, and as both sides receive them.
pub type Answer = Pin<Box<dyn Stream<Item = Result<v1::BulkFrame, Status>> + Send>>;

/// Both directions of a call.
pub struct Link {
    /// To the other side.
    pub output: Outlet,
    /// From the other side.
    pub input: Inlet,
}

/// The sending half. The direction ends when all clones are dropped.
#[derive(Clone)]
pub struct Outlet {
    frames: mpsc::Sender<v1::BulkFrame>,
    closed: CancellationToken,
}

/// The receiving half.
pub struct Inlet {
    frames: Answer,
    /// Of the body that is being received.
    sum: Sum,
    closed: CancellationToken,
}

/// What an [`Inlet`] receives.
#[derive(Debug)]
pub enum Part {
    /// An encoded message.
    Message(Bytes),
    /// The next part of a body.
    Data(Bytes),
    /// The body was complete and intact.
    End,
}

/// The connection was lost, as opposed to a failure that the other side reported. It is the inner error of an
/// `io::Error`: see [`is_broken`].
#[derive(Debug, thiserror::Error)]
#[error("the connection broke")]
struct Broken;

/// Whether an error of this module means that the connection was lost.
#[must_use]
pub fn is_broken(error: &io::Error) -> bool {
    error.get_ref().is_some_and(|inner| inner.is::<Broken>())
}

fn broken() -> io::Error {
    io::Error::new(io::ErrorKind::ConnectionAborted, Broken)
}

fn invalid(text: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, text)
}

/// Creates the sending half of a call, and the frames to give to the call.
#[must_use]
pub fn outlet() -> (Outlet, Frames) {
    let (frames, receiver) = mpsc::channel(WAITING);
    let closed = CancellationToken::new();
    (Outlet { frames, closed }, ReceiverStream::new(receiver))
}

/// Turns frames into the response of a server.
#[must_use]
pub fn answer(frames: Frames) -> Answer {
    Box::pin(frames.map(Ok))
}

impl Link {
    /// Joins an outlet with the frames that the same call receives.
    pub fn new(
        output: Outlet,
        frames: impl Stream<Item = Result<v1::BulkFrame, Status>> + Send + 'static,
    ) -> Self {
        let input = Inlet {
            frames: Box::pin(frames),
            sum: Sum::default(),
            closed: output.closed.clone(),
        };
        Self { output, input }
    }

    /// Two ends that are connected without a network.
    #[must_use]
    pub fn pair() -> (Self, Self) {
        let ((one, from_one), (other, from_other)) = (outlet(), outlet());
        (
            Self::new(one, answer(from_other)),
            Self::new(other, answer(from_one)),
        )
    }

    /// Once the result is dropped, every use of the link fails, also in a [`Reader`] or a [`Writer`]. Frames that were
    /// sent before still arrive.
    #[must_use]
    pub fn guard(&self) -> DropGuard {
        self.output.closed.clone().drop_guard()
    }
}

// === impl Outlet ===

impl Outlet {
    /// Sends a message.
    ///
    /// # Errors
    /// The connection was lost.
    pub async fn send(&self, message: &impl Message) -> io::Result<()> {
        self.send_encoded(message.encode_to_vec()).await
    }

    /// Sends a message that is already encoded.
    ///
    /// # Errors
    /// The connection was lost.
    pub async fn send_encoded(&self, message: Vec<u8>) -> io::Result<()> {
        self.frame(Kind::Message(message.into())).await
    }

    /// Sends a message only if that needs no waiting.
    pub fn offer(&self, message: &impl Message) {
        let kind = Some(Kind::Message(message.encode_to_vec().into()));
        let _full = self.frames.try_send(v1::BulkFrame {
            kind,
            failure_kind: None,
        });
    }

    /// Tells the other side why this one gives up.
    pub async fn fail(&self, text: String) {
        // If the connection is lost, the other side has an error already.
        let _lost = self.frame(Kind::Failure(text)).await;
    }

    /// Like [`fail`](Self::fail), and passes on the [kind](error_kind::of_io) of the error.
    pub async fn fail_with(&self, error: &io::Error) {
        let frame = v1::BulkFrame {
            kind: Some(Kind::Failure(error.to_string())),
            failure_kind: error_kind::of_io(error).map(error_kind::encode),
        };
        let _lost = self.send_frame(frame).await;
    }

    /// Resolves when the connection is lost.
    pub async fn closed(&self) {
        self.frames.closed().await;
    }

    /// Begins a body. Call this within the runtime, and use the result outside of it.
    #[must_use]
    pub fn writer(&self) -> Writer {
        Writer {
            body: self.body(),
            buffer: BytesMut::new(),
            runtime: Handle::current(),
        }
    }

    /// Begins a body that async code sends.
    #[must_use]
    pub fn body(&self) -> Body {
        Body {
            outlet: self.clone(),
            sum: Sum::default(),
        }
    }

    async fn frame(&self, kind: Kind) -> io::Result<()> {
        let frame = v1::BulkFrame {
            kind: Some(kind),
            failure_kind: None,
        };
        self.send_frame(frame).await
    }

    async fn send_frame(&self, frame: v1::BulkFrame) -> io::Result<()> {
        let sent = self.frames.send(frame);
        match self.closed.run_until_cancelled(sent).await {
            Some(Ok(())) => Ok(()),
            Some(Err(_)) | None => Err(broken()),
        }
    }
}

// === impl Inlet ===

impl Inlet {
    /// Receives a message or a part of a body.
    ///
    /// # Errors
    /// The connection was lost, the other side has failed, or a body does not match its checksum.
    pub async fn part(&mut self) -> io::Result<Part> {
        match self.frame().await? {
            Kind::Message(bytes) => Ok(Part::Message(bytes)),
            Kind::Data(data) => {
                self.sum.add(&data);
                Ok(Part::Data(data))
            }
            last if last == Kind::End(self.sum.end()) => {
                self.sum = Sum::default();
                Ok(Part::End)
            }
            _ => Err(invalid("the data was damaged on its way")),
        }
    }

    /// Receives a message.
    ///
    /// # Errors
    /// The connection was lost, or the other side has failed.
    pub async fn message<T: Message + Default>(&mut self) -> io::Result<T> {
        match self.frame().await? {
            Kind::Message(bytes) => T::decode(bytes).map_err(io::Error::other),
            _ => Err(invalid("data arrived where a message was expected")),
        }
    }

    /// Passes one body on, with its checksum. Returns its length.
    ///
    /// # Errors
    /// Those of this side as the outer error, and those of `to` as the inner one.
    pub async fn relay(&mut self, to: &Outlet) -> io::Result<io::Result<u64>> {
        self.relay_with_copies(to, &mut Vec::new()).await
    }

    /// Like [`relay`](Self::relay), and sends the body to further links as well. One that fails or stalls is dropped.
    ///
    /// # Errors
    /// As for [`relay`](Self::relay).
    pub async fn relay_with_copies(
        &mut self,
        to: &Outlet,
        copies: &mut Vec<Link>,
    ) -> io::Result<io::Result<u64>> {
        loop {
            let frame = self.frame().await?;
            let length = match &frame {
                Kind::Data(_) => None,
                Kind::End(end) => Some(end.bytes),
                _ => return Err(invalid("a message arrived where data was expected")),
            };
            for copy in std::mem::take(copies) {
                let output = &copy.output;
                if let Ok(Ok(())) = timeout(COPY_STALL, output.frame(frame.clone())).await {
                    copies.push(copy);
                }
            }
            match (to.frame(frame).await, length) {
                (Ok(()), None) => {}
                (Ok(()), Some(length)) => return Ok(Ok(length)),
                (Err(error), _) => return Ok(Err(error)),
            }
        }
    }

    /// Discards frames until the other side ends the call. A client that ended it first could cut off its own last frames.
    pub async fn drain(&mut self) {
        while self.frame().await.is_ok() {}
    }

    /// Receives one body. Call this within the runtime, and use the result outside of it.
    #[must_use]
    pub fn reader(self) -> Reader {
        Reader {
            inlet: self,
            rest: Bytes::new(),
            is_complete: false,
            runtime: Handle::current(),
        }
    }

    /// Lends the next body to code that blocks. After a success, that code must have read it to its end.
    ///
    /// # Errors
    /// Those of `read`.
    pub async fn read_with<T: Send + 'static>(
        &mut self,
        read: impl FnOnce(&mut Reader) -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        let ended = Self {
            frames: Box::pin(tokio_stream::empty()),
            sum: Sum::default(),
            closed: self.closed.clone(),
        };
        let mut reader = std::mem::replace(self, ended).reader();
        let work = move || (read(&mut reader), reader);
        let (result, reader) = tokio::task::spawn_blocking(work).await?;
        *self = reader.inlet;
        result
    }

    async fn frame(&mut self) -> io::Result<Kind> {
        match self.closed.run_until_cancelled(self.frames.next()).await {
            Some(Some(Ok(frame))) => match frame.kind {
                Some(Kind::Failure(text)) => {
                    Err(error_kind::received(text, frame.failure_kind.as_ref()))
                }
                Some(kind) => Ok(kind),
                None => Err(invalid("a frame of a newer version of swarmlet arrived")),
            },
            Some(Some(Err(status))) => {
                tracing::debug!(reason = status.message(), "a bulk stream broke");
                Err(broken())
            }
            Some(None) | None => Err(broken()),
        }
    }
}

// === Bodies ===

/// Length and checksum of a body so far.
#[derive(Default)]
struct Sum {
    bytes: u64,
    hasher: Hasher,
}

impl Sum {
    fn add(&mut self, data: &[u8]) {
        self.bytes += data.len() as u64;
        self.hasher.update(data);
    }

    fn end(&self) -> v1::BulkEnd {
        v1::BulkEnd {
            bytes: self.bytes,
            crc32: self.hasher.clone().finalize(),
        }
    }
}

/// A body that is being sent. Without [`finish`](Self::finish), the receiver never sees its end.
pub struct Body {
    outlet: Outlet,
    sum: Sum,
}

impl Body {
    /// Sends the next part.
    ///
    /// # Errors
    /// The connection was lost.
    pub async fn send(&mut self, mut data: Bytes) -> io::Result<()> {
        self.sum.add(&data);
        while !data.is_empty() {
            let part = data.split_to(data.len().min(FRAME_BYTES));
            self.outlet.frame(Kind::Data(part)).await?;
        }
        Ok(())
    }

    /// Ends the body, and returns its length.
    ///
    /// # Errors
    /// The connection was lost.
    pub async fn finish(self) -> io::Result<u64> {
        self.outlet.frame(Kind::End(self.sum.end())).await?;
        Ok(self.sum.bytes)
    }
}

/// A [`Body`] for blocking code.
pub struct Writer {
    body: Body,
    buffer: BytesMut,
    runtime: Handle,
}

impl Writer {
    /// Ends the body, and returns its length. This blocks, too.
    ///
    /// # Errors
    /// The connection was lost.
    pub fn finish(mut self) -> io::Result<u64> {
        io::Write::flush(&mut self)?;
        self.runtime.block_on(self.body.finish())
    }
}

impl io::Write for Writer {
    fn write(&mut self, data: &[u8]) -> io::Result<usize> {
        if self.buffer.len() == FRAME_BYTES {
            self.flush()?;
        }
        let room = FRAME_BYTES - self.buffer.len();
        let taken = data.len().min(room);
        self.buffer.reserve(room);
        self.buffer.extend_from_slice(&data[..taken]);
        Ok(taken)
    }

    fn flush(&mut self) -> io::Result<()> {
        let data = std::mem::take(&mut self.buffer).freeze();
        self.runtime.block_on(self.body.send(data))
    }
}

/// Reads one body in blocking code. It reports the end only if the body was complete and intact.
pub struct Reader {
    inlet: Inlet,
    rest: Bytes,
    is_complete: bool,
    runtime: Handle,
}

impl Reader {
    /// Gives access to what follows the body.
    #[must_use]
    pub fn into_inlet(self) -> Inlet {
        self.inlet
    }
}

impl io::Read for Reader {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.rest.is_empty() && !self.is_complete {
            match self.runtime.block_on(self.inlet.part())? {
                Part::Data(data) => self.rest = data,
                Part::End => self.is_complete = true,
                Part::Message(_) => {
                    return Err(invalid("a message arrived where data was expected"));
                }
            }
        }
        let length = buffer.len().min(self.rest.len());
        self.rest.copy_to_slice(&mut buffer[..length]);
        Ok(length)
    }
}

#[cfg(test)]
mod tests;
