//! Serves the relays of other nodes: connects to containers of this host on their behalf.

mod primary;

use std::collections::HashMap;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use arc_swap::ArcSwapOption;
use futures_util::future::OptionFuture;
use rustls::ServerConfig;
use swarmlet_lb::budget::Budget;
use swarmlet_proto::identity::{IdentityError, PeerIdentity};
use tokio::io::AsyncWriteExt as _;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, timeout, timeout_at};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::buffer::{Buffer, Size};
use crate::carry::{Ended, carry, until_delivered};
use crate::datagrams::Datagrams;
use crate::index::Index;
use crate::judge::{self, Denied};
use crate::link::{self, MAX_IDLE_TIME, Stream};
use crate::socket;
use crate::tables::Tables;
use crate::wire::{Answer, GREETING, Kind, Request, WireError};
use primary::Fence;

/// For the handshake of another relay.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(3);
/// Maximum number of simultaneous handshakes with one node; further ones wait for their turn. The
/// containers of a node have its address when they connect to other hosts, so each of them can begin
/// handshakes.
const MAX_HANDSHAKES: usize = 1024;
/// Maximum number of links with addresses that no node has, until their first request shows that they
/// belong to the cluster. A stranger who reaches the port can begin a handshake, and a node that was
/// removed still has its certificate.
const MAX_STRANGERS: usize = 64;
/// How long a request waits for the table that it was made with. The dialler waits longer.
const TABLE_TIMEOUT: Duration = Duration::from_millis(500);
/// The dialler closes idle links before this.
const REQUEST_TIMEOUT: Duration = MAX_IDLE_TIME.saturating_add(Duration::from_secs(60));

/// What all inbound links share.
pub(crate) struct Inbound {
    tables: Tables,
    datagrams: Arc<Datagrams>,
    budget: Arc<Budget>,
    /// `None` until the node's certificate has been read.
    tls: ArcSwapOption<ServerConfig>,
    strangers: Arc<Semaphore>,
    /// Limits the handshakes with each node, by its address.
    handshakes: Mutex<HashMap<IpAddr, Arc<Semaphore>>>,
    /// Cancelled when another process takes over: links then end with their present connection.
    retired: CancellationToken,
}

/// Why an inbound link ended.
#[derive(Debug, thiserror::Error)]
enum InboundError {
    #[error("the handshake failed")]
    Handshake(#[source] io::Error),
    #[error("no handshake within {} s", HANDSHAKE_TIMEOUT.as_secs())]
    Silent,
    #[error("the certificate names no node")]
    Certificate(#[from] IdentityError),
    #[error(transparent)]
    Wire(#[from] WireError),
}

impl Inbound {
    pub(crate) fn new(
        tables: Tables,
        datagrams: Arc<Datagrams>,
        budget: Arc<Budget>,
        retired: CancellationToken,
    ) -> Self {
        Self {
            tables,
            datagrams,
            budget,
            tls: ArcSwapOption::empty(),
            strangers: Arc::new(Semaphore::new(MAX_STRANGERS)),
            handshakes: Mutex::default(),
            retired,
        }
    }

    /// Uses this identity for new links.
    pub(crate) fn set_tls(&self, tls: ServerConfig) {
        self.tls.store(Some(Arc::new(tls)));
    }

    /// Accepts links until the future is dropped. `links` tracks them.
    pub(crate) async fn run(self: Arc<Self>, listener: TcpListener, links: TaskTracker) {
        loop {
            let (socket, address) = socket::accept(&listener).await;
            let node = self.handshakes_with(address.ip().to_canonical());
            let stranger = match &node {
                Some(_) => None,
                None => match Arc::clone(&self.strangers).try_acquire_owned() {
                    Ok(permit) => Some(permit),
                    Err(_) => continue,
                },
            };
            let inbound = Arc::clone(&self);
            links.spawn(async move {
                if let Err(error) = inbound.serve(socket, node, stranger).await {
                    let error = &error as &dyn std::error::Error;
                    tracing::debug!(%address, error, "link ended");
                }
            });
        }
    }

    /// The limit of handshakes with the node that has this address; `None` if no node has it.
    fn handshakes_with(&self, address: IpAddr) -> Option<Arc<Semaphore>> {
        let index = self.tables.current();
        let is_node = |address: &IpAddr| {
            let mut peers = index.table().peers.iter();
            peers.any(|peer| peer.address.ip() == *address)
        };
        let handshakes = self.handshakes.lock();
        let mut handshakes = handshakes.unwrap_or_else(PoisonError::into_inner);
        if !is_node(&address) {
            handshakes.remove(&address);
            return None;
        }
        let new = || Arc::new(Semaphore::new(MAX_HANDSHAKES));
        Some(Arc::clone(handshakes.entry(address).or_insert_with(new)))
    }

    /// Serves a link. The task keeps this future for as long as a connection lasts, so all other steps are boxed.
    async fn serve(
        &self,
        socket: TcpStream,
        node: Option<Arc<Semaphore>>,
        mut stranger: Option<OwnedSemaphorePermit>,
    ) -> Result<(), InboundError> {
        let Some((mut stream, peer)) = Box::pin(self.greet(socket, node)).await? else {
            return Ok(());
        };
        loop {
            let next = Box::pin(self.next_connection(&peer, &mut stream, &mut stranger));
            let Some((mut socket, fence)) = next.await? else {
                return Ok(());
            };
            let mut fenced = OptionFuture::from(fence);
            let ended = tokio::select! {
                biased;
                Some(()) = &mut fenced => {
                    socket::reset(socket);
                    // The other relay takes a closed link for a reset.
                    return Err(WireError::from(io::Error::from(io::ErrorKind::ConnectionAborted)).into());
                }
                ended = carry(&mut socket, &mut *stream, |_, _| {}) => ended,
            };
            if !matches!(ended, Ok(Ended::Closed)) {
                // The link must be free for the next request meanwhile.
                tokio::spawn(async move {
                    tokio::select! {
                        biased;
                        Some(()) = fenced => {}
                        () = until_delivered(&socket) => {}
                    }
                    socket::reset(socket);
                });
            }
            if ended.is_err() {
                until_delivered(stream.socket()).await;
            }
            ended.map_err(WireError::from)?;
        }
    }

    /// Makes the handshake, and returns the link with the other node's id; `None` if this node has no certificate yet.
    async fn greet(
        &self,
        socket: TcpStream,
        node: Option<Arc<Semaphore>>,
    ) -> Result<Option<(Box<Stream>, String)>, InboundError> {
        let Some(tls) = self.tls.load_full() else {
            return Ok(None);
        };
        let socket =
            link::prepare(socket, link::PATIENCE, &self.budget).map_err(InboundError::Handshake)?;
        let handshake = async {
            let _turn = match &node {
                // The semaphore is never closed.
                Some(handshakes) => handshakes.acquire().await.ok(),
                None => None,
            };
            let mut stream = Stream::accept(tls, socket).await?;
            stream.write_all(&[GREETING]).await?;
            stream.flush().await?;
            Ok(stream)
        };
        let handshake = timeout(HANDSHAKE_TIMEOUT, handshake).await;
        let stream = handshake
            .map_err(|_| InboundError::Silent)?
            .map_err(InboundError::Handshake)?;
        let peer = PeerIdentity::from_certificates(stream.peer_certificates())?;
        Ok(Some((stream, peer.node.to_string())))
    }

    /// Serves requests until a container has accepted a connection; `None` if the link must be closed.
    async fn next_connection(
        &self,
        peer: &str,
        stream: &mut Stream,
        stranger: &mut Option<OwnedSemaphorePermit>,
    ) -> Result<Option<(TcpStream, Option<Fence>)>, WireError> {
        loop {
            let patience = match stranger {
                Some(_) => HANDSHAKE_TIMEOUT,
                None => REQUEST_TIMEOUT,
            };
            let request = timeout(patience, Request::read(stream));
            let request = match self.retired.run_until_cancelled(request).await {
                Some(Ok(request)) => request?,
                // The dialler notices the end, and repeats a request that is on its way.
                Some(Err(_)) | None => return Ok(None),
            };
            match request.kind {
                Kind::Datagram | Kind::PrimaryDatagram => {
                    if self.deliver(peer, &request, stream).await? {
                        *stranger = None;
                    }
                }
                Kind::Connect
                | Kind::PrimaryConnect
                | Kind::Probe
                | Kind::Published
                | Kind::Tunnel => {
                    match self.judge(peer, &request).await {
                        Ok((destination, fence)) if request.kind == Kind::Tunnel => {
                            *stranger = None;
                            Box::pin(self.serve_tunnel(destination, fence, stream)).await?;
                            return Ok(None);
                        }
                        Ok((destination, fence)) => {
                            *stranger = None;
                            if let Some(socket) = answer(&request, destination, stream).await? {
                                return Ok(Some((socket, fence)));
                            }
                        }
                        Err(denied) => {
                            tracing::debug!(peer, ?request, %denied, "connection denied");
                            // No task accepts connections to such a port: the balancer tries another one.
                            let answer = match request.kind {
                                Kind::Published | Kind::Tunnel => Answer::Refused,
                                _ => Answer::Denied,
                            };
                            answer.write(stream).await?;
                        }
                    }
                }
            }
            if stranger.is_some() {
                return Ok(None);
            }
        }
    }

    /// Judges a request, and returns where to connect to. If the other relay has a newer table, this one
    /// may know the tasks in a moment.
    async fn judge(
        &self,
        peer: &str,
        request: &Request,
    ) -> Result<(SocketAddr, Option<Fence>), Denied> {
        let mut changes = self.tables.changes();
        let deadline = Instant::now() + TABLE_TIMEOUT;
        loop {
            let index = self.tables.current();
            let judged = permit(&index, peer, request);
            let judged = judged.map(|to| (to, primary::fence(&self.tables, &index, request)));
            // Published ports follow the balancer, and primaries their check. Both change within one version.
            let is_final = matches!(request.kind, Kind::Connect | Kind::Probe)
                && index.table().version >= request.version;
            if judged.is_ok() || is_final {
                return judged;
            }
            // No newer table in time, or the process ends.
            if !matches!(timeout_at(deadline, changes.changed()).await, Ok(Ok(()))) {
                return judged;
            }
        }
    }

    /// Passes on a datagram. It waits for nothing, because others are behind it. Returns whether the
    /// datagram was allowed.
    async fn deliver(
        &self,
        peer: &str,
        request: &Request,
        stream: &mut Stream,
    ) -> Result<bool, WireError> {
        let mut buffer = Buffer::take(Size::Large);
        let len = Request::read_datagram(stream, &mut buffer).await?;
        let (source, destination) = (&request.source, &request.destination);
        let judged = permit(&self.tables.current(), peer, request);
        match &judged {
            Ok(_) => {
                let (source, destination) = (source.address, destination.address);
                self.datagrams.deliver(source, destination, &buffer[..len]);
            }
            Err(denied) => tracing::debug!(peer, ?request, %denied, "datagram denied"),
        }
        Ok(judged.is_ok())
    }

    /// Serves a tunnel until it is closed or fenced, or until another process takes over: the dialler then opens a new one.
    async fn serve_tunnel(
        &self,
        task: SocketAddr,
        fence: Option<Fence>,
        stream: &mut Stream,
    ) -> Result<(), WireError> {
        Answer::Connected.write(stream).await?;
        let served = self
            .retired
            .run_until_cancelled(crate::tunnel::deliver(stream, task));
        tokio::select! {
            biased;
            Some(()) = OptionFuture::from(fence) => Ok(()),
            served = served => Ok(served.unwrap_or(Ok(()))?),
        }
    }
}

/// Answers a request that is allowed. Returns the connection to carry, if there is one.
async fn answer(
    request: &Request,
    destination: SocketAddr,
    stream: &mut Stream,
) -> Result<Option<TcpStream>, WireError> {
    let connected = if request.kind == Kind::Probe {
        socket::probe(destination).await.map(|()| None)
    } else {
        let source = (request.kind != Kind::Published).then_some(request.source.address);
        socket::connect(source, destination).await.map(Some)
    };
    let (answer, socket) = match connected {
        Ok(socket) => (Answer::Connected, socket),
        Err(failure) => (Answer::from(failure), None),
    };
    answer.write(stream).await?;
    Ok(socket)
}

/// Judges a request by a table. Returns where to connect to.
fn permit(index: &Index, peer: &str, request: &Request) -> Result<SocketAddr, Denied> {
    let (source, destination) = (&request.source, &request.destination);
    if !primary::admits(index, request) {
        return Err(Denied::Destination);
    }
    if matches!(request.kind, Kind::Published | Kind::Tunnel) {
        let task_port = destination.address.port();
        if index.is_udp(task_port) != (request.kind == Kind::Tunnel) {
            return Err(Denied::Destination);
        }
        return judge::published(index, peer, &destination.task, task_port);
    }
    judge::incoming(index, peer, source, destination)?;
    Ok(destination.address.into())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::index::Index;
    use crate::link::Links;
    use crate::resolver::Resolver;
    use crate::table::{Peer, Table};

    #[test]
    fn an_idle_connection_has_a_small_task() {
        fn size<F>(_: fn(&'static Inbound, TcpStream) -> F) -> usize {
            size_of::<F>()
        }
        let size = size(|inbound, socket| inbound.serve(socket, None, None));
        assert!(size <= 512, "{size}");
    }

    #[test]
    fn each_node_has_handshakes_of_its_own() {
        let tables = Tables::default();
        let resolver = Arc::new(Resolver::new(tables.clone()));
        let datagrams = Datagrams::new(tables.clone(), resolver, Arc::new(Links::default()));
        let retired = CancellationToken::new();
        let inbound = Inbound::new(tables.clone(), Arc::new(datagrams), Arc::default(), retired);
        let set_peers = |addresses: &[&str]| {
            let peer = |address: &&str| Peer {
                node: (*address).to_owned(),
                address: format!("{address}:2374").parse().unwrap(),
            };
            tables.set(Index::new(Table {
                peers: addresses.iter().map(peer).collect(),
                ..Table::default()
            }));
        };
        let handshakes = |address: &str| inbound.handshakes_with(address.parse().unwrap());
        let free = |address: &str| handshakes(address).map(|one| one.available_permits());
        set_peers(&["10.0.0.1", "10.0.0.2"]);
        let busy = handshakes("10.0.0.1").unwrap();
        let _all = busy.try_acquire_many(MAX_HANDSHAKES as u32).unwrap();
        assert_eq!(free("10.0.0.1"), Some(0));
        assert_eq!(free("10.0.0.2"), Some(MAX_HANDSHAKES));
        assert_eq!(free("10.0.0.3"), None);
        set_peers(&["10.0.0.2"]);
        assert_eq!(free("10.0.0.1"), None);
    }
}
