//! Commands about networks of containers.

use std::net::Ipv4Addr;
use std::sync::Arc;

use super::{Change, Outcome, Rejection};
use crate::changed::Changed;
use crate::model::{
    Network, NetworkId, NetworkSpec, NoAddress, Service, ServiceAddress, ServiceId, ServiceSpec,
    Task,
};
use crate::rules::network::{free_subnet, overlap, service_addresses};
use crate::state::State;

pub(super) fn create(
    state: &mut State,
    change: Change,
    id: &NetworkId,
    spec: &NetworkSpec,
) -> Outcome {
    if state.network_named(&spec.name).is_some() || state.networks.contains_key(id) {
        return Err(Rejection::NetworkNameTaken(spec.name.clone()));
    }
    let subnet = match spec.subnet {
        Some(subnet) => match overlap(state, &subnet) {
            Some(other) => return Err(Rejection::SubnetInUse { subnet, other }),
            None => subnet,
        },
        None => free_subnet(state, &spec.name).ok_or_else(|| {
            let pool = state.cluster().map(|cluster| cluster.spec.address_pool);
            pool.map_or(Rejection::NoCluster, Rejection::NoFreeSubnet)
        })?,
    };
    let network = Network {
        id: id.clone(),
        version: change.index,
        created_at: change.at,
        spec: spec.clone(),
        subnet,
        last: Ipv4Addr::UNSPECIFIED,
    };
    let is_default = spec.name == Network::DEFAULT;
    state.networks.insert(id.clone(), Arc::new(network));
    let mut changed = vec![Changed::Network(id.clone())];
    if is_default {
        // Services that were created earlier get an address now; their next tasks will be in the network.
        let earlier: Vec<ServiceId> = state.services.keys().cloned().collect();
        for id in earlier {
            changed.extend(readdress(state, change, &id));
        }
    }
    Ok(changed)
}

/// Creates a network, or changes the `forward` of one that is equal otherwise. No container notices that change: the
/// nodes take it from the routing table.
pub(super) fn put(
    state: &mut State,
    change: Change,
    id: &NetworkId,
    spec: &NetworkSpec,
) -> Outcome {
    let known = state.network_named(&spec.name);
    let Some(known) = known.filter(|known| known.spec.with_forward(spec.forward) == *spec) else {
        return create(state, change, id, spec);
    };
    if known.spec == *spec {
        return Ok(Vec::new());
    }
    let network = Network {
        version: change.index,
        spec: spec.clone(),
        ..known.clone()
    };
    let id = network.id.clone();
    state.networks.insert(id.clone(), Arc::new(network));
    Ok(vec![Changed::Network(id)])
}

/// Gives a service the addresses that it lacks. If the network is full, the service stays without one.
fn readdress(state: &mut State, change: Change, id: &ServiceId) -> Option<Changed> {
    let service = state.service(id).filter(|service| !service.removing)?;
    let addresses = service_addresses(state, &service.spec, &service.addresses).ok()?;
    if service.addresses == addresses {
        return None;
    }
    state.set_addresses(id, addresses);
    state.service_mut(id)?.version = change.index;
    Some(Changed::Service(id.clone()))
}

pub(super) fn remove(state: &mut State, id: &NetworkId) -> Outcome {
    let network = state
        .network(id)
        .ok_or_else(|| Rejection::NetworkNotFound(id.clone()))?;
    let name = network.spec.name.clone();
    if name == Network::DEFAULT {
        return Err(Rejection::DefaultNetwork);
    }
    let names_it = |service: &&Service| {
        !service.removing
            && service
                .spec
                .task
                .networks
                .iter()
                .any(|one| one.network == name)
    };
    if let Some(service) = state.services().find(names_it) {
        let service = service.spec.name.clone();
        return Err(Rejection::NetworkInUse { name, service });
    }
    let is_in_it =
        |task: &&Task| task.is_live() && task.networks.iter().any(|network| network.id == *id);
    if let Some(task) = state.tasks().find(is_in_it) {
        let service = task.service_name.clone();
        return Err(Rejection::NetworkNotLeft { name, service });
    }
    state.networks.remove(id);
    Ok(vec![Changed::Network(id.clone())])
}

/// The addresses of a service with this specification; `before` are those that it has.
pub(super) fn addresses(
    state: &State,
    spec: &ServiceSpec,
    before: &[ServiceAddress],
) -> Result<Vec<ServiceAddress>, Rejection> {
    check(state, spec)?;
    Ok(service_addresses(state, spec, before)?)
}

/// Refuses a specification whose networks do not exist, or whose published ports could not be reached.
pub(super) fn check(state: &State, spec: &ServiceSpec) -> Result<(), Rejection> {
    let named = || {
        let attachments = spec.task.networks.iter();
        attachments.filter(|attachment| attachment.is_in_cluster())
    };
    let mut internal = named().next().is_some();
    for attachment in named() {
        let network = state.network_named(&attachment.network);
        let missing = || NoAddress::NotFound(attachment.network.clone());
        internal &= network.ok_or_else(missing)?.spec.internal;
    }
    if internal && !spec.ports.is_empty() {
        return Err(Rejection::InternalPort(spec.name.clone()));
    }
    Ok(())
}
