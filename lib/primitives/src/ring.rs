//! Where a node's round robin begins. The balancer, the relay and the kernel path share these rules.
//!
//! A load balancer in front opens a few connections to each node, and keeps them. If all nodes began at the same
//! endpoint, all these connections would reach it. So the nodes begin at evenly spaced places, again after each change
//! of the endpoints.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// Restarts may pass an endpoint over for this many rounds' turns, or for [`MIN_CUT_TURNS`] if that is more. A rolling
/// update behind kept connections stays below both.
const MAX_CUT_ROUNDS: u64 = 2;
const MIN_CUT_TURNS: u64 = 32;

/// A node's rank among the nodes that balance.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct RingStart {
    /// From 0.
    pub rank: u32,
    /// The number of nodes.
    pub nodes: u32,
}

/// Keeps frequent restarts from starving the endpoints that are far from a node's start.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RingRestarts {
    /// For each endpoint, the turns since the last complete round, or since it has joined the ring.
    cut_turns: BTreeMap<u64, u64>,
}

impl RingStart {
    /// The position of the node's first turn on a ring of this length. Nodes share one only if the ring is shorter than
    /// their number.
    #[must_use]
    pub fn position(self, len: usize) -> usize {
        let nodes = self.nodes.max(1) as usize;
        self.rank as usize % nodes * len / nodes
    }
}

impl RingRestarts {
    /// Whether a changed ring begins at the node's start. Otherwise it must continue after its last turn. The earlier
    /// ring has given `turns` turns, and a round of it had `round_len`. `endpoints` identifies those of the new ring.
    pub fn admit(
        &mut self,
        turns: u64,
        round_len: u64,
        endpoints: impl Iterator<Item = u64>,
    ) -> bool {
        let before = std::mem::take(&mut self.cut_turns);
        let cut_turns = |endpoint: u64| match before.get(&endpoint) {
            Some(earlier) if turns < round_len => earlier.saturating_add(turns),
            _ => 0,
        };
        self.cut_turns = endpoints
            .map(|endpoint| (endpoint, cut_turns(endpoint)))
            .collect();
        let limit = MAX_CUT_ROUNDS.saturating_mul(round_len).max(MIN_CUT_TURNS);
        self.cut_turns.values().all(|turns| *turns < limit)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nodes_are_evenly_spaced() {
        let positions = |nodes, len| {
            Vec::from_iter((0..nodes).map(|rank| RingStart { rank, nodes }.position(len)))
        };
        assert_eq!(positions(3, 10), [0, 3, 6]);
        assert_eq!(positions(3, 3), [0, 1, 2]);
        assert_eq!(positions(4, 2), [0, 0, 1, 1]);
        assert_eq!(positions(2, 0), [0, 0]);
        assert_eq!(RingStart { rank: 7, nodes: 0 }.position(5), 0);
    }

    #[test]
    fn restarts_pause_until_a_round_is_complete() {
        let mut restarts = RingRestarts::default();
        let admitted =
            [0, 19, 0, 19, 2, 0, 1, 20, 19].map(|turns| restarts.admit(turns, 20, 0..20));
        assert_eq!(
            admitted,
            [true, true, true, true, false, false, false, true, true]
        );
    }

    #[test]
    fn updates_restart_for_ever_because_no_endpoint_stays() {
        let mut restarts = RingRestarts::default();
        assert!((0..1_000).all(|first| restarts.admit(2, 10, first..first + 10)));
    }
}
