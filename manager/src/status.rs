//! Converts refusals and failures to gRPC status codes. Only `ca` converts its own.

use tonic::Status;
use tonic::metadata::MetadataValue;

use swarmlet_core::apply::{Rejection, RejectionKind};
use swarmlet_core::edit::EditError;
use swarmlet_core::model::{ErrorKind, InvalidSpec, Node};
use swarmlet_core::schema::NotYet;
use swarmlet_proto::error_kind;

use crate::raft::{MembersError, ProposeError, Raft};
use crate::random::NoRandomness;

/// Docker's text for managers without a quorum.
const NO_LEADER: &str = "The swarm does not have a leader. It's possible that too \
    few managers are online. Make sure more than half of the managers are online.";

/// Marks answers of a manager that is not the leader and has changed nothing.
pub(crate) const NOT_LEADER_KEY: &str = "x-swarmlet-not-leader";

/// The answer of managers without a quorum.
pub(crate) fn no_leader() -> Status {
    error_kind::attach(Status::unavailable(NO_LEADER), &ErrorKind::NoLeader)
}

/// Status of a name that no object of this type has.
pub(crate) fn no_such(object: &str, name: &str) -> Status {
    not_found(object, name, format!("no such {object}: {name}"))
}

/// Like [`no_such`], with a message that says more.
pub(crate) fn not_found(object: &str, name: &str, message: String) -> Status {
    let (object, name) = (object.to_owned(), name.to_owned());
    error_kind::attach(
        Status::not_found(message),
        &ErrorKind::NotFound { object, name },
    )
}

/// The answer of a manager that is not the leader. It has changed nothing, so retrying is safe.
pub(crate) fn not_leader() -> Status {
    let mut status = no_leader();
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
        ProposeError::NoQuorum => no_leader(),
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
    let status = match rejection.kind() {
        RejectionKind::NotFound => Status::not_found(text),
        RejectionKind::AlreadyExists => Status::already_exists(text),
        // Clients recognize a conflict by this code: see control.proto.
        RejectionKind::OutOfSequence => Status::aborted(text),
        RejectionKind::FailedPrecondition => Status::failed_precondition(text),
        RejectionKind::Invalid => Status::invalid_argument(text),
    };
    let kind = match rejection {
        Rejection::VolumeNotFound(name) => ErrorKind::NotFound {
            object: "volume".to_owned(),
            name: name.clone(),
        },
        Rejection::FileInUse {
            kind,
            name,
            service,
        } => ErrorKind::FileInUse {
            object: kind.name().to_owned(),
            name: name.clone(),
            service: service.clone(),
        },
        _ => return status,
    };
    error_kind::attach(status, &kind)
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

#[cfg(test)]
mod tests {
    use swarmlet_core::model::{FileKind, PortRoute};
    use swarmlet_core::state::State;
    use swarmlet_proto::v1;

    use super::*;
    use crate::access::Refusal;
    use crate::control::resolve;

    #[test]
    fn refusals_have_their_kind_without_their_message() {
        let in_use = Rejection::FileInUse {
            kind: FileKind::Config,
            name: "a".to_owned(),
            service: "b".to_owned(),
        };
        let later_route = v1::PortRoute::from(&PortRoute {
            options: [("later".to_owned(), String::new())].into(),
            ..PortRoute::default()
        });
        for (status, expected) in [
            (not_leader(), "NoLeader"),
            (of_proposal(&ProposeError::NoQuorum), "NoLeader"),
            (Refusal::NoRule("/a".to_owned()).into(), "UnknownCall"),
            (
                PortRoute::try_from(later_route).unwrap_err().into(),
                "UnknownValue",
            ),
            (
                resolve::service(&State::default(), "a").unwrap_err(),
                r#"NotFound { object: "service", name: "a" }"#,
            ),
            (
                of_rejection(&in_use),
                r#"FileInUse { object: "config", name: "a", service: "b" }"#,
            ),
        ] {
            let reworded = Status::with_metadata(status.code(), "", status.metadata().clone());
            let kind = error_kind::of(&reworded).expect(expected);
            assert_eq!(format!("{kind:?}"), expected);
            // Version 0.4.0 reads only the message.
            assert_eq!(
                error_kind::of(&Status::new(status.code(), status.message())),
                Some(kind)
            );
        }
    }
}
