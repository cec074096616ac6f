//! One endpoint's counters, and the lease that keeps them accurate.

use std::{
    net::SocketAddr,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::Instant,
};

use arc_swap::ArcSwapOption;

use super::{
    Port,
    affinity::alias,
    fence::Fence,
    finished::Results,
    outliers::Progress,
    persistence::Persistence,
    split::Membership,
    state::Choice,
    times::Times,
    watch::{Mark, Unanswered},
};
use crate::{
    connection::Moved,
    event::{Event, Hub},
    host::{Host, Witness},
    outlier::Reply,
    proxy,
    select::EndpointKey,
    status::{RemovedEndpoint, Traffic},
    table::{self, ListenAddress},
};

/// Counters of a port or an endpoint.
#[derive(Debug, Default)]
pub(crate) struct Counters {
    pub(crate) active: AtomicU64,
    pub(crate) connections: AtomicU64,
    pub(crate) connect_failures: AtomicU64,
    pub(crate) bytes_to_endpoint: AtomicU64,
    pub(crate) bytes_to_client: AtomicU64,
    pub(crate) connect_times: Times,
}

impl Counters {
    pub(crate) fn read(&self) -> Traffic {
        Traffic {
            active: self.active.load(Ordering::SeqCst),
            connections: self.connections.load(Ordering::Relaxed),
            connect_failures: self.connect_failures.load(Ordering::Relaxed),
            bytes_to_endpoint: self.bytes_to_endpoint.load(Ordering::Relaxed),
            bytes_to_client: self.bytes_to_client.load(Ordering::Relaxed),
        }
    }

    fn add(&self, moved: Moved) {
        if moved.to_endpoint != 0 {
            self.bytes_to_endpoint
                .fetch_add(moved.to_endpoint, Ordering::Relaxed);
        }
        if moved.to_client != 0 {
            self.bytes_to_client
                .fetch_add(moved.to_client, Ordering::Relaxed);
        }
    }
}

/// An endpoint. It exists while a table lists it or a connection uses it.
#[derive(Debug)]
pub(crate) struct Endpoint {
    pub(crate) key: EndpointKey,
    pub(crate) listen: ListenAddress,
    pub(crate) id: String,
    pub(super) alias: u64,
    pub(crate) persistence: Persistence,
    pub(crate) address: SocketAddr,
    is_private: AtomicBool,
    pub(crate) fence: Fence,
    pub(crate) counters: Counters,
    pub(super) results: Results,
    /// Present while its traffic is compared with that of other endpoints.
    membership: ArcSwapOption<Membership>,
    /// Whether there is a membership. Every request reads this, which costs less than to load the membership.
    is_member: AtomicBool,
    pub(super) unanswered: Unanswered,
    /// The endpoint's host, if it is probed.
    host: ArcSwapOption<Host>,
    /// The endpoint is draining or removed, so the end of its last connection
    /// must be reported.
    leaving: AtomicBool,
    /// The end of the last connection was reported.
    drained: AtomicBool,
    /// The connections that the extension has marked as idle.
    idle: AtomicU64,
    pub(super) events: Hub,
}

impl Endpoint {
    pub(crate) fn new(
        key: EndpointKey,
        listen: ListenAddress,
        listed: &table::Endpoint,
        events: Hub,
    ) -> Self {
        Self {
            key,
            listen,
            id: listed.id.clone(),
            alias: alias(&listed.id),
            persistence: Persistence::default(),
            address: listed.address,
            is_private: AtomicBool::new(listed.is_private),
            fence: Fence::default(),
            counters: Counters::default(),
            results: Results::default(),
            membership: ArcSwapOption::empty(),
            is_member: AtomicBool::new(false),
            unanswered: Unanswered::default(),
            host: ArcSwapOption::empty(),
            leaving: AtomicBool::new(false),
            drained: AtomicBool::new(false),
            idle: AtomicU64::new(0),
            events,
        }
    }

    /// Applies the settings that change when a service starts or stops following a primary.
    pub(super) fn note_listing(&self, listener: &table::Listener, listed: &table::Endpoint) {
        self.is_private.store(listed.is_private, Ordering::Relaxed);
        self.fence.note_listener(listener);
    }

    /// Whether only the extension reaches it. Its connects then say nothing about the direct way to its host.
    pub(crate) fn is_private(&self) -> bool {
        self.is_private.load(Ordering::Relaxed)
    }

    pub(super) fn membership(&self) -> Option<Arc<Membership>> {
        let is_member = self.is_member.load(Ordering::Relaxed);
        is_member.then(|| self.membership.load_full())?
    }

    pub(super) fn set_membership(&self, membership: Option<Membership>) {
        self.is_member
            .store(membership.is_some(), Ordering::Relaxed);
        self.membership.store(membership.map(Arc::new));
    }

    pub(crate) fn active(&self) -> u64 {
        self.counters.active.load(Ordering::SeqCst)
    }

    /// The connections that a drain waits for.
    fn busy(&self) -> u64 {
        self.active()
            .saturating_sub(self.idle.load(Ordering::SeqCst))
    }

    /// Counts one more connection as idle.
    pub(crate) fn note_idle(&self) {
        self.idle.fetch_add(1, Ordering::SeqCst);
        self.tell_if_drained();
    }

    /// Takes back [`Endpoint::note_idle`].
    pub(crate) fn note_busy(&self) {
        self.idle.fetch_sub(1, Ordering::SeqCst);
        if self.is_leaving() {
            self.events.publish_change();
        }
    }

    pub(crate) fn host(&self) -> Option<Arc<Host>> {
        self.host.load_full()
    }

    /// Keeps the endpoint's host probed.
    pub(crate) fn note_use(&self) {
        if let Some(host) = &*self.host.load() {
            host.note_use();
        }
    }

    pub(super) fn set_host(&self, host: Option<Arc<Host>>) {
        self.host.store(host);
    }

    /// The endpoint's host, if new connections to the host must go through the extension.
    pub(crate) fn bypassed_host(&self) -> Option<Arc<Host>> {
        self.host.load_full().filter(|host| host.is_bypassed())
    }

    /// Records that a direct connect, which began at this time, has failed.
    pub(crate) fn note_direct_failure(&self, greeting: Option<proxy::Version>, begun: Instant) {
        if let Some(host) = &*self.host.load() {
            let endpoint = Witness {
                id: self.id.clone(),
                address: self.address,
                greeting,
                is_private: self.is_private(),
            };
            host.doubt(endpoint, begun);
        }
    }

    /// The report for an endpoint that gets no more connections.
    pub(crate) fn to_removed(&self) -> RemovedEndpoint {
        RemovedEndpoint {
            listen: self.listen,
            id: self.id.clone(),
            address: self.address,
            active: self.busy(),
        }
    }

    /// Marks that the endpoint gets no more connections. Reports when its last
    /// connection has ended, or immediately if there is none.
    pub(crate) fn leave(&self) {
        self.leaving.store(true, Ordering::SeqCst);
        self.tell_if_drained();
    }

    pub(crate) fn is_leaving(&self) -> bool {
        self.leaving.load(Ordering::SeqCst)
    }

    /// Marks that the endpoint may get connections again.
    pub(crate) fn stay(&self) {
        self.leaving.store(false, Ordering::SeqCst);
        self.drained.store(false, Ordering::SeqCst);
    }

    /// Called after each write that can make the condition true, to `leaving`,
    /// `idle` or `active`. All accesses are sequentially consistent: if two writes
    /// race, at least one caller sees both, and the swap lets only one caller
    /// report.
    fn tell_if_drained(&self) {
        if !self.is_leaving() || self.busy() > 0 {
            return;
        }
        if self.active() > 0 {
            self.events.publish_change();
        } else if !self.drained.swap(true, Ordering::SeqCst) {
            self.events.publish(Event::Drained {
                listen: self.listen,
                id: self.id.clone(),
            });
        }
    }
}

/// Finds an endpoint that returns while connections of its earlier listing still
/// exist. The endpoint keeps its counters.
pub(crate) fn find_removed(
    removed: &mut Vec<Arc<Endpoint>>,
    listen: ListenAddress,
    listed: &table::Endpoint,
) -> Option<Arc<Endpoint>> {
    let found = removed.iter().position(|endpoint| {
        endpoint.listen == listen
            && endpoint.id == listed.id
            && endpoint.address == listed.address
            && !endpoint.fence.is_raised()
    })?;
    Some(removed.swap_remove(found))
}

/// Counts a connection at its endpoint, from the choice to the end.
#[derive(Debug)]
pub(crate) struct Lease {
    endpoint: Arc<Endpoint>,
    proxy_protocol: Option<proxy::Version>,
    pub(super) port: Arc<Port>,
    begun: Instant,
    mark: Mark,
    /// See [`Request::sticky`](crate::outlier::Request::sticky).
    pub(super) sticky: Option<u8>,
    pub(super) progress: Progress,
}

impl Lease {
    /// Call this only under the port's lock. A table that is applied under the
    /// same lock then finds every connection either counted or not yet
    /// assigned.
    pub(super) fn new(
        port: &Arc<Port>,
        choice: &Choice,
        key: EndpointKey,
        sticky: Option<u8>,
    ) -> Option<Self> {
        let tracked = choice.tracked.get(&key)?;
        let endpoint = Arc::clone(&tracked.endpoint);
        endpoint.note_use();
        endpoint.counters.active.fetch_add(1, Ordering::SeqCst);
        port.counters.active.fetch_add(1, Ordering::SeqCst);
        Some(Self {
            endpoint,
            proxy_protocol: tracked.proxy_protocol,
            port: Arc::clone(port),
            begun: Instant::now(),
            mark: Mark::default(),
            sticky,
            progress: choice.outliers.progress(),
        })
    }

    pub(crate) fn endpoint(&self) -> &Arc<Endpoint> {
        &self.endpoint
    }

    /// The version of the PROXY header that the endpoint expects, if any.
    pub(crate) fn proxy_protocol(&self) -> Option<proxy::Version> {
        self.proxy_protocol
    }

    /// When the endpoint was chosen.
    pub(crate) fn begun(&self) -> Instant {
        self.begun
    }

    pub(crate) fn count_connected(&self) {
        let took = self.begun.elapsed();
        self.endpoint
            .compare_connection(&self.mark, &self.port.counters);
        for counters in [&self.endpoint.counters, &self.port.counters] {
            counters.connections.fetch_add(1, Ordering::Relaxed);
            counters.connect_times.count(took);
        }
    }

    pub(crate) fn count_failure(&self) {
        self.endpoint
            .counters
            .connect_failures
            .fetch_add(1, Ordering::Relaxed);
        self.port
            .counters
            .connect_failures
            .fetch_add(1, Ordering::Relaxed);
    }

    pub(crate) fn count_moved(&self, moved: Moved) {
        self.mark.note_moved(&self.endpoint, moved);
        self.note_first_bytes(moved);
        for counters in [&self.endpoint.counters, &self.port.counters] {
            counters.add(moved);
        }
    }
}

impl Drop for Lease {
    fn drop(&mut self) {
        self.mark.clear(&self.endpoint);
        self.end_first_bytes(Reply::Abandoned);
        self.port.counters.active.fetch_sub(1, Ordering::SeqCst);
        self.endpoint.counters.active.fetch_sub(1, Ordering::SeqCst);
        self.endpoint.tell_if_drained();
    }
}
