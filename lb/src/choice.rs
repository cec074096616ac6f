//! Chooses endpoints for connections that other code of this process has accepted: with the same
//! policies, health checks, retries and drain reports as for published ports, but without
//! listening sockets.

use std::{
    collections::HashMap,
    net::{IpAddr, SocketAddr},
    os::fd::BorrowedFd,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicBool, Ordering},
    },
};

use arc_swap::ArcSwap;

pub use crate::extension::Failure;
use crate::{
    budget::Budget,
    connection::{MAX_TRIES, Moved},
    health::Outcome,
    port::{self, Endpoint, Port, Presence, Wait, fence_removed, find_removed},
    probe::Probing,
    select::EndpointKey,
    shared::Shared,
    status::{NetworkOutlier, RemovedEndpoint},
    table::{ListenAddress, Listener, RingStart},
};

/// The endpoints that are tried for a port that only one of them may have opened.
pub const MAX_SEARCHED: usize = 16;

/// Chooses endpoints; cheap to clone.
#[derive(Debug, Clone)]
pub struct Chooser(Arc<Services>);

#[derive(Debug)]
struct Services {
    shared: Arc<Shared>,
    ports: ArcSwap<Ports>,
    /// Endpoints that are in no list but had connections at the last check. The lock also
    /// serialises updates.
    removed: Mutex<Vec<Arc<Endpoint>>>,
}

type Ports = HashMap<ListenAddress, Known>;

#[derive(Debug, Clone)]
struct Known {
    listener: Arc<Listener>,
    port: Arc<Port>,
}

/// The attempt to connect one client to a service.
#[derive(Debug)]
pub struct Attempt {
    chooser: Chooser,
    to: SocketAddr,
    port: Arc<Port>,
    client: IpAddr,
    tried: Vec<EndpointKey>,
    wait: Wait,
}

/// Counts a connection at its endpoint until it is dropped. Drain reports depend on it.
#[derive(Debug)]
pub struct Lease {
    counted: port::Lease,
    is_idle: AtomicBool,
}

/// Whether a drain waits for a connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Usage {
    /// It does. A connection begins like this.
    Busy,
    /// It does not.
    Idle,
}

/// An endpoint that did not accept connections and has left the rotation. It returns only if the
/// caller probes it:
///
/// ```text
/// while probe.is_due().await {
///     probe.record(connect(probe.id(), probe.address()).await);
/// }
/// ```
#[derive(Debug)]
#[must_use]
pub struct Probe(Probing);

impl Chooser {
    pub(crate) fn new(shared: Arc<Shared>) -> Self {
        Self(Arc::new(Services {
            shared,
            ports: ArcSwap::default(),
            removed: Mutex::default(),
        }))
    }

    /// The balancer's memory budget, which the caller's sockets share.
    #[must_use]
    pub fn budget(&self) -> &Arc<Budget> {
        &self.0.shared.budget
    }

    /// Replaces all services. Each listener has an address, which no socket of this crate listens
    /// on. Once this returns, new connections go only to endpoints that are ready in this list.
    pub fn update(&self, listeners: Vec<Listener>) {
        self.update_from(listeners, None);
    }

    /// Like [`Chooser::update`], and each round robin begins at this node's place.
    pub fn update_from(&self, listeners: Vec<Listener>, ring_start: Option<RingStart>) {
        let services = &*self.0;
        let mut removed = services.removed();
        let before = services.ports.load_full();
        let mut after = Ports::with_capacity(listeners.len());
        let mut dropped = Vec::new();
        for listener in listeners {
            let listen = listener.listen;
            let known = before.get(&listen);
            if let Some(known) = known.filter(|known| *known.listener == listener) {
                known.port.set_ring_start(ring_start);
                after.insert(listen, known.clone());
                continue;
            }
            let shared = &services.shared;
            let port = known.map_or_else(
                || Arc::new(Port::new(listen, shared.events.clone())),
                |known| Arc::clone(&known.port),
            );
            port.set_ring_start(ring_start);
            dropped.extend(port.update(&listener, |listed| {
                find_removed(&mut removed, listen, listed).unwrap_or_else(|| {
                    let events = shared.events.clone();
                    Arc::new(Endpoint::new(shared.next_key(), listen, listed, events))
                })
            }));
            port.set_splits(&shared.splits.load(), &listener);
            let listener = Arc::new(listener);
            after.insert(listen, Known { listener, port });
        }
        let gone = before
            .iter()
            .filter(|(listen, _)| !after.contains_key(listen));
        dropped.extend(gone.flat_map(|(_, known)| known.port.clear()));
        removed.extend(dropped.into_iter().filter(|endpoint| endpoint.active() > 0));
        fence_removed(&removed, after.values().map(|known| &*known.listener));
        services.ports.store(Arc::new(after));
    }

    /// Begins to connect a client. Returns `None` if no service has this address.
    #[must_use]
    pub fn attempt(&self, to: SocketAddr, client: IpAddr) -> Option<Attempt> {
        Some(Attempt {
            port: self.port(to)?,
            chooser: self.clone(),
            to,
            client,
            tried: Vec::new(),
            wait: Wait::default(),
        })
    }

    fn port(&self, to: SocketAddr) -> Option<Arc<Port>> {
        let ports = self.0.ports.load();
        let find = |port: u16| {
            ports.get(&ListenAddress {
                ip: Some(to.ip()),
                ..port.into()
            })
        };
        let known = find(to.port()).or_else(|| find(ListenAddress::ALL_PORTS))?;
        Some(Arc::clone(&known.port))
    }

    /// Applies the splits of a new table of the balancer.
    pub(crate) fn renew_splits(&self) {
        // An update at the same moment could otherwise keep the earlier splits.
        let _updating = self.0.removed();
        let (splits, ports) = (self.0.shared.splits.load_full(), self.0.ports.load_full());
        for known in ports.values() {
            known.port.set_splits(&splits, &known.listener);
        }
    }

    /// Each avoided endpoint once, although its service has an entry for each port and network.
    pub(crate) fn outliers(&self) -> Vec<NetworkOutlier> {
        let mut found = Vec::new();
        for (listen, known) in self.0.ports.load().iter() {
            let avoided = known.port.avoided().into_iter();
            found.extend(avoided.map(|(id, reason)| {
                let service = known.listener.service.clone();
                let outlier = NetworkOutlier {
                    service,
                    id,
                    reason,
                };
                (*listen, outlier)
            }));
        }
        found.sort_by_cached_key(|(listen, one)| (one.service.clone(), one.id.clone(), *listen));
        found.dedup_by(|(_, later), (_, first)| later.id == first.id);
        found.into_iter().map(|(_, outlier)| outlier).collect()
    }

    /// Endpoints that are draining, or have left the table but still have connections.
    pub(crate) fn leaving(&self) -> Vec<RemovedEndpoint> {
        let removed = self.0.removed();
        let ports = self.0.ports.load();
        let draining = ports.values().flat_map(|known| known.port.draining());
        let removed = removed.iter().map(|endpoint| endpoint.to_removed());
        draining.chain(removed).collect()
    }
}

impl Services {
    /// The removed endpoints that still have connections.
    fn removed(&self) -> MutexGuard<'_, Vec<Arc<Endpoint>>> {
        // No code that can panic leaves the list half changed.
        let mut removed = self.removed.lock().unwrap_or_else(PoisonError::into_inner);
        removed.retain(|endpoint| endpoint.active() > 0);
        removed
    }
}

impl Attempt {
    /// The next endpoint to try; `None` if there is none, or after several failures.
    pub fn choose(&mut self) -> Option<Lease> {
        let tried = self.tried.len();
        if tried >= usize::from(MAX_TRIES)
            && (tried >= MAX_SEARCHED || !self.port.opens_on_request())
        {
            return None;
        }
        let lease = self.port.choose(&self.tried, || Some(self.client));
        let is_idle = AtomicBool::new(false);
        lease.map(|counted| Lease { counted, is_idle })
    }

    /// Lets the client wait after [`Attempt::choose`] has found nothing, as on a published port.
    /// Returns whether to choose again; otherwise the client must be refused.
    pub async fn wait(&mut self, client: BorrowedFd<'_>) -> bool {
        // A later table may have another listener for the address.
        let port = || self.chooser.port(self.to);
        let shared = &self.chooser.0.shared;
        let turn = self
            .wait
            .until_turn(port, shared.limits(), || Presence::of(client));
        let Some(port) = turn.await else {
            return false;
        };
        self.port = port;
        self.tried.clear();
        true
    }

    /// Records that the endpoint has accepted the connection.
    pub fn connected(&self, lease: &Lease) {
        lease.counted.count_connected();
        // A successful connect never starts a prober.
        let _ = self
            .port
            .observe(lease.counted.endpoint().key, Outcome::Connected, "");
    }

    /// Records that the endpoint has not accepted the connection. If this was its last chance,
    /// the endpoint leaves the rotation until the returned probe has succeeded.
    pub fn failed(&mut self, lease: Lease, failure: Failure) -> Option<Probe> {
        let key = lease.counted.endpoint().key;
        self.tried.push(key);
        lease.counted.count_failure();
        if matches!(failure, Failure::Refused) {
            lease.counted.endpoint().compare_refusal();
        }
        let outcome = failure.outcome()?;
        let target = self.port.observe(key, outcome, &failure.to_string())?;
        let (port, shared) = (Arc::clone(&self.port), Arc::clone(&self.chooser.0.shared));
        Some(Probe(Probing::new(port, shared, target)))
    }
}

impl Lease {
    /// The endpoint's id in the table.
    #[must_use]
    pub fn id(&self) -> &str {
        &self.counted.endpoint().id
    }

    /// The endpoint's address.
    #[must_use]
    pub fn address(&self) -> SocketAddr {
        self.counted.endpoint().address
    }

    /// Waits until the connection must be reset, because the endpoint is not the
    /// [primary](Listener::follows_primary). Poll the future from one task only.
    pub fn until_fenced(&self) -> impl Future<Output = ()> {
        self.counted.endpoint().fence.until_raised()
    }

    /// Counts bytes.
    pub fn count_moved(&self, to_endpoint: u64, to_client: u64) {
        self.counted.count_moved(Moved {
            to_endpoint,
            to_client,
        });
    }

    /// Records that the endpoint has reset the connection.
    pub fn count_reset(&self) {
        self.counted.endpoint().compare_reset();
        self.counted.note_endpoint_end();
    }

    /// Says whether a drain must wait for the connection from now on.
    pub fn set_usage(&self, usage: Usage) {
        let is_idle = usage == Usage::Idle;
        match (self.is_idle.swap(is_idle, Ordering::Relaxed), is_idle) {
            (false, true) => self.counted.endpoint().note_idle(),
            (true, false) => self.counted.endpoint().note_busy(),
            _ => {}
        }
    }
}

impl Drop for Lease {
    fn drop(&mut self) {
        self.set_usage(Usage::Busy);
    }
}

impl Probe {
    /// Waits for the next probe. Returns `false` once no more are needed.
    pub async fn is_due(&self) -> bool {
        self.0.is_due().await
    }

    /// The endpoint's id in the table.
    #[must_use]
    pub fn id(&self) -> &str {
        &self.0.target.endpoint.id
    }

    /// The endpoint's address.
    #[must_use]
    pub fn address(&self) -> SocketAddr {
        self.0.target.endpoint.address
    }

    /// Records the result of a probe.
    pub fn record(&mut self, connected: Result<(), Failure>) {
        self.0.record(match connected {
            Ok(()) => Some(Outcome::Connected),
            Err(failure) => failure.outcome(),
        });
    }
}

impl Failure {
    fn outcome(self) -> Option<Outcome> {
        match self {
            Self::Refused => Some(Outcome::Refused),
            Self::Unanswered => Some(Outcome::Unanswered),
            Self::Local => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        settings::Settings,
        table::{self, EndpointState, Policy},
        timeouts::Timeouts,
    };

    #[tokio::test]
    async fn a_listener_for_all_ports_gets_what_no_other_one_has() {
        let shared = Shared::new(Timeouts::default(), &Settings::default(), 100);
        let chooser = Chooser::new(Arc::new(shared));
        let listener = |port: u16, id: &str| Listener {
            listen: ListenAddress {
                ip: Some([10, 0, 0, 1].into()),
                ..port.into()
            },
            service: "ng".to_owned(),
            policy: Policy::RoundRobin,
            prefer_local: false,
            expects_endpoint: false,
            opens_on_request: false,
            follows_primary: false,
            accept_proxy: Vec::new(),
            endpoints: vec![table::Endpoint {
                id: id.to_owned(),
                address: ([10, 0, 0, 2], port).into(),
                weight: 1,
                local: false,
                proxy_protocol: None,
                state: EndpointState::Ready,
                host: None,
                is_private: false,
                version: 0,
            }],
            tls: None,
            route: None,
            outlier_detection: false,
        };
        chooser.update(vec![
            listener(80, "one"),
            listener(ListenAddress::ALL_PORTS, "all"),
        ]);
        let chosen = |to: &str| {
            let mut attempt = chooser.attempt(to.parse().unwrap(), [10, 0, 0, 3].into())?;
            Some(attempt.choose()?.id().to_owned())
        };
        assert_eq!(chosen("10.0.0.1:80").as_deref(), Some("one"));
        assert_eq!(chosen("10.0.0.1:81").as_deref(), Some("all"));
        assert_eq!(chosen("10.0.0.9:80"), None);
    }
}
