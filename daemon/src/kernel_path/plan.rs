//! Derives the kernel's plan from the tables of the balancer and the relay. Pure.
//!
//! Each listener of these tables becomes a front, with the turns of the balancer's own rotation. A front that needs
//! more than the program can do keeps its targets, so that their connections are counted, but has no turns.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use swarmlet_core::model::Cidr;
use swarmlet_kernel_path::{
    Container, Front, FrontAddress, Network, Peer, Place, Plan, Published, Target,
};
use swarmlet_lb::table::{Endpoint, EndpointState, ListenAddress, Listener, Policy};
use swarmlet_network::relay::listeners_of;
use swarmlet_network::table::{self, Table, TaskState};

use super::tables::{Listening, Port, Tables};

/// A plan, with what is needed to explain its reports.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Planned {
    pub(super) version: u64,
    pub(super) plan: Plan,
    pub(super) listeners: Vec<ChosenListener>,
    pub(super) networks: Vec<ChosenNetwork>,
    /// Whether each target of each front drains.
    pub(super) states: BTreeMap<FrontAddress, BTreeMap<String, EndpointState>>,
}

/// A published port that has chosen the kernel path, or a port of a service in such a network.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct ChosenListener {
    pub(super) listen: ListenAddress,
    pub(super) network: Option<String>,
    pub(super) service: String,
    /// One for each address on which the balancer listens.
    pub(super) fronts: Vec<FrontAddress>,
    pub(super) hold: Option<Hold>,
    /// No user has asked for it, so a fall-back is no fault.
    pub(super) is_automatic: bool,
}

/// A network that has chosen the kernel path.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct ChosenNetwork {
    pub(super) name: String,
    /// The other hosts with ready tasks; `None` if this host has no container in it.
    pub(super) hosts: Option<BTreeSet<Ipv4Addr>>,
}

/// Why a front has no turns.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(super) enum Hold {
    #[error("the kernel path supports only the round-robin policy")]
    Policy,
    #[error("the kernel path cannot prefer local tasks")]
    PreferLocal,
    #[error("the port or one of its tasks needs TLS, a route or the PROXY protocol")]
    Protocol,
    #[error("a canary or blue-green update compares the traffic of two versions")]
    Release,
    #[error("the service follows a primary")]
    Primary,
    #[error("the balancer does not listen on the port")]
    Unbound,
    #[error("the port has no IPv4 address that other hosts can reach")]
    NoAddress,
    #[error("a task runs on a node without a container network or an IPv4 address")]
    OutOfReach,
    #[error(
        "a task runs on another node, and traffic between nodes is encrypted by the container network proxy"
    )]
    OtherHost,
    #[error("the daemon has not listed this node's containers yet")]
    Starting,
}

/// `engine` has the addresses of the containers that are in no network of the cluster.
pub(super) fn plan(tables: &Tables, engine: &[Cidr]) -> Planned {
    let ports = tables.ports.as_deref();
    let table = tables.networks.as_ref().map(|networks| &*networks.table);
    let nothing = BTreeSet::new();
    let mut planner = Planner {
        planned: Planned {
            version: tables.version(),
            ..Planned::default()
        },
        table,
        hosts: table.map(hosts).unwrap_or_default(),
        compared: ports.map_or(&nothing, |ports| &ports.compared),
    };
    for port in ports.iter().flat_map(|ports| &ports.chosen) {
        let listening = tables.listening.as_ref();
        planner.add_port(
            port,
            listening.and_then(|all| all.get(&port.listener.listen)),
        );
    }
    if let Some(networks) = &tables.networks {
        let all = networks.table.networks.iter();
        for network in all.filter(|network| networks.chosen.contains(&network.range)) {
            planner.add_network(network, &networks.table.node);
        }
    }
    let hosts = std::mem::take(&mut planner.hosts).into_values();
    // Without peers and ports, the program is attached to no uplink.
    let peers: BTreeSet<_> = hosts.filter(|_| tables.is_chosen()).collect();
    if let Some(networks) = &tables.networks {
        networks
            .local()
            .for_each(|network| planner.add_local(network, &networks.table.node));
    }
    let mut planned = planner.planned;
    let plan = &mut planned.plan;
    plan.key = ports.and_then(|ports| ports.key);
    plan.peers = peers.into_iter().map(|address| Peer { address }).collect();
    plan.networks = ranges(table, engine);
    // A port of a task can be published more than once.
    plan.published.sort_unstable();
    plan.published.dedup();
    planned
}

struct Planner<'a> {
    planned: Planned,
    table: Option<&'a Table>,
    /// The addresses of the other nodes that can have the kernel path, by their ids.
    hosts: BTreeMap<&'a str, Ipv4Addr>,
    compared: &'a BTreeSet<String>,
}

impl Planner<'_> {
    fn add_port(&mut self, port: &Port, listening: Option<&Listening>) {
        let listener = &port.listener;
        let endpoints = listener.endpoints.iter().zip(&port.task_ports);
        let places: Vec<_> = endpoints
            .map(|(endpoint, &task_port)| self.publish(endpoint, task_port))
            .collect();
        let bound = listening.map_or(&[][..], |listening| &listening.bound);
        let fronts: Vec<_> = bound.iter().filter_map(published_front).collect();
        let mut hold = self.table.is_none().then_some(Hold::Starting);
        if fronts.is_empty() {
            hold = Some(if bound.is_empty() {
                Hold::Unbound
            } else {
                Hold::NoAddress
            });
        }
        let is_ejected = |id: &str| listening.is_some_and(|it| it.ejected.contains(id));
        let turns = hold.map_or_else(|| self.turns(listener, &places, is_ejected), Err);
        self.add(listener, None, fronts, &places, turns);
    }

    /// Where an endpoint of a published port is. Other hosts may then send connections to one of this host, also
    /// while it drains: their tables may be older.
    fn publish(&mut self, endpoint: &Endpoint, task_port: u16) -> Option<Place> {
        let host = match (&endpoint.host, endpoint.address) {
            (Some(node), _) => Some(*self.hosts.get(node.as_str())?),
            (None, SocketAddr::V4(address)) if !address.ip().is_loopback() => {
                let published = Published { task_port, address };
                self.planned.plan.published.push(published);
                None
            }
            (None, _) => return None,
        };
        Some(Place::Published { host, task_port })
    }

    fn add_network(&mut self, network: &table::Network, node: &str) {
        let mut placed = BTreeSet::new();
        let mut hosts = BTreeSet::new();
        for task in network.services.iter().flat_map(|service| &service.tasks) {
            let host = self.hosts.get(task.node.as_str()).copied();
            if host.is_none() && task.node != node {
                continue;
            }
            hosts.extend(host.filter(|_| task.state == TaskState::Ready));
            placed.insert(task.address);
            self.planned.plan.containers.push(Container {
                address: task.address,
                host,
                open: task.listening.clone(),
            });
        }
        self.planned.networks.push(ChosenNetwork {
            name: network.name.clone(),
            hosts: network.bridge.is_some().then_some(hosts),
        });
        if network.bridge.is_none() {
            return;
        }
        let place = |endpoint: &Endpoint| {
            let address = ipv4(endpoint.address.ip())?;
            placed
                .contains(&address)
                .then_some(Place::Container(address))
        };
        let services = network.services.iter();
        for listener in services.flat_map(|service| service_listeners(service, node)) {
            let places: Vec<_> = listener.endpoints.iter().map(place).collect();
            let open = vec![listener.listen.port];
            let ip = listener.listen.ip.and_then(ipv4);
            let fronts = Vec::from_iter(ip.map(|ip| FrontAddress::Service { ip, open }));
            // The relay learns about failures only from its own connections, and the program from its own.
            let turns = self.turns(&listener, &places, |_| false);
            self.add(&listener, Some(&network.name), fronts, &places, turns);
        }
    }

    /// Adds this host's part of a network. `hosts` is empty, so no connection leaves the host.
    fn add_local(&mut self, network: &table::Network, node: &str) {
        let mut own = network.clone();
        own.services
            .retain(|service| service.tasks.iter().any(|task| task.node == node));
        let first = self.planned.listeners.len();
        self.add_network(&own, node);
        // Each of its services has its own path.
        self.planned.networks.pop();
        for listener in &mut self.planned.listeners[first..] {
            listener.is_automatic = true;
            if listener.hold == Some(Hold::OutOfReach) {
                listener.hold = Some(Hold::OtherHost);
            }
        }
    }

    /// One round from this node's start, as positions among the endpoints that have a place.
    fn turns(
        &self,
        listener: &Listener,
        places: &[Option<Place>],
        is_ejected: impl Fn(&str) -> bool,
    ) -> Result<Vec<u16>, Hold> {
        if let Some(hold) = needs_process(listener, self.compared) {
            return Err(hold);
        }
        let mut numbers = 0..=u16::MAX;
        let positions: Vec<_> = places
            .iter()
            .map(|it| it.and_then(|_| numbers.next()))
            .collect();
        let turns = swarmlet_lb::turns(&listener.endpoints, |endpoint| is_ejected(&endpoint.id));
        let mut turns = Vec::from_iter(turns);
        let start = self.table.and_then(|table| table.ring_start);
        let first = start.map_or(0, |start| start.position(turns.len()));
        turns.rotate_left(first);
        turns
            .into_iter()
            .map(|turn| {
                positions
                    .get(turn)
                    .copied()
                    .flatten()
                    .ok_or(Hold::OutOfReach)
            })
            .collect()
    }

    fn add(
        &mut self,
        listener: &Listener,
        network: Option<&String>,
        fronts: Vec<FrontAddress>,
        places: &[Option<Place>],
        turns: Result<Vec<u16>, Hold>,
    ) {
        let endpoints = || listener.endpoints.iter();
        let target = |(endpoint, place): (&Endpoint, &Option<Place>)| {
            let id = endpoint.id.clone();
            place.map(|place| Target { id, place })
        };
        if listener.follows_primary {
            // These connections are older than the setting, and no failover would reset them.
            self.planned.plan.fenced.extend_from_slice(&fronts);
        }
        for address in &fronts {
            self.planned.plan.fronts.push(Front {
                address: address.clone(),
                targets: endpoints().zip(places).filter_map(target).collect(),
                turns: turns.clone().unwrap_or_default(),
            });
            let states = endpoints().map(|it| (it.id.clone(), it.state));
            self.planned
                .states
                .insert(address.clone(), states.collect());
        }
        self.planned.listeners.push(ChosenListener {
            listen: listener.listen,
            network: network.cloned(),
            service: listener.service.clone(),
            fronts,
            hold: turns.err(),
            is_automatic: false,
        });
    }
}

/// The listeners of a service's address. If all tasks are on this host, the kernel also tries them for the ports that they
/// have not listed. The relay would connect from the bridge's address, and FTP refuses data from a second address.
fn service_listeners(service: &table::Service, node: &str) -> Vec<Listener> {
    let mut listeners: Vec<Listener> = listeners_of(service, node).collect();
    let Some(unlisted) = listeners.pop() else {
        return listeners;
    };
    let is_local = service.tasks.iter().all(|task| task.node == node);
    for closed in listeners
        .iter_mut()
        .filter(|one| is_local && one.endpoints.is_empty())
    {
        closed.endpoints.clone_from(&unlisted.endpoints);
    }
    if unlisted.expects_endpoint || (is_local && !listeners.is_empty()) {
        listeners.push(unlisted);
    }
    listeners
}

/// What only the balancer or the relay can do for a listener.
fn needs_process(listener: &Listener, compared: &BTreeSet<String>) -> Option<Hold> {
    // Without `..`, so that a new setting cannot be forgotten here.
    let Listener {
        listen: _,
        service: _,
        policy,
        prefer_local,
        // The kernel sees no answers.
        outlier_detection: _,
        // Without turns, and after the last refusal, the host's stack gets the connection.
        expects_endpoint: _,
        opens_on_request: _,
        follows_primary,
        accept_proxy,
        endpoints,
        tls,
        route,
    } = listener;
    let mut ready = endpoints
        .iter()
        .filter(|it| it.state == EndpointState::Ready);
    let has_header = !accept_proxy.is_empty() || ready.any(|it| it.proxy_protocol.is_some());
    let holds = [
        (*follows_primary, Hold::Primary),
        (*policy != Policy::RoundRobin, Hold::Policy),
        (*prefer_local, Hold::PreferLocal),
        (
            has_header || tls.is_some() || route.is_some(),
            Hold::Protocol,
        ),
        (
            endpoints.iter().any(|it| compared.contains(&it.id)),
            Hold::Release,
        ),
    ];
    holds
        .into_iter()
        .find_map(|(applies, hold)| applies.then_some(hold))
}

fn published_front(bound: &SocketAddr) -> Option<FrontAddress> {
    let ip = ipv4(bound.ip()).filter(|ip| !ip.is_loopback())?;
    Some(FrontAddress::Published {
        ip: Some(ip).filter(|ip| !ip.is_unspecified()),
        port: bound.port(),
    })
}

/// A node has a relay if it has a container network, which the kernel path needs as well.
fn hosts(table: &Table) -> BTreeMap<&str, Ipv4Addr> {
    let peers = table.peers.iter();
    peers
        .filter_map(|peer| Some((peer.node.as_str(), ipv4(peer.address.ip())?)))
        .collect()
}

fn ranges(table: Option<&Table>, engine: &[Cidr]) -> Vec<Network> {
    let networks = table.iter().flat_map(|table| &table.networks);
    let own = networks.map(|network| (network.range.base, network.range.prefix));
    let engine = engine
        .iter()
        .filter_map(|it| Some((ipv4(it.address())?, it.prefix())));
    own.chain(engine)
        .map(|(base, prefix_len)| Network { base, prefix_len })
        .collect()
}

fn ipv4(address: IpAddr) -> Option<Ipv4Addr> {
    match address {
        IpAddr::V4(address) => Some(address),
        IpAddr::V6(_) => None,
    }
}

#[cfg(test)]
pub(super) mod tests;
