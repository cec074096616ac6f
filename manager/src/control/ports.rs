//! Checks and warnings about published ports.

use swarmlet_core::command::Command;
use swarmlet_core::guards;
use swarmlet_core::model::{FileKind, PortSpec, ServiceSpec, Timestamp};
use swarmlet_core::redirects;
use swarmlet_core::removal::{self, ReliantRoutes};
use swarmlet_core::state::State;
use swarmlet_proto::v1;
use tonic::Status;

use super::{certificates, resolve};
use crate::status;

/// Refuses the secrets of ports that balancers could not use. `new_files` are not stored yet, so the client checks them.
pub(super) fn check_secrets(
    state: &State,
    spec: &ServiceSpec,
    new_files: &[String],
    now: Timestamp,
) -> Result<(), Status> {
    let is_stored = |name: &str| new_files.iter().all(|new| new != name);
    for (name, id) in spec.password_secrets().filter(|(name, _)| is_stored(name)) {
        let current = || state.file_named(FileKind::Secret, name);
        if let Some(file) = id.map_or_else(current, |id| state.file(id)) {
            guards::check_passwords(&file.spec).map_err(|error| status::of_spec(&error))?;
        }
    }
    let stored = spec
        .tls()
        .filter(|tls| tls.secret.as_deref().is_none_or(is_stored));
    certificates::check_secrets(state, &spec.name, stored, now)
}

/// The command for a removal, unless that opens a route. Clients remove a stack service by service, and do not say so. They
/// all name its services by their full identifiers.
pub(super) fn removal(
    state: &State,
    request: &v1::RemoveServiceRequest,
) -> Result<Command, Status> {
    let service = resolve::service(state, &request.id)?;
    let routes = if request.allow_unguarded {
        ReliantRoutes::Open
    } else if request.id == service.id.as_str() {
        ReliantRoutes::KeepGuardInStack
    } else {
        ReliantRoutes::Refuse
    };
    removal::request(state, service, routes).map_err(Status::failed_precondition)
}

/// Warnings about who reaches the ports.
pub(super) fn access_warnings<'a>(
    state: &State,
    spec: impl Into<Option<&'a ServiceSpec>>,
) -> Vec<String> {
    let warnings = spec.into().into_iter().flat_map(|spec| {
        guards::warnings(state, spec)
            .into_iter()
            .chain(swarmlet_core::fall_back::warning(state, spec))
    });
    warnings.map(|text| format!("warning: {text}")).collect()
}

/// For a service that changes alone. In a deployment, another change may keep the guard.
pub(super) fn opened_routes(state: &State, spec: Option<&ServiceSpec>) -> Vec<String> {
    let opened = guards::opened(state.services(), spec.as_slice(), |_| false);
    opened
        .iter()
        .map(|text| format!("warning: {text}"))
        .collect()
}

pub(super) fn warnings(state: &State, spec: &ServiceSpec) -> Vec<String> {
    let mut warnings = certificates::warnings(state, spec);
    warnings.extend(first_udp_port(state, spec));
    warnings.extend(access_warnings(state, spec));
    warnings.extend(redirects::warning(state, spec).map(|text| text + "\n"));
    warnings
}

/// Names the firewall rule that the cluster's first UDP port needs. No probe notices that the rule is missing.
fn first_udp_port(state: &State, spec: &ServiceSpec) -> Option<String> {
    // The relays carry the datagrams of private ports.
    let is_public_udp = |port: &PortSpec| port.is_ingress_udp() && port.address.is_none();
    let has_udp = |spec: &ServiceSpec| spec.ports.iter().any(is_public_udp);
    if !has_udp(spec) || state.services().any(|service| has_udp(&service.spec)) {
        return None;
    }
    // A single node sends nothing to other hosts.
    let (first, last) = state.nodes().nth(1)?.description.task_ports;
    Some(format!(
        "UDP traffic for service {} is forwarded between hosts: make sure that UDP {first}-{last} is open between \
         them\n",
        spec.name
    ))
}
