//! Starts the agent and connects its parts.
//!
//! ```text
//!   managers <──session──> Session ──assignments──> Worker ──steps──> Runtime
//!                            │  ^                     │
//!                       table│  │reports, statuses <──┘
//!                            v  │
//!                          Router ──tables──> TableSink
//! ```

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use swarmlet_core::endpoints::Table;
use swarmlet_core::expulsion::Expulsion;
use swarmlet_core::model::{ClusterId, NodeId, NodeProblem, Place, Resources, Task};
use swarmlet_proto::convert::LenientReader;
use swarmlet_proto::transport::IdentityStore;
use tokio::sync::{Mutex, watch};
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout_at};
use tokio_util::sync::CancellationToken;

use crate::blobs::Blobs;
use crate::bulk::Carrier;
use crate::cleaner::Cleaner;
use crate::connection::Connection;
use crate::connector::Connector;
use crate::credentials::Credentials;
use crate::description::{GenericResources, NodeFacts};
use crate::diagnosis::{self, Told, Watched, Watcher};
use crate::evictor;
use crate::executor::Executor;
use crate::files::{Files, Vault};
use crate::membership::Membership;
use crate::network::HostNetwork;
use crate::packet_filter::PacketFilter;
use crate::ports::{Ports, SavedPorts};
use crate::publisher::Publisher;
use crate::random::random;
use crate::routing::{Router, SinkReport, TableSink};
use crate::runtime::{Runtime, Scope, plain_files};
use crate::session::{Farewell, Session, followed_by};
use crate::store::{Kept, Store, StoreError};
use crate::task_use;
use crate::worker::{StartProgress, StartTaskError, Worker, WorkerHandle};

/// Time limit for leaving the cluster. Users choose the grace periods of their services, which may be longer, but a
/// forced leave must return in a reasonable time.
const LEAVE_DEADLINE: Duration = Duration::from_secs(120);

/// The other tasks get at least this long, even if single writers have used up that limit. The command waits for 180 s.
const LEAVE_REST: Duration = Duration::from_secs(45);

/// How long `task start` waits for the container, and how often it looks. The image is usually on the node.
const START_DEADLINE: Duration = Duration::from_secs(60);
const START_POLL: Duration = Duration::from_millis(100);

/// Settings of an agent.
#[derive(Debug, Clone)]
pub struct AgentConfig {
    /// The agent's own directory, an absolute path. It is created if missing.
    pub data_dir: PathBuf,
    /// The daemon's socket for Docker's API.
    pub docker_socket: PathBuf,
    /// The node's identifier.
    pub node: NodeId,
    /// The node's cluster.
    pub cluster: ClusterId,
    /// Address at which other nodes reach this node's tasks.
    pub advertise: IpAddr,
    /// Local address on which tasks get their ports. It differs from `advertise` behind NAT.
    pub local: IpAddr,
    /// Host name.
    pub hostname: String,
    /// First and last port of the range for tasks.
    pub task_ports: (u16, u16),
    /// TCP ports on which the node's daemon listens.
    pub daemon_ports: Vec<u16>,
    /// Resources that are reserved for the system and not available to tasks.
    pub reserve: Resources,
    /// Generic resources of the node, such as GPUs.
    pub generic: GenericResources,
    /// Local resources to monitor, besides the container engine.
    pub watched: Watched,
    /// Managers to try if none are known from an earlier session.
    pub managers: Vec<SocketAddr>,
}

impl AgentConfig {
    /// Host name, addresses, ports and resources of the node.
    #[must_use]
    pub fn facts(&self) -> NodeFacts {
        // The port is only known once the agent is running.
        self.facts_with(0)
    }

    fn facts_with(&self, probe_port: u16) -> NodeFacts {
        NodeFacts {
            hostname: self.hostname.clone(),
            advertise: self.advertise,
            task_ports: self.task_ports,
            daemon_ports: self.daemon_ports.clone(),
            probe_port,
            reserve: self.reserve.clone(),
            generic: self.generic.clone(),
        }
    }

    fn check(&self) -> Result<(), AgentError> {
        if !self.data_dir.is_absolute() {
            return Err(AgentError::RelativePath(self.data_dir.clone()));
        }
        let (first, last) = self.task_ports;
        if first == 0 || first > last {
            return Err(AgentError::TaskPorts(first, last));
        }
        Ok(())
    }

    fn place(&self) -> Place {
        Place {
            node: self.node.clone(),
            hostname: self.hostname.clone(),
            address: self.advertise,
        }
    }

    /// Each call opens the store of blobs anew, so an agent calls this once.
    fn scope(&self) -> Scope {
        Scope {
            cluster: self.cluster.clone(),
            node: self.node.clone(),
            hostname: self.hostname.clone(),
            advertise: self.local,
            dir: self.data_dir.join("tasks"),
            files: plain_files::directory(&self.node),
            docker_socket: self.docker_socket.clone(),
            blobs: Blobs::new(self.data_dir.join("blobs")),
        }
    }
}

/// Why an agent cannot start or leave.
#[derive(Debug, thiserror::Error)]
pub enum AgentError {
    /// A relative path. It depends on the working directory, which tasks do not share.
    #[error("the agent's directory {0} is not an absolute path")]
    RelativePath(PathBuf),
    /// The port range is empty.
    #[error("invalid range of task ports {0}-{1}: expected FIRST-LAST within 1-65535")]
    TaskPorts(u16, u16),
    /// The agent's directory cannot be used.
    #[error("cannot use the agent's directory")]
    Store(#[from] StoreError),
    /// Some tasks did not end in time.
    #[error(
        "not all tasks were removed within {} s; the container engine or a task may hang: stop the containers that \
         `docker ps` still lists",
        LEAVE_DEADLINE.as_secs()
    )]
    TasksLeft,
}

/// A running agent. Dropping it stops the agent, and its tasks continue to run.
pub struct Agent {
    worker: WorkerHandle,
    runtime: Arc<dyn Runtime>,
    scope: Scope,
    store: Store,
    /// The managers from the configuration, or those that were suggested since.
    suggested: watch::Sender<Vec<SocketAddr>>,
    filter: PacketFilter,
    connected: watch::Receiver<Connection>,
    problems: watch::Receiver<Vec<NodeProblem>>,
    table: watch::Receiver<Option<Arc<Table>>>,
    farewell: Farewell,
    stop: CancellationToken,
    parts: Mutex<JoinSet<()>>,
}

/// The parts that open a separate connection to a manager for each request: for logs, commands in containers and bulk data.
fn streams(
    identities: &IdentityStore,
    runtime: &Arc<dyn Runtime>,
    scope: &Scope,
    sink: &Arc<dyn TableSink>,
    stop: &CancellationToken,
) -> (Publisher, Executor, Carrier) {
    let parts = || {
        (
            identities.clone(),
            runtime.clone(),
            scope.clone(),
            stop.clone(),
        )
    };
    let (identities, runtime, scope, stop) = parts();
    let publisher = Publisher::new(identities, runtime, scope, sink.clone(), stop);
    let (identities, runtime, scope, stop) = parts();
    let executor = Executor::new(identities, runtime, scope, stop);
    let (identities, runtime, scope, stop) = parts();
    (
        publisher,
        executor,
        Carrier::new(identities, runtime, scope, stop),
    )
}

impl AgentConfig {
    /// `stored` is the table from the disk, which `vault` has opened.
    fn router(
        &self,
        store: &Store,
        (vault, stored): (Vault, Option<Arc<Table>>),
        sink: Arc<dyn TableSink>,
        worker: &WorkerHandle,
    ) -> Router {
        Router {
            node: self.node.clone(),
            local: self.local,
            store: store.clone(),
            stored,
            vault,
            sink,
            worker: worker.clone(),
        }
    }
}

impl Agent {
    /// Starts the agent: adopts running containers, applies the last table, and then keeps a session with a manager.
    /// The start itself needs no manager.
    ///
    /// # Errors
    /// [`AgentError`] if the configuration or the directory cannot be used.
    #[expect(clippy::too_many_lines, reason = "it only connects the parts")]
    pub async fn start(
        config: AgentConfig,
        identities: IdentityStore,
        runtime: Arc<dyn Runtime>,
        sink: Arc<dyn TableSink>,
        network: Arc<dyn HostNetwork>,
    ) -> Result<Self, AgentError> {
        config.check()?;
        let store = Store::open(&config.data_dir)?;
        let kept = load(store.clone()).await;
        let (vault, files) = open_files(&config, &identities).await?;
        let (ports, probe, probe_port) = open_ports(&config, kept.ports, kept.table.as_ref());
        let managers = first_managers(kept.managers, &config);
        let suggested = watch::Sender::new(config.managers.clone());
        let (connection, connected) = watch::channel(Connection::default());
        let scope = config.scope();
        scope.blobs.connect(identities.clone(), connected.clone());
        let (to_watcher, told_of_cluster) = watch::channel(Told::default());
        let (watcher, views) = Watcher::new(
            config.place(),
            runtime.clone(),
            config.watched.clone(),
            told_of_cluster,
            connected.clone(),
            managers.clone(),
        );
        let (worker, handle, told) = Worker::new(
            scope.clone(),
            runtime.clone(),
            network.clone(),
            store.clone(),
            ports,
            kept.tasks,
            connected.clone(),
        );
        let table = kept.table.and_then(|table| vault.open_table(table));
        let (tables, table) = watch::channel(table.map(Arc::new));
        let (dir, own) = (&config.data_dir, config.advertise);
        let filter =
            PacketFilter::new(dir, own, runtime.kind(), kept.sources, identities.clone()).await;
        filter.set_table(table.borrow().as_deref());
        let (worker, watcher) = (
            worker.with_filter(filter.clone()),
            watcher.with_identity(identities.clone()),
        );
        let (to_session, reports) = watch::channel(SinkReport::default());
        let stored = (vault, table.borrow().clone());
        let router = config.router(&store, stored, sink.clone(), &handle);
        let stop = CancellationToken::new();
        let farewell = Farewell::default();
        let (publisher, executor, carrier) = streams(&identities, &runtime, &scope, &sink, &stop);
        let cleaner = Cleaner::new(&runtime, &scope, &identities, &connected);
        let credentials = Credentials::new(&scope, &identities, &connected, &store, &suggested);
        evictor::start(&runtime, &scope, told.reservations, &stop);
        let session = Session {
            agent: random(),
            sink,
            publisher,
            executor,
            carrier,
            identities,
            facts: config.facts_with(probe_port),
            runtime: runtime.clone(),
            network: network.support(),
            store: store.clone(),
            worker: handle.clone(),
            managers,
            suggested: suggested.subscribe(),
            membership: Membership::new(kept.incarnation),
            statuses: told.statuses,
            engine: told.engine,
            reports,
            tables,
            confirmed: None,
            connected: connection,
            views: views.clone(),
            told: to_watcher,
            volumes: watch::Sender::default(),
            farewell: farewell.clone(),
            reader: LenientReader::default(),
            expulsion: Expulsion::default(),
            started: Instant::now(),
            logged: BTreeMap::new(),
        };
        let mut parts = JoinSet::new();
        parts.extend(credentials.clone().map(|it| it.run(stop.clone())));
        let worker = worker.with_files(files).with_credentials(credentials);
        parts.spawn(worker.run(stop.clone()));
        let connector = Connector {
            host: network,
            worker: handle.clone(),
            runtime: runtime.clone(),
            scope: scope.clone(),
        };
        parts.spawn(connector.run(table.clone(), stop.clone()));
        parts.spawn(router.run(table.clone(), to_session, stop.clone()));
        parts.spawn(session.run(stop.clone()));
        parts.spawn(watcher.run(stop.clone()));
        parts.spawn(cleaner.run(stop.clone()));
        parts.spawn(
            filter
                .clone()
                .run(table.clone(), store.clone(), stop.clone()),
        );
        let greeter = filter.clone();
        let greet = move |stream, source| greeter.greet(stream, source);
        parts.extend(probe.map(|listener| diagnosis::answer(listener, greet, stop.clone())));
        Ok(Self {
            worker: handle,
            runtime,
            scope,
            store,
            suggested,
            filter,
            connected,
            problems: views.problems,
            table,
            farewell,
            stop,
            parts: Mutex::new(parts),
        })
    }

    /// The latest routing table, from a manager or from the disk.
    #[must_use]
    pub fn table(&self) -> Option<Arc<Table>> {
        self.table.borrow().clone()
    }

    /// The known managers, with or without a session. This reads a small file.
    #[must_use]
    pub fn managers(&self) -> Vec<SocketAddr> {
        followed_by(self.store.managers(), self.suggested.borrow().clone())
    }

    /// Names managers to try if those of the last session do not answer.
    pub fn suggest(&self, managers: Vec<SocketAddr>) {
        self.suggested.send_replace(managers);
    }

    /// State of the connection to the managers.
    #[must_use]
    pub fn connected(&self) -> watch::Receiver<Connection> {
        self.connected.clone()
    }

    /// All known problems: of the whole cluster during a session, otherwise of this node only.
    #[must_use]
    pub fn problems(&self) -> watch::Receiver<Vec<NodeProblem>> {
        self.problems.clone()
    }

    /// The local volumes of the tasks that this node is to run. It needs no manager.
    pub async fn volumes(&self) -> BTreeSet<String> {
        let tasks = load(self.store.clone()).await.tasks;
        let wanted = tasks.iter().filter(|task| task.is_member());
        wanted.flat_map(|task| task.volumes()).collect()
    }

    /// Each running [part](Task::parts) of a task, with its CPU time and its bytes of memory. It needs no manager.
    pub async fn usage(&self) -> Vec<(Task, Duration, u64)> {
        let (store, runtime) = (self.store.clone(), self.runtime.kind());
        let read = move || {
            let tasks = store.tasks();
            let running = tasks
                .iter()
                .flat_map(|task| task_use::running(&task.id, &task.status));
            let readings = task_use::Readings::take(runtime, running.collect());
            let parts = tasks.iter().flat_map(Task::parts);
            parts
                .filter_map(|part| {
                    readings
                        .of(&part.id)
                        .map(|(cpu, memory)| (part, cpu, memory))
                })
                .collect()
        };
        tokio::task::spawn_blocking(read).await.unwrap_or_default()
    }

    /// Has the blobs that only this node holds copied to other nodes, before it leaves. Returns the number of those that
    /// have no other copy yet.
    ///
    /// # Errors
    /// No manager answers.
    pub async fn hand_over_blobs(&self) -> Result<u32, tonic::Status> {
        self.scope.blobs.hand_over().await
    }

    /// Starts a single writer that waits for a manager, and returns once its container runs. `name` is that of the task or
    /// of its service.
    ///
    /// # Errors
    /// [`StartTaskError`] if no such task waits, or its container does not run in time.
    pub async fn start_task(&self, name: &str) -> Result<(), StartTaskError> {
        let end = Instant::now() + START_DEADLINE;
        while let StartProgress::Starting(progress) = self.worker.start_task(name).await? {
            if Instant::now() >= end {
                return Err(StartTaskError::NotRunning(progress));
            }
            tokio::time::sleep(START_POLL).await;
        }
        Ok(())
    }

    /// Stops the agent. Its tasks continue to run.
    pub async fn stop(&self) {
        self.stop.cancel();
        let mut parts = self.parts.lock().await;
        while let Some(part) = parts.join_next().await {
            if let Err(error) = part {
                tracing::error!(%error, "a background task of the agent failed");
            }
        }
    }

    /// Keeps the anonymous volumes of all tasks that are removed from now on.
    pub fn keep_volumes(&self) {
        self.runtime.keep_volumes();
    }

    /// Leaves the cluster: tells the managers, stops and removes every task, stops the agent, and deletes its stored
    /// data.
    ///
    /// # Errors
    /// [`AgentError::TasksLeft`] if tasks do not end in time. The agent has stopped then, and its stored data still
    /// exists, so that leaving can be tried again.
    pub async fn leave(&self) -> Result<(), AgentError> {
        let end = Instant::now() + LEAVE_DEADLINE;
        // The managers start the successors as soon as they are told. The other tasks stop after that, so that they get no
        // new connections.
        if timeout_at(end, self.worker.stop_writers()).await.is_ok() {
            self.farewell.say().await;
        }
        let end = end.max(Instant::now() + LEAVE_REST);
        let left = timeout_at(end, self.worker.leave()).await;
        self.stop().await;
        left.map_err(|_| AgentError::TasksLeft)?;
        self.filter.remove();
        if let Err(error) = self
            .runtime
            .tidy_networks(&self.scope, &BTreeSet::new())
            .await
        {
            tracing::warn!(%error, "cannot remove the container networks from the engine");
        }
        if swarmlet_primitives::drill::current().is_some() {
            self.remove_drill_volumes().await;
        }
        plain_files::remove_all(&self.scope);
        self.store.wipe()?;
        Ok(())
    }

    /// In a drill, the runtime lists only the volumes that this drill has created. No later cluster uses one that stays.
    async fn remove_drill_volumes(&self) {
        for volume in self.runtime.volumes().await.unwrap_or_default().volumes {
            let (name, identity) = (&volume.reported.name, &volume.reported.identity);
            if let Err(error) = self.runtime.remove_volume(name, identity).await {
                tracing::warn!(volume = name, %error, "cannot remove a volume of the drill");
            }
        }
    }
}

async fn load(store: Store) -> Kept {
    let read = tokio::task::spawn_blocking(move || store.load()).await;
    read.unwrap_or_else(|error| {
        tracing::error!(%error, "cannot read the agent's saved files");
        Kept::default()
    })
}

/// Opens the secrets and configs that an earlier agent has sealed.
async fn open_files(
    config: &AgentConfig,
    identities: &IdentityStore,
) -> Result<(Vault, Files), StoreError> {
    let (dir, identity) = (config.data_dir.clone(), identities.identity());
    let opened = tokio::task::spawn_blocking(move || Vault::open(&dir, &identity.key)).await;
    let failed = |error: tokio::task::JoinError| {
        StoreError::new(&config.data_dir, std::io::Error::other(error))
    };
    let (vault, contents) = opened.map_err(failed)??;
    let files = Files::new(
        vault.clone(),
        contents,
        plain_files::directory(&config.node),
    );
    Ok((vault, files))
}

/// The managers of the last session, and the node's own. The other configured ones may have been replaced long ago, and
/// waiting for each of them would take so long that the node counts as down.
fn first_managers(kept: Vec<SocketAddr>, config: &AgentConfig) -> Vec<SocketAddr> {
    let mut configured = config.managers.clone();
    configured.retain(|address| kept.is_empty() || address.ip() == config.advertise);
    followed_by(kept, configured)
}

/// The ports for tasks, and the listener for the probes of other nodes with its port (zero without one).
fn open_ports(
    config: &AgentConfig,
    saved: SavedPorts,
    table: Option<&Table>,
) -> (Ports, Option<std::net::TcpListener>, u16) {
    let mut ports = Ports::new(&config.node, config.local, config.task_ports, saved);
    let listeners = table.into_iter().flat_map(|table| &table.listeners);
    ports.avoid(listeners.map(|listener| listener.listen.port));
    let probe = ports.for_probes();
    let bound = probe.as_ref().and_then(|probe| probe.local_addr().ok());
    (ports, probe, bound.map_or(0, |address| address.port()))
}
