//! Passes endpoint tables to the balancer. Takes tables from the session or from the disk, adapts them to this node,
//! and returns the balancer's acknowledgements.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use swarmlet_core::endpoints::{
    Endpoint, EndpointState, Https, KernelKey, ListenAddress, Listener, Split, Table,
};
use swarmlet_core::model::{
    LbPolicy, NodeId, OutlierReason, PortOptions, PortProblem, PrimaryClaim, ProxyProtocol,
    RequestTotals, TaskId,
};
use swarmlet_core::release::Counted;
use swarmlet_core::usage::Traffic;
use swarmlet_primitives::{Backoff, RingStart};
use swarmlet_proto::v1;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use crate::alarm::{Alarm, Duty};
pub use crate::bound::reachable;
use crate::cause::chain;
use crate::files::Vault;
use crate::runtime::log::{LogLine, LogQuery};
use crate::store::Store;
use crate::worker::{LocalClaim, LocalEndpoints, WorkerHandle};

/// Receives tables; implemented by the balancer.
pub trait TableSink: Send + Sync {
    /// Passes on a table. Returns once the table is accepted. [`reports`](Self::reports) shows when the balancer uses
    /// it.
    fn apply(&self, table: RoutedTable) -> BoxFuture<'_, Result<(), SinkError>>;

    /// The balancer's reports.
    fn reports(&self) -> watch::Receiver<SinkReport>;

    /// The clients of each service since the balancer's start; `None` if the balancer does not tell.
    fn traffic(&self) -> BoxFuture<'_, Option<BTreeMap<String, Traffic>>> {
        Box::pin(std::future::ready(None))
    }

    /// The HTTP requests of each task since the balancer's start; `None` if the balancer does not tell.
    fn task_requests(&self) -> BoxFuture<'_, Option<BTreeMap<TaskId, RequestTotals>>> {
        Box::pin(std::future::ready(None))
    }

    /// The balancer's latest HTTP requests, one line each.
    fn requests(
        &self,
        _filter: v1::RequestFilter,
        _query: LogQuery,
    ) -> BoxFuture<'_, Result<Vec<LogLine>, SinkError>> {
        Box::pin(std::future::ready(Ok(Vec::new())))
    }
}

/// The sink did not accept a table. The table is offered again until it does.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct SinkError(pub String);

/// All published ports, with the endpoints as this node reaches them.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct RoutedTable {
    /// The table's version.
    pub version: u64,
    /// Whether a manager has sent it since the agent started. It then replaces any table, because the cluster's state
    /// may have been restored. A table from the disk must not replace a later one that the balancer still has.
    pub is_confirmed: bool,
    /// One listener per published port.
    pub listeners: Vec<RoutedListener>,
    /// What listeners with TLS need.
    pub https: Https,
    /// The services whose traffic is divided between two versions.
    pub splits: Vec<Split>,
    /// `None` until a manager has sent it.
    pub kernel_key: Option<KernelKey>,
    /// Where this node's round robins begin.
    pub ring_start: Option<RingStart>,
}

/// A published port.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RoutedListener {
    /// Where clients connect.
    pub listen: ListenAddress,
    /// Name of the service that publishes the port.
    pub service: String,
    /// How an endpoint is selected.
    pub policy: LbPolicy,
    /// Whether endpoints on this node are preferred while they are not clearly busier.
    pub prefer_local: bool,
    /// Whether a balancer avoids a task that clearly does worse than the others of its version.
    pub outlier_detection: bool,
    /// Whether clients wait while no endpoint accepts them.
    pub expects_endpoint: bool,
    /// Whether no task keeps the port open, so that a refusal says nothing about a task.
    pub opens_on_request: bool,
    /// Whether the only endpoint is a primary, which loses its connections when it leaves the table.
    pub follows_primary: bool,
    /// How the balancer treats the port's clients.
    pub options: PortOptions,
    /// The endpoints that serve the port.
    pub endpoints: Vec<RoutedEndpoint>,
}

/// A task behind a published port, as this node reaches it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RoutedEndpoint {
    /// The task.
    pub task: TaskId,
    /// The endpoint's node; `None` if it is this node.
    pub node: Option<NodeId>,
    /// The address to connect to.
    pub address: SocketAddr,
    /// The task's port on its node, which other nodes connect to.
    pub task_port: u16,
    /// Whether other nodes connect through the relays: nothing listens on the task port, or the task is a primary.
    pub is_private: bool,
    /// Share of the connections, relative to the other endpoints.
    pub weight: u32,
    /// Whether the task runs on this node.
    pub local: bool,
    /// The PROXY header that the endpoint expects, if any.
    pub proxy_protocol: Option<ProxyProtocol>,
    /// Whether the endpoint only finishes its existing connections.
    pub draining: bool,
    /// Tasks of a service with the same number run the same specification.
    pub version: u64,
}

/// A balancer's report about itself.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct SinkReport {
    /// The table version that the whole balancer uses; zero before the first one.
    pub version: u64,
    /// Open connections to draining endpoints.
    pub draining: BTreeMap<TaskId, u64>,
    /// Published ports that the balancer cannot serve.
    pub port_problems: Vec<PortProblem>,
    /// What the versions of each release have served.
    pub counted: Vec<Counted>,
    /// The tasks that the balancer avoids.
    pub avoided: BTreeMap<TaskId, OutlierReason>,
}

/// Returns the table as seen by `node`. Its own tasks are reached at their containers' addresses, other tasks through
/// their node's address. The engine's port proxy on this node would accept a connection even if nothing listened
/// behind it, and that connection could not move to another endpoint.
///
/// Only own tasks that are known to run are included, with their current address. This node notices the end of a
/// container before the managers do. Without a manager, the table does not change at all while containers come and
/// go.
///
/// For the same reason, the newest claim of an own primary can take connections away from it. Other nodes reach a
/// primary through the relays, so that this also holds for their clients.
///
/// Task ports of this node are at its `local` address, because the advertised address may work only for other nodes.
pub(crate) fn route(
    table: &Table,
    node: &NodeId,
    local: IpAddr,
    own: &LocalEndpoints,
) -> RoutedTable {
    let has_relay = |node: &NodeId| table.relays.iter().any(|relay| relay.node == *node);
    let routed = |listener: &Listener| {
        let is_relayed = listener.follows_primary && has_relay(node);
        let known = listener.endpoints.iter();
        let known = known.filter_map(|one| Some((one, locate(listener, one, node, local, own)?)));
        let ready = known
            .clone()
            .filter(|(_, (_, state))| *state == EndpointState::Ready);
        let weights = table
            .zones
            .weights(&listener.service, node, ready.map(|(one, _)| &one.node));
        RoutedListener {
            listen: listener.listen,
            service: listener.service_name.clone(),
            policy: listener.policy,
            prefer_local: listener.prefer_local,
            outlier_detection: listener.outlier_detection,
            expects_endpoint: listener.expects_endpoint,
            opens_on_request: listener.opens_on_request,
            follows_primary: listener.follows_primary,
            options: listener.options.clone(),
            endpoints: known
                .map(|(endpoint, (address, state))| RoutedEndpoint {
                    task: endpoint.task.clone(),
                    node: Some(&endpoint.node).filter(|other| *other != node).cloned(),
                    address,
                    task_port: endpoint.address.port(),
                    is_private: endpoint.is_private || (is_relayed && has_relay(&endpoint.node)),
                    version: endpoint.version,
                    weight: *weights.get(&endpoint.node).unwrap_or(&endpoint.weight),
                    local: endpoint.node == *node,
                    proxy_protocol: endpoint.proxy_protocol,
                    draining: state == EndpointState::Draining,
                })
                .collect(),
        }
    };
    RoutedTable {
        version: table.version.0,
        is_confirmed: false,
        listeners: table.listeners.iter().map(routed).collect(),
        https: table.https.clone(),
        splits: table.splits.clone(),
        kernel_key: table.kernel_key,
        ring_start: table.ring_start(node),
    }
}

/// Returns the address and state of an endpoint as seen from this node; `None` for an own task that cannot serve.
fn locate(
    listener: &Listener,
    endpoint: &Endpoint,
    node: &NodeId,
    local: IpAddr,
    own: &LocalEndpoints,
) -> Option<(SocketAddr, EndpointState)> {
    if endpoint.node != *node {
        return Some((endpoint.address, endpoint.state));
    }
    let serving = own.serving.get(&endpoint.task).copied();
    let (address, state) = if listener.follows_primary {
        let newest = LocalClaim::resolve(own.claims.get(&endpoint.task).copied(), serving)?;
        match newest.claim {
            PrimaryClaim::Passes => (newest.address, endpoint.state),
            PrimaryClaim::Unanswered => (newest.address, EndpointState::Draining),
            PrimaryClaim::Fails => return None,
        }
    } else {
        (serving?, endpoint.state)
    };
    let address = match (address, endpoint.local) {
        (Some(address), Some(local)) => SocketAddr::new(address, local.port()),
        (Some(_) | None, _) => SocketAddr::new(reachable(local), endpoint.address.port()),
    };
    Some((address, state))
}

/// How long the first table waits until the node's own containers were inspected. A running balancer continues with
/// its last table meanwhile. A new balancer must not stay without a table because an engine hangs. The table then has
/// the containers whose processes still run.
const FIRST_LOOK: Duration = Duration::from_secs(1);

/// First and longest pause before offering a rejected table again. A killed balancer is back after half a second, and
/// a longer pause would add to that.
const RETRY: Backoff = Backoff::new(Duration::from_millis(50), Duration::from_secs(1));

/// Passes tables to the sink, and acknowledgements to the session and the worker.
pub(crate) struct Router {
    pub(crate) node: NodeId,
    /// Local address on which tasks have their ports.
    pub(crate) local: IpAddr,
    pub(crate) store: Store,
    /// The table that was on the disk when the agent started.
    pub(crate) stored: Option<Arc<Table>>,
    /// Seals the keys of certificates before a table is stored.
    pub(crate) vault: Vault,
    pub(crate) sink: Arc<dyn TableSink>,
    pub(crate) worker: WorkerHandle,
}

impl Router {
    /// Runs until `stop` is cancelled. The initial table in `tables` comes from the disk and is not written again.
    pub(crate) async fn run(
        self,
        tables: watch::Receiver<Option<Arc<Table>>>,
        reports: watch::Sender<SinkReport>,
        stop: CancellationToken,
    ) {
        let version = tables.borrow().as_ref().map_or(0, |table| table.version.0);
        let (written, kept) = watch::channel(version);
        let keeping = keep(
            &self.store,
            &self.vault,
            tables.clone(),
            written,
            stop.clone(),
        );
        tokio::join!(self.pass(tables, kept, reports, stop), keeping);
    }

    /// Passes on tables and acknowledgements. `kept` is the version of the table on the disk.
    async fn pass(
        &self,
        mut tables: watch::Receiver<Option<Arc<Table>>>,
        mut kept: watch::Receiver<u64>,
        reports: watch::Sender<SinkReport>,
        stop: CancellationToken,
    ) {
        let mut from_sink = self.sink.reports();
        let mut own = self.worker.local_endpoints();
        let mut offered = Offered::default();
        let mut pause = RETRY.first;
        tokio::select! {
            () = stop.cancelled() => return,
            looked = tokio::time::timeout(FIRST_LOOK, own.wait_for(|own| own.complete)) => {
                if looked.is_err() {
                    tracing::warn!("not all containers of this node are known yet; only those whose processes still run get connections");
                }
            }
        }
        self.offer(&mut tables, &mut own, &mut offered).await;
        loop {
            // The balancer may have had this version before, and then has nothing new to report.
            if std::mem::take(&mut offered.is_unreported) {
                from_sink.mark_changed();
            }
            tokio::select! {
                () = stop.cancelled() => return,
                changed = tables.changed() => {
                    if changed.is_err() {
                        return;
                    }
                    self.offer(&mut tables, &mut own, &mut offered).await;
                }
                Ok(()) = own.changed() => self.offer(&mut tables, &mut own, &mut offered).await,
                changed = from_sink.changed() => {
                    if changed.is_err() {
                        // The node cannot forward connections without its balancer. The daemon owns both and stops
                        // them together.
                        return;
                    }
                    self.report(&mut from_sink, &offered, &kept, &reports).await;
                }
                Ok(()) = kept.changed() => {
                    self.report(&mut from_sink, &offered, &kept, &reports).await;
                }
                () = tokio::time::sleep(pause), if offered.refused.is_some() => {
                    pause = RETRY.after(pause);
                    self.offer(&mut tables, &mut own, &mut offered).await;
                }
            }
            if offered.refused.is_none() {
                pause = RETRY.first;
            }
        }
    }

    async fn offer(
        &self,
        tables: &mut watch::Receiver<Option<Arc<Table>>>,
        own: &mut watch::Receiver<LocalEndpoints>,
        offered: &mut Offered,
    ) {
        let own = own.borrow_and_update().clone();
        let Some(table) = tables.borrow_and_update().clone() else {
            // A balancer without a table sends no connections anywhere.
            self.worker.routed(own.number);
            return;
        };
        let is_stored = |stored: &Arc<Table>| Arc::ptr_eq(stored, &table);
        let routed = RoutedTable {
            is_confirmed: !self.stored.as_ref().is_some_and(is_stored),
            ..route(&table, &self.node, self.local, &own)
        };
        if offered.refused.is_none() && offered.routed.as_ref() == Some(&routed) {
            self.worker.routed(own.number);
            return;
        }
        match self.sink.apply(routed.clone()).await {
            Ok(()) => {
                offered.accepted(&table, routed);
                self.worker.routed(own.number);
            }
            Err(error) => {
                let refused = offered
                    .refused
                    .get_or_insert_with(|| Alarm::new(Duty::Balancer));
                refused.raise(error);
            }
        }
    }

    async fn report(
        &self,
        from_sink: &mut watch::Receiver<SinkReport>,
        offered: &Offered,
        kept: &watch::Receiver<u64>,
        reports: &watch::Sender<SinkReport>,
    ) {
        let mut report = from_sink.borrow_and_update().clone();
        // The tasks in the table are only known for exactly the acknowledged version.
        if offered.version == report.version {
            // An agent that starts again returns to the table on the disk, so no later one is acknowledged.
            let durable = *kept.borrow();
            if report.version <= durable {
                self.worker.acknowledged(offered.tasks.clone()).await;
            } else {
                report.version = durable;
            }
        } else if report.version > offered.version {
            // The table is from an earlier agent, and may be from before a restore.
            report.version = 0;
        }
        reports.send_replace(report);
    }
}

/// Pause before a failed write of the table is repeated. The disk needs a person's help, so this is not urgent.
const SAVE_AGAIN: Duration = Duration::from_secs(5);

/// Writes each new table to the disk. The balancer does not wait for this, because the disk may stand still for seconds.
async fn keep(
    store: &Store,
    vault: &Vault,
    mut tables: watch::Receiver<Option<Arc<Table>>>,
    written: watch::Sender<u64>,
    stop: CancellationToken,
) {
    let alarm = Alarm::new(Duty::Save);
    let mut is_saved = true;
    loop {
        tokio::select! {
            // The last table is written even if the agent is about to end.
            biased;
            changed = tables.changed() => if changed.is_err() {
                return;
            },
            () = stop.cancelled() => return,
            () = tokio::time::sleep(SAVE_AGAIN), if !is_saved => {}
        }
        let Some(table) = tables.borrow_and_update().clone() else {
            continue;
        };
        let version = table.version.0;
        let saved = async { store.save_table(vault.seal_table(table)?).await };
        let saved = saved.await.map_err(|error| chain(&error));
        is_saved = alarm.note(saved).is_some();
        written.send_replace(version);
    }
}

/// The last table that the sink accepted.
#[derive(Default)]
struct Offered {
    version: u64,
    tasks: Arc<BTreeSet<TaskId>>,
    routed: Option<RoutedTable>,
    /// Whether the sink's report must still be compared with this table.
    is_unreported: bool,
    /// Set while the sink refuses a later table.
    refused: Option<Alarm>,
}

impl Offered {
    fn accepted(&mut self, table: &Table, routed: RoutedTable) {
        self.refused = None;
        self.is_unreported = true;
        self.routed = Some(routed);
        self.version = table.version.0;
        self.tasks = Arc::new(
            table
                .listeners
                .iter()
                .flat_map(|listener| &listener.endpoints)
                .map(|endpoint| endpoint.task.clone())
                .collect(),
        );
    }
}

#[cfg(test)]
#[path = "routing_tests.rs"]
mod tests;
