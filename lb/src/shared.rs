//! State that all parts of one balancer share.

use std::{
    net::SocketAddr,
    ops::RangeInclusive,
    sync::{
        Arc, OnceLock, Weak,
        atomic::{AtomicU32, AtomicU64, Ordering},
    },
};

use arc_swap::{ArcSwap, ArcSwapOption};
use tokio::{runtime::Handle, sync::Notify};
use tokio_util::{sync::CancellationToken, task::TaskTracker};

use crate::{
    access::{AccessLog, Log},
    budget::Budget,
    event::Hub,
    extension::{Connecting, Extension, Opening},
    port::{Endpoint, Splits},
    recent::Recent,
    room::Room,
    select::EndpointKey,
    settings::{AccessLogState, InForce, Settings, SilenceLimits},
    socket::ephemeral_ports,
    sources::Sources,
    timeouts::Timeouts,
};

/// The shared state; cheap to pass to every part.
#[derive(Debug)]
pub(crate) struct Shared {
    pub(crate) timeouts: Timeouts,
    pub(crate) events: Hub,
    /// A host has not answered, so others may be lost as well.
    pub(crate) unanswered: Notify,
    /// The number of tables that have fenced an endpoint of a published port.
    pub(crate) fencings: AtomicU64,
    /// Limits the number of client connections.
    pub(crate) room: Arc<Room>,
    /// Limits the memory for bytes in transit.
    pub(crate) budget: Arc<Budget>,
    /// Limits the connections of each source.
    pub(crate) sources: Arc<Sources>,
    /// How long connections may be silent.
    silence: ArcSwap<SilenceLimits>,
    pub(crate) access: ArcSwapOption<Log>,
    pub(crate) recent: Recent,
    /// The splits of the current table, for published ports and for the chooser.
    pub(crate) splits: ArcSwap<Splits>,
    /// Number of connections missing in the access log, including earlier log files.
    access_log_dropped: Arc<AtomicU64>,
    /// Maximum number of client connections if the settings do not specify it.
    default_connections: usize,
    /// Running probes and threads for HTTPS; only the shutdown waits for them.
    pub(crate) tasks: TaskTracker,
    /// Cancelled when the process ends.
    pub(crate) abort: CancellationToken,
    /// Ports that the kernel uses as source ports.
    pub(crate) ephemeral_ports: RangeInclusive<u16>,
    /// Lets engine threads, which are not tokio threads, start probes.
    pub(crate) runtime: Handle,
    /// Weak, because the extension uses this state.
    extension: OnceLock<Weak<dyn Extension>>,
    next_key: AtomicU64,
    next_listening_id: AtomicU32,
}

impl Shared {
    /// Call this on a tokio runtime. `default_connections` is the maximum number of
    /// client connections if the settings do not specify it.
    pub(crate) fn new(timeouts: Timeouts, settings: &Settings, default_connections: usize) -> Self {
        let shared = Self::with_defaults(timeouts, default_connections);
        shared.configure(settings);
        shared
    }

    fn with_defaults(timeouts: Timeouts, default_connections: usize) -> Self {
        let defaults = Settings::default();
        Self {
            timeouts,
            events: Hub::new(),
            unanswered: Notify::new(),
            fencings: AtomicU64::new(0),
            room: Arc::new(Room::new(default_connections)),
            budget: Arc::default(),
            sources: Arc::new(Sources::new(defaults.per_source)),
            silence: ArcSwap::default(),
            access: ArcSwapOption::empty(),
            recent: Recent::default(),
            splits: ArcSwap::default(),
            access_log_dropped: Arc::default(),
            default_connections,
            tasks: TaskTracker::new(),
            abort: CancellationToken::new(),
            ephemeral_ports: ephemeral_ports(),
            runtime: Handle::current(),
            extension: OnceLock::new(),
            next_key: AtomicU64::new(1),
            next_listening_id: AtomicU32::new(1),
        }
    }

    /// Applies settings to all later events. Connections are not interrupted, and an
    /// access log with an unchanged path continues. If the log cannot be written, the
    /// balancer retries and reports the error in [`Shared::in_force`].
    pub(crate) fn configure(&self, settings: &Settings) {
        self.room
            .set_limit(settings.max_connections.unwrap_or(self.default_connections));
        self.budget.set_limit(settings.buffered());
        self.sources.set_limits(settings.per_source);
        self.silence.store(Arc::new(settings.silence));
        let current = self.access.load();
        let target = current.as_ref().map(|log| log.target());
        if target != settings.access_log.as_ref() {
            let open = |target: &AccessLog| {
                Arc::new(Log::start(target, Arc::clone(&self.access_log_dropped)))
            };
            self.access.store(settings.access_log.as_ref().map(open));
        }
    }

    /// The settings currently in use, including the state of the access log.
    pub(crate) fn in_force(&self) -> InForce {
        let access = self.access.load();
        InForce {
            max_connections: self.room.limit() as u64,
            max_buffered: self.budget.limit() as u64,
            per_source: self.sources.limits(),
            silence: self.silence(),
            access_log: access.as_ref().map(|log| AccessLogState {
                path: log.target().path.clone(),
                format: log.target().format,
                error: log.error(),
            }),
        }
    }

    pub(crate) fn silence(&self) -> SilenceLimits {
        **self.silence.load()
    }

    /// Number of connections missing in the access log.
    pub(crate) fn access_log_dropped(&self) -> u64 {
        self.access_log_dropped.load(Ordering::Relaxed)
    }

    /// Makes it possible to reach endpoints through the extension. Call this once.
    pub(crate) fn set_extension(&self, extension: &Arc<dyn Extension>) {
        self.extension.get_or_init(|| Arc::downgrade(extension));
    }

    /// Connects through the extension if the endpoint's host does not accept direct connections. Returns
    /// `None` if the caller must connect to the endpoint's address.
    pub(crate) fn bypass_for(&self, endpoint: &Endpoint) -> Option<Connecting> {
        if endpoint.is_private() {
            let host = endpoint.host();
            let connecting =
                host.and_then(|it| self.bypass(&it.id, &endpoint.id, endpoint.address));
            // A direct connect could reach only another program.
            let failed =
                || -> Connecting { Box::pin(async { Err(crate::extension::Failure::Unanswered) }) };
            return Some(connecting.unwrap_or_else(failed));
        }
        let host = endpoint.bypassed_host()?;
        self.bypass(&host.id, &endpoint.id, endpoint.address)
    }

    /// The shorter way for the threads of HTTPS. After `None`, continue with [`Shared::bypass_for`].
    pub(crate) fn opening_for(&self, endpoint: &Endpoint) -> Option<Opening> {
        let host = if endpoint.is_private() {
            endpoint.host()
        } else {
            endpoint.bypassed_host()
        }?;
        self.extension
            .get()?
            .upgrade()?
            .open(&host.id, &endpoint.id, endpoint.address)
    }

    /// Connects to an endpoint through the extension. Returns `None` if this is not possible.
    pub(crate) fn bypass(
        &self,
        host: &str,
        endpoint: &str,
        address: SocketAddr,
    ) -> Option<Connecting> {
        let extension = self.extension.get()?.upgrade()?;
        extension.connect(host, endpoint, address)
    }

    /// Where the datagrams for an endpoint go; `None` if it is private and the extension cannot reach it.
    pub(crate) fn datagrams_for(&self, endpoint: &Endpoint) -> Option<SocketAddr> {
        if !endpoint.is_private() {
            return Some(endpoint.address);
        }
        let extension = self.extension.get()?.upgrade()?;
        extension.tunnel(&endpoint.host()?.id, &endpoint.id, endpoint.address)
    }

    /// What limits clients that wait for an endpoint.
    pub(crate) fn limits(&self) -> (&Timeouts, &Room) {
        (&self.timeouts, &self.room)
    }

    pub(crate) fn next_key(&self) -> EndpointKey {
        EndpointKey(self.next_key.fetch_add(1, Ordering::Relaxed))
    }

    /// Unique until four thousand million sockets were opened.
    pub(crate) fn next_listening_id(&self) -> u32 {
        self.next_listening_id.fetch_add(1, Ordering::Relaxed)
    }
}
