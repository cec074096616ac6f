//! Converts refusals and failures to gRPC status codes. Only `ca` converts its own.

use tonic::Status;
use tonic::metadata::MetadataValue;

use swarmlet_core::apply::{Rejection, RejectionKind};
use swarmlet_core::edit::EditError;
use swarmlet_core::model::{InvalidSpec, Node};
use swarmlet_core::schema::NotYet;

use crate::raft::{MembersError, ProposeError, Raft};
use crate::random::NoRandomness;

/// Docker's text for managers without a quorum.
pub(crate) const NO_LEADER: &str = "The swarm does not have a leader. It's possible that too \
    few managers are online. Make sure more than half of the managers are online.";

/// Marks answers of a manager that is not the leader and has changed nothing.
pub(crate) const NOT_LEADER_KEY: &str = "x-swarmlet-not-leader";

/// The answer of a manager that is not the leader. It has changed nothing, so retrying is safe.
pub(crate) fn not_leader() -> Status {
    let mut status = Status::unavailable(NO_LEADER);
    status
        .metadata_mut()
        .insert(NOT_LEADER_KEY, MetadataValue::from_static("1"));
    status
}

/// Why this manager does not get the latest state.
pub(crate) fn why_outdated(raft: &Raft) -> String {
    if let Some(disks) = raft.full_disks() {
        return disks.to_string();
    }
    if !raft.is_left_behind() {
        return NO_LEADER.to_owned();
    }
    let state = raft.state();
    let is_own = |node: &&Node| node.manager.iter().any(|it| it.raft_id == raft.raft_id());
    let host = state
        .nodes()
        .find(is_own)
        .map_or("this host", |node| &node.description.hostname);
    format!("the disk of {host} is full: free up disk space, or use another manager")
}

/// Status of a failed proposal.
pub(crate) fn of_proposal(error: &ProposeError) -> Status {
    match error {
        ProposeError::NotLeader { .. } => not_leader(),
        ProposeError::NoQuorum => Status::unavailable(NO_LEADER),
        ProposeError::TooLarge { .. } => Status::out_of_range(error.to_string()),
        ProposeError::Stopped => Status::unavailable("this manager is stopping"),
        ProposeError::NoSpace { .. } | ProposeError::DisksFull(_) | ProposeError::Unstored(_) => {
            Status::resource_exhausted(error.to_string())
        }
        ProposeError::Storage(_) => Status::internal(chain(error)),
    }
}

/// Status of a failed read of the latest state. Reading changes nothing, so the caller may retry: a leader that was
/// removed from the voters has no quorum, and soon learns of its successor.
pub(crate) fn of_read(error: &ProposeError) -> Status {
    match error {
        ProposeError::NoQuorum => not_leader(),
        other => of_proposal(other),
    }
}

/// Status of a failed change of the voters.
pub(crate) fn of_members(error: &MembersError) -> Status {
    match error {
        MembersError::Propose(error) => of_proposal(error),
        MembersError::InProgress => Status::aborted(error.to_string()),
        MembersError::NotCaughtUp { .. } => Status::deadline_exceeded(error.to_string()),
        MembersError::LossOfQuorum { .. }
        | MembersError::LastVoter(_)
        | MembersError::Taken { .. } => Status::failed_precondition(error.to_string()),
    }
}

/// Status of a rejected command.
pub(crate) fn of_rejection(rejection: &Rejection) -> Status {
    let text = rejection.to_string();
    match rejection.kind() {
        RejectionKind::NotFound => Status::not_found(text),
        RejectionKind::AlreadyExists => Status::already_exists(text),
        // Clients recognize a conflict by this code: see control.proto.
        RejectionKind::OutOfSequence => Status::aborted(text),
        RejectionKind::FailedPrecondition => Status::failed_precondition(text),
        RejectionKind::Invalid => Status::invalid_argument(text),
    }
}

/// Status of an edit that does not apply.
pub(crate) fn of_edit(error: &EditError) -> Status {
    Status::invalid_argument(error.to_string())
}

/// Status of an invalid specification.
pub(crate) fn of_spec(error: &InvalidSpec) -> Status {
    Status::invalid_argument(error.to_string())
}

/// Status of a feature that cannot be used yet.
pub(crate) fn of_feature(error: &NotYet) -> Status {
    Status::failed_precondition(error.to_string())
}

/// Status of a failure to generate an identifier.
pub(crate) fn of_randomness(error: NoRandomness) -> Status {
    Status::internal(error.to_string())
}

/// Formats an error with its causes, for errors that are sent as text.
pub(crate) fn chain(error: &dyn std::error::Error) -> String {
    let mut text = error.to_string();
    let mut cause = error.source();
    while let Some(error) = cause {
        text = format!("{text}: {error}");
        cause = error.source();
    }
    text
}
