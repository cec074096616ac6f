//! Where a node's round robin begins. The balancer, the relay and the kernel path share these rules.
//!
//! A load balancer in front opens a few connections to each node, and keeps them. If all nodes began at the same
//! endpoint, all these connections would reach it. So the nodes begin at evenly spaced places, again after each change
//! of the endpoints.

use serde::{Deserialize, Serialize};

/// Restarts may cut rounds short for this many rounds' turns in a row. A rolling update with few clients stays below it.
const MAX_CUT_ROUNDS: u64 = 2;

/// A node's rank among the nodes that balance.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct RingStart {
    /// From 0.
    pub rank: u32,
    /// The number of nodes.
    pub nodes: u32,
}

/// Keeps frequent restarts from starving the endpoints that are far from a node's start.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct RingRestarts {
    /// The turns since the last complete round.
    cut_turns: u64,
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
    /// ring has given `turns` turns, and a round of it had `round_len`.
    pub fn admit(&mut self, turns: u64, round_len: u64) -> bool {
        if turns >= round_len {
            self.cut_turns = 0;
            return true;
        }
        self.cut_turns = self.cut_turns.saturating_add(turns);
        self.cut_turns < MAX_CUT_ROUNDS.saturating_mul(round_len)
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
        let admitted = [2, 0, 0, 2, 2, 0, 1, 3, 2].map(|turns| restarts.admit(turns, 3));
        assert_eq!(
            admitted,
            [true, true, true, true, false, false, false, true, true]
        );
    }
}
