//! Translates the cluster's table for the relay and the kernel, because these do not know the model.
//!
//! For this node's own tasks, the agent is more recent than the table: a container that has just been
//! created may be missing in the table, and one that has ended may still be in it. A primary may have failed its check.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr};
use std::time::{Duration, Instant};

use swarmlet_agent::network::{NodeNetworks, OwnTask, bridge, interface};
use swarmlet_core::endpoints::{NetworkService, NetworkTable, NetworkTask, NetworkTaskState};
use swarmlet_core::model::{
    Cidr, Forward, LbPolicy, NetworkId, PrimaryClaim, ServiceId, TaskNetwork,
};
use swarmlet_core::primary::PrimaryRoute;
use swarmlet_lb::Timeouts;
use swarmlet_lb::table::Policy;
use swarmlet_network::kernel::{Bridge, Wanted};
use swarmlet_network::table::{
    Identity, Network, Peer, Primary, Range, Service, Table, Task, TaskState,
};

/// How long a port stays open after the last ready task has closed it. Clients of a service whose
/// only task is being replaced wait for the successor instead of being refused.
const KEEP_OPEN: Duration = Timeouts::GAP;

/// How long clients wait for a healthy successor before they get one that only listens. A member of a database may
/// become healthy only after its healthy peers have reached it. Most other clients have given up by then.
const AWAIT_HEALTH: Duration = Duration::from_secs(30);

/// Converts a balancing policy.
pub(crate) fn policy(policy: LbPolicy) -> Policy {
    match policy {
        // The cookie is an option of each route.
        LbPolicy::RoundRobin | LbPolicy::Cookie => Policy::RoundRobin,
        LbPolicy::LeastConn => Policy::LeastConn,
        LbPolicy::SourceHash => Policy::SourceHash,
    }
}

/// What the kernel needs for this node's containers.
pub(super) fn wanted(networks: &NodeNetworks) -> Wanted {
    let places = networks.own.values().flat_map(|task| &task.networks);
    let mut bridges = BTreeMap::new();
    let mut own = BTreeSet::new();
    for place in places {
        own.insert(place.address);
        bridges.entry(&place.id).or_insert_with(|| Bridge {
            name: interface(&place.id),
            range: range(&place.subnet),
            address: bridge(&place.subnet),
            is_internal: place.internal,
        });
    }
    Wanted {
        bridges: bridges.into_values().collect(),
        own,
        has_credentials: networks.credentials.is_some(),
    }
}

/// The ranges of the networks that have this `forward`.
pub(super) fn ranges_with(networks: &NodeNetworks, forward: Forward) -> BTreeSet<Range> {
    let listed = networks.table.iter().flat_map(|table| &table.networks);
    let chosen = listed.filter(|network| network.forward == forward);
    chosen.map(|network| range(&network.subnet)).collect()
}

/// Translates tables, and remembers which ports were open.
#[derive(Debug, Default)]
pub(super) struct Translator {
    open: BTreeMap<(NetworkId, ServiceId), Ports>,
    /// When the next service begins to use its starting tasks.
    next_start: Option<Instant>,
}

/// Since when no ready task listens on each port; `None` while one does.
type Ports = BTreeMap<u16, Option<Instant>>;

impl Translator {
    pub(super) fn table(
        &mut self,
        networks: &NodeNetworks,
        certificate: u64,
        now: Instant,
    ) -> Table {
        let known = networks.table.as_deref();
        let listed = known.map(|table| &table.networks[..]).unwrap_or_default();
        let before = std::mem::take(&mut self.open);
        self.next_start = None;
        let mut translated: Vec<Network> = listed
            .iter()
            .map(|network| {
                let services = network.services.iter().map(|service| {
                    let tasks = tasks(networks, service);
                    let key = (network.id.clone(), service.id.clone());
                    let primary = primary(networks, service);
                    let open = open_ports(service, &tasks, primary.as_ref(), before.get(&key), now);
                    let ports = open.keys().copied().collect();
                    let mut translated = translate_service(service, ports, tasks);
                    translated.primary = primary;
                    translated.weights = weights(networks, service);
                    let later = use_starting(&mut translated, &open, now);
                    self.next_start = self.next_start.into_iter().chain(later).min();
                    self.open.insert(key, open);
                    translated
                });
                translate_network(network, networks, services.collect())
            })
            .collect();
        add_unlisted(&mut translated, networks);
        let relays = known.map(|table| &table.relays[..]).unwrap_or_default();
        let others = relays.iter().filter(|relay| relay.node != networks.node);
        Table {
            version: known.map_or(0, |table| table.version.0),
            node: networks.node.to_string(),
            certificate,
            peers: others
                .map(|relay| Peer {
                    node: relay.node.to_string(),
                    address: relay.address,
                })
                .collect(),
            networks: translated,
            published: Vec::new(),
            name_servers: name_servers(networks),
            credentials: networks.credentials.clone(),
            ring_start: known.and_then(|table| table.ring_start(&networks.node)),
        }
    }

    /// When the table changes next without news: a port closes, or clients stop waiting for a healthy task.
    pub(super) fn next_change(&self) -> Option<Instant> {
        let waiting = self.open.values().flat_map(BTreeMap::values).flatten();
        let closes = waiting.map(|&at| at + KEEP_OPEN);
        closes.chain(self.next_start).min()
    }
}

/// The name servers of this node's tasks that do not use those of the host.
fn name_servers(networks: &NodeNetworks) -> BTreeMap<String, Vec<IpAddr>> {
    let own = networks.own.iter();
    let chosen = own.filter(|(_, task)| !task.name_servers.is_empty());
    chosen
        .map(|(id, task)| (id.to_string(), task.name_servers.clone()))
        .collect()
}

/// The table's primary. If it runs on this node, its newest claim can take connections away from it.
fn primary(networks: &NodeNetworks, service: &NetworkService) -> Option<Primary> {
    let (id, is_serving) = match service.primary.as_ref()? {
        PrimaryRoute::Vacant => return Some(Primary::Vacant),
        PrimaryRoute::Serving(id) => (id, true),
        PrimaryRoute::Unconfirmed(id) => (id, false),
    };
    let claim = match service.tasks.iter().find(|task| task.id == *id) {
        Some(task) if task.node != networks.node => Some(PrimaryClaim::Passes),
        _ => networks.own.get(id).and_then(|own| own.primary_claim),
    };
    Some(match claim {
        Some(PrimaryClaim::Passes) if is_serving => Primary::Serving(id.to_string()),
        Some(PrimaryClaim::Passes | PrimaryClaim::Unanswered) => {
            Primary::Unconfirmed(id.to_string())
        }
        Some(PrimaryClaim::Fails) | None => Primary::Vacant,
    })
}

/// The open ports of a service: those on which a ready task listens, and for a while those that a
/// successor is expected to open. While a primary is missing, any member may be that successor.
fn open_ports(
    service: &NetworkService,
    tasks: &[Task],
    primary: Option<&Primary>,
    before: Option<&Ports>,
    now: Instant,
) -> Ports {
    let ready = tasks.iter().filter(|task| match primary {
        None => task.state == TaskState::Ready,
        Some(Primary::Serving(id)) => task.id == *id,
        Some(Primary::Vacant | Primary::Unconfirmed(_)) => true,
    });
    let listening = ready.flat_map(|task| &task.listening);
    let mut open: Ports = listening.map(|&port| (port, None)).collect();
    let is_listed = || tasks.iter().any(|task| task.state != TaskState::Draining);
    let has_successor = service.expects_endpoint.unwrap_or_else(is_listed);
    for (&port, &since) in before.into_iter().flatten() {
        let since = since.unwrap_or(now);
        if has_successor && now.duration_since(since) < KEEP_OPEN {
            open.entry(port).or_insert(Some(since));
        }
    }
    open
}

/// Leads the address of a service without a ready task to the tasks that await their health. If clients wait for a
/// successor, returns the later time for this instead.
///
/// The ports of these tasks are not remembered in `open`, so no client waits for the successor of a task that never
/// served.
fn use_starting(service: &mut Service, open: &Ports, now: Instant) -> Option<Instant> {
    let tasks = || service.tasks.iter();
    if service.primary.is_some()
        || tasks().any(|task| task.state == TaskState::Ready)
        || !tasks().any(Task::awaits_health)
    {
        return None;
    }
    let served_until = open.values().flatten().max();
    let from = served_until.map(|&at| at + AWAIT_HEALTH);
    if from.is_some_and(|from| now < from) {
        return from;
    }
    let listening = tasks()
        .filter(|task| task.awaits_health())
        .flat_map(|task| &task.listening);
    let ports: BTreeSet<u16> = listening.chain(open.keys()).copied().collect();
    service.ports = ports.into_iter().collect();
    service.uses_starting = true;
    None
}

fn translate_network(
    network: &NetworkTable,
    networks: &NodeNetworks,
    services: Vec<Service>,
) -> Network {
    let mut places = networks.own.values().flat_map(|task| &task.networks);
    let has_bridge = places.any(|place| place.id == network.id);
    Network {
        name: network.name.clone(),
        is_internal: network.internal,
        range: range(&network.subnet),
        bridge: has_bridge.then(|| interface(&network.id)),
        services,
    }
}

fn translate_service(service: &NetworkService, ports: Vec<u16>, tasks: Vec<Task>) -> Service {
    Service {
        name: service.name.clone(),
        stack: service.stack.clone(),
        aliases: service.aliases.clone(),
        has_private_names: service.has_private_names,
        address: service.address,
        policy: policy(service.policy),
        prefer_local: service.prefer_local,
        outlier_detection: service.outlier_detection,
        ports,
        uses_starting: false,
        primary: None,
        weights: BTreeMap::new(),
        tasks,
    }
}

fn weights(networks: &NodeNetworks, service: &NetworkService) -> BTreeMap<String, u32> {
    let ready = service.tasks.iter();
    let ready = ready.filter(|task| task.state == NetworkTaskState::Ready);
    let nodes = ready.map(|task| &task.node);
    let tables = networks.table.iter();
    tables
        .flat_map(|table| {
            table
                .zones
                .weights(&service.id, &networks.node, nodes.clone())
        })
        .map(|(node, weight)| (node.to_string(), weight))
        .collect()
}

fn tasks(networks: &NodeNetworks, service: &NetworkService) -> Vec<Task> {
    let translate = |task: &NetworkTask| {
        let (listening, state) = if task.node == networks.node {
            own_progress(state(task.state), networks.own.get(&task.id))?
        } else {
            (task.listening.clone(), state(task.state))
        };
        Some(Task {
            id: task.id.to_string(),
            node: task.node.to_string(),
            address: task.address,
            listening,
            version: task.version,
            state,
            identity: task.identity.as_ref().map(|identity| Identity {
                slot: identity.slot,
                host_names: identity.host_names.clone(),
                awaits_health: identity.awaits_health,
            }),
        })
    };
    service.tasks.iter().filter_map(translate).collect()
}

/// The open ports and the state of a task of this node; `None` if its container is gone.
fn own_progress(listed: TaskState, own: Option<&OwnTask>) -> Option<(Vec<u16>, TaskState)> {
    match (own, listed) {
        // The assignment is still on its way.
        (None, TaskState::Placed) => Some((Vec::new(), TaskState::Placed)),
        (None, _) => None,
        (Some(own), TaskState::Ready) if !own.serving => {
            Some((own.listening.clone(), TaskState::Starting))
        }
        (Some(own), state) => Some((own.listening.clone(), state)),
    }
}

/// Adds own containers that the table does not contain, in services without a name. They are clients
/// only, until the managers have told all nodes about them.
fn add_unlisted(translated: &mut Vec<Network>, networks: &NodeNetworks) {
    let all = translated.iter().flat_map(|network| &network.services);
    let listed: BTreeSet<Ipv4Addr> = all
        .flat_map(|service| &service.tasks)
        .map(|task| task.address)
        .collect();
    for (id, own) in &networks.own {
        let unlisted = |place: &&TaskNetwork| !listed.contains(&place.address);
        for place in own.networks.iter().filter(unlisted) {
            let range = range(&place.subnet);
            let position = translated.iter().position(|one| one.range == range);
            let position = position.unwrap_or_else(|| {
                translated.push(unlisted_network(place));
                translated.len() - 1
            });
            translated[position].services.push(Service {
                name: String::new(),
                stack: String::new(),
                aliases: Vec::new(),
                has_private_names: false,
                address: None,
                policy: Policy::default(),
                prefer_local: false,
                outlier_detection: false,
                ports: Vec::new(),
                uses_starting: false,
                primary: None,
                weights: BTreeMap::new(),
                tasks: vec![Task {
                    id: id.to_string(),
                    node: networks.node.to_string(),
                    address: place.address,
                    listening: own.listening.clone(),
                    state: TaskState::Starting,
                    identity: None,
                    version: 0,
                }],
            });
        }
    }
}

fn unlisted_network(place: &TaskNetwork) -> Network {
    Network {
        name: place.name.clone(),
        is_internal: place.internal,
        range: range(&place.subnet),
        bridge: Some(interface(&place.id)),
        services: Vec::new(),
    }
}

fn state(state: NetworkTaskState) -> TaskState {
    match state {
        NetworkTaskState::Placed => TaskState::Placed,
        NetworkTaskState::Starting => TaskState::Starting,
        NetworkTaskState::Ready => TaskState::Ready,
        NetworkTaskState::Draining => TaskState::Draining,
    }
}

fn range(subnet: &Cidr) -> Range {
    // Networks of containers are always IPv4.
    let (base, _) = subnet.ipv4_block().unwrap_or_default();
    Range {
        base: Ipv4Addr::from_bits(base),
        prefix: subnet.prefix(),
    }
}

#[cfg(test)]
mod tests;
