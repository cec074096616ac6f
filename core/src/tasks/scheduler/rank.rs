//! Ranks the nodes that can run a task.

use super::census::{Count, FAULTY};
use crate::model::{Node, Strategy};
use crate::random;
use crate::state::Load;

/// The rank of a node; the smallest is the best. Fields are compared from the first to the last.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Rank {
    /// Nodes on which the service keeps failing come last.
    faulty: bool,
    /// The values that the strategy compares.
    ///
    /// `spread` prefers the node with the fewest tasks of this service, so that the loss of a node affects as few
    /// of them as possible. Next comes the largest free share of CPU and memory, because hosts may differ in size,
    /// and then the fewest tasks of all services.
    ///
    /// `binpack` prefers the smallest free share, then the most tasks of this service, then the most tasks of all
    /// services.
    keys: [u64; 3],
    /// Chance decides between equal nodes.
    tie: u64,
}

impl Rank {
    pub(super) fn new(
        strategy: Strategy,
        (node, load): (&Node, &Load),
        count: Count,
        seed: u64,
    ) -> Self {
        let capacity = &node.description.resources;
        let free = free_share(capacity.nano_cpus, load.nano_cpus())
            + free_share(capacity.memory_bytes, load.memory_bytes());
        let (stays, tasks) = (count.stays as u64, load.members() as u64);
        let most = |number: u64| u64::MAX - number;
        Self {
            faulty: count.failures >= FAULTY,
            keys: match strategy {
                Strategy::Spread => [stays, most(free), tasks],
                Strategy::Binpack => [free, most(stays), most(tasks)],
            },
            tie: random::tie(seed, node.id.as_str().as_bytes()),
        }
    }
}

/// Free part of a capacity in thousandths. Smaller differences are noise, and the number of tasks is then a better
/// criterion.
fn free_share(capacity: u64, reserved: u128) -> u64 {
    let capacity = u128::from(capacity);
    let free = capacity.saturating_sub(reserved) * 1000;
    let share = free.checked_div(capacity).unwrap_or(0);
    u64::try_from(share).unwrap_or(u64::MAX)
}
