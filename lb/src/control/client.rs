//! The client of the control socket, used by the daemon.

use std::{
    io,
    net::SocketAddr,
    os::fd::OwnedFd,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use tokio::{net::UnixStream, time::timeout};

use super::wire::{
    Call, FramedSocket, Hello, MAX_FRAME_LEN, PROTOCOL, Refusal, Reply, Request, ServerFrame,
    SocketLabel, WireError,
};
use crate::{
    event::Event,
    settings::Settings,
    status::{Ack, RecentRequest, RequestQuery, Served, Status, Summary},
    table::Table,
};

/// Maximum time for a reply. The balancer normally replies within milliseconds, so a
/// balancer that exceeds this time hangs.
const PATIENCE: Duration = Duration::from_secs(10);

/// A connection to a balancer. It handles one request at a time; open several clients for
/// parallel requests.
#[derive(Debug)]
pub struct Client {
    path: PathBuf,
    socket: FramedSocket,
    last_id: u64,
}

/// A stream of events. It uses a separate connection, so that a slow subscriber delays no
/// request.
#[derive(Debug)]
pub struct Events {
    socket: FramedSocket,
}

/// Why a request to the balancer failed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ClientError {
    /// No process answers on the socket.
    #[error("cannot connect to the balancer at {}", path.display())]
    Connect {
        /// The control socket.
        path: PathBuf,
        /// The error of the system.
        source: io::Error,
    },
    /// The file of the control socket cannot be moved.
    #[error("cannot free the path {} for another balancer", path.display())]
    Move {
        /// The control socket.
        path: PathBuf,
        /// The error of the system.
        source: io::Error,
    },
    /// The connection broke. Whether the request was carried out is unknown.
    #[error("the connection to the balancer was lost")]
    Io(#[source] io::Error),
    /// The request is larger than the largest message, which has room for about 100,000
    /// endpoints.
    #[error("a message to or from the balancer is longer than {MAX_FRAME_LEN} bytes")]
    TooLong,
    /// The balancer closed the connection. Whether the request was carried out is unknown.
    #[error("the balancer closed the connection")]
    Closed,
    /// No reply within ten seconds. Whether the request was carried out is unknown.
    #[error("the balancer did not respond within {} s", PATIENCE.as_secs())]
    TimedOut,
    /// The balancer uses another version of the protocol.
    #[error("the balancer uses protocol version {theirs}, but this binary uses version {ours}")]
    Protocol {
        /// The balancer's protocol version.
        theirs: u32,
        /// This client's protocol version.
        ours: u32,
    },
    /// The balancer could not process the request and reported why.
    #[error("the balancer closed the connection: {message}")]
    Fault {
        /// The balancer's error message.
        message: String,
    },
    /// The reply does not match the request.
    #[error("unexpected response from the balancer: {0}")]
    Unexpected(String),
    /// The balancer understood the request and refused it.
    #[error(transparent)]
    Refused(#[from] Refusal),
}

impl ClientError {
    /// Whether only this request failed: the balancer works, and the connection can be used again.
    #[must_use]
    pub fn is_refusal(&self) -> bool {
        matches!(self, Self::Refused(_) | Self::TooLong)
    }
}

impl Client {
    /// Connects to the balancer whose control socket is at `path`.
    ///
    /// # Errors
    ///
    /// [`ClientError::Connect`] if no balancer listens there; other errors if the peer
    /// does not speak this protocol.
    pub async fn connect(path: impl AsRef<Path>) -> Result<Self, ClientError> {
        let path = path.as_ref().to_owned();
        let stream = UnixStream::connect(&path)
            .await
            .map_err(|source| ClientError::Connect {
                path: path.clone(),
                source,
            })?;
        let mut socket = FramedSocket::new(stream);
        socket.send(&Hello { protocol: PROTOCOL }).await?;
        match receive_in_time(&mut socket).await? {
            ServerFrame::Hello { protocol: PROTOCOL } => Ok(Self {
                path,
                socket,
                last_id: 0,
            }),
            ServerFrame::Hello { protocol } => Err(ClientError::Protocol {
                theirs: protocol,
                ours: PROTOCOL,
            }),
            ServerFrame::Fault { message } => Err(ClientError::Fault { message }),
            other => Err(unexpected(&other)),
        }
    }

    /// Applies a table. Once this returns, each new connection uses this table to choose
    /// its endpoint.
    ///
    /// # Errors
    ///
    /// [`ClientError::Refused`] if the table is older than the current one or contradicts
    /// itself; other errors if the connection fails.
    pub async fn set_table(&mut self, table: &Table) -> Result<Ack, ClientError> {
        let table = table.clone().with_guarded_endpoints_swapped();
        match self.call(Request::SetTable(table)).await? {
            Reply::Applied(ack) => Ok(ack),
            other => Err(unexpected(&other)),
        }
    }

    /// Applies settings to all later events; existing connections are not interrupted. An
    /// access log that cannot be written is not an error: the status reports it, and the
    /// balancer keeps trying.
    ///
    /// # Errors
    ///
    /// Only if the connection fails.
    pub async fn configure(&mut self, settings: &Settings) -> Result<(), ClientError> {
        match self.call(Request::Configure(settings.clone())).await? {
            Reply::Configured => Ok(()),
            other => Err(unexpected(&other)),
        }
    }

    /// The full status: settings, ports, endpoints and counters.
    ///
    /// # Errors
    ///
    /// Only if the connection fails.
    pub async fn status(&mut self) -> Result<Status, ClientError> {
        match self.call(Request::Status).await? {
            Reply::Status(status) => Ok(*status),
            other => Err(unexpected(&other)),
        }
    }

    /// The part of the status that is needed after each change. Much smaller than the full
    /// status if many ports are published.
    ///
    /// # Errors
    ///
    /// Only if the connection fails.
    pub async fn summary(&mut self) -> Result<Summary, ClientError> {
        match self.call(Request::Summary).await? {
            Reply::Summary(summary) => Ok(summary),
            other => Err(unexpected(&other)),
        }
    }

    /// The counters of the listeners that have had clients.
    ///
    /// # Errors
    ///
    /// If the connection fails. A balancer of version 0.2 closes it.
    pub async fn served(&mut self) -> Result<Vec<Served>, ClientError> {
        match self.call(Request::Served).await? {
            Reply::Served(served) => Ok(served),
            other => Err(unexpected(&other)),
        }
    }

    /// The latest HTTP requests, oldest first.
    ///
    /// # Errors
    ///
    /// As [`Client::served`].
    pub async fn requests(
        &mut self,
        query: RequestQuery,
    ) -> Result<Vec<RecentRequest>, ClientError> {
        match self.call(Request::Requests(query)).await? {
            Reply::Requests(requests) => Ok(requests),
            other => Err(unexpected(&other)),
        }
    }

    /// Asks the balancer to stop listening, and to exit when its connections have ended or
    /// its drain timeout has expired. Returns immediately.
    ///
    /// # Errors
    ///
    /// Only if the connection fails.
    pub async fn shutdown(&mut self) -> Result<(), ClientError> {
        match self.call(Request::Shutdown).await? {
            Reply::ShuttingDown => Ok(()),
            other => Err(unexpected(&other)),
        }
    }

    /// Asks a replaced balancer, whose successor already listens on its sockets, to stop
    /// listening. It exits when its connections have ended or `patience` has expired.
    /// Returns immediately.
    ///
    /// # Errors
    ///
    /// Only if the connection fails.
    pub async fn retire(&mut self, patience: Duration) -> Result<(), ClientError> {
        let patience_ms = u64::try_from(patience.as_millis()).unwrap_or(u64::MAX);
        match self.call(Request::Retire { patience_ms }).await? {
            Reply::ShuttingDown => Ok(()),
            other => Err(unexpected(&other)),
        }
    }

    /// Duplicates of the oldest listening sockets that were opened after the socket with
    /// this id.
    pub(super) async fn sockets(
        &mut self,
        after: u32,
    ) -> Result<Vec<(SocketLabel, OwnedFd)>, ClientError> {
        match self.call(Request::Sockets { after }).await? {
            Reply::Sockets(labels) => {
                let descriptors = self.socket.descriptors(labels.len())?;
                Ok(labels.into_iter().zip(descriptors).collect())
            }
            other => Err(unexpected(&other)),
        }
    }

    /// Offers listening sockets for the next table.
    pub(super) async fn inherit(
        &mut self,
        addresses: Vec<SocketAddr>,
        sockets: Vec<Arc<OwnedFd>>,
    ) -> Result<(), ClientError> {
        let request = Request::Inherit { addresses };
        match self.call_with(request, sockets).await? {
            Reply::Inherited => Ok(()),
            other => Err(unexpected(&other)),
        }
    }

    /// Moves the UDP flows from one control socket to another, whose balancer must get its first table next.
    ///
    /// # Errors
    ///
    /// If a connection fails. A balancer of version 0.3 closes it.
    pub async fn pass_flows(from: &Path, to: &Path) -> Result<(), ClientError> {
        let (mut old, mut new) = (Self::connect(from).await?, Self::connect(to).await?);
        while let Reply::Flows(labels) = old.call(Request::ReleaseFlows).await?
            && !labels.is_empty()
        {
            let sockets = old.socket.descriptors(labels.len())?;
            let sockets = sockets.into_iter().map(Arc::new).collect();
            let request = Request::InheritFlows(labels);
            new.call_with(request, sockets).await?;
        }
        Ok(())
    }

    /// Copies the extension's state from one control socket to another, whose extension has no data yet.
    ///
    /// # Errors
    ///
    /// If a connection fails, or there is no extension. A balancer of version 0.3 closes the connection.
    pub async fn pass_extension_state(from: &Path, to: &Path) -> Result<(), ClientError> {
        let (mut old, mut new) = (Self::connect(from).await?, Self::connect(to).await?);
        let state = match old.call(Request::ExportExtension).await? {
            Reply::ExtensionState(state) => state,
            other => return Err(unexpected(&other)),
        };
        match new.call(Request::ImportExtension(state)).await? {
            Reply::Inherited => Ok(()),
            other => Err(unexpected(&other)),
        }
    }

    /// Sends data to the extension. Ask for the status first: only a balancer with an extension
    /// reports one, and an older balancer does not know this request.
    ///
    /// # Errors
    ///
    /// Only if the connection fails or there is no extension. An extension reports its own
    /// problems in the status.
    pub async fn extend(&mut self, data: serde_json::Value) -> Result<(), ClientError> {
        match self.call(Request::Extend(data)).await? {
            Reply::Extended => Ok(()),
            other => Err(unexpected(&other)),
        }
    }

    /// Duplicates of the extension's sockets, by name.
    ///
    /// # Errors
    ///
    /// Only if the connection fails or there is no extension.
    pub async fn extension_sockets(&mut self) -> Result<Vec<(String, OwnedFd)>, ClientError> {
        match self.call(Request::ExtensionSockets).await? {
            Reply::ExtensionSockets(names) => {
                let descriptors = self.socket.descriptors(names.len())?;
                Ok(names.into_iter().zip(descriptors).collect())
            }
            other => Err(unexpected(&other)),
        }
    }

    /// Offers the sockets of an earlier extension. Call this before the first data.
    ///
    /// # Errors
    ///
    /// Only if the connection fails or there is no extension.
    pub async fn inherit_extension(
        &mut self,
        sockets: Vec<(String, Arc<OwnedFd>)>,
    ) -> Result<(), ClientError> {
        let (names, sockets) = sockets.into_iter().unzip();
        let request = Request::InheritExtension { names };
        match self.call_with(request, sockets).await? {
            Reply::Inherited => Ok(()),
            other => Err(unexpected(&other)),
        }
    }

    /// Opens a stream of all events from now on. To also know the current state, ask for
    /// the status after this returns.
    ///
    /// # Errors
    ///
    /// If the second connection cannot be made.
    pub async fn events(&self) -> Result<Events, ClientError> {
        let mut client = Self::connect(&self.path).await?;
        match client.call(Request::Subscribe).await? {
            Reply::Subscribed => Ok(Events {
                socket: client.socket,
            }),
            other => Err(unexpected(&other)),
        }
    }

    async fn call(&mut self, request: Request) -> Result<Reply, ClientError> {
        self.call_with(request, Vec::new()).await
    }

    async fn call_with(
        &mut self,
        request: Request,
        descriptors: Vec<Arc<OwnedFd>>,
    ) -> Result<Reply, ClientError> {
        self.last_id += 1;
        let id = self.last_id;
        let call = Call { id, request };
        let sent = timeout(PATIENCE, self.socket.send_with(&call, descriptors)).await;
        sent.map_err(|_| ClientError::TimedOut)??;
        loop {
            match receive_in_time(&mut self.socket).await? {
                ServerFrame::Reply { id: found, reply } if found == id => {
                    return match reply {
                        Reply::Refused(refusal) => Err(refusal.into()),
                        reply => Ok(reply),
                    };
                }
                // The reply to a cancelled call.
                ServerFrame::Reply { id: found, reply } if found < id => match reply {
                    Reply::Sockets(labels) => {
                        self.socket.descriptors(labels.len())?;
                    }
                    Reply::ExtensionSockets(names) => {
                        self.socket.descriptors(names.len())?;
                    }
                    _ => {}
                },
                ServerFrame::Fault { message } => return Err(ClientError::Fault { message }),
                other => return Err(unexpected(&other)),
            }
        }
    }
}

impl Events {
    /// The next event, however long it takes. Cancel-safe: no event is lost.
    ///
    /// # Errors
    ///
    /// If the connection ends. Then connect again, open a new stream and ask for the
    /// status.
    pub async fn next(&mut self) -> Result<Event, ClientError> {
        match self.socket.receive().await?.ok_or(ClientError::Closed)? {
            ServerFrame::Event(event) => Ok(event),
            ServerFrame::Fault { message } => Err(ClientError::Fault { message }),
            other => Err(unexpected(&other)),
        }
    }
}

async fn receive_in_time(socket: &mut FramedSocket) -> Result<ServerFrame, ClientError> {
    let received = timeout(PATIENCE, socket.receive()).await;
    received
        .map_err(|_| ClientError::TimedOut)??
        .ok_or(ClientError::Closed)
}

fn unexpected(found: &impl std::fmt::Debug) -> ClientError {
    ClientError::Unexpected(format!("{found:?}"))
}

impl From<WireError> for ClientError {
    fn from(error: WireError) -> Self {
        match error {
            WireError::Io(error) => Self::Io(error),
            WireError::TooLong => Self::TooLong,
            WireError::Json(_) | WireError::NoDescriptors => Self::Unexpected(error.to_string()),
        }
    }
}
