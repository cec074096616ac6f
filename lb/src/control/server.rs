//! The server of the control socket, in the balancer.

use std::{
    io,
    net::SocketAddr,
    os::{
        fd::OwnedFd,
        unix::fs::{FileTypeExt, MetadataExt, PermissionsExt},
    },
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use tokio::{
    net::{UnixListener, UnixStream},
    sync::Semaphore,
    time::timeout,
};
use tokio_util::sync::CancellationToken;

use super::{
    aside,
    wire::{
        Call, FramedSocket, Hello, MAX_PER_FRAME, PROTOCOL, Refusal, Reply, Request, ServerFrame,
        SocketLabel, WireError,
    },
};
use crate::{
    balancer::{ApplyError, Ended, Handle, Inherited},
    bind,
    end::End,
    event::{Hub, Subscription},
    extension::Extension,
    status::{Status, Summary},
};

/// Maximum number of connected clients: a daemon, its successor, and users who
/// query the status. Another client waits until one disconnects.
const MAX_CLIENTS: usize = 32;
/// Maximum time for a client to send its hello, and to read what is sent to it.
const PATIENCE: Duration = Duration::from_secs(5);
/// Pause after a failed accept; the usual cause is a lack of descriptors.
const PAUSE: Duration = Duration::from_millis(100);
/// Interval for checking that the socket's file still exists. A successor waits this long for the ports.
const LOOK: Duration = Duration::from_secs(2);

/// Why the control socket cannot be opened.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum SocketError {
    /// A running balancer uses this path.
    #[error("a balancer already listens on {}: stop it, or use another path", .0.display())]
    InUse(PathBuf),
    /// The path exists but is not a socket, so it is not removed.
    #[error("{} exists and is not a socket: remove it, or use another path", .0.display())]
    NotASocket(PathBuf),
    /// A system call failed.
    #[error("cannot listen on {}", path.display())]
    Io {
        /// The path of the socket.
        path: PathBuf,
        /// The error of the system.
        source: io::Error,
    },
}

/// The control socket. Dropping it removes the file.
#[derive(Debug)]
pub(crate) struct ControlSocket {
    listener: UnixListener,
    place: Place,
}

/// The file of the control socket, which is removed on drop.
#[derive(Debug)]
struct Place {
    path: PathBuf,
    /// Device and inode, because another process may have replaced the socket
    /// at the path.
    file: (u64, u64),
}

/// The parts of the balancer that control connections use.
#[derive(Clone)]
pub(crate) struct Service {
    pub(crate) balancer: Handle,
    pub(crate) extension: Option<Arc<dyn Extension>>,
    pub(crate) events: Hub,
    /// Used when a client asks the balancer to end.
    pub(crate) end: End,
    /// Cancelled when the balancer ends; the server then closes all client
    /// connections.
    pub(crate) ended: CancellationToken,
}

impl ControlSocket {
    /// Listens at `path` and replaces the socket file of a dead balancer.
    pub(crate) async fn bind(path: &Path, mode: u32) -> Result<Self, SocketError> {
        let io_error = |source| SocketError::Io {
            path: path.to_owned(),
            source,
        };
        refuse_if_in_use(path).await?;
        // The socket is created under another name and then renamed, so that it
        // never exists at its final path with the wrong permissions.
        let mut staging = path.as_os_str().to_owned();
        staging.push(".new");
        let staging = PathBuf::from(staging);
        match std::fs::remove_file(&staging) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(io_error(error)),
            Ok(()) | Err(_) => {}
        }
        let listener = UnixListener::bind(&staging).map_err(io_error)?;
        let permissions = std::fs::Permissions::from_mode(mode);
        std::fs::set_permissions(&staging, permissions).map_err(io_error)?;
        std::fs::rename(&staging, path).map_err(io_error)?;
        let file = std::fs::symlink_metadata(path).map_err(io_error)?;
        Ok(Self {
            listener,
            place: Place {
                path: path.to_owned(),
                file: (file.dev(), file.ino()),
            },
        })
    }

    /// Serves clients until the task is dropped.
    pub(crate) async fn serve(self, service: Service) {
        let retire = async {
            self.place.lost().await;
            tracing::warn!(
                "the control socket was removed, and another balancer has its path: releasing the ports"
            );
            // As in a hand-over, connections may last as long as their peers.
            service.end.ask(Duration::MAX);
        };
        tokio::join!(retire, self.accept(&service));
    }

    async fn accept(&self, service: &Service) {
        let room = Arc::new(Semaphore::new(MAX_CLIENTS));
        loop {
            let Ok(permit) = Arc::clone(&room).acquire_owned().await else {
                return;
            };
            match self.listener.accept().await {
                Ok((stream, _)) => {
                    let service = service.clone();
                    let ended = service.ended.clone();
                    tokio::spawn(ended.run_until_cancelled_owned(async move {
                        serve_client(stream, service).await;
                        drop(permit);
                    }));
                }
                Err(error) => {
                    tracing::warn!(%error, "cannot accept on the control socket, pausing");
                    tokio::time::sleep(PAUSE).await;
                }
            }
        }
    }
}

impl Place {
    /// Where the file is now; `None` if it was removed.
    fn current(&self) -> Option<PathBuf> {
        let is_ours = |path: &PathBuf| {
            std::fs::symlink_metadata(path).is_ok_and(|file| (file.dev(), file.ino()) == self.file)
        };
        // A successor may have moved it.
        let aside = aside::path(&self.path, self.file.1);
        [self.path.clone(), aside].into_iter().find(is_ours)
    }

    /// Resolves once the file is gone and another balancer listens at its path, as after a restore of the node's
    /// directory. No client can reach this balancer then, and it would keep the ports with an outdated table.
    async fn lost(&self) {
        while self.current().is_some() || UnixStream::connect(&self.path).await.is_err() {
            tokio::time::sleep(LOOK).await;
        }
    }
}

impl Drop for Place {
    fn drop(&mut self) {
        if let Some(path) = self.current()
            && let Err(error) = std::fs::remove_file(&path)
        {
            tracing::warn!(path = %path.display(), %error, "cannot remove the control socket");
        }
    }
}

async fn refuse_if_in_use(path: &Path) -> Result<(), SocketError> {
    match std::fs::symlink_metadata(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        Err(source) => {
            return Err(SocketError::Io {
                path: path.to_owned(),
                source,
            });
        }
        Ok(file) if !file.file_type().is_socket() => {
            return Err(SocketError::NotASocket(path.to_owned()));
        }
        Ok(_) => {}
    }
    match UnixStream::connect(path).await {
        Err(error) if error.kind() == io::ErrorKind::ConnectionRefused => Ok(()),
        Ok(_) | Err(_) => Err(SocketError::InUse(path.to_owned())),
    }
}

/// Why the server closes a client's connection.
#[derive(Debug, thiserror::Error)]
enum ClientFault {
    #[error(transparent)]
    Wire(#[from] WireError),
    #[error("no hello within {} s", PATIENCE.as_secs())]
    Silent,
    #[error("protocol version {0} is not supported, expected version {PROTOCOL}")]
    Protocol(u32),
    #[error("the client did not read its responses within {} s", PATIENCE.as_secs())]
    Slow,
    #[error(transparent)]
    Ended(#[from] Ended),
}

async fn serve_client(stream: UnixStream, service: Service) {
    let mut socket = FramedSocket::new(stream);
    let Err(fault) = converse(&mut socket, &service).await else {
        return;
    };
    tracing::warn!(error = %fault, "control client disconnected");
    let farewell = ServerFrame::Fault {
        message: fault.to_string(),
    };
    // Best effort: a client that has disconnected, or does not read, misses
    // this message.
    let _ = send(&mut socket, &farewell, vec![]).await;
}

async fn converse(socket: &mut FramedSocket, service: &Service) -> Result<(), ClientFault> {
    let hello = timeout(PATIENCE, socket.receive::<Hello>()).await;
    let Some(hello) = hello.map_err(|_| ClientFault::Silent)?? else {
        return Ok(());
    };
    if hello.protocol != PROTOCOL {
        return Err(ClientFault::Protocol(hello.protocol));
    }
    send(socket, &ServerFrame::Hello { protocol: PROTOCOL }, vec![]).await?;
    let mut conversation = Conversation {
        socket,
        service,
        subscription: None,
    };
    conversation.go_on().await
}

/// A connection after the client's hello.
struct Conversation<'a> {
    socket: &'a mut FramedSocket,
    service: &'a Service,
    subscription: Option<Subscription>,
}

/// A reply and its descriptors.
type Answer = (Reply, Vec<Arc<OwnedFd>>);

impl Conversation<'_> {
    async fn go_on(&mut self) -> Result<(), ClientFault> {
        loop {
            let call = tokio::select! {
                call = self.socket.receive::<Call>() => call?,
                event = next_event(&mut self.subscription) => {
                    send(self.socket, &ServerFrame::Event(event), vec![]).await?;
                    continue;
                }
            };
            let Some(Call { id, request }) = call else {
                return Ok(());
            };
            let patience = match &request {
                Request::Shutdown => Some(self.service.end.patience()),
                Request::Retire { patience_ms } => Some(Duration::from_millis(*patience_ms)),
                _ => None,
            };
            let (reply, descriptors) = self.answer(request).await?;
            let sent = send(self.socket, &ServerFrame::Reply { id, reply }, descriptors).await;
            if let Some(patience) = patience {
                // Only after the reply is sent; otherwise the process could end
                // first.
                self.service.end.ask(patience);
            }
            sent?;
        }
    }

    async fn answer(&mut self, request: Request) -> Result<Answer, ClientFault> {
        let service = self.service;
        let reply = match request {
            Request::SetTable(table) => {
                let table = table.with_guarded_endpoints_swapped();
                let applied = service.balancer.set_table(table).await?;
                applied.map_or_else(|error| Reply::Refused(error.into()), Reply::Applied)
            }
            Request::Status => Reply::Status(Box::new(Status {
                extension: service.extension_status(),
                ..service.balancer.status().await?
            })),
            Request::Summary => Reply::Summary(Summary {
                extension: service.extension_status(),
                ..service.balancer.summary().await?
            }),
            Request::Served => Reply::Served(service.balancer.served().await?),
            Request::Requests(query) => Reply::Requests(service.balancer.requests(query).await?),
            Request::Subscribe => {
                self.subscription = Some(service.events.subscribe());
                Reply::Subscribed
            }
            Request::Sockets { after } => return sockets(after, service).await,
            Request::Inherit { addresses } => {
                let sockets = self.socket.descriptors(addresses.len())?;
                inherit(&addresses, sockets, service).await?
            }
            Request::ReleaseFlows => {
                let flows = service.balancer.udp().release(MAX_PER_FRAME).await;
                let (labels, sockets): (_, Vec<_>) = flows.into_iter().flatten().unzip();
                return Ok((
                    Reply::Flows(labels),
                    sockets.into_iter().map(Arc::new).collect(),
                ));
            }
            Request::InheritFlows(labels) => {
                let sockets = self.socket.descriptors(labels.len())?;
                let flows = labels.into_iter().zip(sockets);
                service.balancer.udp().inherited().extend(flows);
                Reply::Inherited
            }
            Request::Extend(_)
            | Request::ExtensionSockets
            | Request::InheritExtension { .. }
            | Request::ExportExtension
            | Request::ImportExtension(_) => {
                return self.extend(request).await;
            }
            Request::Configure(settings) => {
                service.balancer.configure(settings).await?;
                Reply::Configured
            }
            Request::Shutdown | Request::Retire { .. } => Reply::ShuttingDown,
        };
        Ok((reply, vec![]))
    }

    /// Passes a request to the extension.
    async fn extend(&mut self, request: Request) -> Result<Answer, ClientFault> {
        let Some(extension) = &self.service.extension else {
            return Ok((Reply::Refused(Refusal::NoExtension), vec![]));
        };
        let reply = match request {
            Request::Extend(data) => {
                extension.apply(data).await;
                Reply::Extended
            }
            Request::InheritExtension { names } => {
                let sockets = self.socket.descriptors(names.len())?;
                extension
                    .inherit(names.into_iter().zip(sockets).collect())
                    .await;
                Reply::Inherited
            }
            Request::ExportExtension => Reply::ExtensionState(extension.export_state()),
            Request::ImportExtension(state) => {
                extension.import_state(state);
                Reply::Inherited
            }
            _ => {
                let (names, sockets) = extension.sockets().await.into_iter().unzip();
                return Ok((Reply::ExtensionSockets(names), sockets));
            }
        };
        Ok((reply, vec![]))
    }
}

impl Service {
    fn extension_status(&self) -> Option<serde_json::Value> {
        self.extension.as_ref().map(|extension| extension.status())
    }
}

async fn sockets(after: u32, service: &Service) -> Result<Answer, ClientFault> {
    let mut open = service.balancer.sockets(after).await?;
    open.truncate(MAX_PER_FRAME);
    let labels = open.iter().map(|one| SocketLabel {
        id: one.id,
        listen_address: one.listen.ip,
        address: one.address,
    });
    let reply = Reply::Sockets(labels.collect());
    Ok((reply, open.into_iter().map(|one| one.socket).collect()))
}

/// Takes all sockets or none.
async fn inherit(
    addresses: &[SocketAddr],
    sockets: Vec<OwnedFd>,
    service: &Service,
) -> Result<Reply, ClientFault> {
    let mut inherited = Inherited::new();
    for (address, socket) in addresses.iter().zip(sockets) {
        match bind::take_over(*address, &socket) {
            Ok(protocol) => inherited.insert((protocol, *address), socket),
            Err(error) => {
                tracing::warn!(%address, %error, "refused an inherited socket");
                return Ok(Reply::Refused(Refusal::NotListening { address: *address }));
            }
        };
    }
    service.balancer.inherit(inherited).await?;
    Ok(Reply::Inherited)
}

async fn next_event(subscription: &mut Option<Subscription>) -> crate::event::Event {
    match subscription {
        Some(subscription) => subscription.next().await,
        None => std::future::pending().await,
    }
}

async fn send(
    socket: &mut FramedSocket,
    frame: &ServerFrame,
    descriptors: Vec<Arc<OwnedFd>>,
) -> Result<(), ClientFault> {
    let sent = timeout(PATIENCE, socket.send_with(frame, descriptors)).await;
    Ok(sent.map_err(|_| ClientFault::Slow)??)
}

impl From<ApplyError> for Refusal {
    fn from(error: ApplyError) -> Self {
        match error {
            ApplyError::Old { offered, current } => Self::OldTable { offered, current },
            ApplyError::Invalid { .. } => Self::InvalidTable {
                reason: error.to_string(),
            },
        }
    }
}
