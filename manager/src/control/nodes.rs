//! Rules for showing and changing nodes.

use tonic::Status;

use swarmlet_core::apply::Rejection;
use swarmlet_core::model::{Node, NodeState, Role};
use swarmlet_core::state::State;
use swarmlet_proto::v1;

use crate::leader::volatile::VolatileState;
use crate::raft::Raft;
use crate::status;

/// Returns nodes with the status of managers. Only the leader knows which managers are reachable.
pub(super) fn shown(nodes: &[&Node], raft: &Raft, volatile: &VolatileState) -> Vec<v1::NodeView> {
    let leader = raft
        .watch_leadership()
        .borrow()
        .leader
        .map(|leader| leader.raft_id);
    let reachable = raft.reachable();
    let voters = raft.voters();
    let view = |node: &&Node| {
        let manager_status = match &node.manager {
            None => "",
            Some(manager) if Some(manager.raft_id) == leader => "leader",
            Some(manager) if !voters.contains_key(&manager.raft_id) => "joining",
            Some(manager) if reachable.contains(&manager.raft_id) => "reachable",
            Some(_) => "unreachable",
        };
        v1::NodeView {
            node: Some((*node).into()),
            manager_status: manager_status.to_owned(),
            // What a silent node used is no longer true.
            host: volatile
                .host(&node.id)
                .filter(|_| node.status.state == NodeState::Ready),
        }
    };
    nodes.iter().map(view).collect()
}

/// Checks whether a node may change its role.
///
/// # Errors
/// Docker's error text if no manager would remain.
pub(super) async fn may_become(
    state: &State,
    node: &Node,
    wanted: Role,
    raft: &Raft,
) -> Result<(), Status> {
    if node.superseded && wanted == Role::Manager {
        return Err(Status::failed_precondition(format!(
            "node {} was a manager when the swarm was recovered without it (`swarmlet init --force-new-cluster`) and \
             cannot become a manager again: on that node, run `swarmlet leave --force`; then run `swarmlet join`",
            node.id
        )));
    }
    if wanted == Role::Manager || node.spec.role == wanted {
        return Ok(());
    }
    // Checked before the rules about voters, whose error would also be correct, but less clear.
    if !state.has_other_manager(&node.id) {
        return Err(status::of_rejection(&Rejection::LastManager));
    }
    let Some(manager) = &node.manager else {
        return Ok(());
    };
    let may = raft.may_remove_voter(manager.raft_id).await;
    may.map_err(|error| {
        let status = status::of_members(&error);
        let text = format!("node {} cannot be demoted: {}", node.id, status.message());
        Status::new(status.code(), text)
    })
}

/// Returns the addresses of all managers, the leader's first.
pub(super) fn leader_first(managers: Vec<v1::ManagerAddress>, raft: &Raft) -> Vec<String> {
    let leader = raft.watch_leadership().borrow().leader;
    let leader = leader.map(|leader| leader.address.to_string());
    let mut addresses: Vec<String> = managers.into_iter().map(|m| m.address).collect();
    addresses.sort_by_key(|address| Some(address) != leader.as_ref());
    addresses
}
