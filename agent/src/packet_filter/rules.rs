//! The rules of the packet filter. They keep no state, and see only datagrams and the first packet of a TCP connection.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use swarmlet_core::model::{Cidr, EngineNetwork, PortMode, Protocol, Task, TaskPort};
use swarmlet_core::task_ports::AdmittedClients;
use swarmlet_proto::bridge;

use super::nftables::Chain;
use super::nftables::Expression::{
    self, Accept, Drop, Is, IsIn, IsNot, Jump, LoadFamily, LoadInputInterface, LoadNetwork,
    LoadProtocol, LoadRouteInterface, LoadRouteType, LoadTransport, Mask,
};

/// The only address of the host itself that task ports do not accept, so that the host can try its filter.
pub(super) const TRIAL_SOURCE: Ipv4Addr = Ipv4Addr::new(127, 0, 0, 113);

const NEW_TCP: &str = "new_tcp";
const ANY_UDP: &str = "any_udp";
const TASK_PORT: &str = "task_port";
const METADATA: &str = "instance_metadata";

const DEFAULT_BRIDGE: &[u8] = b"docker0\0";
const LOOPBACK: &[u8] = b"lo\0";
const LOCAL_ROUTE: u32 = 2;

/// What the filter must know about the node's tasks.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct GuardedTasks {
    /// Each bound task port, with its port in the container.
    pub(super) ports: BTreeSet<(Protocol, u16, u16)>,
    /// The containers in the cluster's networks that may reach the metadata service. All others there may not.
    metadata_allowed: BTreeSet<IpAddr>,
    /// The containers on the engine's default bridge that may not. The other containers there need not be tasks.
    metadata_denied: BTreeSet<IpAddr>,
    /// Whether such a container is starting, so that its address is unknown.
    is_starting_on_default_bridge: bool,
}

/// Where the container of a task is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ContainerAddress {
    Starting,
    Known(IpAddr),
    Unknown,
}

#[derive(Clone, Copy)]
enum End {
    Source,
    Destination,
}

impl GuardedTasks {
    /// Adds the ports that are allotted to a task. Nothing listens on a private one, so a service may publish its number.
    pub(crate) fn add_ports(&mut self, task: Option<&Task>, ports: &[TaskPort]) {
        let is_bound = |port: &&TaskPort| {
            port.mode == PortMode::Ingress
                && !task.is_some_and(|task| task.is_private(port.protocol, port.target))
        };
        let bound = ports.iter().filter(is_bound);
        self.ports
            .extend(bound.map(|port| (port.protocol, port.host, port.target)));
    }

    /// Adds a task that has a container or may get one.
    pub(crate) fn add_container(&mut self, task: &Task, address: ContainerAddress) {
        let places = task.networks.iter().map(|place| IpAddr::V4(place.address));
        if task.spec.may_reach_metadata() {
            if let ContainerAddress::Known(address) = address {
                self.metadata_allowed.insert(address);
            }
            return self.metadata_allowed.extend(places);
        }
        match address {
            ContainerAddress::Known(address) => drop(self.metadata_denied.insert(address)),
            ContainerAddress::Starting => {
                self.is_starting_on_default_bridge |= task.networks.is_empty()
                    && task.spec.engine_network() != Some(EngineNetwork::None);
            }
            ContainerAddress::Unknown => {}
        }
    }
}

/// All chains. `admitted` is `None` if task ports accept every client.
pub(super) fn chains(
    tasks: &GuardedTasks,
    admitted: Option<&AdmittedClients>,
    metadata: &[SocketAddr],
) -> Vec<Chain> {
    const SYN: u8 = 0x02;
    const ACK: u8 = 0x10;
    let is_syn = [LoadTransport(13, 1), Mask(vec![SYN | ACK]), Is(vec![SYN])];
    let prerouting = vec![
        [&[LoadProtocol, Is(vec![6])][..], &is_syn, &[Jump(NEW_TCP)]].concat(),
        vec![LoadProtocol, Is(vec![17]), Jump(ANY_UDP)],
    ];
    let to_ports = |protocol| admitted.map_or_else(Vec::new, |_| to_task_ports(tasks, protocol));
    let to_metadata = metadata.iter().map(|service| {
        let port = [
            LoadTransport(2, 2),
            Is(service.port().to_be_bytes().to_vec()),
        ];
        let address = load(End::Destination, service.ip());
        [
            &port[..],
            &address,
            &[Is(octets(service.ip())), Jump(METADATA)],
        ]
        .concat()
    });
    let chain = |name, rules| Chain { name, rules };
    vec![
        chain("prerouting", prerouting),
        chain(
            NEW_TCP,
            to_metadata.chain(to_ports(Protocol::Tcp)).collect(),
        ),
        chain(ANY_UDP, to_ports(Protocol::Udp)),
        chain(TASK_PORT, admitted.map_or_else(Vec::new, from_clients)),
        chain(METADATA, from_containers(tasks)),
    ]
}

/// Docker before version 28 also forwards the packets that a neighbour routes to the address of a container.
fn to_task_ports(tasks: &GuardedTasks, protocol: Protocol) -> Vec<Vec<Expression>> {
    let ports = tasks.ports.iter().filter(|port| port.0 == protocol);
    let (hosts, targets): (BTreeSet<u16>, BTreeSet<u16>) =
        ports.map(|port| (port.1, port.2)).unzip();
    if hosts.is_empty() {
        return Vec::new();
    }
    let is_in = |ports: BTreeSet<u16>| {
        IsIn(
            ports
                .iter()
                .map(|port| port.to_be_bytes().to_vec())
                .collect(),
        )
    };
    let (local, bridges) = (
        LOCAL_ROUTE.to_ne_bytes().to_vec(),
        bridge::PREFIX.as_bytes(),
    );
    vec![
        vec![
            LoadTransport(2, 2),
            is_in(hosts),
            LoadRouteType,
            Is(local),
            Jump(TASK_PORT),
        ],
        vec![
            LoadTransport(2, 2),
            is_in(targets),
            LoadInputInterface,
            IsNot(bridges.to_vec()),
            LoadRouteInterface,
            Is(bridges.to_vec()),
            Jump(TASK_PORT),
        ],
    ]
}

/// Drops instead of rejecting: a balancer takes a refusal for the end of the task, but tries the relay after a silence.
fn from_clients(admitted: &AdmittedClients) -> Vec<Vec<Expression>> {
    let (trial, is_local) = (
        IpAddr::V4(TRIAL_SOURCE),
        [LoadInputInterface, Is(LOOPBACK.to_vec())],
    );
    let mut rules = from_addresses(&admitted.addresses, &Accept);
    rules.push(
        [
            &is_local[..],
            &load(End::Source, trial),
            &[IsNot(octets(trial)), Accept],
        ]
        .concat(),
    );
    rules.push(
        [
            &is_local[..],
            &[LoadFamily, IsNot(vec![family(trial)]), Accept],
        ]
        .concat(),
    );
    rules.extend(admitted.networks.iter().map(from_network));
    rules.push(vec![Drop]);
    rules
}

fn from_network(network: &Cidr) -> Vec<Expression> {
    let base = octets(network.address());
    let bits = |byte: usize| {
        usize::from(network.prefix())
            .saturating_sub(byte * 8)
            .min(8)
    };
    let mask = Vec::from_iter((0..base.len()).map(|byte| (0xff00_u16 >> bits(byte)) as u8));
    let masked = base
        .iter()
        .zip(&mask)
        .map(|(byte, mask)| byte & mask)
        .collect();
    [
        &load(End::Source, network.address())[..],
        &[Mask(mask), Is(masked), Accept],
    ]
    .concat()
}

fn from_containers(tasks: &GuardedTasks) -> Vec<Vec<Expression>> {
    let from_interface = |name: &[u8]| vec![LoadInputInterface, Is(name.to_vec()), Drop];
    let mut rules = from_addresses(&tasks.metadata_denied, &Drop);
    rules.extend(from_addresses(&tasks.metadata_allowed, &Accept));
    rules.push(from_interface(bridge::PREFIX.as_bytes()));
    rules.extend(
        tasks
            .is_starting_on_default_bridge
            .then(|| from_interface(DEFAULT_BRIDGE)),
    );
    rules
}

/// One rule for each family that has addresses.
fn from_addresses(addresses: &BTreeSet<IpAddr>, verdict: &Expression) -> Vec<Vec<Expression>> {
    let (v4, v6): (Vec<IpAddr>, Vec<IpAddr>) =
        addresses.iter().partition(|address| address.is_ipv4());
    let rule = |alike: Vec<IpAddr>| {
        let keys = IsIn(alike.iter().copied().map(octets).collect());
        Some(
            [
                &load(End::Source, *alike.first()?)[..],
                &[keys, verdict.clone()],
            ]
            .concat(),
        )
    };
    [v4, v6].into_iter().filter_map(rule).collect()
}

/// Loads an address of a packet that has the family of `like`.
fn load(end: End, like: IpAddr) -> [Expression; 3] {
    let address = match (like, end) {
        (IpAddr::V4(_), End::Source) => LoadNetwork(12, 4),
        (IpAddr::V4(_), End::Destination) => LoadNetwork(16, 4),
        (IpAddr::V6(_), End::Source) => LoadNetwork(8, 16),
        (IpAddr::V6(_), End::Destination) => LoadNetwork(24, 16),
    };
    [LoadFamily, Is(vec![family(like)]), address]
}

fn family(address: IpAddr) -> u8 {
    if address.is_ipv4() { 2 } else { 10 }
}

fn octets(address: IpAddr) -> Vec<u8> {
    match address {
        IpAddr::V4(address) => address.octets().to_vec(),
        IpAddr::V6(address) => address.octets().to_vec(),
    }
}
