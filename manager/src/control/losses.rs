//! Asks `core::losses` before a request changes anything.

use swarmlet_core::losses::{self, NodeAction, Request};
use swarmlet_core::model::{Availability, Node, NodeSpec, Role, ServiceSpec, StackChange};
use swarmlet_core::state::State;
use swarmlet_proto::losses::refused;
use tonic::Status;

/// Returns the warnings.
pub(super) fn check(state: &State, request: Request<'_>) -> Result<Vec<String>, Status> {
    let losses = losses::assess(state, request).map_err(refused)?;
    Ok(losses.into_iter().map(|loss| loss.text).collect())
}

/// Checks a new specification of a service. `new_files` are the secrets and configs that change with it.
pub(super) fn of_spec(
    state: &State,
    spec: &ServiceSpec,
    new_files: &[String],
    allows_data_loss: bool,
) -> Result<Vec<String>, Status> {
    let request = Request::PutService {
        spec,
        new_files,
        allows_data_loss,
    };
    check(state, request)
}

/// Notes the changed files of a deployment that tasks will not get.
pub(super) fn of_uploads(
    state: &State,
    spec: &ServiceSpec,
    new_files: &[String],
) -> Result<Vec<String>, Status> {
    check(state, Request::UploadFiles(spec, new_files))
}

/// Refuses a second server for a database, unless the user allows the loss.
pub(super) fn of_servers(
    state: &State,
    spec: &ServiceSpec,
    allows_data_loss: bool,
) -> Result<(), Status> {
    if allows_data_loss {
        return Ok(());
    }
    check(
        state,
        Request::RunServers {
            specs: &[spec],
            removed: &[],
        },
    )
    .map(drop)
}

/// Refuses a second server among the changes of a deployment.
pub(super) fn of_deployed_servers<'a>(
    state: &State,
    changes: impl Iterator<Item = &'a StackChange>,
) -> Result<(), Status> {
    let (mut specs, mut removed) = (Vec::new(), Vec::new());
    for change in changes {
        match change {
            StackChange::PutService { spec, .. } => specs.push(&**spec),
            StackChange::RemoveService(id) => removed.push(id.clone()),
            _ => {}
        }
    }
    check(
        state,
        Request::RunServers {
            specs: &specs,
            removed: &removed,
        },
    )
    .map(drop)
}

/// The further check for a service of a preview.
pub(super) fn of_preview(state: &State, spec: &ServiceSpec) -> Result<(), Status> {
    check(state, Request::PutInPreview(spec)).map(drop)
}

/// Checks a change of the node that a client has called `name`.
pub(super) fn of_node(
    state: &State,
    name: &String,
    node: &Node,
    spec: &NodeSpec,
) -> Result<(), Status> {
    let action = if spec.availability == Availability::Drain
        && node.spec.availability != Availability::Drain
    {
        NodeAction::Drain
    } else if spec.role == Role::Worker && node.spec.role == Role::Manager {
        NodeAction::Demote
    } else {
        return Ok(());
    };
    check(
        state,
        Request::ChangeNodes(std::slice::from_ref(name), action),
    )
    .map(drop)
}
