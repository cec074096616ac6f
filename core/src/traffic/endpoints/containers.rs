//! The part of the routing table for connections between containers.

use std::cell::LazyCell;
use std::net::{Ipv4Addr, SocketAddr};

use super::identity::{self, TaskIdentity};
use super::{serving_nodes, split, successor, task_node};
use crate::model::{
    Cidr, Forward, LbPolicy, NAMESPACE_LABEL, Network, NetworkId, NodeId, NodeState, Service,
    ServiceId, StackPhase, Task, TaskId, TaskState, is_of,
};
use crate::primary::{self, PrimaryRoute};
use crate::removal_order;
use crate::state::State;

/// Where another node accepts connections to its containers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Relay {
    /// The node.
    pub node: NodeId,
    /// The address and port.
    pub address: SocketAddr,
}

/// A network with everything that has an address in it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NetworkTable {
    /// The network.
    pub id: NetworkId,
    /// Its name.
    pub name: String,
    /// Whether its containers reach nothing outside their networks.
    pub internal: bool,
    /// Whether the kernel forwards its connections. This can change while containers run.
    pub forward: Forward,
    /// Its addresses.
    pub subnet: Cidr,
    /// The services in it.
    pub services: Vec<NetworkService>,
}

/// A service in a network.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NetworkService {
    /// The service.
    pub id: ServiceId,
    /// Its name.
    pub name: String,
    /// The name of its stack; empty if it has none.
    pub stack: String,
    /// Further names in this network.
    pub aliases: Vec<String>,
    /// Whether only its own stack finds it by its aliases and host names. Others need its full names.
    pub has_private_names: bool,
    /// The address behind which connections are balanced. `None` if the name resolves to the tasks.
    pub address: Option<Ipv4Addr>,
    /// How connections are balanced.
    pub policy: LbPolicy,
    /// Whether tasks on the client's node are preferred.
    pub prefer_local: bool,
    /// Whether a balancer avoids a task that clearly does worse than the others of its version.
    pub outlier_detection: bool,
    /// As [`Listener::expects_endpoint`](super::Listener). `None` in tables of earlier releases.
    pub expects_endpoint: Option<bool>,
    /// If present, it decides where the address leads, and the states of the tasks count only for their names.
    pub primary: Option<PrimaryRoute>,
    /// Its tasks in this network. A task is listed as soon as it has a node, so that every node knows the owner of its
    /// address.
    pub tasks: Vec<NetworkTask>,
}

/// A task in a network.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NetworkTask {
    /// The task.
    pub id: TaskId,
    /// Its node.
    pub node: NodeId,
    /// Its address.
    pub address: Ipv4Addr,
    /// The TCP ports on which it listens; see [`ContainerStatus::listening`](crate::model::ContainerStatus).
    pub listening: Vec<u16>,
    /// Whether it gets connections through the service's address.
    pub state: NetworkTaskState,
    /// How its peers know it. `None` for a task with the [defaults](crate::defaults) of version 0.1.0.
    pub identity: Option<TaskIdentity>,
    /// Tasks of a service with the same number run the same specification.
    pub version: u64,
}

/// Whether a task gets connections through the address of its service.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NetworkTaskState {
    /// Its container has not started.
    Placed,
    /// Its container runs, but is not healthy, or its node is not ready, or a release holds it back.
    Starting,
    /// It gets new connections.
    Ready,
    /// It only finishes the connections that it has.
    Draining,
}

pub(super) fn relays(state: &State) -> Vec<Relay> {
    let nodes = state
        .nodes()
        .map(|node| (node, node.description.relay_port));
    nodes
        .filter(|(_, port)| *port != 0)
        .map(|(node, port)| Relay {
            node: node.id.clone(),
            address: SocketAddr::new(node.description.address, port),
        })
        .collect()
}

pub(super) fn networks(state: &State) -> Vec<NetworkTable> {
    let networks = state.networks().map(|network| NetworkTable {
        id: network.id.clone(),
        name: network.spec.name.clone(),
        internal: network.spec.internal || state.is_drill(),
        forward: network.spec.forward,
        subnet: network.subnet,
        services: state
            .services()
            .filter_map(|service| in_network(state, network, service))
            .collect(),
    });
    networks.collect()
}

fn in_network(state: &State, network: &Network, service: &Service) -> Option<NetworkService> {
    let serving = serving_nodes(state, &service.id);
    // Most services are in few of the networks.
    let versions = LazyCell::new(|| super::versions::labels(state, service));
    let mut tasks: Vec<NetworkTask> = state
        .tasks_of(&service.id)
        .filter(|task| task.is_live())
        .filter_map(|task| {
            member(
                state,
                network,
                service,
                (task, || versions[&task.id]),
                serving,
            )
        })
        .collect();
    split::hold_back_in_network(state, service, &mut tasks);
    let mut attachments = service.spec.task.attachments();
    let attachment = attachments
        .find(|(name, _)| *name == network.spec.name && removal_order::has_aliases(state, service));
    // Tasks of an earlier specification may still be in a network that the service has left.
    if attachment.is_none() && tasks.is_empty() {
        return None;
    }
    let mut addresses = service.addresses.iter();
    let address = addresses.find(|own| own.network == network.id);
    let is_served = tasks.iter().any(|one| one.state == NetworkTaskState::Ready);
    let primary = primary::route(state, service);
    let expects_endpoint = match primary {
        Some(_) => successor::is_primary_expected(state, service),
        None => is_served || successor::is_expected(state, service),
    };
    Some(NetworkService {
        id: service.id.clone(),
        name: service.spec.name.clone(),
        stack: stack_of(service).to_owned(),
        aliases: attachment.map_or_else(Vec::new, |(_, aliases)| aliases.to_vec()),
        has_private_names: has_private_names(state, network, service),
        address: address.map(|own| own.address),
        policy: service.spec.lb.policy(),
        prefer_local: service.spec.lb.prefer_local(),
        outlier_detection: service.spec.lb.outlier_detection() && primary.is_none(),
        expects_endpoint: Some(expects_endpoint),
        primary,
        tasks,
    })
}

/// A preview has the same short names as production, and would get a part of its requests. Its own services still need
/// these names, or they would find production's database.
fn has_private_names(state: &State, network: &Network, service: &Service) -> bool {
    let stack = stack_of(service);
    // A plain removal ends the expiry while the tasks still run.
    let removed = state.stack_named(stack, StackPhase::Removed);
    let is_preview = state.is_in_preview(service)
        || (service.removing && removed.is_some_and(|stack| stack.began_as_preview));
    let is_of_other_stack = |other: &Service| {
        let mut attachments = other.spec.task.attachments();
        !["", stack].contains(&stack_of(other))
            && attachments.any(|(name, _)| name == network.spec.name)
    };
    is_preview && (!is_of(&network.spec.labels, stack) || state.services().any(is_of_other_stack))
}

fn stack_of(service: &Service) -> &str {
    let label = service.spec.labels.get(NAMESPACE_LABEL);
    label.map_or("", String::as_str)
}

fn member(
    state: &State,
    network: &Network,
    service: &Service,
    (task, version): (&Task, impl Fn() -> u64),
    serving: &[NodeState],
) -> Option<NetworkTask> {
    let place = task.networks.iter().find(|one| one.id == network.id)?;
    let container = task.status.container.as_ref();
    Some(NetworkTask {
        id: task.id.clone(),
        node: task.node.clone()?,
        address: place.address,
        listening: container.map_or_else(Vec::new, |container| container.listening.clone()),
        state: progress(state, task, serving),
        identity: identity::of(state, stack_of(service), task),
        version: version(),
    })
}

fn progress(state: &State, task: &Task, serving: &[NodeState]) -> NetworkTaskState {
    if task.status.state < TaskState::Starting {
        return NetworkTaskState::Placed;
    }
    if task.draining.is_some() || task.desired > TaskState::Running {
        return NetworkTaskState::Draining;
    }
    if task_node(state, task, serving).is_some() && task.is_healthy() {
        NetworkTaskState::Ready
    } else {
        NetworkTaskState::Starting
    }
}

/// Whether relays may have connections to a task through the address of its service. Connections to the task's own
/// address are not counted: those of its own host pass no relay.
pub(super) fn is_balanced(state: &State, task: &Task) -> bool {
    let has_address = |service: &Service| !service.addresses.is_empty();
    !task.networks.is_empty()
        && task.listens()
        && state.service(&task.service).is_some_and(has_address)
}
