//! Requests about networks.

use swarmlet_core::model::NetworkSpec;
use swarmlet_core::schema::{self, Asked, Feature};
use swarmlet_core::state::State;
use swarmlet_proto::v1;
use tonic::Status;

use super::required;
use crate::status;

/// The specification of a new network.
///
/// # Errors
/// It is missing or invalid, or not every node supports it.
pub(super) fn validated(
    state: &State,
    features: &[Feature],
    request: v1::CreateNetworkRequest,
) -> Result<NetworkSpec, Status> {
    let mut spec: NetworkSpec = required(request.spec, "spec")?.try_into()?;
    spec.forward = swarmlet_core::networks::offered(state, spec.forward);
    let valid = spec.validate();
    valid.map_err(|error| Status::invalid_argument(error.to_string()))?;
    schema::check(state, features, Asked::Network(&spec))
        .map_err(|error| status::of_feature(&error))?;
    Ok(spec)
}
