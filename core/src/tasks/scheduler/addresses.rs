//! Counts the free addresses of networks, so that no task is placed without one, and a full network is named.

use std::collections::BTreeMap;

use super::filter::Refusal;
use crate::model::{Network, NetworkId, NoAddress, Node, Task, TaskSpec};
use crate::rules::network::attached;
use crate::state::State;

/// The free addresses of the networks that got tasks in this pass.
#[derive(Default)]
pub(super) struct Addresses<'a>(BTreeMap<&'a NetworkId, usize>);

/// The addresses for the tasks of one specification.
pub(super) struct Share<'a> {
    networks: Vec<&'a Network>,
    /// The number of tasks that can still get their addresses.
    left: usize,
    taken: usize,
    /// What prevents further tasks.
    pub(super) limit: Option<NoAddress>,
}

impl<'a> Addresses<'a> {
    pub(super) fn share(&mut self, state: &'a State, spec: &TaskSpec) -> Share<'a> {
        let mut share = Share {
            networks: Vec::new(),
            left: usize::MAX,
            taken: 0,
            limit: None,
        };
        match attached(state, spec) {
            Ok(networks) => share.networks = networks,
            Err(missing) => (share.left, share.limit) = (0, Some(missing)),
        }
        for network in &share.networks {
            let free = self.0.entry(&network.id);
            let free = *free.or_insert_with(|| state.free_addresses(network));
            if free < share.left {
                (share.left, share.limit) = (free, Some(NoAddress::full(network)));
            }
        }
        share
    }

    /// Subtracts what the tasks of a specification took.
    pub(super) fn settle(&mut self, share: &Share<'a>) {
        for network in &share.networks {
            if let Some(free) = self.0.get_mut(&network.id) {
                *free -= share.taken;
            }
        }
    }
}

impl Share<'_> {
    pub(super) fn check(&self, node: &Node) -> Result<(), Refusal> {
        match self.left == 0 && node.description.relay_port != 0 {
            true => Err(Refusal::NoAddress),
            false => Ok(()),
        }
    }

    pub(super) fn take(&mut self, node: &Node) {
        if node.description.relay_port != 0 {
            self.left -= 1;
            self.taken += 1;
        }
    }
}

/// Whether a task could get its addresses if another one were gone.
pub(super) fn suffice_in_place_of(state: &State, node: &Node, task: &Task, old: &Task) -> bool {
    let leaves = |network: &Network| old.networks.iter().any(|place| place.id == network.id);
    let free = |network: &Network| leaves(network) || state.free_addresses(network) > 0;
    node.description.relay_port == 0
        || attached(state, &task.spec).is_ok_and(|networks| networks.into_iter().all(free))
}
