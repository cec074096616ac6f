//! The node's balancer, a separate process. This module starts and monitors it, and sends it
//! the tables.
//!
//! The balancer outlives the daemon, so that the ingress mesh works while the daemon restarts.
//! A daemon that starts adopts the running balancer. One task owns all state; [`Balancer`] is
//! its handle.
//!
//! ```text
//!            no process answers                    any error
//! searching ────────────────────▶ start a process ──▶ connected ──────────▶ searching
//!     └────── a process answers (adopted) ───────────────▲ │
//!                                                        └─┘ hand-over
//! ```
//!
//! No error ends a process, because clients are connected through it. One that does not answer is replaced,
//! finishes its connections, and stops listening as soon as it answers again.
//!
//! This process holds duplicates of the listening sockets ([`listener_cache`]), so clients wait in the
//! sockets' queues while no balancer runs. A hand-over happens by `swarmlet lb restart`, or if
//! the adopted balancer is outdated. The second process listens on the same sockets
//! before the first one stops, and the first one finishes its connections ([`retired`]).
//!
//! # Replacing the balancer
//!
//! The balancer opens the listening sockets, and passes duplicates over the control socket (`SCM_RIGHTS`,
//! `lb/src/control/keeper.rs`). When a listener leaves the table, the daemon closes its duplicates before the balancer
//! gets the table. Otherwise the balancer could not bind a port that moves to another address.
//!
//! - *After a crash*, a new process gets the sockets before its first table.
//! - *In a hand-over*, the daemon moves the old process's control socket to another path. The new process gets sockets
//!   and table, and accepts from the same queues. The old process then stops listening. It still receives every table,
//!   and reports its draining endpoints until its last connection ends.
//! - *A process that does not answer* gets a successor in the same way. Until it answers again and stops listening,
//!   both accept clients, and the old process uses its last table. The daemon assumes that it has connections to all
//!   draining endpoints, so their tasks stop only after the drain timeout.
//! - *A restarted daemon* finds all balancer processes by their control sockets. It does not have the listening sockets
//!   of a process that does not answer, so it waits for this process.

mod assumed;
mod attendant;
mod clients;
pub(crate) mod discovery;
#[cfg(test)]
mod fake;
mod find;
mod hand_over;
mod link;
mod listener_cache;
mod outdated;
mod owner;
mod process;
mod retired;
mod splits;
mod translate;
mod unit;

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::AtomicU32;
use std::time::Duration;

use futures_util::future::BoxFuture;
use swarmlet_agent::network::{HostNetwork, NoNetwork};
use swarmlet_agent::runtime::log::{LogLine, LogQuery};
use swarmlet_agent::{Alarm, Duty, RoutedTable, SinkError, SinkReport, TableSink};
use swarmlet_core::model::{RequestTotals, TaskId};
use swarmlet_core::usage::Traffic;
use swarmlet_lb::status::{KernelPathStatus, PortError, Status};
use swarmlet_proto::identity::Identity;
use swarmlet_proto::v1;
use tokio::sync::{mpsc, oneshot, watch};

use crate::kernel_path::Forwarder;
use crate::network::{self, ContainerNetwork, HostKernel, NO_TABLE};
use listener_cache::ListenerCache;
use owner::Owner;
pub(crate) use process::Launch;
use retired::Generations;

/// Maximum number of queued requests. Only the agent, the metrics page and the command line
/// send requests.
const QUEUE: usize = 16;

/// A handle to the balancer.
#[derive(Clone)]
pub(crate) struct Balancer {
    requests: mpsc::Sender<Request>,
    reports: watch::Receiver<SinkReport>,
    condition: watch::Receiver<Condition>,
    pid: Arc<AtomicU32>,
    failed_hosts: watch::Sender<Vec<String>>,
    bypassed_hosts: watch::Sender<Vec<String>>,
    /// Its relay runs in the balancer's process. Otherwise the reason why there is none.
    network: Result<Arc<ContainerNetwork>, String>,
    kernel_path: Arc<Forwarder>,
    /// The control socket of the listening process.
    control: Arc<Path>,
}

/// Whether the balancer forwards.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Condition {
    /// No balancer answers.
    Down,
    /// The balancer forwards all ports except these.
    Up(Vec<PortError>),
}

/// Process ids of a balancer and its successor.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Restarted {
    pub(crate) before: u32,
    pub(crate) after: u32,
}

enum Request {
    Apply(Box<RoutedTable>, oneshot::Sender<Result<(), SinkError>>),
    Generations(oneshot::Sender<Vec<Status>>),
    Restart(
        Option<Duration>,
        oneshot::Sender<Result<Restarted, SinkError>>,
    ),
    Stop(oneshot::Sender<()>),
}

impl Balancer {
    /// Adopts a running balancer or starts one. An adopted balancer gets the current settings.
    ///
    /// `http_port` is the port of the health page, which other nodes' balancers probe. `kernel` can
    /// have a container network, or says why this node has none.
    pub(crate) fn start(
        launch: Launch,
        http_port: u16,
        kernel: Result<HostKernel, String>,
    ) -> Self {
        let (generations_out, generations) = watch::channel(Vec::new());
        let (published_out, published) = watch::channel(None);
        let port = launch.relay.map_or(0, |listen| listen.port());
        let kernel_path = match &kernel {
            Ok(_) => Forwarder::start(network::engine_routes),
            Err(problem) => Forwarder::unsupported(problem),
        };
        let network = kernel.map(|kernel| {
            let forwarder = kernel_path.clone();
            let network = ContainerNetwork::start(kernel, port, generations, published, forwarder);
            Arc::new(network)
        });
        let relayed = match &network {
            Ok(network) => network.relayed(),
            Err(_) => watch::channel(NO_TABLE).1,
        };
        let (requests, queue) = mpsc::channel(QUEUE);
        let (reports_out, reports) = watch::channel(SinkReport::default());
        let (condition_out, condition) = watch::channel(Condition::Down);
        let pid = Arc::new(AtomicU32::new(0));
        let (failed_hosts, bypassed_hosts) = (watch::Sender::default(), watch::Sender::default());
        let control = launch.layout.lb_socket().into();
        let owner = Owner {
            pid: pid.clone(),
            failed_hosts: failed_hosts.clone(),
            bypassed_hosts: bypassed_hosts.clone(),
            launch,
            http_port,
            table: None,
            listeners: ListenerCache::default(),
            retired: Generations::new(),
            superseded: Vec::new(),
            generations: generations_out,
            published: published_out,
            relayed,
            forwarded: kernel_path.progress(),
            kernel_path: kernel_path.clone(),
            reports: reports_out,
            condition: condition_out,
            without_unit: Alarm::new(Duty::BalancerUnit),
            outdated: Alarm::new(Duty::BalancerUpgrade),
        };
        tokio::spawn(owner.run(queue));
        Self {
            requests,
            reports,
            condition,
            pid,
            failed_hosts,
            bypassed_hosts,
            network,
            kernel_path: Arc::new(kernel_path),
            control,
        }
    }

    /// Connects this node's containers with others.
    pub(crate) fn network(&self) -> Arc<dyn HostNetwork> {
        match &self.network {
            Ok(network) => network.clone(),
            Err(problem) => Arc::new(NoNetwork::new(problem)),
        }
    }

    /// # Errors
    /// Why this node has no container network.
    pub(crate) fn has_network(&self) -> Result<(), &String> {
        self.network.as_ref().map(drop)
    }

    /// Makes the relay use a certificate for its next connections.
    pub(crate) fn use_certificate(&self, identity: &Identity) {
        if let Ok(network) = &self.network {
            network.use_certificate(identity);
        }
    }

    /// Process id of the listening balancer; zero before the first one.
    pub(crate) fn pid(&self) -> Arc<AtomicU32> {
        self.pid.clone()
    }

    /// Announces the nodes to which a client's connect has just failed.
    pub(crate) fn failed_hosts(&self) -> watch::Sender<Vec<String>> {
        self.failed_hosts.clone()
    }

    /// The nodes whose tasks the balancer reaches only through the relay.
    pub(crate) fn bypassed_hosts(&self) -> watch::Sender<Vec<String>> {
        self.bypassed_hosts.clone()
    }

    /// The balancer's current condition and its changes.
    pub(crate) fn condition(&self) -> watch::Receiver<Condition> {
        self.condition.clone()
    }

    /// The status of each running process: first the listening one, then those that finish
    /// their connections. Empty if no balancer answers.
    pub(crate) async fn generations(&self) -> Vec<Status> {
        let (answer, statuses) = oneshot::channel();
        if self
            .requests
            .send(Request::Generations(answer))
            .await
            .is_err()
        {
            return Vec::new();
        }
        statuses.await.unwrap_or_default()
    }

    /// The same, with the kernel path and its connections in the status of the listening process.
    pub(crate) async fn status(&self) -> Vec<Status> {
        let (mut generations, ()) = tokio::join!(self.generations(), self.kernel_path.count());
        if let (Some(listening), Some(kernel_path)) = (generations.first_mut(), self.kernel_path())
        {
            listening.include(kernel_path);
        }
        generations
    }

    /// The status of the kernel path at its last count; `None` if it is neither chosen nor loaded.
    pub(crate) fn kernel_path(&self) -> Option<KernelPathStatus> {
        self.kernel_path.status()
    }

    /// Replaces the process with a new one. The old one has `patience` to finish its
    /// connections; `None` sets no limit.
    ///
    /// # Errors
    /// No balancer runs, or the new one does not start; then the old one continues.
    pub(crate) async fn restart(&self, patience: Option<Duration>) -> Result<Restarted, SinkError> {
        let gone = || SinkError("the daemon is shutting down".to_owned());
        let (answer, restarted) = oneshot::channel();
        let request = Request::Restart(patience, answer);
        self.requests.send(request).await.map_err(|_| gone())?;
        restarted.await.map_err(|_| gone())?
    }

    /// Stops the balancer's process and the task behind this handle, and removes the container
    /// network and the kernel path from the kernel.
    pub(crate) async fn stop(&self) {
        self.kernel_path.remove().await;
        let (answer, stopped) = oneshot::channel();
        if self.requests.send(Request::Stop(answer)).await.is_ok() {
            // If the task is gone, there is nothing to stop.
            let _ = stopped.await;
        }
        if let Ok(network) = &self.network {
            network.remove().await;
        }
    }
}

impl TableSink for Balancer {
    fn apply(&self, table: RoutedTable) -> BoxFuture<'_, Result<(), SinkError>> {
        Box::pin(async move {
            let gone = || SinkError("the daemon is shutting down".to_owned());
            let (answer, applied) = oneshot::channel();
            // The kernel path follows the managers even while no balancer runs.
            if table.is_confirmed {
                self.kernel_path.set_ports(translate::kernel_ports(&table));
            }
            let request = Request::Apply(Box::new(table), answer);
            self.requests.send(request).await.map_err(|_| gone())?;
            let applied = applied.await.map_err(|_| gone())?;
            // The engine may give the address of a container that has left this table to the next one.
            self.kernel_path.settle().await;
            applied
        })
    }

    fn reports(&self) -> watch::Receiver<SinkReport> {
        self.reports.clone()
    }

    fn traffic(&self) -> BoxFuture<'_, Option<BTreeMap<String, Traffic>>> {
        Box::pin(clients::traffic(&self.control, self.kernel_path()))
    }

    fn task_requests(&self) -> BoxFuture<'_, Option<BTreeMap<TaskId, RequestTotals>>> {
        Box::pin(clients::task_requests(&self.control))
    }

    fn requests(
        &self,
        filter: v1::RequestFilter,
        query: LogQuery,
    ) -> BoxFuture<'_, Result<Vec<LogLine>, SinkError>> {
        Box::pin(async move {
            clients::requests(&self.control, filter, query)
                .await
                .map_err(|error| SinkError(error.to_string()))
        })
    }
}
