//! One published port: chooses the next endpoint and tracks the state of each.
//!
//! One lock, shared by all threads, protects everything that a choice depends on.
//! This makes the round robin exact. It also makes an acknowledged table binding:
//! once `update` has returned, no connection uses the previous table for its
//! choice.

mod affinity;
mod endpoint;
mod fence;
mod finished;
mod outcome;
mod outliers;
mod persistence;
mod requests;
mod split;
mod state;
mod tally;
mod times;
mod wait;
mod watch;

use std::{
    collections::HashMap,
    net::IpAddr,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicU64, AtomicUsize, Ordering},
    },
    time::Instant,
};

use arc_swap::{ArcSwap, Guard};
use swarmlet_primitives::RingStart;

pub(crate) use self::{
    affinity::{Affinity, Visitor},
    endpoint::{Endpoint, Lease, find_removed},
    fence::fence_removed,
    finished::{Finished, OpenRequestKey},
    outcome::{RequestEvent, RequestOutcome, SentRequest, UploadProgress, UploadState},
    split::Splits,
    wait::{Presence, Wait},
    watch::Watch,
};
use self::{
    endpoint::Counters,
    outliers::Outliers,
    requests::Requests,
    state::{Choice, Tracked},
    wait::Gap,
};
use crate::{
    clock::now_ms,
    event::{Event, Hub},
    health::{Change, Ejection, Health, Outcome},
    host::Host,
    network::Network,
    proxy,
    random::random,
    select::{EndpointKey, Rotation, hash},
    status::{ConnectTimes, EndpointStatus, RemovedEndpoint, Traffic},
    table::{self, EndpointState, ListenAddress, Listener, Policy},
};

/// One published port, shared by its listeners and connections.
#[derive(Debug)]
pub(crate) struct Port {
    listen: ListenAddress,
    counters: Counters,
    accepted: AtomicU64,
    unserved: AtomicU64,
    refused: AtomicU64,
    shed: AtomicU64,
    waiting: AtomicUsize,
    pub(crate) requests: Requests,
    /// Separate from the choice, because it is needed before an endpoint is
    /// chosen.
    edge: ArcSwap<Edge>,
    events: Hub,
    choice: Mutex<Choice>,
}

/// The settings of a port in the table, except its endpoints.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Edge {
    pub(crate) service: String,
    /// Networks whose clients must send a PROXY header.
    pub(crate) accept_proxy: Vec<Network>,
}

/// An endpoint that must be probed, and the ejection that caused it.
#[derive(Debug, Clone)]
pub(crate) struct ProbeTarget {
    pub(crate) endpoint: Arc<Endpoint>,
    pub(crate) ejection: Ejection,
}

impl Port {
    pub(crate) fn new(listen: ListenAddress, events: Hub) -> Self {
        Self {
            listen,
            counters: Counters::default(),
            accepted: AtomicU64::new(0),
            unserved: AtomicU64::new(0),
            refused: AtomicU64::new(0),
            shed: AtomicU64::new(0),
            waiting: AtomicUsize::new(0),
            requests: Requests::default(),
            edge: ArcSwap::default(),
            events,
            choice: Mutex::new(Choice {
                policy: Policy::default(),
                prefer_local: false,
                opens_on_request: false,
                rotation: Rotation::new(random()),
                endpoints: Vec::new(),
                tracked: HashMap::default(),
                gap: Gap::default(),
                groups: None,
                outliers: Outliers::new(),
            }),
        }
    }

    /// Applies the table's entry for this port. `make` creates the record of an
    /// endpoint that was not listed before. Returns the endpoints that are no
    /// longer listed.
    pub(crate) fn update(
        &self,
        listener: &Listener,
        mut make: impl FnMut(&table::Endpoint) -> Arc<Endpoint>,
    ) -> Vec<Arc<Endpoint>> {
        let edge = Edge {
            service: listener.service.clone(),
            accept_proxy: listener.accept_proxy.clone(),
        };
        if **self.edge.load() != edge {
            self.edge.store(Arc::new(edge));
        }
        let mut guard = self.lock();
        let choice = &mut *guard;
        let before = choice.ready();
        let mut known: HashMap<_, _> = choice
            .tracked
            .drain()
            .map(|(_, tracked)| {
                (
                    (tracked.endpoint.id.clone(), tracked.endpoint.address),
                    tracked,
                )
            })
            .collect();
        choice.policy = listener.policy;
        choice.prefer_local = listener.prefer_local;
        // An ejection from the time before would keep its prober.
        let forgives = listener.opens_on_request && !choice.opens_on_request;
        choice.opens_on_request = listener.opens_on_request;
        choice.endpoints.clear();
        for listed in &listener.endpoints {
            let mut tracked = known
                .remove(&(listed.id.clone(), listed.address))
                .unwrap_or_else(|| Tracked {
                    endpoint: make(listed),
                    weight: listed.weight,
                    local: listed.local,
                    proxy_protocol: listed.proxy_protocol,
                    state: listed.state,
                    health: Health::default(),
                    since_ms: now_ms(),
                    reason: String::new(),
                    host_lost: false,
                    silent: false,
                    avoided: None,
                });
            tracked.endpoint.note_listing(listener, listed);
            tracked.weight = listed.weight;
            tracked.local = listed.local;
            tracked.proxy_protocol = listed.proxy_protocol;
            if tracked.state != listed.state {
                tracked.state = listed.state;
                tracked.since_ms = now_ms();
                tracked.reason.clear();
            }
            let key = tracked.endpoint.key;
            if listed.state == EndpointState::Draining || (forgives && !tracked.host_lost) {
                if tracked.health.is_ejected() {
                    choice.rotation.restore(key);
                }
                tracked.health.reset();
            }
            choice.endpoints.push(key);
            choice.tracked.insert(key, tracked);
        }
        choice.rotation.update(&choice.candidates());
        choice.update_outliers(listener);
        let ready = [&before[..], &choice.ready()];
        choice
            .gap
            .update(listener.expects_endpoint, ready, Instant::now());
        for tracked in choice.tracked.values() {
            match tracked.state {
                EndpointState::Ready => tracked.endpoint.stay(),
                EndpointState::Draining => tracked.endpoint.leave(),
            }
        }
        let removed: Vec<_> = known
            .into_values()
            .map(|tracked| tracked.endpoint)
            .collect();
        for endpoint in &removed {
            endpoint.leave();
        }
        removed
    }

    pub(crate) fn set_ring_start(&self, start: Option<RingStart>) {
        self.lock().rotation.set_ring_start(start);
    }

    /// Removes the port from the table. Returns its endpoints.
    pub(crate) fn clear(&self) -> Vec<Arc<Endpoint>> {
        let mut choice = self.lock();
        choice.endpoints.clear();
        choice.rotation.update(&[]);
        choice.gap = Gap::default();
        choice.outliers = Outliers::new();
        let removed: Vec<_> = choice.tracked.drain().map(|(_, t)| t.endpoint).collect();
        for endpoint in &removed {
            endpoint.leave();
        }
        removed
    }

    /// Chooses an endpoint for a connection after failed connects to the
    /// endpoints in `tried`. `source` returns the client's address; it is called
    /// only if the policy needs it.
    pub(crate) fn choose(
        self: &Arc<Self>,
        tried: &[EndpointKey],
        source: impl FnOnce() -> Option<IpAddr>,
    ) -> Option<Lease> {
        let mut guard = self.lock();
        let choice = &mut *guard;
        choice.refresh_outliers();
        let is_sticky = choice.policy == Policy::SourceHash;
        let client = is_sticky.then(|| source().map_or(0, hash_of));
        let source = client.unwrap_or(0);
        let with_mates = choice.with_mates_of_silent(tried);
        let elsewhere = with_mates.and_then(|avoided| {
            let trusted = choice.choose(&choice.with_suspects(&avoided), source);
            trusted.or_else(|| choice.choose(&avoided, source))
        });
        let key = elsewhere.or_else(|| choice.choose(tried, source))?;
        Lease::new(self, choice, key, client.map(|hash| hash as u8))
    }

    /// Prefers an endpoint that was not tried. If there is none, retries an
    /// endpoint that did not answer, because a SYN may have been lost. An
    /// endpoint that refused will refuse again, so it is not retried.
    pub(crate) fn choose_again(
        self: &Arc<Self>,
        failed: &[EndpointKey],
        refused: &[EndpointKey],
        source: impl Fn() -> Option<IpAddr>,
    ) -> Option<Lease> {
        self.choose(failed, &source)
            .or_else(|| self.choose(refused, &source))
    }

    /// Records the outcome of a connect. If this returns `Some`, the caller must
    /// start a prober. `reason` is included in the report of an ejection.
    pub(crate) fn observe(
        &self,
        key: EndpointKey,
        outcome: Outcome,
        reason: &str,
    ) -> Option<ProbeTarget> {
        let mut guard = self.lock();
        let choice = &mut *guard;
        let tracked = choice.tracked.get_mut(&key)?;
        if tracked.state == EndpointState::Draining {
            return None;
        }
        if outcome == Outcome::Connected {
            choice.gap.end();
        }
        let endpoint = &tracked.endpoint;
        tracked.silent = outcome == Outcome::Unanswered;
        if let Some(host) = endpoint.host()
            && outcome != Outcome::Unanswered
        {
            host.note_answer();
            if outcome == Outcome::Connected && !endpoint.is_private() {
                host.note_connected();
            }
        }
        let outcome = match outcome {
            Outcome::Refused if choice.opens_on_request => Outcome::Connected,
            outcome => outcome,
        };
        let change = tracked.health.observe(outcome)?;
        tracked.since_ms = now_ms();
        match change {
            Change::Ejected(ejection) => {
                choice.rotation.eject(key);
                reason.clone_into(&mut tracked.reason);
                tracing::warn!(
                    port = %self.listen,
                    endpoint = endpoint.id,
                    address = %endpoint.address,
                    reason,
                    "endpoint ejected"
                );
                self.events.publish(Event::Ejected {
                    listen: self.listen,
                    id: endpoint.id.clone(),
                    reason: reason.to_owned(),
                });
                Some(ProbeTarget {
                    endpoint: Arc::clone(endpoint),
                    ejection,
                })
            }
            Change::Restored => {
                tracked.restore(&mut choice.rotation, self.listen, &self.events);
                None
            }
        }
    }

    /// Whether a refusal is a normal answer of its endpoints.
    pub(crate) fn opens_on_request(&self) -> bool {
        self.lock().opens_on_request
    }

    /// Ends an ejection without a probe.
    pub(crate) fn readmit(&self, target: &ProbeTarget) {
        let mut guard = self.lock();
        let choice = &mut *guard;
        if let Some(tracked) = choice.tracked.get_mut(&target.endpoint.key)
            && tracked.health.is_ejected_by(target.ejection)
        {
            tracked.health.reset();
            tracked.since_ms = now_ms();
            tracked.restore(&mut choice.rotation, self.listen, &self.events);
        }
    }

    /// Sets the host of each endpoint.
    pub(crate) fn set_hosts(&self, find: impl Fn(&str) -> Option<Arc<Host>>, listener: &Listener) {
        let mut guard = self.lock();
        let choice = &mut *guard;
        let keys = choice.endpoints.iter().copied();
        for (key, listed) in keys.zip(&listener.endpoints) {
            if let Some(tracked) = choice.tracked.get_mut(&key) {
                let host = listed.host.as_deref().and_then(&find);
                tracked.endpoint.set_host(host);
                tracked.heed_host(&mut choice.rotation, self.listen, &self.events);
            }
        }
    }

    /// Updates the endpoints of a host that was lost or is back.
    pub(crate) fn note_host(&self, host: &Arc<Host>) {
        let mut guard = self.lock();
        let choice = &mut *guard;
        for tracked in choice.tracked.values_mut() {
            let own = tracked.endpoint.host();
            if own.is_some_and(|own| Arc::ptr_eq(&own, host)) {
                tracked.heed_host(&mut choice.rotation, self.listen, &self.events);
            }
        }
    }

    /// Whether the endpoint is still ejected and needs its prober.
    pub(crate) fn wants_probe(&self, target: &ProbeTarget) -> bool {
        self.lock()
            .tracked
            .get(&target.endpoint.key)
            .is_some_and(|tracked| tracked.health.is_ejected_by(target.ejection))
    }

    /// The version of the PROXY header that the endpoint expects, if any.
    pub(crate) fn proxy_protocol(&self, key: EndpointKey) -> Option<proxy::Version> {
        let choice = self.lock();
        choice.tracked.get(&key)?.proxy_protocol
    }

    pub(crate) fn count_accepted(&self) {
        self.accepted.fetch_add(1, Ordering::Relaxed);
    }

    pub(crate) fn count_unserved(&self) {
        self.unserved.fetch_add(1, Ordering::Relaxed);
    }

    /// Counts a client that was refused: it sent no valid PROXY header, or its
    /// source has too many connections.
    pub(crate) fn count_refused(&self) {
        self.refused.fetch_add(1, Ordering::Relaxed);
    }

    pub(crate) fn listen(&self) -> ListenAddress {
        self.listen
    }

    /// The settings that are needed before an endpoint is chosen.
    pub(crate) fn edge(&self) -> Guard<Arc<Edge>> {
        self.edge.load()
    }

    /// Removes the settings of the last listener.
    pub(crate) fn clear_edge(&self) {
        self.edge.store(Arc::default());
    }

    /// Counts a connection that was reset because it held too much memory.
    pub(crate) fn count_shed(&self) {
        self.shed.fetch_add(1, Ordering::Relaxed);
    }

    pub(crate) fn shed(&self) -> u64 {
        self.shed.load(Ordering::Relaxed)
    }

    pub(crate) fn refused(&self) -> u64 {
        self.refused.load(Ordering::Relaxed)
    }

    pub(crate) fn accepted(&self) -> u64 {
        self.accepted.load(Ordering::Relaxed)
    }

    pub(crate) fn unserved(&self) -> u64 {
        self.unserved.load(Ordering::Relaxed)
    }

    pub(crate) fn traffic(&self) -> Traffic {
        self.counters.read()
    }

    /// The endpoints that the table marks as draining.
    pub(crate) fn draining(&self) -> Vec<RemovedEndpoint> {
        let choice = self.lock();
        let tracked = choice.tracked.values();
        tracked
            .filter(|tracked| tracked.state == EndpointState::Draining)
            .map(|tracked| tracked.endpoint.to_removed())
            .collect()
    }

    pub(crate) fn connect_times(&self) -> ConnectTimes {
        self.counters.connect_times.read()
    }

    /// Whether ejections are ignored because too few endpoints would be left.
    pub(crate) fn is_panicking(&self) -> bool {
        self.lock().rotation.is_panicking()
    }

    pub(crate) fn has_leases(&self) -> bool {
        self.counters.active.load(Ordering::Relaxed) > 0
    }

    /// The HTTP requests of each endpoint that has had any, by its id.
    pub(crate) fn endpoint_requests(&self) -> Vec<(String, crate::status::EndpointRequests)> {
        let choice = self.lock();
        let endpoints = choice.tracked.values().map(|tracked| &tracked.endpoint);
        let used = endpoints.filter_map(|endpoint| {
            let counts = endpoint.results.read(Instant::now());
            (counts.waits.sent > 0).then(|| (endpoint.id.clone(), counts))
        });
        used.collect()
    }

    /// The endpoints in the order of the table.
    pub(crate) fn endpoints(&self) -> Vec<EndpointStatus> {
        let mut choice = self.lock();
        choice.refresh_outliers();
        choice
            .endpoints
            .iter()
            .filter_map(|key| choice.tracked.get(key))
            .map(Tracked::status)
            .collect()
    }

    /// No code that can panic leaves the choice half changed. So a lock poisoned
    /// by one connection is safe to use, and the port stays in service.
    fn lock(&self) -> MutexGuard<'_, Choice> {
        self.choice.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// An IPv4-mapped IPv6 address has the same hash as the IPv4 address.
fn hash_of(source: IpAddr) -> u64 {
    match source.to_canonical() {
        IpAddr::V4(ip) => hash(&ip.octets()),
        IpAddr::V6(ip) => hash(&ip.octets()),
    }
}

#[cfg(test)]
mod tests;
