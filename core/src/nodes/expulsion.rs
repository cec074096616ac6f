//! Decides on a node what it does after its removal from the cluster. The agent and the simulation both use it.
//!
//! ```text
//! removed ──▶ no new connections to its tasks ──after DRAIN──▶ its tasks stop, and its published ports close
//!    ◀──────── a manager welcomes the node ────────────────────┘
//! ```
//!
//! By then the cluster runs these tasks on other nodes. Without this module, both copies would run forever, and the host
//! would keep forwarding by its last table.
//!
//! A manager tells a node that it was removed only after the manager has caught up with the leader
//! (`manager/src/access.rs`).

use std::time::Duration;

use crate::endpoints::{EndpointState, Table};
use crate::model::{NodeId, ServiceSpec};

/// Time for open connections to end. Only the managers know the drain timeout of each service.
const DRAIN: Duration = ServiceSpec::DEFAULT_DRAIN_TIMEOUT;

/// Progress of the removal.
#[derive(Debug, Default)]
pub struct Expulsion {
    since: Option<Duration>,
    has_stopped: bool,
}

/// The next action of a removed node. Each one also changes its [table](Self::table).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ExpulsionStep {
    /// Send no new connections to the node's tasks.
    Drain,
    /// Stop the tasks, and close the published ports.
    Stop,
}

impl Expulsion {
    /// Returns each step once, when it is due. Call this for as long as the managers refuse the node. `uptime` is any
    /// monotonic clock.
    pub fn next(&mut self, uptime: Duration) -> Option<ExpulsionStep> {
        match self.since {
            None => {
                self.since = Some(uptime);
                Some(ExpulsionStep::Drain)
            }
            Some(since) if !self.has_stopped && uptime.saturating_sub(since) >= DRAIN => {
                self.has_stopped = true;
                Some(ExpulsionStep::Stop)
            }
            Some(_) => None,
        }
    }
}

impl ExpulsionStep {
    /// The table of `node` from this step on. Its networks stay, because tasks may need them while they stop.
    #[must_use]
    pub fn table(self, table: &Table, node: &NodeId) -> Table {
        let mut table = table.clone();
        if self == Self::Stop {
            table.listeners.clear();
            table.splits.clear();
            table.https = Default::default();
        }
        for listener in &mut table.listeners {
            let own = listener.endpoints.iter_mut().filter(|e| e.node == *node);
            own.for_each(|endpoint| endpoint.state = EndpointState::Draining);
        }
        table
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::endpoints;
    use crate::testing::{World, ingress, node_id, spec};

    #[test]
    fn tasks_are_stopped_once_their_connections_had_time() {
        let mut expulsion = Expulsion::default();
        let steps = [5, 6, 10_004, 10_005, 60_000].map(Duration::from_millis);
        let (drain, stop) = (Some(ExpulsionStep::Drain), Some(ExpulsionStep::Stop));
        assert_eq!(
            steps.map(|uptime| expulsion.next(uptime)),
            [drain, None, None, stop, None]
        );
    }

    #[test]
    fn ports_forward_to_other_nodes_during_the_drain_and_close_after_it() {
        let (mut world, mut web) = (World::new(2), spec("web", 2));
        web.ports = vec![ingress(80, 80)];
        world.create(1, web);
        world.settle();
        world.run_all();
        let draining = ExpulsionStep::Drain.table(&endpoints::derive(&world.state), &node_id(1));
        let endpoints = draining.listeners[0].endpoints.iter();
        let ready = endpoints.filter(|endpoint| endpoint.state == EndpointState::Ready);
        let nodes: Vec<_> = ready.map(|endpoint| endpoint.node.clone()).collect();
        assert_eq!(nodes, [node_id(2)]);
        let stopped = ExpulsionStep::Stop.table(&draining, &node_id(1));
        assert_eq!(stopped.listeners, []);
    }
}
