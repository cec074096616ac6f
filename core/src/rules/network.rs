//! Chooses subnets and addresses for containers.

use std::net::Ipv4Addr;

use crate::model::{
    Cidr, EndpointMode, EngineNetwork, Network, NoAddress, ServiceAddress, ServiceSpec,
    TaskNetwork, TaskSpec,
};
use crate::state::State;

/// The network `default` has 65,532 addresses, because every service that names no network is in it.
const DEFAULT_PREFIX: u8 = 16;

/// Chooses the first block of the pool that no network and no host uses; `None` if there is none.
pub(crate) fn free_subnet(state: &State, name: &str) -> Option<Cidr> {
    let pool = state.cluster()?.spec.address_pool;
    let prefix = if name == Network::DEFAULT {
        DEFAULT_PREFIX
    } else {
        Network::PREFIX
    };
    let (base, size) = pool.ipv4_block()?;
    let step = 1 << (32 - prefix.max(pool.prefix()));
    let blocks = (0..size / step).map(|index| Ipv4Addr::from_bits(base + index * step));
    blocks
        .filter_map(|address| Cidr::new(address.into(), prefix.max(pool.prefix())))
        .find(|subnet| overlap(state, subnet).is_none())
}

/// Describes what already uses addresses of a subnet: a network, or the routes or the address of a host.
pub(crate) fn overlap(state: &State, subnet: &Cidr) -> Option<String> {
    let mut networks = state.networks();
    if let Some(network) = networks.find(|network| network.subnet.overlaps(subnet)) {
        return Some(format!(
            "network {} ({})",
            network.spec.name, network.subnet
        ));
    }
    state.nodes().find_map(|node| {
        let hostname = &node.description.hostname;
        let mut routes = node.description.routes.iter();
        if let Some(route) = routes.find(|route| route.overlaps(subnet)) {
            return Some(format!("the route {route} of {hostname}"));
        }
        let address = node.description.address;
        subnet
            .contains(address)
            .then(|| format!("the address {address} of {hostname}"))
    })
}

/// The networks of a task on a node with a container network, with a free address in each.
pub(crate) fn task_networks(state: &State, spec: &TaskSpec) -> Result<Vec<TaskNetwork>, NoAddress> {
    let in_default = TaskSpec::default();
    let is_moved = state.is_drill() && leads_outside(spec);
    let networks = attached(state, if is_moved { &in_default } else { spec })?.into_iter();
    let place = |network: &Network| {
        Ok(TaskNetwork {
            id: network.id.clone(),
            name: network.spec.name.clone(),
            subnet: network.subnet,
            internal: network.spec.internal || state.is_drill(),
            mtu: network.spec.mtu,
            address: free_address(state, network)?,
        })
    };
    networks.map(place).collect()
}

/// Whether a task is in a network of the engine that a drill replaces with the default network.
pub(crate) fn leads_outside(spec: &TaskSpec) -> bool {
    spec.engine_network()
        .is_some_and(|network| network != EngineNetwork::None)
}

/// The addresses of a service, one for each of its networks. It keeps those that it has.
pub(crate) fn service_addresses(
    state: &State,
    spec: &ServiceSpec,
    before: &[ServiceAddress],
) -> Result<Vec<ServiceAddress>, NoAddress> {
    let networks = attached(state, &spec.task)?;
    if spec.lb.endpoint_mode() == EndpointMode::Dnsrr {
        return Ok(Vec::new());
    }
    let address = |network: &Network| {
        let kept = before.iter().find(|old| old.network == network.id);
        Ok(ServiceAddress {
            network: network.id.clone(),
            address: match kept {
                Some(kept) => kept.address,
                None => free_address(state, network)?,
            },
        })
    };
    networks.into_iter().map(address).collect()
}

/// The networks that a specification names. Until the leader has created the default network, containers have none.
pub(crate) fn attached<'a>(
    state: &'a State,
    spec: &TaskSpec,
) -> Result<Vec<&'a Network>, NoAddress> {
    let names = spec.attachments().map(|(name, _)| name);
    let found = names.map(|name| (name, state.network_named(name)));
    found
        .filter(|(name, network)| network.is_some() || *name != Network::DEFAULT)
        .map(|(name, network)| network.ok_or_else(|| NoAddress::NotFound(name.to_owned())))
        .collect()
}

fn free_address(state: &State, network: &Network) -> Result<Ipv4Addr, NoAddress> {
    let address = state.free_address(network);
    address.ok_or_else(|| NoAddress::full(network))
}
