//! Converts nodes.

use swarmlet_core::model::{
    Availability, Lifecycle, ManagerInfo, Node, NodeDescription, NodeSpec, NodeState, NodeStatus,
    Notice, NoticeKind, Platform, PortProblem, Problem, Role, RuntimeKind,
};

use super::field::{
    Field, address, enumeration, mirrored, nested, port, record, required, settings,
};
use super::{Malformed, placement};
use crate::v1;

mirrored!(Role { Worker, Manager });
mirrored!(Availability {
    Active,
    Pause,
    Drain,
});
mirrored!(RuntimeKind { Docker, Process });
mirrored!(NodeState {
    Ready,
    Unknown,
    Down,
});

record!(Node {
    id, version, spec, description, status, manager, port_problems, problems, superseded, lifecycle;
    created_at = created_at_ms
});
record!(NodeSpec {
    role,
    availability,
    labels
});
mirrored!(NoticeKind {
    Risk,
    Reboot,
    Stop,
    Termination
});
record!(Notice { kind, reason, imposes; deadline = deadline_ms });
record!(Lifecycle {
    instance, iam_role, eligible, notice, availability_before; role_changed_at = role_changed_at_ms
});
settings!(Lifecycle);
record!(NodeStatus { state, message; since = since_ms });
record!(ManagerInfo { raft_id, address });
record!(Platform { os, arch });
record!(PortProblem {
    port,
    protocol,
    reason
});
nested!(
    Notice,
    NodeSpec,
    NodeDescription,
    NodeStatus,
    ManagerInfo,
    PortProblem,
    Problem
);

impl From<&NodeDescription> for v1::NodeDescription {
    fn from(description: &NodeDescription) -> Self {
        Self {
            hostname: description.hostname.clone(),
            address: description.address.to_string(),
            platform: Some((&description.platform).into()),
            resources: Some((&description.resources).into()),
            runtime: v1::RuntimeKind::from(description.runtime).into(),
            engine_version: description.engine_version.clone(),
            engine_labels: description.engine_labels.clone(),
            first_task_port: description.task_ports.0.into(),
            last_task_port: description.task_ports.1.into(),
            schema: description.schema,
            program_version: description.program_version.clone(),
            generic_names: placement::named(&description.generic_names),
            probe_port: description.probe_port.into(),
            daemon_ports: description.daemon_ports.iter().map(|&p| p.into()).collect(),
            relay_port: description.relay_port.into(),
            network_problem: description.network_problem.clone(),
            routes: description.routes.encode(),
        }
    }
}

impl TryFrom<v1::NodeDescription> for NodeDescription {
    type Error = Malformed;

    fn try_from(message: v1::NodeDescription) -> Result<Self, Malformed> {
        Ok(Self {
            hostname: message.hostname,
            address: address("address", &message.address)?,
            platform: required("platform", message.platform)?,
            resources: required("resources", message.resources)?,
            runtime: enumeration::<v1::RuntimeKind, _>("runtime", message.runtime)?,
            engine_version: message.engine_version,
            engine_labels: message.engine_labels,
            task_ports: (
                port("first_task_port", message.first_task_port)?,
                port("last_task_port", message.last_task_port)?,
            ),
            schema: message.schema,
            program_version: message.program_version,
            generic_names: placement::names("generic_names", message.generic_names)?,
            probe_port: port("probe_port", message.probe_port)?,
            daemon_ports: message
                .daemon_ports
                .into_iter()
                .map(|number| port("daemon_ports", number))
                .collect::<Result<_, _>>()?,
            relay_port: port("relay_port", message.relay_port)?,
            network_problem: message.network_problem,
            routes: Field::decode("routes", message.routes)?,
        })
    }
}
