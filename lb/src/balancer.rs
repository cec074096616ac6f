//! The task that owns the table and the listeners.
//!
//! The task processes one command at a time. It compares each new table with the
//! current state and applies only the differences. It also retries ports that could
//! not be bound.

mod hosts;
mod liveness;
mod published;
mod way;

use std::{
    collections::{BTreeMap, HashMap},
    net::{IpAddr, SocketAddr},
    os::fd::OwnedFd,
    sync::{Arc, atomic::Ordering},
};

use tokio::{
    sync::{mpsc, oneshot},
    time::{Instant, sleep_until},
};

use self::{hosts::Hosts, published::Published};
use crate::{
    choice::Chooser,
    clock::now_ms,
    engine::Workers,
    event::Event,
    https::Https,
    port::{Endpoint, Port, fence_removed},
    settings::Settings,
    shared::Shared,
    status::{
        Ack, OutlierReason, PortError, ProgramFile, RecentRequest, RemovedEndpoint, RequestQuery,
        Served, Status, Summary,
    },
    table::{ListenAddress, Protocol, Table, TableError},
    udp::Udp,
};

/// Maximum number of queued commands. Each sender waits for its answer, so the
/// control connections never need more.
const QUEUE: usize = 64;

/// Why a table was not applied.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum ApplyError {
    #[error("table {offered} is older than table {current}, which is in use")]
    Old { offered: u64, current: u64 },
    #[error("table {version} is not valid: {error}")]
    Invalid { version: u64, error: TableError },
}

/// Listening sockets of an earlier balancer, by protocol and address.
pub(crate) type Inherited = BTreeMap<(Protocol, SocketAddr), OwnedFd>;

/// A listening socket of this balancer.
#[derive(Debug)]
pub(crate) struct OpenSocket {
    /// Increases with each opened socket.
    pub(crate) id: u32,
    /// The listener that it belongs to.
    pub(crate) listen: ListenAddress,
    pub(crate) address: SocketAddr,
    pub(crate) socket: Arc<OwnedFd>,
}

/// A handle to the balancer's task; cheap to clone.
#[derive(Debug, Clone)]
pub(crate) struct Handle(mpsc::Sender<Command>, Arc<Udp>);

/// The balancer's task has ended, which happens only while the process ends.
#[derive(Debug, Clone, Copy, thiserror::Error)]
#[error("the balancer has ended")]
pub(crate) struct Ended;

#[derive(Debug)]
enum Command {
    SetTable(Table, oneshot::Sender<Result<Ack, ApplyError>>),
    Status(oneshot::Sender<Status>),
    Summary(oneshot::Sender<Summary>),
    Served(oneshot::Sender<Vec<Served>>),
    Requests(RequestQuery, oneshot::Sender<Vec<RecentRequest>>),
    Sockets(u32, oneshot::Sender<Vec<OpenSocket>>),
    Inherit(Inherited, oneshot::Sender<()>),
    Configure(Settings, oneshot::Sender<()>),
    StopListening(oneshot::Sender<()>),
    HostChanged(String),
}

/// A handle that does not keep the balancer's task alive.
#[derive(Debug, Clone)]
pub(crate) struct WeakHandle(mpsc::WeakSender<Command>);

impl WeakHandle {
    /// Reports that a host was lost or is back.
    pub(crate) async fn host_changed(&self, id: &str) {
        if let Some(balancer) = self.0.upgrade() {
            // The task ends only with the process.
            let _ = balancer.send(Command::HostChanged(id.to_owned())).await;
        }
    }
}

impl Handle {
    /// Applies a table. Once this returns, each new connection uses this table to
    /// choose its endpoint.
    pub(crate) async fn set_table(&self, table: Table) -> Result<Result<Ack, ApplyError>, Ended> {
        self.ask(|reply| Command::SetTable(table, reply)).await
    }

    pub(crate) async fn status(&self) -> Result<Status, Ended> {
        self.ask(Command::Status).await
    }

    pub(crate) async fn summary(&self) -> Result<Summary, Ended> {
        self.ask(Command::Summary).await
    }

    pub(crate) async fn served(&self) -> Result<Vec<Served>, Ended> {
        self.ask(Command::Served).await
    }

    pub(crate) async fn requests(&self, query: RequestQuery) -> Result<Vec<RecentRequest>, Ended> {
        self.ask(|reply| Command::Requests(query, reply)).await
    }

    /// The sockets that were opened after the socket with this id, oldest first; 0
    /// for all.
    pub(crate) async fn sockets(&self, after: u32) -> Result<Vec<OpenSocket>, Ended> {
        self.ask(|reply| Command::Sockets(after, reply)).await
    }

    /// Offers inherited sockets to the next table. Sockets that the table does not
    /// name are closed.
    pub(crate) async fn inherit(&self, sockets: Inherited) -> Result<(), Ended> {
        self.ask(|reply| Command::Inherit(sockets, reply)).await
    }

    pub(crate) fn udp(&self) -> &Udp {
        &self.1
    }

    /// Applies settings to all later events.
    pub(crate) async fn configure(&self, settings: Settings) -> Result<(), Ended> {
        self.ask(|reply| Command::Configure(settings, reply)).await
    }

    /// Closes all listening sockets for good. Existing connections continue.
    pub(crate) async fn stop_listening(&self) -> Result<(), Ended> {
        self.ask(Command::StopListening).await
    }

    async fn ask<T>(
        &self,
        command: impl FnOnce(oneshot::Sender<T>) -> Command,
    ) -> Result<T, Ended> {
        let (reply, answer) = oneshot::channel();
        self.0.send(command(reply)).await.map_err(|_| Ended)?;
        answer.await.map_err(|_| Ended)
    }
}

/// Starts the balancer's task, with an empty table. It ends when the last
/// handle is dropped.
pub(crate) fn spawn(
    shared: Arc<Shared>,
    workers: Arc<Workers>,
    chooser: Chooser,
    ingress: Vec<IpAddr>,
) -> Handle {
    let (sender, receiver) = mpsc::channel(QUEUE);
    let balancer = Balancer {
        hosts: Hosts::start(&shared),
        https: Arc::new(Https::new(Arc::clone(&shared), workers.count())),
        udp: Arc::new(Udp::new(Arc::clone(&shared))),
        shared,
        workers,
        chooser,
        ingress,
        version: 0,
        published: BTreeMap::new(),
        inherited: Inherited::new(),
        weak: WeakHandle(sender.downgrade()),
        removed: Vec::new(),
        told_errors: Vec::new(),
        has_unbound: false,
        retry_at: Instant::now(),
        shutting_down: false,
        started_at_ms: now_ms(),
    };
    let handle = Handle(sender, Arc::clone(&balancer.udp));
    tokio::spawn(balancer.run(receiver));
    handle
}

struct Balancer {
    shared: Arc<Shared>,
    workers: Arc<Workers>,
    https: Arc<Https>,
    udp: Arc<Udp>,
    /// Connections of an extension count at their endpoints, too.
    chooser: Chooser,
    ingress: Vec<IpAddr>,
    version: u64,
    published: BTreeMap<ListenAddress, Published>,
    /// Sockets that wait for the first table.
    inherited: Inherited,
    hosts: Hosts,
    /// For the tasks that probe hosts.
    weak: WeakHandle,
    /// Endpoints that are in no table but had connections at the last check.
    removed: Vec<Arc<Endpoint>>,
    /// The port errors that subscribers were last told.
    told_errors: Vec<PortError>,
    /// Whether a port is not bound. Unlike the errors, this includes redirects.
    has_unbound: bool,
    /// When to retry ports that are not bound.
    retry_at: Instant,
    shutting_down: bool,
    started_at_ms: u64,
}

impl Balancer {
    async fn run(mut self, mut commands: mpsc::Receiver<Command>) {
        loop {
            let command = tokio::select! {
                command = commands.recv() => command,
                () = sleep_until(self.retry_at), if self.has_unbound => {
                    self.retry_failed().await;
                    continue;
                }
            };
            match command {
                None => return,
                // A client that has disconnected needs no answer, here and below.
                Some(Command::SetTable(table, reply)) => {
                    let _ = reply.send(self.set_table(table).await);
                }
                Some(Command::Status(reply)) => {
                    let _ = reply.send(self.status());
                }
                Some(Command::Summary(reply)) => {
                    let _ = reply.send(self.summary());
                }
                Some(Command::Served(reply)) => {
                    // The daemon asks regularly. On a port without clients, nothing else ends an avoidance.
                    self.avoided();
                    let _ = reply.send(
                        self.published
                            .values()
                            .flat_map(Published::served)
                            .collect(),
                    );
                }
                Some(Command::Requests(query, reply)) => {
                    let _ = reply.send(self.shared.recent.read(&query));
                }
                Some(Command::Sockets(after, reply)) => {
                    let _ = reply.send(self.sockets(after));
                }
                Some(Command::HostChanged(id)) => self.note_host(&id),
                Some(Command::Inherit(sockets, reply)) => {
                    self.inherited.extend(sockets);
                    let _ = reply.send(());
                }
                Some(Command::Configure(settings, reply)) => {
                    self.shared.configure(&settings);
                    tracing::info!(?settings, "settings applied");
                    let _ = reply.send(());
                }
                Some(Command::StopListening(reply)) => {
                    self.stop_listening().await;
                    let _ = reply.send(());
                }
            }
        }
    }

    async fn set_table(&mut self, table: Table) -> Result<Ack, ApplyError> {
        if table.version < self.version && !table.may_go_back {
            return Err(ApplyError::Old {
                offered: table.version,
                current: self.version,
            });
        }
        table.validate().map_err(|error| ApplyError::Invalid {
            version: table.version,
            error,
        })?;
        let begun = Instant::now();
        self.removed.retain(|endpoint| endpoint.active() > 0);
        self.hosts.take_over(&table, &self.shared, &self.weak);
        let closes_ports = self.close_unlisted(&table);
        self.update(&table);
        for (_, port) in self.published.values().flat_map(Published::listeners) {
            port.set_ring_start(table.ring_start);
        }
        if fence_removed(&self.removed, table.listeners.iter()) {
            // The engines read this with the snapshot below.
            self.shared.fencings.fetch_add(1, Ordering::SeqCst);
        }
        self.set_splits(&table);
        self.version = table.version;
        // A balancer that shuts down still learns which endpoints drain:
        // connections that it has accepted may not have chosen an endpoint yet, and
        // drained endpoints must be reported.
        if !self.shutting_down {
            if closes_ports {
                // The engines still hold the closed sockets. These would block a listener
                // that has moved from all addresses to one, or back.
                self.publish().await;
            }
            self.bind_new();
        }
        self.publish().await;
        tracing::info!(
            version = self.version,
            ports = self.published.len(),
            unbound = self.told_errors.len(),
            took_us = u64::try_from(begun.elapsed().as_micros()).unwrap_or(u64::MAX),
            "table applied"
        );
        Ok(Ack {
            version: self.version,
            port_errors: self.told_errors.clone(),
        })
    }

    fn set_splits(&self, table: &Table) {
        let before = self.shared.splits.load_full();
        if before.is_empty() && table.splits.is_empty() {
            return;
        }
        let splits = Arc::new(before.next(&table.splits));
        self.shared.splits.store(Arc::clone(&splits));
        for (listener, port) in self.published.values().flat_map(Published::listeners) {
            port.set_splits(&splits, listener);
        }
        self.chooser.renew_splits();
    }

    /// Closes the ports that the table does not list. Returns whether there were any.
    fn close_unlisted(&mut self, table: &Table) -> bool {
        let listed = table.addresses();
        let before = self.published.len();
        for (_, mut gone) in self
            .published
            .extract_if(.., |listen, _| !listed.contains(listen))
        {
            gone.vacate(None, &mut self.removed);
        }
        self.published.len() < before
    }

    fn update(&mut self, table: &Table) {
        self.https.set_certificates(table);
        let new = |listen: &ListenAddress| Published::new(*listen, &self.shared, &self.udp);
        let mut by_address: HashMap<_, Vec<_>> = HashMap::new();
        for listener in &table.listeners {
            by_address
                .entry(listener.listen)
                .or_default()
                .push(listener);
        }
        for (&listen, listed) in &by_address {
            let published = self.published.entry(listen).or_insert_with_key(new);
            let redirected = table.redirected(listen);
            published.update(listed, redirected, &self.https, &mut self.removed);
            // Hosts are looked up again even if the listener is unchanged, because the
            // table may have new hosts.
            for (listener, port) in published.listeners() {
                port.set_hosts(|id| self.hosts.get(id).cloned(), listener);
            }
        }
        let redirects = table.redirects.iter();
        for redirect in redirects.filter(|one| !by_address.contains_key(&one.listen)) {
            let target = self.published.get(&redirect.to).and_then(Published::front);
            let published = self
                .published
                .entry(redirect.listen)
                .or_insert_with_key(new);
            let both = target.zip(table.redirected(redirect.listen));
            let front = both.map(|(target, redirected)| target.redirecting(redirected));
            published.vacate(front, &mut self.removed);
        }
        let secure = table.redirects.iter().filter_map(|redirect| {
            let gate = self.published.get(&redirect.to)?.gate();
            Some((redirect.listen, Arc::downgrade(gate)))
        });
        self.https.set_secure_gates(secure.collect());
        self.https.close_unwanted();
    }

    /// The ports of all listeners.
    fn ports(&self) -> impl Iterator<Item = &Port> {
        let listeners = self.published.values().flat_map(Published::listeners);
        listeners.map(|(_, port)| &**port)
    }

    fn note_host(&self, id: &str) {
        if let Some(host) = self.hosts.get(id) {
            for port in self.ports() {
                port.note_host(host);
            }
        }
    }

    /// Binds the ports that are new in the table. Ports that failed before wait for
    /// the retry timer; otherwise frequent tables would cause frequent retries.
    fn bind_new(&mut self) {
        for published in self.published.values_mut() {
            published.bind_new(&self.ingress, &mut self.inherited);
        }
        self.inherited.clear();
        if !self.has_unbound {
            self.retry_at = Instant::now() + self.shared.timeouts.bind_retry;
        }
        self.tell_errors();
    }

    async fn retry_failed(&mut self) {
        for published in self.published.values_mut() {
            published.retry_failed();
        }
        self.retry_at = Instant::now() + self.shared.timeouts.bind_retry;
        self.publish().await;
        self.tell_errors();
    }

    /// Makes the engines and the thread for UDP listen on exactly the bound sockets. Once this returns,
    /// sockets that are no longer bound are closed, and no engine will act on a
    /// choice that was made before the present table.
    async fn publish(&self) {
        let published = self.published.values();
        let (tcp, udp) = published
            .flat_map(Published::listening)
            .partition(|one| one.gate.port.listen().protocol == Protocol::Tcp);
        tokio::join!(self.workers.publish(tcp), self.udp.publish(udp));
    }

    /// Reports which ports are not bound, if that has changed.
    fn tell_errors(&mut self) {
        self.has_unbound = self.published.values().any(|one| one.error().is_some());
        let errors: Vec<PortError> = self
            .published
            .values()
            .filter(|published| !published.is_redirect())
            .filter_map(Published::error)
            .collect();
        if errors != self.told_errors {
            for error in &errors {
                tracing::warn!(port = %error.listen, reason = error.reason, "port not bound");
            }
            self.told_errors.clone_from(&errors);
            self.shared.events.publish(Event::PortErrors { errors });
        }
    }

    async fn stop_listening(&mut self) {
        self.shutting_down = true;
        // No more retries: the balancer is shutting down and binds nothing.
        self.has_unbound = false;
        self.told_errors.clear();
        for published in self.published.values_mut() {
            published.stop_listening();
        }
        self.inherited.clear();
        self.udp.part().await;
        self.publish().await;
        self.https.part();
        self.shared.events.publish(Event::ShuttingDown);
    }

    fn sockets(&self, after: u32) -> Vec<OpenSocket> {
        let published = self.published.values();
        let mut sockets: Vec<_> = published
            .flat_map(Published::sockets)
            .filter(|(_, listening)| listening.id > after)
            .map(|(address, listening)| OpenSocket {
                id: listening.id,
                listen: listening.gate.port.listen(),
                address,
                socket: Arc::clone(&listening.socket),
            })
            .collect();
        sockets.sort_unstable_by_key(|socket| socket.id);
        sockets
    }

    fn summary(&mut self) -> Summary {
        let removed = self.removed_in_use();
        let draining = self.ports().flat_map(Port::draining);
        Summary {
            table_version: self.version,
            port_errors: self.told_errors.clone(),
            leaving: draining
                .chain(removed)
                .chain(self.chooser.leaving())
                .collect(),
            splits: self.shared.splits.load().counts(),
            failed_hosts: self.hosts.take_failed(),
            bypassed_hosts: self.hosts.bypassed(),
            avoided: self.avoided(),
            extension: None,
        }
    }

    fn avoided(&self) -> Vec<(String, OutlierReason)> {
        let published = self.ports().flat_map(Port::avoided);
        let in_networks = self.chooser.outliers().into_iter();
        published
            .chain(in_networks.map(|outlier| (outlier.id, outlier.reason)))
            .collect()
    }

    fn removed_in_use(&mut self) -> Vec<RemovedEndpoint> {
        self.removed.retain(|endpoint| endpoint.active() > 0);
        self.removed.iter().map(|one| one.to_removed()).collect()
    }

    fn status(&mut self) -> Status {
        let removed = self.removed_in_use();
        Status {
            table_version: self.version,
            program: env!("CARGO_PKG_VERSION").to_owned(),
            program_file: ProgramFile::own(),
            pid: std::process::id(),
            started_at_ms: self.started_at_ms,
            shutting_down: self.shutting_down,
            buffered: self.shared.budget.held() as u64,
            access_log_dropped: self.shared.access_log_dropped(),
            settings: self.shared.in_force(),
            listeners: self
                .published
                .values()
                .flat_map(Published::status)
                .collect(),
            removed,
            network_outliers: self.chooser.outliers(),
            extension: None,
            kernel_path: None,
        }
    }
}

#[cfg(test)]
mod tests;
