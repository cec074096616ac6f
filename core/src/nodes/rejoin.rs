//! Removes the old entries of machines that join a second time, after `leave` or a new installation.
//!
//! Each join creates a new node. The old node never comes back. It would stay `Down` for ever and make the
//! machine's host name ambiguous.

use crate::command::Command;
use crate::model::{Node, NodeState};
use crate::scheduler::has_awaited_writer;
use crate::state::State;

/// Removes nodes whose machine has joined again since. Managers are left to the user, because they may still be
/// voters. So are nodes whose single writer may still run: the new node does not know that container.
#[must_use]
pub fn clean_up(state: &State) -> Vec<Command> {
    let silent = state
        .nodes()
        .filter(|node| node.status.state != NodeState::Ready && node.manager.is_none());
    silent
        .filter(|former| state.nodes().any(|node| has_replaced(node, former)))
        .filter(|former| !has_awaited_writer(state, former))
        .map(|former| Command::RemoveNode {
            id: former.id.clone(),
        })
        .collect()
}

fn has_replaced(node: &Node, former: &Node) -> bool {
    node.status.state == NodeState::Ready
        && node.created_at > former.created_at
        && is_same_machine(node, former)
}

/// Whether two nodes are the same machine. Machines that share an address differ in their task ports, because
/// other nodes could not reach their tasks otherwise. The host name distinguishes machines that had the same
/// address one after the other.
#[must_use]
pub fn is_same_machine(one: &Node, other: &Node) -> bool {
    one.is_same_machine(other)
}

/// Finds a node by host name. If several nodes had the name, it is the only one that is not down.
pub fn named<'a>(nodes: impl Iterator<Item = &'a Node>, name: &str) -> Option<&'a Node> {
    let mut there = nodes
        .filter(|node| node.description.hostname == name && node.status.state != NodeState::Down);
    match (there.next(), there.next()) {
        (Some(node), None) => Some(node),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::{ManagerInfo, Timestamp, Version};
    use crate::testing::{cluster, node, node_id};

    /// Compares two nodes of one machine, the second of which joined later.
    fn check(edit: impl FnOnce(&mut Node, &mut Node), expected: &[u8]) {
        let (mut former, mut later) = (node(1), node(2));
        former.status.state = NodeState::Down;
        later.created_at = Timestamp(5);
        later.description = former.description.clone();
        edit(&mut former, &mut later);
        let nodes = vec![former, later];
        let state = State::restore(
            Version(1),
            Some(cluster()),
            nodes,
            Vec::new(),
            Vec::new(),
            Vec::new(),
        );
        let removed = clean_up(&state).into_iter().map(|command| match command {
            Command::RemoveNode { id } => id,
            other => panic!("{other:?}"),
        });
        let expected: Vec<_> = expected.iter().map(|&number| node_id(number)).collect();
        assert_eq!(removed.collect::<Vec<_>>(), expected);
    }

    #[test]
    fn the_entry_from_before_goes_once_the_machine_is_back() {
        check(|_, _| {}, &[1]);
        check(|former, _| former.status.state = NodeState::Unknown, &[1]);
        check(|former, _| former.status.state = NodeState::Ready, &[]);
        check(|_, later| later.status.state = NodeState::Unknown, &[]);
        for created_at in [Timestamp(5), Timestamp(9)] {
            check(|former, _| former.created_at = created_at, &[]);
        }
        check(|_, later| later.description.hostname += "x", &[]);
        check(
            |_, later| later.description.address = [9, 9, 9, 9].into(),
            &[],
        );
        check(|_, later| later.description.task_ports = (1, 2), &[]);
        let manager = ManagerInfo {
            raft_id: 1,
            address: ([10, 0, 0, 1], 2377).into(),
        };
        check(|former, _| former.manager = Some(manager), &[]);
    }

    #[test]
    fn a_name_means_the_node_that_is_there() {
        let (mut former, mut later) = (node(1), node(2));
        later.description.hostname = former.description.hostname.clone();
        let name = former.description.hostname.clone();
        let found = |former: &Node, later: &Node| {
            named([former, later].into_iter(), &name).map(|node| node.id.clone())
        };
        assert_eq!(found(&former, &later), None, "both are there");
        former.status.state = NodeState::Down;
        assert_eq!(found(&former, &later), Some(node_id(2)));
        later.status.state = NodeState::Down;
        assert_eq!(found(&former, &later), None, "neither is");
    }
}
