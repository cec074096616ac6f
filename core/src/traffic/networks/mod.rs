//! Creates the network of services that name none.

use crate::command::Command;
use crate::model::{Forward, Network, NetworkId, NetworkSpec};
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
            forward: offered(state, Forward::Auto),
            ..NetworkSpec::default()
        },
    })
}

/// The `forward` of a network whose file names none. Deploying an unchanged file changes no network.
#[must_use]
pub fn unstated_forward(existing: Option<&NetworkSpec>) -> Forward {
    match existing.map(|spec| spec.forward) {
        None | Some(Forward::Auto) => Forward::Auto,
        Some(Forward::Proxy | Forward::Kernel) => Forward::Proxy,
    }
}

/// `auto` is the default, so it is not refused during an upgrade. It becomes `proxy` until all managers can store it.
/// Older workers read it as `proxy` themselves.
#[must_use]
pub fn offered(state: &State, wanted: Forward) -> Forward {
    match wanted {
        Forward::Auto if state.cluster().is_none_or(|it| it.schema < 3) => Forward::Proxy,
        _ => wanted,
    }
}

#[cfg(test)]
mod tests;
