//! Warnings about published ports.

use swarmlet_core::model::{PortMode, PortSpec, Protocol, ServiceSpec};
use swarmlet_core::state::State;

use super::certificates;

pub(super) fn warnings(state: &State, spec: &ServiceSpec) -> Vec<String> {
    let mut warnings = certificates::warnings(state, spec);
    warnings.extend(first_udp_port(state, spec));
    warnings
}

/// Names the firewall rule that the cluster's first UDP port needs. No probe notices that the rule is missing.
fn first_udp_port(state: &State, spec: &ServiceSpec) -> Option<String> {
    let is_udp =
        |port: &&PortSpec| (port.protocol, port.mode) == (Protocol::Udp, PortMode::Ingress);
    spec.ports.iter().find(is_udp)?;
    let mut published = state.services().flat_map(|service| &service.spec.ports);
    if published.find(is_udp).is_some() {
        return None;
    }
    // A single node sends nothing to other hosts.
    let (first, last) = state.nodes().nth(1)?.description.task_ports;
    Some(format!(
        "datagrams for service {} travel between hosts: make sure that UDP {first}-{last} is open between them\n",
        spec.name
    ))
}
