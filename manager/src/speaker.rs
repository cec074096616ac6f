//! Decides which agent may report for a node.
//!
//! A cloned host has the same identity as the original. The clone's agent would receive the same tasks, and its
//! heartbeats would hide the loss of the original. So an agent is refused while another agent, on another host, is
//! heard for the same node. A host that only changed its address is accepted once the agent at the old address is
//! silent.

use std::time::Duration;

use swarmlet_core::model::NodeId;
use tonic::Status;

use crate::node_report::Speaker;

/// Refuses an agent unless the `current` one has been silent for `patience`. The arguments say how long ago the
/// current agent was heard.
pub(crate) fn admit(
    node: &NodeId,
    new: Speaker,
    current: Option<(Speaker, Duration)>,
    patience: Duration,
) -> Result<(), Status> {
    match current {
        Some((speaker, silence))
            if speaker.agent != new.agent
                && speaker.address != new.address
                && silence < patience =>
        {
            Err(Status::failed_precondition(format!(
                "node {node} is connected from {original}, and the host at {copy} has a copy of its state directory: \
                 on the host at {copy}, run `systemctl stop swarmlet`; then run `swarmlet leave --force`; then run \
                 `swarmlet join`",
                original = speaker.address,
                copy = new.address
            )))
        }
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use std::net::IpAddr;

    use super::*;

    const PATIENCE: Duration = Duration::from_secs(2);

    fn speaker(agent: u64, host: u8) -> Speaker {
        let address = IpAddr::from([10, 0, 0, host]);
        Speaker { agent, address }
    }

    #[track_caller]
    fn check(new: Speaker, silence: Duration, expected: Result<(), &str>) {
        let node = NodeId::from_random(1);
        let admitted = admit(&node, new, Some((speaker(1, 1), silence)), PATIENCE);
        match (admitted, expected) {
            (Ok(()), Ok(())) => {}
            (Err(refused), Err(part)) if refused.message().contains(part) => {}
            (admitted, _) => panic!("{admitted:?} instead of {expected:?}"),
        }
    }

    #[test]
    fn a_copy_is_refused_while_the_original_is_heard() {
        let now = Duration::ZERO;
        check(speaker(2, 9), now, Err("connected from 10.0.0.1,"));
        check(speaker(2, 9), now, Err("host at 10.0.0.9 has a copy"));
    }

    #[test]
    fn a_node_may_restart_and_move() {
        // A restart, another route to the managers, and another address after a while.
        check(speaker(2, 1), Duration::ZERO, Ok(()));
        check(speaker(1, 9), Duration::ZERO, Ok(()));
        check(speaker(2, 9), PATIENCE, Ok(()));
    }
}
