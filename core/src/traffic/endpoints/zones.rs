//! Weights that keep connections in the zone of the node that has accepted them.
//!
//! Clients are assumed to be spread evenly over the active nodes. A zone keeps as many of its clients as its share of the
//! tasks allows, and spills the surplus to the zones that have tasks to spare. Every task thus gets an even share, and no
//! such distribution crosses zones less often. Nodes without the label form one zone.
//!
//! No weight is zero, so the other zones take over as soon as a balancer has ejected the tasks of its zone.

use std::collections::BTreeMap;

use super::Split;
use crate::model::{Availability, Node, NodeId, NodeState, ServiceId};
use crate::state::State;

/// The mean weight of a task. One part of it ignores zones. More parts would round more exactly, but the kernel path
/// stores a turn for each.
const PARTS: u64 = 32;

/// The part of the routing table for `--lb-prefer-zone`. Empty unless a service uses it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Zones {
    /// The services that prefer zones. A release suspends this: both versions must be judged at the same distance.
    pub services: Vec<ServiceId>,
    /// All nodes, by identifier.
    pub nodes: Vec<NodeZone>,
}

/// The zone of a node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NodeZone {
    /// The node.
    pub node: NodeId,
    /// Empty if it has no label.
    pub zone: String,
    /// Whether a load balancer in front sends clients to it.
    pub has_clients: bool,
}

pub(super) fn derive(state: &State, splits: &[Split]) -> Zones {
    let preferring = state.services().filter(|one| one.spec.lb.prefer_zone());
    let ids = preferring.map(|service| service.id.clone());
    let services: Vec<_> = ids
        .filter(|id| splits.iter().all(|split| split.service != *id))
        .collect();
    let nodes = state.nodes().filter(|_| !services.is_empty());
    let nodes = nodes.map(|node| NodeZone {
        node: node.id.clone(),
        zone: node
            .spec
            .labels
            .get(Node::ZONE)
            .cloned()
            .unwrap_or_default(),
        has_clients: node.status.state == NodeState::Ready
            && node.spec.availability != Availability::Drain,
    });
    let nodes = nodes.collect();
    Zones { services, nodes }
}

impl Zones {
    /// The weight that the node `from` gives to each task of a service, by the task's node. `ready` has the node of each
    /// task that gets connections. The result is empty if all tasks are equal.
    #[must_use]
    pub fn weights<'a>(
        &self,
        service: &ServiceId,
        from: &NodeId,
        ready: impl Iterator<Item = &'a NodeId> + Clone,
    ) -> BTreeMap<&'a NodeId, u32> {
        if !self.services.contains(service) {
            return BTreeMap::new();
        }
        let zone_of = |node: &NodeId| {
            let position = self.nodes.binary_search_by(|one| one.node.cmp(node));
            position.map_or("", |position| self.nodes[position].zone.as_str())
        };
        let mut sizes: BTreeMap<&str, ZoneSize> = BTreeMap::new();
        for node in self.nodes.iter().filter(|node| node.has_clients) {
            sizes.entry(&node.zone).or_default().hosts += 1;
        }
        for node in ready.clone() {
            sizes.entry(zone_of(node)).or_default().tasks += 1;
        }
        let weights = weights_by_zone(&sizes, zone_of(from));
        ready
            .filter_map(|node| Some((node, *weights.get(zone_of(node))?)))
            .collect()
    }
}

#[derive(Debug, Clone, Copy, Default)]
struct ZoneSize {
    hosts: u64,
    tasks: u64,
}

/// The weight of one task of each zone, for the clients of the zone `own`.
fn weights_by_zone<'a>(sizes: &BTreeMap<&'a str, ZoneSize>, own: &str) -> BTreeMap<&'a str, u32> {
    let hosts: u64 = sizes.values().map(|size| size.hosts).sum();
    let tasks: u64 = sizes.values().map(|size| size.tasks).sum();
    // Shares of all clients, in units of 1 / (hosts * tasks).
    let capacity = |size: &ZoneSize| size.tasks * hosts;
    let spare = |size: &ZoneSize| capacity(size).saturating_sub(size.hosts * tasks);
    let all_spare = sizes.values().map(spare).sum::<u64>().max(1);
    let home = sizes.get(own).copied().unwrap_or_default();
    // A node may get clients although none are expected in its zone.
    let clients = (home.hosts * tasks).max(1);
    let kept = clients.min(capacity(&home));
    let weight = |zone: &str, size: &ZoneSize| {
        let share = if zone == own {
            kept * all_spare
        } else {
            (clients - kept) * spare(size)
        };
        let parts = u128::from(share) * u128::from((PARTS - 1) * tasks);
        let whole = u128::from(clients * all_spare) * u128::from(size.tasks);
        u32::try_from(1 + (parts + whole / 2) / whole).unwrap_or(u32::MAX)
    };
    let served = sizes.iter().filter(|(_, size)| size.tasks > 0);
    served
        .map(|(&zone, size)| (zone, weight(zone, size)))
        .collect()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::endpoints;
    use crate::testing::{World, node_id, service_id, spec};

    #[test]
    fn labels_and_drains_decide_the_weights() {
        let mut world = World::new(4);
        world.create(1, spec("ng", 0));
        for (node, zone) in [(1, "a"), (2, "a"), (3, "b")] {
            world.label(node, Node::ZONE, zone);
        }
        let check = |world: &World, from, expected: &[u32]| {
            let (zones, tasks) = (endpoints::derive(&world.state).zones, [1, 3].map(node_id));
            let weights = zones.weights(&service_id(1), &node_id(from), tasks.iter());
            assert_eq!(Vec::from_iter(weights.into_values()), expected, "{from}");
        };
        assert_eq!(endpoints::derive(&world.state).zones, Zones::default());
        check(&world, 2, &[]);
        world.update(1, |spec| spec.lb.prefer_zone = Some(true));
        check(&world, 2, &[63, 1]);
        // The node without a zone has no task, and only b has capacity to spare.
        check(&world, 4, &[1, 63]);
        world.availability(4, Availability::Drain);
        check(&world, 2, &[48, 17]);
        check(&world, 3, &[1, 63]);
    }

    proptest! {
        #[test]
        fn shares_are_even_and_only_the_surplus_crosses(
            zones in prop::collection::vec((0..6_u32, 0..9_u32), 1..=4),
            is_uniform in any::<bool>(),
        ) {
            let zones: Vec<_> = zones.iter().map(|&zone| if is_uniform { zones[0] } else { zone }).collect();
            let named = || ["", "a", "b", "c"].into_iter().zip(zones.iter().copied());
            let size = |(name, (hosts, tasks))| (name, ZoneSize { hosts: u64::from(hosts), tasks: u64::from(tasks) });
            let sizes = named().map(size).collect();
            let all_hosts = f64::from(zones.iter().map(|zone| zone.0).sum::<u32>());
            let all_tasks = f64::from(zones.iter().map(|zone| zone.1).sum::<u32>());
            prop_assume!(all_hosts > 0.0 && all_tasks > 0.0);
            let (mut shares, mut crossing, mut surplus) = (BTreeMap::new(), 0.0, 0.0);
            for (from, (hosts, tasks)) in named() {
                let (weights, clients) = (weights_by_zone(&sizes, from), f64::from(hosts) / all_hosts);
                let served = || named().filter(|(_, size)| size.1 > 0);
                let turns = f64::from(served().map(|(to, size)| weights[to] * size.1).sum::<u32>());
                prop_assert!(turns <= 33.0 * all_tasks && weights.values().all(|&weight| weight > 0));
                for (to, (_, count)) in served() {
                    let share = clients * f64::from(weights[to]) / turns;
                    *shares.entry(to).or_insert(0.0) += share;
                    crossing += share * f64::from(if to == from { 0 } else { count });
                }
                surplus += (clients - f64::from(tasks) / all_tasks).max(0.0);
            }
            prop_assert!(shares.values().all(|share| (share * all_tasks - 1.0).abs() < 0.035), "{shares:?}");
            prop_assert!(crossing < surplus + 0.05, "{crossing} for {surplus}");
            prop_assert!(!is_uniform || crossing < 0.03, "{crossing}");
        }
    }
}
