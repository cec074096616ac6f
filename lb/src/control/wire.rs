//! The messages on the control socket and their framing.

use std::{
    io,
    net::{IpAddr, SocketAddr},
    os::fd::OwnedFd,
    sync::Arc,
};

use bytes::Bytes;
use futures_util::{SinkExt, StreamExt};
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use tokio::net::UnixStream;
use tokio_util::codec::{Framed, LengthDelimitedCodec};

use super::descriptors::DescriptorStream;
pub(super) use super::descriptors::MAX_PER_FRAME;
use crate::{
    event::Event,
    settings::Settings,
    status::{Ack, RecentRequest, RequestQuery, Served, Status, Summary},
    table::Table,
    udp::FlowLabel,
};

/// Protocol version of all messages in this module. Raise it when a message
/// changes in a way that the other side cannot ignore. New optional fields do
/// not need a new version.
pub(super) const PROTOCOL: u32 = 1;

/// Maximum frame length: enough for a table of about 100,000 endpoints, and
/// small enough that a faulty peer cannot exhaust the memory.
pub(super) const MAX_FRAME_LEN: usize = 16 * 1024 * 1024;

/// A client's first frame.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Hello {
    pub(super) protocol: u32,
}

/// Every later frame of a client.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Call {
    /// Repeated in the reply.
    pub(super) id: u64,
    pub(crate) request: Request,
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Request {
    SetTable(Table),
    Status,
    Summary,
    Served,
    Requests(RequestQuery),
    Subscribe,
    /// Asks for duplicates of the listening sockets that were opened after this
    /// id; 0 for all.
    Sockets {
        after: u32,
    },
    /// Hands over the listening sockets of an earlier balancer. The frame
    /// carries as many descriptors.
    Inherit {
        addresses: Vec<SocketAddr>,
    },
    /// Takes at most [`MAX_PER_FRAME`] UDP flows away from the balancer.
    ReleaseFlows,
    /// Hands over UDP flows, before the first table. The frame carries as many descriptors.
    InheritFlows(Vec<FlowLabel>),
    /// Changes limits and the access log.
    Configure(Settings),
    /// Data for the extension, which decides what it means. Separate from the table, so that
    /// neither can delay the other.
    Extend(serde_json::Value),
    /// Asks for duplicates of the extension's sockets.
    ExtensionSockets,
    /// Hands over the sockets of an earlier extension. The frame carries as many
    /// descriptors.
    InheritExtension {
        names: Vec<String>,
    },
    /// Asks for what the extension's successor should remember.
    ExportExtension,
    /// Hands over the state of an earlier extension.
    ImportExtension(serde_json::Value),
    Shutdown,
    /// Like `Shutdown`, with its own time limit for the connections.
    Retire {
        patience_ms: u64,
    },
}

/// Describes a listening socket whose descriptor comes with the frame.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct SocketLabel {
    /// Increases with each socket that a balancer opens.
    pub(super) id: u32,
    /// The address of its listener, if that listens on only one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) listen_address: Option<IpAddr>,
    pub(super) address: SocketAddr,
}

/// A frame from the server.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum ServerFrame {
    /// Answers the client's hello.
    Hello {
        protocol: u32,
    },
    Reply {
        id: u64,
        reply: Reply,
    },
    Event(Event),
    /// The last frame before the server disconnects a client that violates the
    /// protocol.
    Fault {
        message: String,
    },
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Reply {
    Applied(Ack),
    Status(Box<Status>),
    Summary(Summary),
    Served(Vec<Served>),
    Requests(Vec<RecentRequest>),
    Subscribed,
    /// The oldest of the requested sockets, at most [`MAX_PER_FRAME`].
    Sockets(Vec<SocketLabel>),
    /// The flows whose sockets come with the frame.
    Flows(Vec<FlowLabel>),
    Inherited,
    Configured,
    Extended,
    /// The names of the sockets that come with the frame.
    ExtensionSockets(Vec<String>),
    ExtensionState(serde_json::Value),
    ShuttingDown,
    Refused(Refusal),
}

/// Why the balancer refused a request.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Refusal {
    /// The balancer already uses a newer table.
    #[error("table {offered} is older than table {current}, which is in use")]
    OldTable {
        /// Version that was sent.
        offered: u64,
        /// Current version.
        current: u64,
    },
    /// The table contradicts itself; the current table stays in use.
    #[error("{reason}")]
    InvalidTable {
        /// The first problem found.
        reason: String,
    },
    /// A descriptor is not a socket that listens on the given address.
    #[error("the inherited socket for {address} does not listen on this address")]
    NotListening {
        /// The expected address.
        address: SocketAddr,
    },
    /// The process has no extension.
    #[error("this balancer has no extension")]
    NoExtension,
}

/// Why a frame could not be sent or received.
#[derive(Debug, thiserror::Error)]
pub(super) enum WireError {
    #[error("the connection failed")]
    Io(#[source] io::Error),
    #[error("a frame is longer than {MAX_FRAME_LEN} bytes")]
    TooLong,
    #[error("a frame is not valid JSON of this protocol: {0}")]
    Json(serde_json::Error),
    #[error("a frame came without its descriptors")]
    NoDescriptors,
}

impl From<io::Error> for WireError {
    fn from(error: io::Error) -> Self {
        let is_too_long = error
            .get_ref()
            .is_some_and(|inner| inner.is::<tokio_util::codec::LengthDelimitedCodecError>());
        if is_too_long {
            Self::TooLong
        } else {
            Self::Io(error)
        }
    }
}

/// Splits the stream into frames and joins messages into frames.
pub(crate) fn codec() -> LengthDelimitedCodec {
    LengthDelimitedCodec::builder()
        .max_frame_length(MAX_FRAME_LEN)
        .new_codec()
}

/// A control connection that sends and receives frames.
#[derive(Debug)]
pub(super) struct FramedSocket(Framed<DescriptorStream, LengthDelimitedCodec>);

impl FramedSocket {
    pub(super) fn new(stream: UnixStream) -> Self {
        Self(Framed::new(DescriptorStream::new(stream), codec()))
    }

    /// Sends one frame. After an error or a cancelled call, the frame may be
    /// sent in part; the next call continues it.
    pub(super) async fn send(&mut self, message: &impl Serialize) -> Result<(), WireError> {
        let json = serde_json::to_vec(message).map_err(WireError::Json)?;
        Ok(self.0.send(Bytes::from(json)).await?)
    }

    /// The next frame; `None` when the peer has closed the connection in order.
    /// Cancel-safe: no frame is lost.
    pub(super) async fn receive<T: DeserializeOwned>(&mut self) -> Result<Option<T>, WireError> {
        match self.0.next().await {
            None => Ok(None),
            Some(frame) => serde_json::from_slice(&frame?)
                .map(Some)
                .map_err(WireError::Json),
        }
    }

    /// Sends one frame with its descriptors. The frame must list each
    /// descriptor.
    pub(super) async fn send_with(
        &mut self,
        message: &impl Serialize,
        descriptors: Vec<Arc<OwnedFd>>,
    ) -> Result<(), WireError> {
        self.0.get_mut().enclose(descriptors);
        self.send(message).await
    }

    /// The descriptors of the last received frame.
    pub(super) fn descriptors(&mut self, count: usize) -> Result<Vec<OwnedFd>, WireError> {
        self.0
            .get_mut()
            .claim(count)
            .ok_or(WireError::NoDescriptors)
    }
}
