//! Warnings about published ports.

use swarmlet_core::model::{PortSpec, ServiceSpec};
use swarmlet_core::redirects;
use swarmlet_core::state::State;

use super::certificates;

pub(super) fn warnings(state: &State, spec: &ServiceSpec) -> Vec<String> {
    let mut warnings = certificates::warnings(state, spec);
    warnings.extend(first_udp_port(state, spec));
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
        "datagrams for service {} travel between hosts: make sure that UDP {first}-{last} is open between them\n",
        spec.name
    ))
}
