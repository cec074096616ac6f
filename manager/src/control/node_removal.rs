//! Carries out the steps of `node rm`, which `core::node_removal` decides.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use tokio::time::{Instant, sleep};
use tonic::Status;

use swarmlet_core::command::Command;
use swarmlet_core::losses::{NodeAction, Request};
use swarmlet_core::model::Node;
use swarmlet_core::node_removal::{NodeRemoval, RemovalRequest, RemovalStep};
use swarmlet_proto::v1;

use super::{ControlService, losses, resolve};
use crate::status;

/// A call waits this long for the node's writers: longer than the default drain timeout, because clients of version 0.3 do
/// not call again. Followers give it 14 s, and the removal itself needs some.
const CALL_WAIT: Duration = Duration::from_millis(12_500);

/// Pause between two steps. The successor of a writer does not wait for the removal.
const STEP_PAUSE: Duration = Duration::from_millis(100);

impl ControlService {
    pub(super) async fn remove_node_in_steps(
        &self,
        request: &v1::RemoveNodeRequest,
    ) -> Result<v1::RemoveNodeResponse, Status> {
        let end = Instant::now() + CALL_WAIT;
        let first = self.current().await?;
        losses::check(
            &first,
            Request::ChangeNodes(std::slice::from_ref(&request.id), NodeAction::Remove),
        )?;
        let node = resolve::node(&first, &request.id)?;
        let how = match (request.force, request.continues) {
            (false, _) => RemovalRequest::Plain,
            (true, false) => RemovalRequest::Forced,
            (true, true) => RemovalRequest::Continued,
        };
        self.check_seat(node, how).await?;
        let removal = NodeRemoval::begin(&first, node, how, self.raft.now());
        let warnings = loop {
            let step = removal.next(&*self.current().await?, self.raft.now());
            match step.map_err(|error| Status::failed_precondition(error.to_string()))? {
                RemovalStep::Remove { warnings } => break warnings,
                _ if Instant::now() >= end => {
                    return Err(swarmlet_proto::node_removal::pending(format!(
                        "node {} is not removed yet, because a task may still write to shared storage: repeat the command",
                        node.description.hostname
                    )));
                }
                // The next step repeats a command that was stale.
                RemovalStep::Propose(commands) => {
                    let proposed = self.raft.propose(commands).await;
                    proposed.map_err(|error| status::of_proposal(&error))?;
                }
                RemovalStep::Wait => sleep(STEP_PAUSE).await,
            }
        };
        if let Some(manager) = &node.manager {
            let removed = self.raft.remove_voter(manager.raft_id).await;
            removed.map_err(|error| status::of_members(&error))?;
        }
        let id = node.id.clone();
        let version = self.propose(Command::RemoveNode { id }).await?.0;
        Ok(v1::RemoveNodeResponse { version, warnings })
    }

    /// Refuses to remove a manager that must stay, before any of its tasks stops.
    async fn check_seat(&self, node: &Node, how: RemovalRequest) -> Result<(), Status> {
        let Some(manager) = &node.manager else {
            return Ok(());
        };
        check_vote(node, &self.raft.voters(), how)?;
        let leader = self.raft.watch_leadership().borrow().leader;
        if leader.is_some_and(|leader| leader.raft_id == manager.raft_id) {
            return Err(Status::failed_precondition(format!(
                "node {} is the leader and cannot be removed: on that node, run `swarmlet leave`",
                node.id
            )));
        }
        let may = self.raft.may_remove_voter(manager.raft_id).await;
        may.map_err(|error| status::of_members(&error))
    }
}

/// Refuses to remove a voter without `--force`.
pub(super) fn check_vote(
    node: &Node,
    voters: &BTreeMap<u64, SocketAddr>,
    how: RemovalRequest,
) -> Result<(), Status> {
    let mut seat = node.manager.iter();
    if how == RemovalRequest::Plain && seat.any(|manager| voters.contains_key(&manager.raft_id)) {
        return Err(Status::failed_precondition(format!(
            "node {} is a cluster manager and is a member of the raft cluster. It must be demoted \
             to worker before removal: run `swarmlet node demote {}` first",
            node.id, node.id
        )));
    }
    Ok(())
}
