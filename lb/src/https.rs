//! Ports that end TLS, ports with routes for plain HTTP, and ports that redirect to HTTPS.
//!
//! The engines accept the clients of all ports. If a port has a [`Front`], they pass the client
//! to a thread of this module.
//!
//! ```text
//! client --> handshake --+--> session --> forward --> admission, upstream --> pool, dial     each HTTP request
//!                        |       | upgrade
//!                        +--> tunnel                                    raw, passthrough
//! ```
//!
//! After an optional PROXY header, the server name selects the certificate. The host and the path of each request
//! select the listener (`route.rs`); endpoints get HTTP/1.1, or HTTP/2 for gRPC. The threads start when clients need
//! them, at most one per core. Each has its own tokio runtime and its own kept connections to endpoints. Each request
//! chooses an endpoint with the same policies, health and retries as a plain connection.
//!
//! One task carries a request from its client to its endpoint and back (`transfer.rs`): that of the connection in
//! HTTP/1.1, and that of the stream in HTTP/2. All rules work on the heads of `../framing.rs`, whichever version the two
//! ends speak (`peer.rs`).
//!
//! # Invariants
//!
//! - A request holds a lease; a kept connection does not. A drain therefore waits for requests and tunnels only.
//! - Each request uses the current table, however old its connection is.
//! - Each request is reported exactly once, when it ends (`exchange.rs`). It has one outcome (`port/outcome.rs`).
//! - The balancer writes the framing, `Host` and `X-Forwarded-*` of each request itself. Bytes pass unparsed only after
//!   an upgrade that both sides agreed to, and never for an upgrade to HTTP/2.
//! - With passthrough, the endpoint gets every byte of the client's handshake, and no request of another connection.
//! - A connection to an endpoint is reused only after a complete request and response that are unlikely to leave
//!   stray bytes (`reuse.rs`), and not while it keeps others waiting (`starvation.rs`). With a PROXY header, or after
//!   an NTLM or Negotiate login (`login.rs`), it serves one client.
//! - A request that cannot be repeated is never sent twice. It reuses a connection only if the endpoint was seen to keep
//!   connections open (`port/persistence.rs`), or if the connection has its login.
//! - After an early response, the client's connection serves the next request, or the response has announced its end.
//! - An incomplete body ends with a reset of the connection or stream, in both directions; a gRPC call with `UNAVAILABLE`.
//! - A client's permit includes one connection to an endpoint. Further streams and kept connections need further
//!   permits, and leave a quarter to new clients.
//!
//! # Failures
//!
//! | event | effect |
//! |---|---|
//! | a name has no listener or no usable certificate | the handshake fails with `unrecognized_name`; other names work |
//! | no endpoint is ready; none can be connected to | the request waits if the table expects one (`port/wait.rs`); then 503; 502 |
//! | an endpoint closes a kept connection as a request is sent | the request is repeated if it was not sent, or is idempotent without a body; otherwise 502. Kept connections expire after about 1 s, before common servers close them. |
//! | an endpoint drains | its idle connections close at once, the others after their responses |
//! | the balancer is replaced | HTTP/2 clients get GOAWAY. HTTP/1.1 clients get `Connection: close` with the next response, or a close after 3 s of silence. Tunnels continue. Session tickets are lost: their key belongs to the process. |

mod admission;
mod backlog;
mod cache;
mod certificates;
mod client;
mod cookie;
mod corked;
mod dial;
mod exchange;
mod forward;
mod forwarded;
mod grpc;
mod handshake;
mod headers;
mod hello;
mod http1;
mod http2;
mod linger;
mod location;
mod login;
mod names;
mod peer;
mod pool;
mod refusal;
mod reuse;
mod seldom;
mod session;
mod starvation;
mod target;
mod transfer;
mod tunnel;
mod upstream;
mod window;
mod wire;
mod worker;

use std::{
    collections::HashMap,
    fmt,
    net::IpAddr,
    os::fd::OwnedFd,
    sync::{Arc, Mutex, MutexGuard, PoisonError, Weak},
};

use arc_swap::{ArcSwap, ArcSwapOption};
use tokio_util::sync::CancellationToken;

pub(crate) use self::certificates::check as check_certificate;
use self::{
    certificates::Certificates, refusal::Refusal, starvation::Starvation, target::Target,
    worker::Worker,
};
use crate::{
    network::Network,
    port::Port,
    room::Permit,
    route::Routes,
    shared::Shared,
    table::{ListenAddress, Listener, Redirected, Table},
};

/// The certificates and threads of all ports with a [`Front`].
pub(crate) struct Https {
    shared: Arc<Shared>,
    certificates: ArcSwap<Certificates>,
    /// For each port that redirects, the port with TLS.
    secure_gates: ArcSwap<HashMap<ListenAddress, Weak<Gate>>>,
    /// Started when clients need them.
    workers: Mutex<Vec<Arc<Worker>>>,
    max_workers: usize,
    starvation: Arc<Starvation>,
    /// Cancelled when the balancer stops listening.
    parting: CancellationToken,
    /// Ends the threads, which resets their connections.
    ended: CancellationToken,
}

/// Where the clients of one address arrive. It stays the same while the port changes its kind.
#[derive(Debug)]
pub(crate) struct Gate {
    /// Counts the accepted clients. A listener on Layer 4 uses it for its endpoints, too.
    pub(crate) port: Arc<Port>,
    front: ArcSwapOption<Front>,
}

/// How a port treats its clients. Immutable; a new table replaces it.
pub(crate) struct Front {
    https: Arc<Https>,
    routes: Routes<Target>,
    /// The first listener. It counts the clients whose handshake names no listener.
    first: Arc<Port>,
    /// For clients that send no server name; only if all listeners begin with this name.
    default_name: Option<String>,
    accept_proxy: Vec<Network>,
    /// The proxies that any route trusts.
    trusted: Vec<Network>,
    /// Whether any route has a guard, or a redirect to one name.
    has_name_rules: bool,
    is_tls: bool,
    /// The sorted names, if the port has no listener and only redirects.
    redirected: Option<Vec<String>>,
}

impl Https {
    pub(crate) fn new(shared: Arc<Shared>, max_workers: usize) -> Self {
        Self {
            certificates: ArcSwap::default(),
            secure_gates: ArcSwap::default(),
            workers: Mutex::default(),
            max_workers,
            starvation: Arc::default(),
            parting: CancellationToken::new(),
            ended: shared.abort.child_token(),
            shared,
        }
    }

    /// Uses the table's certificates and challenges for all later handshakes.
    pub(crate) fn set_certificates(&self, table: &Table) {
        let next = self.certificates.load().updated(table);
        self.certificates.store(Arc::new(next));
    }

    pub(crate) fn set_secure_gates(&self, gates: HashMap<ListenAddress, Weak<Gate>>) {
        self.secure_gates.store(Arc::new(gates));
    }

    /// Closes the idle connections to endpoints that get no more requests.
    pub(crate) fn close_unwanted(&self) {
        for worker in lock(&self.workers).iter() {
            worker.pool.sweep();
        }
    }

    /// Asks all HTTP clients to use a new connection for further requests.
    pub(crate) fn part(&self) {
        self.parting.cancel();
        for worker in lock(&self.workers).iter() {
            worker.pool.part();
        }
    }

    /// The thread with the fewest clients. Starts another one if all have clients.
    fn worker(&self) -> Option<Arc<Worker>> {
        let mut workers = lock(&self.workers);
        if workers.len() < self.max_workers && workers.iter().all(|one| one.load() > 0) {
            match Worker::start(self, workers.len()) {
                Ok(worker) => workers.push(worker),
                Err(error) => tracing::error!(%error, "cannot start a thread for HTTPS"),
            }
        }
        workers.iter().min_by_key(|one| one.load()).cloned()
    }
}

impl Drop for Https {
    fn drop(&mut self) {
        self.ended.cancel();
    }
}

impl Gate {
    pub(crate) fn new(port: Port) -> Self {
        Self {
            port: Arc::new(port),
            front: ArcSwapOption::empty(),
        }
    }

    /// `None` if the engines forward the clients themselves.
    pub(crate) fn front(&self) -> Option<Arc<Front>> {
        self.front.load_full()
    }

    /// The front of the port with TLS to which this port redirects.
    fn secure_front(&self) -> Option<Arc<Front>> {
        let gates = self.front()?.https.secure_gates.load();
        gates.get(&self.port.listen())?.upgrade()?.front()
    }

    /// Whether a route that clients of this port can reach trusts this proxy.
    fn trusts(&self, peer: IpAddr) -> bool {
        let mut fronts = self.front().into_iter().chain(self.secure_front());
        fronts.any(|front| front.trusted.iter().any(|it| it.contains(peer)))
    }

    pub(crate) fn set_front(&self, front: Option<Front>) {
        if front.is_some() {
            // The access log must not name the service of an earlier table.
            self.port.clear_edge();
        }
        self.front.store(front.map(Arc::new));
    }
}

impl Front {
    /// The front of the listeners of one address; `None` if they are on Layer 4.
    pub(crate) fn new(
        https: &Arc<Https>,
        listeners: &[(Listener, Arc<Port>)],
        redirected: Option<&Redirected>,
    ) -> Option<Self> {
        let (first, first_port) = listeners.first().filter(|(one, _)| !one.is_layer_4())?;
        let mut routes = Routes::default();
        for (listener, port) in listeners {
            let target = Target::new(listener, port);
            routes.insert(listener.names(), listener.path(), &target);
        }
        if let Some(redirected) = redirected {
            add_redirects(&mut routes, redirected);
        }
        let default_name = first.names().first();
        let mut names = listeners.iter().map(|(one, _)| one.names().first());
        let is_clear = names.all(|name| name == default_name);
        let settings = || listeners.iter().filter_map(|(one, _)| one.route.as_ref());
        Some(Self {
            https: Arc::clone(https),
            routes,
            first: Arc::clone(first_port),
            default_name: default_name.filter(|_| is_clear).cloned(),
            accept_proxy: first.accept_proxy.clone(),
            trusted: settings().flat_map(|it| it.trust_proxy.clone()).collect(),
            has_name_rules: settings().any(admission::has_name_rules),
            is_tls: first.tls.is_some(),
            redirected: None,
        })
    }

    /// The front of a port that only redirects to this one.
    pub(crate) fn redirecting(&self, redirected: Redirected) -> Self {
        let mut routes = Routes::default();
        add_redirects(&mut routes, &redirected);
        Self {
            https: Arc::clone(&self.https),
            routes,
            first: Arc::clone(&self.first),
            default_name: None,
            accept_proxy: self.accept_proxy.clone(),
            trusted: Vec::new(),
            has_name_rules: false,
            is_tls: false,
            redirected: Some(redirected.names),
        }
    }

    /// The names that a redirect accepts, sorted; `None` if the port has listeners.
    pub(crate) fn redirected_names(&self) -> Option<Vec<String>> {
        self.redirected.clone()
    }

    /// The target of a request. `path` must be resolved.
    fn target(&self, name: &str, path: &str) -> Result<&Target, Refusal> {
        self.routes.find(name, path).ok_or_else(|| {
            if self.redirected.is_some() {
                Refusal::NoRedirect
            } else if self.is_tls && self.routes.first_of(name).is_none() {
                Refusal::Misdirected
            } else {
                Refusal::NoRoute
            }
        })
    }

    /// Takes over a client that an engine has accepted at `gate`.
    pub(crate) fn serve(self: Arc<Self>, socket: OwnedFd, gate: Arc<Gate>, permit: Permit) {
        match self.https.worker() {
            Some(worker) => client::spawn(&worker, self, socket, gate, permit),
            None => self.first.count_unserved(),
        }
    }
}

impl fmt::Debug for Front {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Front").finish_non_exhaustive()
    }
}

fn add_redirects(routes: &mut Routes<Target>, Redirected { names, to }: &Redirected) {
    // Without names, the route would be for all hosts.
    if !names.is_empty() {
        routes.insert(names, "", &Target::Redirect(*to));
    }
}

/// No code that can panic leaves a value of this module half changed, so a poisoned lock is safe
/// to use.
fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
