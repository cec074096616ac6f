//! Answers `AssessLosses`. Managers call it, and so do clients of a manager that is too old for that call.

use swarmlet_core::losses::{self, LossKind, NodeAction, Refusal, Request};
use swarmlet_core::model::NodeId;
use swarmlet_core::state::State;
use tonic::Status;

use crate::v1::{self, AssessedAction as Action};

/// The losses of a request.
///
/// # Errors
/// The request is malformed, or would be refused.
pub fn assess(
    state: &State,
    asked: &v1::AssessLossesRequest,
) -> Result<v1::AssessLossesResponse, Status> {
    let names = &asked.names[..];
    let node = names.get(1).and_then(|id| NodeId::parse(id).ok());
    let request = match (asked.action(), names, &node) {
        (Action::DrainNodes, ..) => Request::ChangeNodes(names, NodeAction::Drain),
        (Action::DemoteNodes, ..) => Request::ChangeNodes(names, NodeAction::Demote),
        (Action::RemoveNodes, ..) => Request::ChangeNodes(names, NodeAction::Remove),
        (Action::Leave, ..) => Request::ChangeNodes(names, NodeAction::Leave),
        (Action::LeaveAtOnce, ..) => Request::ChangeNodes(names, NodeAction::LeaveAtOnce),
        (Action::EndCluster, ..) => Request::ChangeNodes(names, NodeAction::EndCluster),
        (Action::RemoveServices, ..) => Request::RemoveServices(names),
        (Action::RemoveStack, [name], _) => Request::RemoveStack(name),
        (Action::DeleteStack, [name], _) => Request::DeleteStack(name),
        (Action::GiveUpVolume, [name], _) => Request::GiveUpVolume(name),
        (Action::UseCopy, [name, _], Some(node)) => Request::UseCopy(name, node),
        (Action::RemoveCopy, [name, _], Some(node)) => Request::RemoveCopy(name, node),
        _ => {
            return Err(Status::unimplemented(
                "this manager cannot assess the request",
            ));
        }
    };
    let losses = losses::assess(state, request).map_err(refused)?.into_iter();
    let losses = losses.map(|loss| v1::Loss {
        is_note: loss.kind == LossKind::Note,
        is_question: loss.kind == LossKind::Question,
        text: loss.text,
    });
    Ok(v1::AssessLossesResponse {
        losses: losses.collect(),
    })
}

/// The status for a client whose request is refused.
#[must_use]
pub fn refused(refusal: Refusal) -> Status {
    Status::failed_precondition(refusal.text)
}
