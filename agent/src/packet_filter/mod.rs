//! The node's packet filter: keeps other clients from its task ports, and its tasks from the instance metadata service.
//!
//! ```text
//! worker ──ports, containers──┐
//! table ──nodes, networks─────┼▶ rules ─▶ one table of nftables
//! introductions ──sources─────┘
//! ```
//!
//! [`swarmlet_core::task_ports`] decides which clients are admitted, and lists the invariants. The table outlives the
//! daemon. After a boot, no container runs before the worker has called [`PacketFilter::protect`].

mod introduction;
mod nftables;
mod rules;

use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::Path;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use swarmlet_aws::Metadata;
use swarmlet_core::endpoints::Table;
use swarmlet_core::model::{Protocol, RuntimeKind, Task, TaskState};
use swarmlet_core::task_ports::{Sources, TaskPortClients};
use swarmlet_proto::clock::now;
use swarmlet_proto::transport::IdentityStore;
use tokio::net::{TcpSocket, TcpStream};
use tokio::sync::{Semaphore, watch};
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

pub(crate) use self::introduction::introduce;
use self::nftables::Chain;
pub(crate) use self::rules::{ContainerAddress, GuardedTasks};
use crate::alarm::{Alarm, Duty};
use crate::runtime::RuntimeError;
use crate::store::Store;

/// Task ports are open for at most this long after another program has removed the rules.
const CHECK_EVERY: Duration = Duration::from_secs(1);

/// Anyone can begin a handshake. A node whose turn is refused tries again with its next test.
const MAX_INTRODUCTIONS: usize = 64;

/// The kernel answers a connection on loopback before `connect` returns.
const TRIAL_TIMEOUT: Duration = Duration::from_millis(50);

/// A cheap handle to the filter.
#[derive(Clone)]
pub(crate) struct PacketFilter(Arc<Shared>);

struct Shared {
    /// The node's advertised address.
    own: IpAddr,
    /// The addresses of the metadata service to block. Empty if the node's tasks share the host's network.
    metadata: Vec<SocketAddr>,
    /// Whether the host is known to have such a service, so that tasks must not start without the filter.
    has_metadata: bool,
    identities: IdentityStore,
    introductions: Arc<Semaphore>,
    inputs: watch::Sender<Inputs>,
    kernel: Mutex<Kernel>,
}

#[derive(Default)]
struct Inputs {
    tasks: GuardedTasks,
    clients: Option<TaskPortClients>,
    sources: Sources,
}

struct Kernel {
    table_name: String,
    table: Option<nftables::Table>,
    /// The rules that this process has set.
    chains: Vec<Chain>,
}

impl PacketFilter {
    /// Changes nothing in the kernel yet. `dir` is the agent's directory.
    pub(crate) async fn new(
        dir: &Path,
        own: IpAddr,
        runtime: RuntimeKind,
        sources: Sources,
        identities: IdentityStore,
    ) -> Self {
        let has_containers = runtime == RuntimeKind::Docker;
        let has_metadata = has_containers && Metadata::find().is_some();
        let metadata = if has_metadata || (has_containers && !own.is_loopback()) {
            Metadata::socket_addresses().await
        } else {
            Vec::new()
        };
        // A later node in this directory replaces the table, and another node of this host has its own.
        let digest = swarmlet_proto::blobs::digest_of(dir.as_os_str().as_encoded_bytes());
        Self(Arc::new(Shared {
            own,
            metadata,
            // A cluster on loopback, such as the demo, may run without root.
            has_metadata: has_metadata && !own.is_loopback(),
            identities,
            introductions: Arc::new(Semaphore::new(MAX_INTRODUCTIONS)),
            inputs: watch::Sender::new(Inputs {
                sources,
                ..Inputs::default()
            }),
            kernel: Mutex::new(Kernel {
                table_name: format!("swarmlet_{:.8}", digest.hex()),
                table: None,
                chains: Vec::new(),
            }),
        }))
    }

    pub(crate) fn set_tasks(&self, tasks: GuardedTasks) {
        self.0.inputs.send_if_modified(|inputs| {
            let is_new = inputs.tasks != tasks;
            inputs.tasks = tasks;
            is_new
        });
    }

    pub(crate) fn set_table(&self, table: Option<&Table>) {
        let clients = table.map(|table| &table.task_port_clients);
        self.0.inputs.send_if_modified(|inputs| {
            let is_new = inputs.clients.as_ref() != clients;
            if is_new {
                inputs.clients = clients.cloned();
                clients.inspect(|clients| inputs.sources.follow(clients, now()));
            }
            is_new
        });
    }

    /// Returns once the rules for the latest [tasks](Self::set_tasks) are in force.
    ///
    /// # Errors
    /// [`RuntimeError::Rejected`] if they cannot be set, and `task` needs them.
    pub(crate) async fn protect(&self, task: &Task) -> Result<(), RuntimeError> {
        let Err(error) = self.enforce().await else {
            return Ok(());
        };
        let (danger, way_out) = if task.has_task_ports() && self.0.filters_ports() {
            ("any client could connect to its task port", "")
        } else if self.0.has_metadata && !task.spec.may_reach_metadata() {
            let way_out = ", or allow this with --instance-metadata";
            ("it could use the IAM role of its host", way_out)
        } else {
            return Ok(());
        };
        Err(RuntimeError::Rejected(format!(
            "the task cannot start, because {danger}, and the node cannot set rules of nftables ({error}): on that node, \
             run `swarmlet doctor`{way_out}"
        )))
    }

    /// Answers a test connection of another node.
    pub(crate) fn greet(&self, stream: TcpStream, source: IpAddr) {
        let (shared, source) = (Arc::clone(&self.0), source.to_canonical());
        let inputs = self.0.inputs.borrow();
        let is_unconfirmed = inputs
            .sources
            .is_unconfirmed(inputs.clients.as_ref(), source, now());
        if is_unconfirmed
            && !shared.own.is_loopback()
            && let Ok(turn) = Arc::clone(&shared.introductions).try_acquire_owned()
        {
            tokio::spawn(async move {
                match introduction::demand(stream, &shared.identities).await {
                    Ok(node) => shared
                        .inputs
                        .send_modify(|inputs| inputs.sources.confirm(&node, source, now())),
                    Err(error) => {
                        tracing::debug!(%source, %error, "a client has shown no certificate")
                    }
                }
                drop(turn);
            });
        }
    }

    /// Keeps the rules in force until `stop` is cancelled.
    pub(crate) async fn run(
        self,
        mut tables: watch::Receiver<Option<Arc<Table>>>,
        store: Store,
        stop: CancellationToken,
    ) {
        if self.0.own.is_loopback() && self.0.metadata.is_empty() {
            return;
        }
        let (alarm, unsaved) = (Alarm::new(Duty::PacketFilter), Alarm::new(Duty::Save));
        let mut inputs = self.0.inputs.subscribe();
        let mut saved = Sources::default();
        loop {
            let sources = inputs.borrow_and_update().sources.clone();
            match self.enforce().await {
                Err(error) if self.0.has_metadata || self.0.filters_ports() => alarm.raise(error),
                _ => alarm.clear(),
            }
            let is_saved = saved.was_enforced == sources.was_enforced
                && saved.confirmed.keys().eq(sources.confirmed.keys());
            if !is_saved && unsaved.note(store.save_sources(&sources).await).is_some() {
                saved = sources;
            }
            tokio::select! {
                () = stop.cancelled() => return,
                Ok(()) = tables.changed() => self.set_table(tables.borrow_and_update().as_deref()),
                Ok(()) = inputs.changed() => {}
                () = sleep(CHECK_EVERY) => {}
            }
        }
    }

    /// Removes the rules, for a node that has left its cluster.
    pub(crate) fn remove(&self) {
        let kernel = self.0.kernel.lock().unwrap_or_else(PoisonError::into_inner);
        let table = kernel.table.as_ref().filter(|_| !kernel.chains.is_empty());
        if let Some(Err(error)) = table.map(nftables::Table::remove) {
            tracing::warn!(%error, table = kernel.table_name, "cannot remove a table of nftables");
        }
    }

    async fn enforce(&self) -> io::Result<()> {
        if self.0.own.is_loopback() && self.0.metadata.is_empty() {
            return Ok(());
        }
        let shared = Arc::clone(&self.0);
        // A transaction waits for those of other programs.
        tokio::task::spawn_blocking(move || {
            let mut kernel = shared.kernel.lock().unwrap_or_else(PoisonError::into_inner);
            kernel.enforce(shared.chains())
        })
        .await?
    }
}

impl Shared {
    fn filters_ports(&self) -> bool {
        let inputs = self.inputs.borrow();
        let admitted = inputs
            .sources
            .admitted(inputs.clients.as_ref(), self.own, now());
        admitted.is_some()
    }

    fn chains(&self) -> Vec<Chain> {
        let inputs = self.inputs.borrow();
        let admitted = inputs
            .sources
            .admitted(inputs.clients.as_ref(), self.own, now());
        rules::chains(&inputs.tasks, admitted.as_ref(), &self.metadata)
    }
}

impl Kernel {
    fn enforce(&mut self, chains: Vec<Chain>) -> io::Result<()> {
        let table = match &mut self.table {
            Some(table) => table,
            closed => closed.insert(nftables::Table::open(self.table_name.clone())?),
        };
        if self.chains == chains {
            // The sets belong to their rules, so no other program can change them.
            let count: usize = chains.iter().map(|chain| chain.rules.len()).sum();
            if table.count_rules().is_ok_and(|found| found == count) {
                return Ok(());
            }
            tracing::debug!("restoring the packet filter");
        }
        table.replace(&chains)?;
        self.chains = chains;
        Ok(())
    }
}

/// Connects to a task port of the node at `own` as another client would. Returns the port and whether the filter has
/// dropped the connection; `None` if no port must be closed. `dir` is the agent's directory.
pub async fn try_task_port(dir: &Path, own: IpAddr) -> Option<(u16, bool)> {
    let kept = Store::at(dir).load();
    let clients = kept.table.map(|table| table.task_port_clients)?;
    kept.sources.admitted(Some(&clients), own, now())?;
    let mut guarded = GuardedTasks::default();
    for task in kept
        .tasks
        .iter()
        .filter(|task| task.status.state == TaskState::Running)
    {
        guarded.add_ports(
            Some(task),
            kept.ports.held.get(&task.id).map_or(&[], Vec::as_slice),
        );
    }
    let (_, port, _) = guarded
        .ports
        .into_iter()
        .find(|port| port.0 == Protocol::Tcp)?;
    Some((port, drops_other_clients(port).await.ok()?))
}

/// Whether this host drops the connections of clients outside the cluster to a TCP port.
///
/// # Errors
/// The trial has no socket.
pub async fn drops_other_clients(port: u16) -> io::Result<bool> {
    let socket = TcpSocket::new_v4()?;
    socket.bind((rules::TRIAL_SOURCE, 0).into())?;
    // A refusal is an answer too: the task listens on another address of this host.
    let answer = timeout(
        TRIAL_TIMEOUT,
        socket.connect((Ipv4Addr::LOCALHOST, port).into()),
    );
    Ok(answer.await.is_err())
}
