//! Lists the instances of stacks, and begins their deletion. `core::stacks` has the design.

use std::time::Duration;

use swarmlet_core::command::Command;
use swarmlet_core::model::{ExpiryChange, Timestamp};
use swarmlet_core::removal::ReliantRoutes;
use swarmlet_core::state::State;
use swarmlet_core::{schema, stacks};
use swarmlet_proto::v1;
use tonic::Status;

use super::deployments::deployment_id;
use crate::status;

pub(super) fn list(
    state: &State,
    request: &v1::ListStacksRequest,
    now: Timestamp,
) -> Result<v1::ListStacksResponse, Status> {
    let mut answer = v1::ListStacksResponse {
        now_ms: now.0,
        ..v1::ListStacksResponse::default()
    };
    let Some(name) = &request.name else {
        answer.stacks = state.stacks().map(Into::into).collect();
        return Ok(answer);
    };
    if request.checks_expiry {
        check_expiry(state, name, ExpiryChange::After(Duration::MAX))?;
    }
    if let Some(stack) = stacks::find(state, name) {
        answer.stacks.push(stack.into());
        let objects = stacks::remaining(state, stack).into_iter();
        answer.remaining = Vec::from_iter(objects.map(|object| v1::StackObject {
            kind: object.kind.to_string(),
            name: object.name,
            host: object.host,
            is_deferred: object.is_deferred,
            error: object.error,
        }));
    }
    Ok(answer)
}

pub(super) fn check_expiry(state: &State, name: &str, expiry: ExpiryChange) -> Result<(), Status> {
    if matches!(expiry, ExpiryChange::After(_)) {
        schema::check_previews(state).map_err(|error| status::of_feature(&error))?;
    }
    stacks::check_expiry(state, name, expiry).map_err(|error| status::of_rejection(&error))
}

/// `None` if the instance is gone, so that a request can be repeated.
pub(super) fn deletion(
    state: &State,
    request: &v1::DeleteStackRequest,
    now: Timestamp,
) -> Result<Option<Command>, Status> {
    let routes = if request.allow_unguarded {
        ReliantRoutes::Open
    } else {
        ReliantRoutes::Refuse
    };
    let Some(stack) = state.stack(&deployment_id(&request.id)?) else {
        return Ok(None);
    };
    stacks::check_backup_set(state, stack, now).map_err(|error| status::of_rejection(&error))?;
    let command = stacks::deletion(state, stack, routes);
    command.map(Some).map_err(Status::failed_precondition)
}
