//! The relay: accepts connections of containers and of other relays.
//!
//! It runs in the balancer's process, on separate threads. One task owns the sockets and the
//! table. Errors of the container network must not disturb published ports: they are part of the
//! relay's [`Status`], and the relay repeats every second what has failed.

use std::collections::HashMap;
use std::io;
use std::net::SocketAddr;
use std::os::fd::{AsFd, OwnedFd};
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures_util::future::BoxFuture;
use rustls::ClientConfig;
use serde::{Deserialize, Serialize};
use swarmlet_lb::choice::{Chooser, Failure};
use swarmlet_lb::table::{Endpoint, EndpointState, ListenAddress, Listener};
use swarmlet_lb::{Connecting, Extension, Opening, Transport};
use swarmlet_proto::identity::Identity;
use swarmlet_proto::tls::{self, TlsError};
use tokio::runtime::Runtime;
use tokio::sync::{mpsc, oneshot};
use tokio::time::{MissedTickBehavior, interval};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::datagrams::Datagrams;
use crate::inbound::Inbound;
use crate::index::Index;
use crate::link::Links;
pub use crate::outbound::SILENCE;
use crate::outbound::{Outbound, Published};
use crate::refusals::Refusals;
use crate::resolver::Resolver;
use crate::socket;
use crate::table::{self, ALL_PORTS, Table, TaskState};
use crate::tables::Tables;

/// Names of the sockets that a successor inherits.
pub const CONTAINERS_TCP: &str = "containers-tcp";
/// See [`CONTAINERS_TCP`].
pub const CONTAINERS_UDP: &str = "containers-udp";
/// See [`CONTAINERS_TCP`].
pub const CONTAINERS_UNLISTED: &str = "containers-unlisted";
/// See [`CONTAINERS_TCP`].
pub const PEERS: &str = "peers";

/// After this time the relay repeats what has failed.
const RETRY: Duration = Duration::from_secs(1);
/// Without connections and problems, it only has old links to close.
const REST: Duration = Duration::from_secs(5);
/// Maximum number of queued commands; each caller waits for its answer.
const QUEUE: usize = 16;

/// How a relay is started.
#[derive(Debug, Clone)]
pub struct Config {
    /// The directory with the node's certificate.
    pub certificates: PathBuf,
    /// Where the relays of other nodes connect to.
    pub listen: SocketAddr,
    /// Maximum number of connections that containers of this host and its balancer have through the
    /// relay at a time.
    pub max_connections: usize,
}

impl Config {
    /// Maximum number of connections unless the caller changes it. Far below the limit of open
    /// files that services have, most of which belongs to published ports.
    const MAX_CONNECTIONS: usize = 65_536;

    /// The usual configuration.
    #[must_use]
    pub fn new(certificates: PathBuf, listen: SocketAddr) -> Self {
        Self {
            certificates,
            listen,
            max_connections: Self::MAX_CONNECTIONS,
        }
    }
}

/// What the relay reports.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Status {
    /// Where the relays of other nodes connect to.
    #[serde(default)]
    pub listen: Option<SocketAddr>,
    /// The version of the table in force.
    pub version: u64,
    /// What does not work at the moment, and why.
    pub problems: Vec<String>,
}

/// A running relay.
pub struct Relay {
    /// Taken when the relay is dropped.
    runtime: Option<Runtime>,
    commands: mpsc::Sender<Command>,
    status: Arc<Mutex<Status>>,
    published: Arc<Published>,
    datagrams: Arc<Datagrams>,
    connections: TaskTracker,
}

enum Command {
    Apply(Table, oneshot::Sender<()>),
    Inherit(Vec<(String, OwnedFd)>, oneshot::Sender<()>),
    Sockets(oneshot::Sender<Vec<(String, Arc<OwnedFd>)>>),
    Retire(oneshot::Sender<()>),
}

impl Relay {
    /// Starts a relay without a table, on one thread for each core. Returns `None` and logs the
    /// reason if the threads cannot be started: published ports work without a relay.
    #[must_use]
    pub fn start(config: Config, chooser: Chooser) -> Option<Arc<dyn Extension>> {
        let runtime = tokio::runtime::Builder::new_multi_thread()
            .thread_name("relay")
            .enable_all()
            .build()
            .inspect_err(|error| tracing::error!(%error, "cannot start the relay"))
            .ok()?;
        let tables = Tables::default();
        let resolver = Arc::new(Resolver::new(tables.clone()));
        let links = Arc::new(Links::new(Arc::clone(chooser.budget())));
        let datagrams = Datagrams::new(tables.clone(), Arc::clone(&resolver), Arc::clone(&links));
        let datagrams = Arc::new(datagrams);
        let max_connections = config.max_connections;
        let connections = TaskTracker::new();
        let status = Arc::new(Mutex::new(Status {
            listen: Some(config.listen),
            ..Status::default()
        }));
        let retired = CancellationToken::new();
        let outbound = Arc::new(Outbound::new(
            chooser.clone(),
            tables.clone(),
            resolver,
            Arc::clone(&links),
            max_connections,
        ));
        let published = Arc::new(Published::new(&outbound));
        let owner = Owner {
            config,
            refusals: Refusals::new(tables.clone(), Arc::clone(&outbound)),
            outbound,
            inbound: Arc::new(Inbound::new(
                tables.clone(),
                Arc::clone(&datagrams),
                Arc::clone(chooser.budget()),
                retired.clone(),
            )),
            datagrams: Arc::clone(&datagrams),
            links,
            chooser,
            tables,
            certificate: None,
            client: None,
            inherited: HashMap::new(),
            listening: HashMap::new(),
            connections: connections.clone(),
            is_full: false,
            retired,
            status: Arc::clone(&status),
        };
        let (commands, queue) = mpsc::channel(QUEUE);
        runtime.spawn(owner.run(queue));
        Some(Arc::new(Self {
            runtime: Some(runtime),
            commands,
            status,
            published,
            datagrams,
            connections,
        }))
    }

    /// `None` only while the process ends.
    async fn ask<T>(&self, command: impl FnOnce(oneshot::Sender<T>) -> Command) -> Option<T> {
        let (reply, answer) = oneshot::channel();
        self.commands.send(command(reply)).await.ok()?;
        answer.await.ok()
    }
}

impl Extension for Relay {
    fn apply(&self, data: serde_json::Value) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            match serde_json::from_value(data) {
                Ok(table) => {
                    self.ask(|done| Command::Apply(table, done)).await;
                }
                // From a later version. A replaced relay must not end because of it.
                Err(error) => tracing::warn!(%error, "unreadable table, keeping the present one"),
            }
        })
    }

    fn connect(&self, host: &str, endpoint: &str, address: SocketAddr) -> Option<Connecting> {
        if !self.published.reaches(host) {
            return None;
        }
        let (reply, answer) = oneshot::channel();
        let published = Arc::clone(&self.published);
        let (node, task) = (host.to_owned(), endpoint.to_owned());
        let serve = published.serve(node, task, address.port(), reply);
        self.connections
            .spawn_on(serve, self.runtime.as_ref()?.handle());
        // There is no answer only while the process ends.
        Some(Box::pin(async {
            answer.await.unwrap_or(Err(Failure::Local))
        }))
    }

    fn open(&self, host: &str, endpoint: &str, address: SocketAddr) -> Option<Opening> {
        let published = self
            .published
            .reaches(host)
            .then(|| Arc::clone(&self.published))?;
        let (reply, answer) = oneshot::channel();
        let lend = published.lend(host.to_owned(), endpoint.to_owned(), address.port(), reply);
        self.connections
            .spawn_on(lend, self.runtime.as_ref()?.handle());
        Some(Box::pin(async {
            let lent = answer.await.unwrap_or(Err(Failure::Local))?;
            Ok(
                Box::new(lent.move_to_current_runtime().ok_or(Failure::Local)?)
                    as Box<dyn Transport>,
            )
        }))
    }

    fn tunnel(&self, host: &str, endpoint: &str, address: SocketAddr) -> Option<SocketAddr> {
        let runtime = self.runtime.as_ref()?.handle();
        let published = Some(&self.published).filter(|it| it.reaches(host))?;
        published.tunnel(runtime, host, endpoint, address.port())
    }

    fn sockets(&self) -> BoxFuture<'_, Vec<(String, Arc<OwnedFd>)>> {
        Box::pin(async { self.ask(Command::Sockets).await.unwrap_or_default() })
    }

    fn inherit(&self, sockets: Vec<(String, OwnedFd)>) -> BoxFuture<'_, ()> {
        Box::pin(async {
            self.ask(|done| Command::Inherit(sockets, done)).await;
        })
    }

    fn export_state(&self) -> serde_json::Value {
        serde_json::json!(self.datagrams.snapshot())
    }

    fn import_state(&self, state: serde_json::Value) {
        match serde_json::from_value(state) {
            Ok(snapshot) => self.datagrams.restore(snapshot),
            Err(error) => {
                tracing::warn!(%error, "unreadable UDP sessions: their clients get new tasks")
            }
        }
    }

    fn stop_listening(&self) -> BoxFuture<'_, ()> {
        Box::pin(async {
            self.ask(Command::Retire).await;
        })
    }

    fn until_idle(&self) -> BoxFuture<'_, ()> {
        Box::pin(async {
            self.connections.close();
            self.connections.wait().await;
        })
    }

    fn status(&self) -> serde_json::Value {
        let status = self.status.lock().unwrap_or_else(PoisonError::into_inner);
        serde_json::json!(*status)
    }
}

impl Drop for Relay {
    fn drop(&mut self) {
        if let Some(runtime) = self.runtime.take() {
            // Waiting for the threads would block those of the balancer.
            runtime.shutdown_background();
        }
    }
}

/// Owns everything that changes with tables.
struct Owner {
    config: Config,
    chooser: Chooser,
    tables: Tables,
    outbound: Arc<Outbound>,
    inbound: Arc<Inbound>,
    datagrams: Arc<Datagrams>,
    links: Arc<Links>,
    refusals: Refusals,
    /// [`Table::certificate`] when the node's identity was read.
    certificate: Option<u64>,
    client: Option<Arc<ClientConfig>>,
    inherited: HashMap<String, OwnedFd>,
    /// Duplicates of the sockets for containers and other relays, by name.
    listening: HashMap<&'static str, Arc<OwnedFd>>,
    connections: TaskTracker,
    /// Whether containers have opened as many connections as they may.
    is_full: bool,
    retired: CancellationToken,
    status: Arc<Mutex<Status>>,
}

impl Owner {
    async fn run(mut self, mut commands: mpsc::Receiver<Command>) {
        let mut tick = interval(RETRY);
        tick.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            let command = tokio::select! {
                command = commands.recv() => command,
                _ = tick.tick() => {
                    self.links.close_old();
                    let is_full = self.outbound.is_full(self.is_full);
                    if is_full != self.is_full || !self.status().problems.is_empty() {
                        self.is_full = is_full;
                        self.prepare();
                    } else if self.outbound.is_idle() {
                        tick.reset_after(REST);
                    }
                    continue;
                }
            };
            // The caller may no longer wait for the answer, here and below.
            match command {
                None => return,
                Some(Command::Apply(table, done)) => {
                    self.apply(table);
                    tick.reset();
                    let _ = done.send(());
                }
                Some(Command::Inherit(sockets, done)) => {
                    self.inherited.extend(sockets);
                    let _ = done.send(());
                }
                Some(Command::Sockets(reply)) => {
                    let sockets = self.listening.iter();
                    let sockets =
                        sockets.map(|(&name, socket)| (name.to_owned(), Arc::clone(socket)));
                    let _ = reply.send(sockets.collect());
                }
                Some(Command::Retire(done)) => {
                    self.retired.cancel();
                    self.listening.clear();
                    self.inherited.clear();
                    self.refusals.stop();
                    let _ = done.send(());
                }
            }
        }
    }

    fn apply(&mut self, table: Table) {
        let (listeners, ring_start) = (listeners(&table), table.ring_start);
        self.tables.set(Index::new(table));
        // Before clients are accepted, because an unknown port resets their connections.
        self.chooser.update_from(listeners, ring_start);
        self.prepare();
        self.tables.announce();
    }

    /// Does everything that can fail. Called again after a failure.
    fn prepare(&mut self) {
        let index = self.tables.current();
        let table = index.table();
        let mut problems = Vec::new();
        if self.certificate != Some(table.certificate) {
            match self.read_identity() {
                Ok(()) => self.certificate = Some(table.certificate),
                Err(error) => problems.push(format!("cannot use the node's certificate: {error}")),
            }
        }
        if let Some(client) = &self.client {
            self.links.update(&table.peers, client);
        }
        if !self.retired.is_cancelled() {
            for name in [CONTAINERS_TCP, CONTAINERS_UNLISTED, CONTAINERS_UDP, PEERS] {
                let listening = match name {
                    _ if self.listening.contains_key(name) => Ok(()),
                    CONTAINERS_UDP => self.receive_datagrams(),
                    PEERS => self.listen_for_peers(),
                    _ => self.listen_for_containers(name),
                };
                problems.extend(listening.err());
            }
            problems.dedup();
            if let Err(error) = self.refusals.update(table) {
                problems.push(format!(
                    "cannot refuse connections to closed ports: {error}"
                ));
            }
        }
        if self.is_full {
            problems.push(format!(
                "containers of this host have {} connections, the maximum: new ones wait until \
                 others end",
                self.config.max_connections
            ));
        }
        let status = Status {
            listen: Some(self.config.listen),
            version: table.version,
            problems,
        };
        if self.status().problems != status.problems {
            for problem in &status.problems {
                tracing::warn!(problem, "container network");
            }
        }
        *self.status() = status;
    }

    fn status(&self) -> MutexGuard<'_, Status> {
        self.status.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn read_identity(&mut self) -> Result<(), String> {
        let identity = Identity::load(&self.config.certificates)
            .map_err(|error| error.to_string())?
            .ok_or("there is none")?;
        let describe = |error: TlsError| error.to_string();
        let server = tls::relay_server_config(&identity).map_err(describe)?;
        let client = tls::relay_client_config(&identity).map_err(describe)?;
        self.inbound.set_tls(server);
        self.client = Some(Arc::new(client));
        Ok(())
    }

    fn listen_for_containers(&mut self, name: &'static str) -> Result<(), String> {
        let listener = match self.inherited.remove(name) {
            Some(socket) => socket::adopt(socket),
            None => socket::listen_for_containers(),
        };
        let listener = listener
            .and_then(|listener| self.keep(name, listener))
            .map_err(|error| format!("cannot take connections of containers: {error}"))?;
        let run = Arc::clone(&self.outbound).run(listener, self.connections.clone());
        self.accept(run);
        Ok(())
    }

    fn receive_datagrams(&mut self) -> Result<(), String> {
        let describe =
            |error: io::Error| format!("cannot exchange datagrams with containers: {error}");
        self.datagrams.open().map_err(describe)?;
        let socket = match self.inherited.remove(CONTAINERS_UDP) {
            Some(socket) => socket::adopt_datagrams(socket),
            None => socket::open_for_datagrams(),
        };
        let socket = socket.and_then(|socket| self.keep(CONTAINERS_UDP, socket));
        let socket = socket.map_err(describe)?;
        let run = Arc::clone(&self.datagrams).run(socket, self.connections.clone());
        self.accept(run);
        Ok(())
    }

    fn listen_for_peers(&mut self) -> Result<(), String> {
        let address = self.config.listen;
        let inherited = self.inherited.remove(PEERS).map(socket::adopt);
        let same = inherited.and_then(Result::ok).filter(|listener| {
            // The address is a setting, which may have changed.
            listener.local_addr().is_ok_and(|local| local == address)
        });
        let listener = same.map_or_else(|| socket::listen_for_peers(address), Ok);
        let listener = listener
            .and_then(|listener| self.keep(PEERS, listener))
            .map_err(|error| format!("cannot listen on {address}: {error}"))?;
        let run = Arc::clone(&self.inbound).run(listener, self.connections.clone());
        self.accept(run);
        Ok(())
    }

    /// Runs until another process takes over. The tracker waits for this, too, because the last client
    /// may have been accepted just before.
    fn accept(&self, run: impl Future<Output = ()> + Send + 'static) {
        let run = self.retired.clone().run_until_cancelled_owned(run);
        self.connections.spawn(run);
    }

    /// Keeps a duplicate for a successor.
    fn keep<T: AsFd>(&mut self, name: &'static str, socket: T) -> io::Result<T> {
        let duplicate = socket.as_fd().try_clone_to_owned()?;
        self.listening.insert(name, Arc::new(duplicate));
        Ok(socket)
    }
}

fn listeners(table: &Table) -> Vec<Listener> {
    let all = table.networks.iter().flat_map(|network| &network.services);
    all.flat_map(|service| listeners_of(service, &table.node))
        .collect()
}

/// What the balancer's code on this node needs to choose tasks: an entry for each open port of the service's address,
/// and one with [`ALL_PORTS`] and all tasks, for the ports that these have not listed.
pub fn listeners_of(service: &table::Service, node: &str) -> impl Iterator<Item = Listener> {
    let listed = service
        .ports
        .iter()
        .copied()
        .filter(|&port| port != ALL_PORTS);
    listed.chain([ALL_PORTS]).filter_map(move |port| {
        Some(Listener {
            listen: ListenAddress {
                ip: Some(service.address?.into()),
                ..port.into()
            },
            service: service.name.clone(),
            policy: service.policy,
            prefer_local: service.prefer_local,
            outlier_detection: service.outlier_detection,
            // The daemon closes the port if no task is expected.
            expects_endpoint: service.ports.contains(&port),
            opens_on_request: port == ALL_PORTS,
            follows_primary: service.primary.is_some(),
            accept_proxy: Vec::new(),
            endpoints: endpoints(service, node, port),
            tls: None,
            route: None,
        })
    })
}

fn endpoints(service: &table::Service, node: &str, port: u16) -> Vec<Endpoint> {
    let listening = service
        .tasks
        .iter()
        .filter(|task| port == ALL_PORTS || task.listens_on(port));
    listening
        .filter_map(|task| {
            let state = match &service.primary {
                _ if service.sends_to(task) => EndpointState::Ready,
                Some(primary) if primary.keeps(&task.id) => EndpointState::Draining,
                None if task.state == TaskState::Draining => EndpointState::Draining,
                _ => return None,
            };
            Some(Endpoint {
                id: task.id.clone(),
                address: (task.address, port).into(),
                weight: service.weights.get(&task.node).copied().unwrap_or(1),
                local: task.node == node,
                version: task.version,
                proxy_protocol: None,
                state,
                host: None,
                is_private: false,
            })
        })
        .collect()
}
