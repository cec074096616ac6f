//! A table with its lookups: who has an address, and what a name means.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::net::{IpAddr, Ipv4Addr};

use swarmlet_bpf::{Open, Protocol};

use crate::judge::End;
use crate::table::{Network, Primary, Published, Service, Table, Task};

/// A table that can be searched by address and by name.
#[derive(Debug, Default)]
pub struct Index {
    table: Table,
    /// Networks by the first address of their range. Ranges do not overlap.
    ranges: BTreeMap<Ipv4Addr, usize>,
    addresses: HashMap<Ipv4Addr, Place>,
    /// Services by network and lower-case name or alias.
    names: HashMap<(usize, String), Vec<usize>>,
    /// Positions of services and their tasks by network and lower-case host name.
    hosts: HashMap<(usize, String), Vec<(usize, usize)>>,
    /// The networks of each task of this node.
    memberships: HashMap<String, Vec<usize>>,
    open: HashSet<Open>,
    /// Positions of the published ports by task port.
    published: HashMap<u16, usize>,
}

/// Who has an address.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Holder<'a> {
    /// The resolver of a network, on each node.
    Resolver,
    /// The network's bridge, on each node.
    Bridge,
    /// A service: the relay chooses one of its tasks.
    Service(&'a Service),
    /// A task of a service.
    Task(&'a Service, &'a Task),
}

/// The same as [`Holder`], by position in the table.
#[derive(Debug, Clone)]
enum Place {
    Resolver,
    Bridge,
    Service(usize),
    Task(usize, usize),
}

impl Index {
    /// Reads the whole table once.
    #[must_use]
    pub fn new(table: Table) -> Self {
        let mut index = Self {
            open: table.open().into_iter().collect(),
            published: (0..)
                .zip(&table.published)
                .map(|(position, published)| (published.task_port, position))
                .collect(),
            ..Self::default()
        };
        for (number, network) in table.networks.iter().enumerate() {
            index.ranges.insert(network.range.base, number);
            index.add_addresses(network);
            index.add_hosts(number, network);
            for (position, service) in network.services.iter().enumerate() {
                for task in service.tasks.iter().filter(|task| task.node == table.node) {
                    let networks = index.memberships.entry(task.id.clone()).or_default();
                    networks.push(number);
                }
                let names = [&service.name].into_iter().chain(&service.aliases);
                // A service that is not fully known yet has no name.
                for name in names.filter(|name| !name.is_empty()) {
                    let key = (number, name.to_ascii_lowercase());
                    let services = index.names.entry(key).or_default();
                    if !services.contains(&position) {
                        services.push(position);
                    }
                }
            }
        }
        index.table = table;
        index
    }

    fn add_addresses(&mut self, network: &Network) {
        for (position, service) in network.services.iter().enumerate() {
            for (number, task) in service.tasks.iter().enumerate() {
                self.addresses
                    .insert(task.address, Place::Task(position, number));
            }
            if let Some(address) = service.address {
                self.addresses.insert(address, Place::Service(position));
            }
        }
        self.addresses
            .insert(network.bridge_address(), Place::Bridge);
        self.addresses.insert(network.resolver(), Place::Resolver);
    }

    fn add_hosts(&mut self, number: usize, network: &Network) {
        for (position, service) in network.services.iter().enumerate() {
            for (place, task) in service.tasks.iter().enumerate() {
                for name in task.host_names() {
                    let tasks = self
                        .hosts
                        .entry((number, name.to_ascii_lowercase()))
                        .or_default();
                    if tasks.last() != Some(&(position, place)) {
                        tasks.push((position, place));
                    }
                }
            }
        }
    }

    /// The table itself.
    #[must_use]
    pub fn table(&self) -> &Table {
        &self.table
    }

    /// The network whose range contains the address.
    #[must_use]
    pub fn network(&self, address: Ipv4Addr) -> Option<&Network> {
        let (_, &number) = self.ranges.range(..=address).next_back()?;
        let network = self.table.networks.get(number)?;
        network.range.contains(address).then_some(network)
    }

    /// Who has the address, and in which network.
    #[must_use]
    pub fn holder(&self, address: Ipv4Addr) -> Option<(&Network, Holder<'_>)> {
        let network = self.network(address)?;
        let service = |position: usize| network.services.get(position);
        let holder = match self.addresses.get(&address)? {
            Place::Resolver => Holder::Resolver,
            Place::Bridge => Holder::Bridge,
            Place::Service(position) => Holder::Service(service(*position)?),
            Place::Task(position, number) => {
                let service = service(*position)?;
                Holder::Task(service, service.tasks.get(*number)?)
            }
        };
        Some((network, holder))
    }

    /// The services with this name or alias in the network, without regard to case. Several
    /// services can share an alias.
    pub fn named(&self, network: &Network, name: &str) -> impl Iterator<Item = &Service> {
        let number = self.ranges.get(&network.range.base).copied();
        let found = number.and_then(|number| {
            let services = &self.table.networks.get(number)?.services;
            let positions = self.names.get(&(number, name.to_ascii_lowercase()))?;
            Some(positions.iter().filter_map(|&one| services.get(one)))
        });
        found.into_iter().flatten()
    }

    /// The tasks with this host name in the network, without regard to case.
    pub(crate) fn hosts(
        &self,
        network: &Network,
        name: &str,
    ) -> impl Iterator<Item = (&Service, &Task)> {
        let number = self.ranges.get(&network.range.base).copied();
        let found = number.and_then(|number| {
            let services = &self.table.networks.get(number)?.services;
            let positions = self.hosts.get(&(number, name.to_ascii_lowercase()))?;
            Some(positions.iter().filter_map(|&(service, task)| {
                let service = services.get(service)?;
                Some((service, service.tasks.get(task)?))
            }))
        });
        found.into_iter().flatten()
    }

    /// The networks of the task of this node that has the address; first the one with this address.
    pub(crate) fn networks_of(&self, address: Ipv4Addr) -> Vec<&Network> {
        let Some((first, Holder::Task(_, task))) = self.holder(address) else {
            return Vec::new();
        };
        let numbers = self.memberships.get(&task.id).into_iter().flatten();
        let mut networks: Vec<_> = numbers
            .filter_map(|&number| self.table.networks.get(number))
            .collect();
        networks.sort_by_key(|network| network.range != first.range);
        networks
    }

    /// The name servers of the task of this node that has the address; empty for those of the host.
    pub(crate) fn name_servers_of(&self, address: Ipv4Addr) -> &[IpAddr] {
        match self.holder(address) {
            Some((_, Holder::Task(_, task))) => {
                let servers = self.table.name_servers.get(&task.id);
                servers.map(Vec::as_slice).unwrap_or_default()
            }
            _ => &[],
        }
    }

    /// Whether the published port with this task port takes datagrams.
    pub(crate) fn is_udp(&self, task_port: u16) -> bool {
        let position = self.published.get(&task_port);
        let published = position.and_then(|&position| self.table.published.get(position));
        published.is_some_and(|published| published.is_udp)
    }

    /// The primary of the service that has this address, or whose task has it; `None` if the service follows none.
    pub(crate) fn primary(&self, address: Ipv4Addr) -> Option<&Primary> {
        match self.holder(address)?.1 {
            Holder::Service(service) | Holder::Task(service, _) => service.primary.as_ref(),
            Holder::Resolver | Holder::Bridge => None,
        }
    }

    /// A published port of a task of this node.
    pub(crate) fn published(&self, task: &str, task_port: u16) -> Option<&Published> {
        let position = *self.published.get(&task_port)?;
        let published = self.table.published.get(position)?;
        (published.task == task).then_some(published)
    }

    /// A task of this node in the same network as another task.
    pub(crate) fn neighbour(&self, of: &Task) -> Option<End> {
        let network = self.network(of.address)?;
        let mut tasks = network.services.iter().flat_map(|service| &service.tasks);
        let task = tasks.find(|task| task.node == self.table.node)?;
        Some(End::new(task, 0))
    }

    /// Whether the kernel hands connections to this address and port to the relay.
    #[must_use]
    pub fn is_open(&self, address: Ipv4Addr, protocol: Protocol, port: u16) -> bool {
        [Some(port), None].into_iter().any(|port| {
            self.open.contains(&Open {
                address,
                protocol,
                port,
            })
        })
    }
}
