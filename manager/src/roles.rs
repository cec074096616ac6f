//! Carries out changes of roles: those of users, and those of [`swarmlet_core::seats`].
//!
//! ```text
//! role: worker ──► removed from the voters ──► no manager in the state ──► worker certificate
//!   (user)               (leader)                     (leader)          (requested by the node)
//! ```
//!
//! A promotion starts at the node itself: the node requests a place among the managers ([`ca`](crate::ca)), opens its
//! log, and asks to become a voter.
//!
//! A leader that is demoted first transfers its leadership (`raft/handover.rs`), and the next leader removes it. A
//! demoted node requests its worker certificate immediately, or when it comes back. `daemon/src/role.rs` has the node's
//! side.

use std::time::Duration;

use swarmlet_proto::beat;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;
use tonic::Status;

use swarmlet_core::command::Command;
use swarmlet_core::model::{ManagerInfo, Node, NodeId, Role};
use swarmlet_core::seats::Seats;
use swarmlet_core::state::State;

use crate::raft::{MembersError, ProposeError, Raft};
use crate::{leader, propose, status};

/// Pause after a failed attempt, for instance because too few managers answer or an election is running.
const RETRY: Duration = Duration::from_secs(1);

/// Watches the state until `stop` is cancelled. Acts only while this manager leads.
pub(crate) async fn run(raft: Raft, stop: CancellationToken) {
    let work = async {
        let mut states = raft.watch_state();
        let mut leadership = raft.watch_leadership();
        loop {
            let state = states.borrow_and_update().clone();
            let leads = leadership.borrow_and_update().is_self;
            if leads && advance(&raft, &state).await {
                continue;
            }
            tokio::select! {
                // Neither the time nor the voters are part of the state.
                () = beat::next(RETRY), if leads => {}
                changed = states.changed() => if changed.is_err() { return },
                changed = leadership.changed() => if changed.is_err() { return },
            }
        }
    };
    tokio::select! {
        () = stop.cancelled() => {}
        () = work => {}
    }
}

/// Takes one step, or pauses after a failure. Returns `false` if nothing is to be done.
///
/// A demotion can fail until another one is complete, or until a new manager votes. It therefore holds up neither.
async fn advance(raft: &Raft, state: &State) -> bool {
    let demoted = demoted(state, raft.raft_id());
    for (node, manager) in &demoted {
        if withdraw(raft, node, manager).await {
            return true;
        }
    }
    let is_due = seats(raft, state).next().is_some();
    if !is_due && demoted.is_empty() {
        return false;
    }
    if !is_due || !fill_seats(raft).await.is_ok_and(|accepted| accepted > 0) {
        sleep(RETRY).await;
    }
    true
}

fn seats<'a>(raft: &Raft, state: &'a State) -> Seats<'a> {
    Seats {
        state,
        voters: raft.voters().into_keys().collect(),
        leader: raft.raft_id(),
        now: raft.now(),
    }
}

/// Decides again on a state that includes the last leader's decisions.
async fn fill_seats(raft: &Raft) -> Result<usize, ProposeError> {
    let state = raft.linearizable().await?;
    leader::propose(raft, &state, Vec::from_iter(seats(raft, &state).next())).await
}

/// Makes a new manager a voter, in place of another one if all seats are taken.
pub(crate) async fn give_vote(
    raft: &Raft,
    node: &Node,
    manager: &ManagerInfo,
) -> Result<(), Status> {
    let replaced = || {
        let state = raft.state();
        let (old, demotion) = seats(raft, &state).replaced_by(node)?;
        // The demotion comes first, because a manager that has lost its vote receives no further entries.
        Some((old, async move {
            match leader::propose(raft, &state, vec![demotion]).await? {
                0 => Err(MembersError::InProgress),
                _ => Ok(()),
            }
        }))
    };
    let is_wanted =
        |node: &Node| node.spec.role == Role::Manager && node.manager.as_ref() == Some(manager);
    let mut states = raft.watch_state();
    tokio::select! {
        biased;
        // A learner that has died would otherwise block all other changes of the voters for a minute.
        _ = states.wait_for(|state| !state.node(&node.id).is_some_and(is_wanted)) => {
            Err(Status::aborted(format!("node {} was demoted or removed meanwhile", node.id)))
        }
        added = raft.replace_voter(manager.raft_id, manager.address, replaced) => {
            added.map_err(|error| status::of_members(&error))
        }
    }
}

/// Returns the managers to demote now. The leader `own` waits for the others: it must not transfer its leadership
/// to a manager that is to be demoted as well.
fn demoted(state: &State, own: u64) -> Vec<(&NodeId, &ManagerInfo)> {
    let managers = state.nodes().filter_map(|node| {
        let manager = node.manager.as_ref()?;
        (node.spec.role == Role::Worker).then_some((&node.id, manager))
    });
    let (leader, others): (Vec<_>, Vec<_>) =
        managers.partition(|(_, manager)| manager.raft_id == own);
    if others.is_empty() { leader } else { others }
}

/// Returns whether the demotion is complete. The next leader completes the demotion of the current one.
async fn withdraw(raft: &Raft, node: &NodeId, manager: &ManagerInfo) -> bool {
    match raft.remove_voter(manager.raft_id).await {
        Ok(()) => {}
        Err(MembersError::Propose(ProposeError::NotLeader { .. })) => return false,
        Err(error) => {
            tracing::warn!(%node, %error, "cannot remove a demoted manager from the voters yet");
            return false;
        }
    }
    let command = Command::SetManager {
        id: node.clone(),
        manager: None,
    };
    match propose::one(raft, command).await {
        Ok(_) => {
            tracing::info!(%node, raft_id = manager.raft_id, "demoted to a worker");
            true
        }
        Err(refused) => {
            tracing::debug!(%node, reason = %Status::from(refused).message(), "the demotion will be completed later");
            false
        }
    }
}
