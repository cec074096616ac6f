//! Who may connect to task ports: the cluster's nodes, the host itself, and the networks of a cluster setting.
//!
//! ```text
//! state ─▶ table: advertised addresses, networks ─┐
//! another node shows its certificate ─▶ sources ──┴▶ admitted ─▶ the node's packet filter
//! ```
//!
//! Behind NAT, and on a host with several addresses, a node connects from an address that it does not advertise, and that
//! may differ for each destination. So each node learns these [`Sources`] itself, from the connections with which other
//! nodes test its range of task ports. `agent/src/packet_filter` carries the decision out.
//!
//! # Invariants
//!
//! - An address is admitted only for a node that is in the table, or by the setting.
//! - The filter begins once every node can show its certificate, and no later table ends it. Only the setting does.
//! - The rule is in force before a container with a task port starts.
//!
//! # Failures
//!
//! | event | effect |
//! |---|---|
//! | a node connects from a new address | its packets are dropped, so TCP uses the relay. The failure causes a test connection, which admits the address. |
//! | the managers are lost | the filter stays, and still learns the new addresses of known nodes |
//! | another client gets a former address of a node | it is admitted for at most [`SOURCE_LASTS`], once the node has shown another source |
//! | a node cannot set the rule | new tasks get no TCP task port (`rules/private_ports.rs`). The node rejects tasks that need one. |
//! | the relay of a public node is missing or closed | its task ports serve the other nodes without encryption; `doctor` says so |

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::Duration;

use crate::model::{Cidr, Node, NodeId, NodeState, Timestamp, is_public};
use crate::rules::is_in_force;
use crate::rules::private_ports::relay_obstacle;
use crate::state::State;

pub use crate::rules::private_ports::FILTER_SCHEMA;

/// How long a source is admitted without a new certificate. A node of a cluster of 1000 tests each other one twice in
/// this time.
pub const SOURCE_LASTS: Duration = Duration::from_secs(3600);

/// A source shows its certificate again after this time.
const SOURCE_IS_FRESH: Duration = Duration::from_secs(600);

/// A NAT gateway of AWS has at most eight addresses.
const MAX_SOURCES_PER_NODE: usize = 16;

/// The clients of task ports that the managers know.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct TaskPortClients {
    /// The advertised address of each node.
    pub nodes: BTreeMap<NodeId, IpAddr>,
    /// The networks of the cluster setting.
    pub networks: Vec<Cidr>,
    /// Whether every node can show its certificate. One of version 0.6 cannot, so a filter might lock it out.
    pub is_enforced: bool,
}

/// The addresses from which other nodes have shown their certificates to this one.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Sources {
    /// The time of the last certificate, by node and address.
    pub confirmed: BTreeMap<(NodeId, IpAddr), Timestamp>,
    /// Whether a table has ever turned the filter on.
    pub was_enforced: bool,
}

impl Sources {
    /// Records that `node` has shown its certificate from `address`.
    pub fn confirm(&mut self, node: &NodeId, address: IpAddr, now: Timestamp) {
        self.confirmed.insert((node.clone(), address), now);
        let own = self.confirmed.iter().filter(|((id, _), _)| id == node);
        let mut own = Vec::from_iter(own.map(|(key, at)| (*at, key.clone())));
        if own.len() > MAX_SOURCES_PER_NODE {
            own.sort();
            self.confirmed.remove(&own[0].1);
        }
    }

    /// Takes over what a table says, and forgets the sources of former nodes.
    pub fn follow(&mut self, clients: &TaskPortClients, now: Timestamp) {
        self.was_enforced |= clients.is_enforced;
        // A joining node may have shown its certificate before the table has it.
        self.confirmed.retain(|(node, _), at| {
            clients.nodes.contains_key(node) || now.since(*at) < SOURCE_IS_FRESH
        });
    }

    /// Whether a client with this address is to be asked for its certificate.
    #[must_use]
    pub fn is_unconfirmed(
        &self,
        clients: Option<&TaskPortClients>,
        address: IpAddr,
        now: Timestamp,
    ) -> bool {
        let mut advertised = clients.iter().flat_map(|clients| clients.nodes.values());
        let is_fresh = |((node, known), at): (&(NodeId, IpAddr), &Timestamp)| {
            let is_member = clients.is_none_or(|clients| clients.nodes.contains_key(node));
            is_member && *known == address && now.since(*at) < SOURCE_IS_FRESH
        };
        !advertised.any(|known| *known == address) && !self.confirmed.iter().any(is_fresh)
    }

    /// The clients that the task ports of the node at `own` accept, besides its host; `None` for all. `clients` is `None`
    /// without a table.
    #[must_use]
    pub fn admitted(
        &self,
        clients: Option<&TaskPortClients>,
        own: IpAddr,
        now: Timestamp,
    ) -> Option<AdmittedClients> {
        let networks = clients.map_or(&[][..], |clients| &clients.networks);
        let is_enforced = self.was_enforced || clients.is_none_or(|clients| clients.is_enforced);
        let advertised = clients.iter().flat_map(|clients| clients.nodes.values());
        let learnt = self.of_members(clients, now);
        (is_enforced && needs_filter(networks, own)).then(|| AdmittedClients {
            addresses: advertised.copied().chain(learnt).collect(),
            networks: networks.to_vec(),
        })
    }

    /// The latest source of a node does not expire: a node that restarts without managers tests no task ports.
    fn of_members(
        &self,
        clients: Option<&TaskPortClients>,
        now: Timestamp,
    ) -> impl Iterator<Item = IpAddr> {
        let mut latest: BTreeMap<&NodeId, Timestamp> = BTreeMap::new();
        for ((node, _), at) in &self.confirmed {
            latest
                .entry(node)
                .and_modify(|known| *known = (*known).max(*at))
                .or_insert(*at);
        }
        self.confirmed
            .iter()
            .filter_map(move |((node, address), at)| {
                let is_member = clients.is_none_or(|known| known.nodes.contains_key(node));
                (is_member && (now.since(*at) < SOURCE_LASTS || latest[node] == *at))
                    .then_some(*address)
            })
    }
}

/// The clients that a node's task ports accept.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct AdmittedClients {
    /// Those of nodes.
    pub addresses: BTreeSet<IpAddr>,
    /// Those of the cluster setting.
    pub networks: Vec<Cidr>,
}

pub(crate) fn clients(state: &State) -> TaskPortClients {
    let address = |node: &Node| (node.id.clone(), node.description.address);
    TaskPortClients {
        nodes: state.nodes().map(address).collect(),
        networks: allowed_networks(state).to_vec(),
        is_enforced: is_enforced(state),
    }
}

/// Whether the task ports of a node accept only the cluster.
#[must_use]
pub fn is_filtered(state: &State, node: &Node) -> bool {
    is_enforced(state)
        && needs_filter(allowed_networks(state), node.description.address)
        && !node.lacks_packet_filter()
}

pub(crate) fn is_enforced(state: &State) -> bool {
    let is_current = |node: &Node| {
        node.description.schema >= FILTER_SCHEMA || node.status.state == NodeState::Down
    };
    is_in_force(state, FILTER_SCHEMA) && state.nodes().all(is_current)
}

/// The nodes whose tasks other nodes reach only through the relay, because the way to them is public.
pub(crate) fn behind_relay(state: &State) -> BTreeSet<&NodeId> {
    let is_relayed =
        |node: &&Node| is_public(node.description.address) && relay_obstacle(state, node).is_none();
    let relayed = state.nodes().filter(is_relayed);
    relayed.map(|node| &node.id).collect()
}

fn allowed_networks(state: &State) -> &[Cidr] {
    let cluster = state.cluster();
    cluster.map_or(&[], |cluster| &cluster.spec.task_ports_allow)
}

fn needs_filter(allowed: &[Cidr], own: IpAddr) -> bool {
    let is_everyone = |network: &Cidr| network.prefix() == 0 && network.contains(own);
    !own.is_loopback() && !allowed.iter().any(is_everyone)
}

#[cfg(test)]
mod tests;
