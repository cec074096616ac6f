//! Links to the relays of other nodes: TLS connections that are used again.
//!
//! A new connection over an idle link costs one round trip between the hosts and no handshake.

mod queue;
mod socket;
mod stream;

use std::collections::{HashMap, VecDeque};
use std::io;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use std::time::{Duration, Instant};

use arc_swap::ArcSwap;
use rustls::ClientConfig;
use rustls::pki_types::ServerName;
use socket2::{SockRef, TcpKeepalive};
use swarmlet_lb::budget::Budget;
use swarmlet_lb::socket_buffers::{ReceiveLimit, limit_unsent};
use tokio::io::AsyncReadExt as _;
use tokio::net::TcpStream;
use tokio::sync::Semaphore;
use tokio::time::{sleep, timeout};

use self::queue::Queue;
use self::socket::Watched;
pub(crate) use self::stream::Stream;
use crate::table;
use crate::watchdog::Watchdog;
use crate::wire::{Answer, GREETING, Request, WireError};

/// For the connection and its handshake: three round trips, even between continents. A lost host
/// delays a client by this much.
const DIAL_TIMEOUT: Duration = Duration::from_secs(1);
/// For the answer to a request. Longer than the other relay waits for its table and its container
/// together: otherwise, a container that does not answer would count as a lost host.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a request is repeated if the relay does not answer it, but answers others.
const BUSY_TIMEOUT: Duration = Duration::from_secs(10);
/// How often a relay that did not answer is tried again.
const TRY_EVERY: Duration = Duration::from_secs(1);
/// Maximum number of links to a node that are opened at the same time; further requests wait for their turn. Otherwise
/// thousands of new connections at once would share the processors for their handshakes, and all of them would take
/// longer than [`DIAL_TIMEOUT`].
const DIALS_AT_ONCE: usize = 128;
/// Maximum number of idle links to a node. More connections than this seldom begin at once.
const MAX_IDLE: usize = 256;
/// An idle link is closed after this time. Shorter than [`crate::inbound`] waits for a request,
/// so that links are closed by the side that would use them.
pub(crate) const MAX_IDLE_TIME: Duration = Duration::from_secs(600);

/// How long the other host may leave packets unanswered. An interruption of the network, such as the
/// fail-over of a switch, must not reset all connections between two hosts.
pub(crate) const PATIENCE: Duration = Duration::from_secs(30);
const KEEPALIVE_AFTER: Duration = Duration::from_secs(5);
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(2);

/// Why a request got no answer.
#[derive(Debug, thiserror::Error)]
pub(crate) enum LinkError {
    #[error("the table has no relay of node {0}")]
    UnknownNode(String),
    #[error("the relay of node {0} is not responding")]
    Unanswered(String),
    #[error("the relay of node {0} responds to other requests, but not to this one")]
    Busy(String),
    #[error("too many datagrams wait for node {0}")]
    Full(String),
    #[error("the relay of node {node} cannot be reached")]
    Failed {
        node: String,
        #[source]
        source: WireError,
    },
}

/// All links that this relay has opened.
#[derive(Default)]
pub(crate) struct Links {
    peers: ArcSwap<HashMap<String, Arc<Peer>>>,
    budget: Arc<Budget>,
}

/// A link that carries a connection.
pub(crate) struct Link {
    pub(crate) stream: Box<Stream>,
    peer: Arc<Peer>,
}

/// Links that carry no connection, and since when.
type Idle = VecDeque<(Box<Stream>, Instant)>;

/// The relay of another node. A new address or certificate makes a new peer.
struct Peer {
    node: String,
    address: SocketAddr,
    tls: Arc<ClientConfig>,
    budget: Arc<Budget>,
    /// The link that was used last is at the end. `None` when the peer has been replaced.
    idle: Mutex<Option<Idle>>,
    /// The relay did not answer. Requests fail at once until it does.
    is_silent: AtomicBool,
    /// For links that are being opened.
    dials: Semaphore,
    /// How many links were opened and requests answered.
    answers: AtomicU64,
    /// Created with the first datagram.
    datagrams: OnceLock<Queue>,
}

impl Links {
    pub(crate) fn new(budget: Arc<Budget>) -> Self {
        Self {
            peers: ArcSwap::default(),
            budget,
        }
    }

    /// Uses these relays and this identity from now on. Connections continue; idle links to
    /// relays that have changed are closed.
    pub(crate) fn update(&self, peers: &[table::Peer], tls: &Arc<ClientConfig>) {
        let before = self.peers.load_full();
        let after: HashMap<_, _> = peers
            .iter()
            .map(|listed| {
                let known = before.get(&listed.node);
                let same = known
                    .filter(|peer| peer.address == listed.address && Arc::ptr_eq(&peer.tls, tls));
                let peer = same.cloned().unwrap_or_else(|| {
                    Arc::new(Peer {
                        node: listed.node.clone(),
                        address: listed.address,
                        tls: Arc::clone(tls),
                        budget: Arc::clone(&self.budget),
                        idle: Mutex::new(Some(VecDeque::new())),
                        is_silent: AtomicBool::new(false),
                        dials: Semaphore::new(DIALS_AT_ONCE),
                        answers: AtomicU64::new(0),
                        datagrams: OnceLock::new(),
                    })
                });
                (listed.node.clone(), peer)
            })
            .collect();
        let after = Arc::new(after);
        self.peers.store(Arc::clone(&after));
        for (node, peer) in &*before {
            if !after.get(node).is_some_and(|now| Arc::ptr_eq(now, peer)) {
                peer.close();
            }
        }
    }

    /// Closes links that have been idle for long. Call this from time to time.
    pub(crate) fn close_old(&self) {
        for peer in self.peers.load().values() {
            peer.with_idle(|idle| {
                while idle
                    .front()
                    .is_some_and(|(_, since)| since.elapsed() > MAX_IDLE_TIME)
                {
                    idle.pop_front();
                }
            });
        }
    }

    /// Sends a request to a node's relay and returns its answer, with the link for what follows.
    pub(crate) async fn ask(
        &self,
        node: &str,
        request: &Request,
    ) -> Result<(Link, Answer), LinkError> {
        let peer = self.peer(node)?;
        let start = Instant::now();
        loop {
            let answers = peer.answers();
            let answer = peer.ask(request).await;
            if !matches!(answer, Err(LinkError::Unanswered(_))) {
                return answer;
            }
            if peer.answers() == answers {
                peer.avoid();
                return answer;
            }
            // A relay that has answered others meanwhile is busy, not lost. No byte of the client was sent.
            if start.elapsed() > BUSY_TIMEOUT {
                return Err(LinkError::Busy(peer.node.clone()));
            }
        }
    }

    /// Sends a request with a datagram to a node's relay. Without an error, it may still be lost.
    pub(crate) fn send(
        &self,
        node: &str,
        request: &Request,
        datagram: &[u8],
    ) -> Result<(), LinkError> {
        let peer = self.peer(node)?;
        let bytes = request.with_datagram(datagram);
        let bytes = bytes.map_err(|source| peer.failed(source))?;
        let queue = peer.datagrams.get_or_init(|| Queue::start(&peer));
        match queue.push(bytes) {
            true => Ok(()),
            false => Err(LinkError::Full(node.to_owned())),
        }
    }

    /// Whether a node has a relay that is not known to be silent.
    pub(crate) fn reaches(&self, node: &str) -> bool {
        self.peer(node).is_ok()
    }

    /// The relay of a node, unless it is known not to answer.
    fn peer(&self, node: &str) -> Result<Arc<Peer>, LinkError> {
        match self.peers.load().get(node) {
            None => Err(LinkError::UnknownNode(node.to_owned())),
            Some(peer) if peer.is_silent.load(Ordering::Relaxed) => {
                Err(LinkError::Unanswered(node.to_owned()))
            }
            Some(peer) => Ok(Arc::clone(peer)),
        }
    }
}

impl Link {
    /// Lets the calling runtime wait for the events of the socket.
    pub(crate) fn move_to_current_runtime(mut self) -> io::Result<Self> {
        self.stream = self.stream.move_to_current_runtime()?;
        Ok(self)
    }

    /// Makes the link available for the next connection. Call this only after both directions of
    /// the last one have ended.
    pub(crate) fn give_back(mut self) {
        self.stream.receive_limit().note_waiting();
        self.peer.with_idle(|idle| {
            if idle.len() >= MAX_IDLE {
                idle.pop_front();
            }
            idle.push_back((self.stream, Instant::now()));
        });
    }
}

impl Peer {
    async fn ask(self: &Arc<Self>, request: &Request) -> Result<(Link, Answer), LinkError> {
        if let Some(stream) = self.take() {
            match self.exchange(stream, request).await {
                // The other relay has just closed the link, for instance because it was replaced. No
                // byte of the client was sent, so a new link can repeat the request.
                Err(LinkError::Failed { .. }) => {}
                answer => return answer,
            }
        }
        let stream = self.dial_in_turn().await?;
        self.exchange(stream, request).await
    }

    /// Opens a link when fewer than [`DIALS_AT_ONCE`] others are being opened.
    async fn dial_in_turn(&self) -> Result<Box<Stream>, LinkError> {
        // The semaphore is never closed.
        let _turn = self.dials.acquire().await.ok();
        if self.is_silent.load(Ordering::Relaxed) {
            return Err(LinkError::Unanswered(self.node.clone()));
        }
        self.dial().await
    }

    fn answers(&self) -> u64 {
        self.answers.load(Ordering::Relaxed)
    }

    /// Lets requests fail at once until the relay answers again: only the first connections wait for
    /// a lost host.
    fn avoid(self: &Arc<Self>) {
        // The host is lost, and the idle links with it.
        self.with_idle(VecDeque::clear);
        if self.is_silent.swap(true, Ordering::Relaxed) {
            return;
        }
        tracing::warn!(
            node = self.node,
            "the relay of a node is not responding, avoiding it"
        );
        let peer = Arc::downgrade(self);
        tokio::spawn(async move {
            while let Some(peer) = peer.upgrade()
                && !peer.is_replaced()
            {
                if let Ok(stream) = peer.dial().await {
                    tracing::info!(node = peer.node, "the relay of a node responds again");
                    peer.is_silent.store(false, Ordering::Relaxed);
                    return Link { stream, peer }.give_back();
                }
                sleep(TRY_EVERY).await;
            }
        });
    }

    fn is_replaced(&self) -> bool {
        self.with_idle(|_| ()).is_none()
    }

    /// The idle link that was used last, if it still works as far as this host knows.
    fn take(&self) -> Option<Box<Stream>> {
        self.with_idle(|idle| {
            while let Some((stream, _)) = idle.pop_back() {
                // A link that is not in use receives nothing but its end.
                if stream.is_silent() {
                    return Some(stream);
                }
            }
            None
        })?
    }

    fn close(&self) {
        *self.idle.lock().unwrap_or_else(PoisonError::into_inner) = None;
    }

    /// Does nothing if the peer has been replaced.
    fn with_idle<T>(&self, change: impl FnOnce(&mut Idle) -> T) -> Option<T> {
        let mut idle = self.idle.lock().unwrap_or_else(PoisonError::into_inner);
        idle.as_mut().map(change)
    }

    async fn dial(&self) -> Result<Box<Stream>, LinkError> {
        let dialled = async {
            let socket = TcpStream::connect(self.address).await?;
            let socket = prepare(socket, PATIENCE, &self.budget)?;
            let name = ServerName::try_from(self.node.clone()).map_err(io::Error::other)?;
            let mut stream = Stream::connect(Arc::clone(&self.tls), name, socket).await?;
            match stream.read_u8().await? {
                GREETING => {
                    self.answers.fetch_add(1, Ordering::Relaxed);
                    Ok(stream)
                }
                _ => Err(WireError::Unknown("greeting")),
            }
        };
        match timeout(DIAL_TIMEOUT, dialled).await {
            Ok(dialled) => dialled.map_err(|source| self.failed(source)),
            Err(_) => Err(LinkError::Unanswered(self.node.clone())),
        }
    }

    async fn exchange(
        self: &Arc<Self>,
        mut stream: Box<Stream>,
        request: &Request,
    ) -> Result<(Link, Answer), LinkError> {
        let answered = async {
            request.write(&mut stream).await?;
            let answer = Answer::read(&mut stream).await?;
            self.answers.fetch_add(1, Ordering::Relaxed);
            Ok(answer)
        };
        let answer = match timeout(ANSWER_TIMEOUT, answered).await {
            Ok(answered) => answered.map_err(|source| self.failed(source))?,
            Err(_) => return Err(LinkError::Unanswered(self.node.clone())),
        };
        let peer = Arc::clone(self);
        Ok((Link { stream, peer }, answer))
    }

    fn failed(&self, source: WireError) -> LinkError {
        LinkError::Failed {
            node: self.node.clone(),
            source,
        }
    }
}

/// Prepares a new connection between two relays. It fails once the other host has not answered for `patience`.
pub(crate) fn prepare(
    socket: TcpStream,
    patience: Duration,
    budget: &Arc<Budget>,
) -> io::Result<Watched> {
    socket.set_nodelay(true)?;
    limit_unsent(&socket)?;
    let probing = patience.saturating_sub(KEEPALIVE_AFTER);
    let keepalive = TcpKeepalive::new()
        .with_time(KEEPALIVE_AFTER)
        .with_interval(KEEPALIVE_INTERVAL)
        .with_retries(probing.div_duration_f32(KEEPALIVE_INTERVAL) as u32 + 1);
    SockRef::from(&socket).set_tcp_keepalive(&keepalive)?;
    Ok(Watched::new(
        socket,
        Watchdog::new(patience),
        ReceiveLimit::new(budget),
    ))
}

#[cfg(test)]
mod patience_tests;

#[cfg(test)]
pub(crate) mod tests {
    use std::net::Ipv4Addr;

    use rustls::RootCertStore;
    use tokio::net::TcpListener;

    use super::*;
    use crate::judge::End;
    use crate::wire::Kind;

    /// Links to a host that accepts connections but never answers, and a request for it.
    pub(crate) async fn lost_host() -> (Links, Request, TcpListener) {
        let silent = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let provider = Arc::new(rustls::crypto::ring::default_provider());
        let tls = ClientConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_root_certificates(RootCertStore::empty())
            .with_no_client_auth();
        let links = Links::default();
        let peer = table::Peer {
            node: "lost".to_owned(),
            address: silent.local_addr().unwrap(),
        };
        links.update(&[peer], &Arc::new(tls));
        let end = End {
            task: "task".to_owned(),
            address: std::net::SocketAddrV4::new(Ipv4Addr::LOCALHOST, 80),
        };
        let request = Request {
            kind: Kind::Connect,
            version: 1,
            source: end.clone(),
            destination: end,
        };
        (links, request, silent)
    }

    #[tokio::test(start_paused = true)]
    async fn only_the_first_request_waits_for_a_lost_host() {
        let (links, request, _silent) = lost_host().await;
        for expected in [DIAL_TIMEOUT, Duration::ZERO, Duration::ZERO] {
            let start = tokio::time::Instant::now();
            let error = links.ask("lost", &request).await.err().unwrap();
            assert!(matches!(error, LinkError::Unanswered(_)), "{error}");
            // Timers are exact to a millisecond.
            let waited = start.elapsed().saturating_sub(expected);
            assert!(waited < Duration::from_millis(10), "{waited:?}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn requests_that_wait_for_their_turn_end_with_those_before_them() {
        let (links, request, _silent) = lost_host().await;
        let start = tokio::time::Instant::now();
        let requests = (0..3 * DIALS_AT_ONCE).map(|_| links.ask("lost", &request));
        for answer in futures_util::future::join_all(requests).await {
            let error = answer.err().unwrap();
            assert!(matches!(error, LinkError::Unanswered(_)), "{error}");
        }
        let waited = start.elapsed();
        assert!(waited < DIAL_TIMEOUT * 2, "{waited:?}");
    }
}
