//! Creates the network of services that name none.

use crate::command::Command;
use crate::model::{Network, NetworkId, NetworkSpec};
use crate::random::Random;
use crate::rules::network::free_subnet;
use crate::state::State;

/// Creates the network [`Network::DEFAULT`] once a node has a container network. If the address pool has no free subnet,
/// services that name no network run without one.
#[must_use]
pub fn ensure_default(state: &State, seed: u64) -> Option<Command> {
    let has_relay = state.nodes().any(|node| node.description.relay_port != 0);
    let is_missing = state.network_named(Network::DEFAULT).is_none();
    let is_possible = || free_subnet(state, Network::DEFAULT).is_some();
    (has_relay && is_missing && is_possible()).then(|| Command::CreateNetwork {
        id: NetworkId::from_random(Random::new(seed).next_u128()),
        spec: NetworkSpec {
            name: Network::DEFAULT.to_owned(),
            ..NetworkSpec::default()
        },
    })
}

#[cfg(test)]
mod tests;
