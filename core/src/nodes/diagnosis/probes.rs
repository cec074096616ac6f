//! Decides on a node which ports of the cluster it tries. The agent and the simulation both call [`wanted`].

use std::net::SocketAddr;

use super::{Peer, ProbedPort};
use crate::model::NodeId;

/// A port of a node.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct ProbeTarget {
    /// The node that has the port.
    pub node: NodeId,
    /// The kind of port.
    pub port: ProbedPort,
    /// Where to connect.
    pub address: SocketAddr,
}

/// Why a port is tried.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum ProbeInterest {
    /// A firewall may have closed it.
    #[default]
    Usual,
    /// The node's session depends on it.
    OwnManager,
    /// Raft depends on it.
    BetweenManagers,
    /// The leader waits for the result.
    SilentNode,
}

/// The ports that the node `own` tries, each with its reason.
#[must_use]
pub fn wanted(own: &NodeId, peers: &[Peer]) -> Vec<(ProbeTarget, ProbeInterest)> {
    let is_own_manager = |peer: &Peer| peer.place.node == *own && peer.manager.is_some();
    let is_manager = peers.iter().any(is_own_manager);
    let mut wanted = Vec::new();
    for peer in peers {
        let at = |number| (number != 0).then(|| SocketAddr::new(peer.place.address, number));
        let ports = [
            (ProbedPort::Tasks, at(peer.probe_port)),
            (ProbedPort::Relay, at(peer.relay_port)),
            (ProbedPort::Cluster, peer.manager),
        ];
        for (port, address) in ports {
            let interest = match port {
                _ if peer.is_silent => ProbeInterest::SilentNode,
                ProbedPort::Cluster if is_manager => ProbeInterest::BetweenManagers,
                _ => ProbeInterest::Usual,
            };
            let target = address.map(|address| ProbeTarget {
                node: peer.place.node.clone(),
                port,
                address,
            });
            wanted.extend(target.map(|target| (target, interest)));
        }
    }
    wanted
}

/// Takes the port of the session's manager out of the usual turn, in which it would be tried only every few seconds. A
/// firewall that closes the port keeps the open session, so no failed traffic draws attention to it.
pub fn watch_manager(wanted: &mut [(ProbeTarget, ProbeInterest)], manager: Option<SocketAddr>) {
    for (target, interest) in wanted {
        if Some(target.address) == manager {
            *interest = ProbeInterest::OwnManager.max(*interest);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::ProbeInterest::{OwnManager, SilentNode, Usual};
    use super::*;

    #[test]
    fn only_the_manager_of_the_session_is_watched() {
        let address = |number| SocketAddr::from(([10, 0, 0, number], 2377));
        let target = |number| ProbeTarget {
            node: NodeId::from_random(u128::from(number)),
            port: ProbedPort::Cluster,
            address: address(number),
        };
        for (before, after) in [(Usual, OwnManager), (SilentNode, SilentNode)] {
            let mut wanted = [(target(1), before), (target(2), Usual)];
            watch_manager(&mut wanted, Some(address(1)));
            assert_eq!(wanted.map(|(_, interest)| interest), [after, Usual]);
        }
    }
}
