//! Derives the routing table: which tasks serve each published port, and how containers reach each other.
//!
//! The table is derived from the tasks and stored nowhere, so the two can never disagree. Its version is the Raft
//! index of the state that it was derived from.
//!
//! The table has one listener for each `ListenAddress`: a protocol, a port, and one address or all. Listeners with TLS
//! or routes can share a `ListenAddress`: names and paths tell them apart. Containers reach services on all ports. The relay of
//! the container network therefore has listeners with `ListenAddress::ALL_PORTS`, which published ports never have.
//!
//! 1. Every node receives the table over its session and translates it: its own containers have their container
//!    addresses, all others the node address and task port.
//! 2. The node passes the table to the balancer. The balancer acknowledges a version once all its threads use it.
//! 3. A node is the first to know when one of its containers ends (`agent/src/worker/local_endpoints.rs`). It removes
//!    the container from its table before any manager knows.
//! 4. A task that is to stop leaves the table first. `core::drain` lets it stop once every ready node has acknowledged
//!    the table and the task's connections have ended, or after the deadlines.
//! 5. The table says whether clients that find no task wait for one: see `successor`.
//! 6. Reports of open ports only choose among tasks, and close no port: see `on_request`.
//! 7. A service with a primary check has at most one endpoint: see `core::primary`.

mod containers;
mod https;
mod identity;
mod missing_relay;
mod on_request;
mod served;
mod split;
mod successor;
mod versions;
mod zones;

use std::fmt;
use std::net::{IpAddr, SocketAddr};

use swarmlet_primitives::RingStart;

use crate::model::{
    Cidr, LbPolicy, Node, NodeId, NodeState, PortMode, PortOptions, PortSpec, Protocol,
    ProxyProtocol, RouteOption, Service, ServiceId, Task, TaskId, TaskPort, TaskState, Version,
};
use crate::primary::{self, PrimaryRoute};
use crate::state::State;
use crate::task_ports::{self, TaskPortClients};

pub use containers::{NetworkService, NetworkTable, NetworkTask, NetworkTaskState, Relay};
pub use https::{HttpChallenge, Https, Passwords, Redirect, ServerCertificate};
pub use identity::TaskIdentity;
pub use missing_relay::unserved_without_relay;
use on_request::Usage;
pub use served::{Served, served};
pub use split::Split;
pub use zones::{NodeZone, Zones};

/// All tasks of a service are equal, until a node applies [`Zones::weights`].
const WEIGHT: u32 = 1;

/// All published ports of the cluster with their endpoints.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Table {
    /// Index of the state that it was derived from.
    pub version: Version,
    /// One for each published port, in ascending order.
    pub listeners: Vec<Listener>,
    /// The nodes that carry connections between containers, by identifier.
    pub relays: Vec<Relay>,
    /// The networks of containers, by identifier.
    pub networks: Vec<NetworkTable>,
    /// What listeners with TLS need.
    pub https: Https,
    /// The services whose traffic is divided between two versions.
    pub splits: Vec<Split>,
    /// What nodes need to prefer the tasks of their own zone.
    pub zones: Zones,
    /// The manager adds it to the derived table. `None` from managers of version 0.1.
    pub kernel_key: Option<KernelKey>,
    /// The clients that may read the metrics of a node with a public address; `None` for all.
    pub metrics_readers: Option<Vec<Cidr>>,
    /// The nodes that are not down, by identifier. Empty from managers before version 0.6.
    pub balancing_nodes: Vec<NodeId>,
    /// Who may connect to task ports.
    pub task_port_clients: TaskPortClients,
}

impl Table {
    /// Where the round robins of a node begin; `None` if the table does not list the node.
    #[must_use]
    pub fn ring_start(&self, node: &NodeId) -> Option<RingStart> {
        let rank = self.balancing_nodes.binary_search(node).ok()?;
        Some(RingStart {
            rank: rank.try_into().ok()?,
            nodes: self.balancing_nodes.len().try_into().ok()?,
        })
    }
}

/// The secret with which the kernel paths of all nodes sign their connections to each other.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct KernelKey(pub [u8; 16]);

impl fmt::Debug for KernelKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("KernelKey(…)")
    }
}

/// Where clients connect. Only listeners with TLS or routes can share one.
//
// `port` is the first field, so that listeners are sorted by port.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ListenAddress {
    /// The port that clients use.
    pub port: u16,
    /// Transport protocol.
    pub protocol: Protocol,
    /// The only address that accepts connections; `None` for all addresses on which a node publishes ports.
    pub ip: Option<IpAddr>,
}

/// A published port.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Listener {
    /// Where clients connect.
    pub listen: ListenAddress,
    /// The service behind it.
    pub service: ServiceId,
    /// The service's name.
    pub service_name: String,
    /// How the balancer chooses an endpoint.
    pub policy: LbPolicy,
    /// Whether a balancer prefers tasks on its own node while these are not clearly busier.
    pub prefer_local: bool,
    /// Whether a balancer avoids a task that clearly does worse than the others of its version.
    pub outlier_detection: bool,
    /// Whether clients wait while no endpoint accepts them, because a task serves or is about to.
    pub expects_endpoint: bool,
    /// Whether no task keeps the port open, so that a refusal says nothing about a task.
    pub opens_on_request: bool,
    /// Whether it has at most one endpoint, and the connections of every other task are reset.
    pub follows_primary: bool,
    /// How the balancer treats the port's clients.
    pub options: PortOptions,
    /// The tasks behind it, sorted by task.
    pub endpoints: Vec<Endpoint>,
}

/// A task behind a published port.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Endpoint {
    /// The task.
    pub task: TaskId,
    /// Its node.
    pub node: NodeId,
    /// The node's address and the task's port there. Other nodes use this address.
    pub address: SocketAddr,
    /// The container's own address and port, if it has them. Its own node uses this address, because the engine's
    /// port proxy accepts connections even if nothing listens behind it.
    pub local: Option<SocketAddr>,
    /// Whether other nodes connect through the relays: nothing listens at `address` for a
    /// [private port](crate::private_ports), or the way to it is public.
    pub is_private: bool,
    /// Its share of connections, relative to the other endpoints.
    pub weight: u32,
    /// The version of the PROXY protocol header that it expects, if any.
    pub proxy_protocol: Option<ProxyProtocol>,
    /// Whether it gets new connections.
    pub state: EndpointState,
    /// Tasks of a service with the same number run the same specification.
    pub version: u64,
}

/// Whether an endpoint gets new connections.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum EndpointState {
    /// It gets new connections.
    Ready,
    /// It only finishes the connections it has.
    Draining,
}

/// Derives the table from the tasks.
///
/// An endpoint is a task that runs, has opened the port or may open it on request, has been healthy if it has a check,
/// and has not been told to stop. Its node must be ready, or silent if no ready node serves. A service that is being removed has
/// no listener any more, so its port is free at once. Only a guard that another route relies on stays.
#[must_use]
pub fn derive(state: &State) -> Table {
    let served = served(state.services());
    let mut listeners: Vec<Listener> = served
        .iter()
        .map(|(service, port)| listener(state, service, port))
        .collect();
    listeners.sort_by(|one, other| (one.listen, &one.service).cmp(&(other.listen, &other.service)));
    https::share_proxies(&mut listeners);
    encrypt_public_ways(state, &mut listeners);
    let splits = split::derive(state);
    Table {
        version: state.version(),
        https: https::derive(state, &listeners),
        listeners,
        relays: containers::relays(state),
        networks: containers::networks(state),
        zones: zones::derive(state, &splits),
        splits,
        kernel_key: None,
        metrics_readers: metrics_readers(state),
        task_port_clients: task_ports::clients(state),
        balancing_nodes: state
            .nodes()
            .filter(|node| node.status.state != NodeState::Down)
            .map(|node| node.id.clone())
            .collect(),
    }
}

fn encrypt_public_ways(state: &State, listeners: &mut [Listener]) {
    let behind_relay = task_ports::behind_relay(state);
    let relayed = listeners.iter_mut().filter(|listener| {
        listener.listen.protocol == Protocol::Tcp && !listener.options.has(RouteOption::TASK_PORT)
    });
    for endpoint in relayed.flat_map(|listener| &mut listener.endpoints) {
        endpoint.is_private |= behind_relay.contains(&endpoint.node);
    }
}

fn metrics_readers(state: &State) -> Option<Vec<Cidr>> {
    let allowed = state.cluster()?.spec.metrics_allow.as_ref()?;
    let addresses = state.nodes().map(|node| node.description.address);
    // Clients on the node itself need no entry.
    let nodes = addresses
        .filter(|address| !address.is_loopback())
        .filter_map(|address| Cidr::new(address, if address.is_ipv4() { 32 } else { 128 }));
    Some(nodes.chain(allowed.iter().copied()).collect())
}

/// Whether balancers may have connections to a task; such a task must drain before it stops. This includes tasks
/// of a service that is being removed, although its listeners are gone.
#[must_use]
pub fn is_routable(state: &State, task: &Task) -> bool {
    let published = |port: &TaskPort| port.mode == PortMode::Ingress;
    // A node that has just fallen silent gets no new connections, but its tasks still have the earlier ones.
    let serving = &[NodeState::Ready, NodeState::Unknown];
    let accepts = task_node(state, task, serving).is_some();
    accepts && (task.status.ports.iter().any(published) || containers::is_balanced(state, task))
}

/// The states of nodes whose tasks of a service get connections.
///
/// A node that is silent towards the managers may still serve. It is used if no other node serves: the balancers notice
/// if it does not answer. This includes a node that is down, for as long as its host answers.
fn serving_nodes(state: &State, service: &ServiceId) -> &'static [NodeState] {
    const READY: &[NodeState] = &[NodeState::Ready];
    let serves = |task: &Task| {
        let node = task_node(state, task, READY);
        node.is_some() && task.is_healthy() && task.draining.is_none()
    };
    if state.tasks_of(service).any(serves) {
        READY
    } else {
        &[NodeState::Ready, NodeState::Unknown, NodeState::Down]
    }
}

fn listener(state: &State, service: &Service, port: &PortSpec) -> Listener {
    let serving = serving_nodes(state, &service.id);
    let usage = on_request::usage(state, service, port);
    let tasks = state.tasks_of(&service.id);
    let versions = versions::labels(state, service);
    let mut endpoints: Vec<Endpoint> = tasks
        .filter_map(|task| {
            endpoint(
                task_node(state, task, serving)?,
                task,
                port,
                usage,
                versions[&task.id],
            )
        })
        .collect();
    endpoints.sort_by(|a, b| a.task.cmp(&b.task));
    split::hold_back(state, service, port, &mut endpoints);
    let is_served = endpoints
        .iter()
        .any(|one| one.state == EndpointState::Ready);
    let mut listener = Listener {
        listen: ListenAddress {
            port: port.published,
            protocol: port.protocol,
            ip: port.address,
        },
        service: service.id.clone(),
        service_name: service.spec.name.clone(),
        policy: service.spec.lb.policy(),
        prefer_local: service.spec.lb.prefer_local(),
        outlier_detection: service.spec.lb.outlier_detection() && usage == Usage::KeptOpen,
        expects_endpoint: match usage {
            Usage::KeptOpen | Usage::HasClosed => {
                is_served || successor::is_expected(state, service)
            }
            Usage::Unopened => successor::is_expected(state, service),
            Usage::ComesAndGoes => false,
        },
        opens_on_request: usage != Usage::KeptOpen,
        options: port.options.clone(),
        follows_primary: false,
        endpoints,
    };
    if let Some(route) = primary::route(state, service) {
        listener.follows_primary = true;
        listener.outlier_detection = false;
        listener.opens_on_request = false;
        listener.expects_endpoint = successor::is_primary_expected(state, service);
        listener.endpoints = Vec::from_iter(primary_endpoint(state, &route, port));
    }
    // The networks of a drill are internal, so the engine opens no task port.
    for endpoint in listener.endpoints.iter_mut().filter(|_| state.is_drill()) {
        endpoint.is_private = true;
    }
    listener
}

/// The primary gets connections even if it is unhealthy, because its health may depend on its standbys.
fn primary_endpoint(state: &State, route: &PrimaryRoute, port: &PortSpec) -> Option<Endpoint> {
    let task = state.task(route.task()?)?;
    let node = state.node(task.node.as_ref()?)?;
    let is_open = task.has_opened(port.protocol, port_of(task, port).target);
    Some(Endpoint {
        state: match route {
            PrimaryRoute::Serving(_) if is_open => EndpointState::Ready,
            _ => EndpointState::Draining,
        },
        ..endpoint(node, task, port, Usage::KeptOpen, task.spec_version.0)?
    })
}

fn endpoint(
    node: &Node,
    task: &Task,
    port: &PortSpec,
    usage: Usage,
    version: u64,
) -> Option<Endpoint> {
    let port = port_of(task, port);
    let host = task.status.ports.iter().find(|found| {
        found.target == port.target
            && found.protocol == port.protocol
            && found.mode == PortMode::Ingress
    })?;
    let container = task.status.container.as_ref();
    let is_open = task.has_opened(port.protocol, port.target)
        || (usage != Usage::KeptOpen && on_request::has_started(task));
    Some(Endpoint {
        task: task.id.clone(),
        node: node.id.clone(),
        address: SocketAddr::new(node.description.address, host.host),
        local: container
            .and_then(|container| container.address)
            .map(|address| SocketAddr::new(address, port.target)),
        is_private: task.is_private(port.protocol, port.target),
        weight: WEIGHT,
        version,
        proxy_protocol: proxy_protocol(task, port),
        // A task whose checks fail keeps its connections: it may still serve them.
        state: match task.draining {
            None if task.is_healthy() && is_open => EndpointState::Ready,
            _ => EndpointState::Draining,
        },
    })
}

/// A published port as a task knows it. An update may change the target, and the tasks that it has not replaced yet keep
/// serving on their earlier one. The target of another route of that port is another server.
fn port_of<'a>(task: &'a Task, port: &'a PortSpec) -> &'a PortSpec {
    let own = || ingress(&task.ports).filter(|own| own.protocol == port.protocol);
    match own().any(|own| own.target == port.target) {
        true => port,
        false => own()
            .filter(|own| own.published == port.published)
            .filter(|own| own.options.is_passthrough() == port.options.is_passthrough())
            .find(|own| !own.options.is_other_route(&port.options))
            .unwrap_or(port),
    }
}

/// The PROXY protocol version that a task expects on a port: the one that was configured when the task was
/// created. If the port was published later, the task expects the same as on other ports with the same target.
fn proxy_protocol(task: &Task, port: &PortSpec) -> Option<ProxyProtocol> {
    let alike = || {
        task.ports.iter().filter(|own| {
            own.target == port.target && own.protocol == port.protocol && own.mode == port.mode
        })
    };
    alike()
        .find(|own| own.published == port.published)
        .or_else(|| alike().next())?
        .proxy_protocol
}

/// The node of a task that accepts connections; `None` if the task accepts none, or the node is in another state.
fn task_node<'a>(state: &'a State, task: &Task, serving: &[NodeState]) -> Option<&'a Node> {
    let running = task.status.state == TaskState::Running && task.desired <= TaskState::Running;
    let node = state.node(task.node.as_ref()?)?;
    let is_gone = node.status.state == NodeState::Down && !node.host_answers();
    (running && !is_gone && serving.contains(&node.status.state)).then_some(node)
}

fn ingress(ports: &[PortSpec]) -> impl Iterator<Item = &PortSpec> {
    ports.iter().filter(|port| port.mode == PortMode::Ingress)
}

#[cfg(test)]
mod tests;
