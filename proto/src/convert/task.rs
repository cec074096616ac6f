//! Converts tasks.

use swarmlet_core::model::{
    ContainerStatus, DependencyState, Draining, NodeId, Probed, RestartHistory, ServiceId, Shared,
    SidecarStatus, Succession, Task, TaskId, TaskPort, TaskSpec, TaskState, TaskStatus, Timestamp,
    Version, VolumeFiles,
};

use super::field::{
    Field, enumeration, id, list, messages, mirrored, nested, optional, record, required,
};
use super::{Malformed, placement};
use crate::v1;

mirrored!(DependencyState {
    MayFailOver,
    Unavailable
});
mirrored!(Succession {
    AwaitsData,
    StartsFresh
});
mirrored!(TaskState {
    New,
    Pending,
    Assigned,
    Accepted,
    Preparing,
    Ready,
    Starting,
    Running,
    Complete,
    Shutdown,
    Failed,
    Rejected,
    Remove,
    Orphaned,
});

impl From<&Task> for v1::Task {
    fn from(task: &Task) -> Self {
        Self {
            spec: Some((&*task.spec).into()),
            ..without_spec(task)
        }
    }
}

/// Encodes a task without its specification, for a receiver that already has it.
#[must_use]
pub fn without_spec(task: &Task) -> v1::Task {
    v1::Task {
        id: task.id.to_string(),
        version: task.version.0,
        service_id: task.service.to_string(),
        service_name: task.service_name.clone(),
        service_labels: task.service_labels.clone(),
        slot: task.slot,
        node_id: task.node.as_ref().map(ToString::to_string),
        spec: None,
        shared_spec: 0,
        ports: messages(&task.ports),
        spec_version: task.spec_version.0,
        created_at_ms: task.created_at.0,
        desired: v1::TaskState::from(task.desired).into(),
        status: Some((&task.status).into()),
        restart: Some((&task.restart).into()),
        draining: task.draining.as_ref().map(Into::into),
        generic_names: placement::named(&task.generic_names),
        private_ports: task.private_ports,
        relayed_targets: task.relayed_targets.encode(),
        moving: task.moving,
        volume_identities: task.volume_identities.clone(),
        interruption: task.interruption.clone(),
        may_start_alone: task.may_start_alone,
        counts_starts: task.counts_starts,
        primary_check: task.primary_check.as_deref().map(Into::into),
        dependencies: task.dependencies.encode(),
        succession: task.succession.encode(),
        home_node_id: task.home.as_ref().map(ToString::to_string),
        networks: task.networks.encode(),
    }
}

/// Decodes everything except the specification.
///
/// # Errors
/// [`Malformed`] if the task cannot be decoded.
pub fn with_spec(message: v1::Task, spec: Shared<TaskSpec>) -> Result<Task, Malformed> {
    let node = message.node_id.as_deref();
    let home = message.home_node_id.as_deref();
    Ok(Task {
        id: id("id", &message.id, TaskId::parse)?,
        version: Version(message.version),
        service: id("service_id", &message.service_id, ServiceId::parse)?,
        service_name: message.service_name,
        service_labels: message.service_labels,
        slot: message.slot,
        home: home
            .map(|text| id("home_node_id", text, NodeId::parse))
            .transpose()?,
        node: node
            .map(|text| id("node_id", text, NodeId::parse))
            .transpose()?,
        spec,
        ports: list("ports", message.ports)?,
        spec_version: Version(message.spec_version),
        created_at: Timestamp(message.created_at_ms),
        desired: enumeration::<v1::TaskState, _>("desired", message.desired)?,
        status: required("status", message.status)?,
        restart: required("restart", message.restart)?,
        draining: optional("draining", message.draining)?,
        generic_names: placement::names("generic_names", message.generic_names)?,
        private_ports: message.private_ports,
        relayed_targets: Field::decode("relayed_targets", message.relayed_targets)?,
        moving: message.moving,
        volume_identities: message.volume_identities,
        interruption: message.interruption,
        may_start_alone: message.may_start_alone,
        counts_starts: message.counts_starts,
        primary_check: optional("primary_check", message.primary_check)?.map(Box::new),
        dependencies: Field::decode("dependencies", message.dependencies)?,
        succession: Field::decode("succession", message.succession)?,
        networks: Field::decode("networks", message.networks)?,
    })
}

record!(TaskStatus { state, message, error, container, ports; at = at_ms });
record!(ContainerStatus {
    id,
    pid,
    exit_code,
    address,
    ejected,
    primary_claim,
    listening,
    unbound,
    image_volumes,
    volume_files,
    sidecars,
    restarts,
    probed;
    memory_kill = memory_kill_ms, started_after = started_after_ms
});
record!(VolumeFiles {
    above_empty_mount,
    found_in_mount,
    changed
});
record!(SidecarStatus {
    name,
    id,
    pid,
    exit_code,
    volume_files,
    has_image_volumes
});
record!(Probed { closed, sockets, intermittent; first_answer = first_answer_ns });
record!(TaskPort {
    target,
    host,
    protocol,
    mode
});
nested!(
    ContainerStatus,
    SidecarStatus,
    Probed,
    TaskPort,
    VolumeFiles
);
record!(Draining { version; since = since_ms });
record!(RestartHistory {
    failures, attempts, in_place; window_start = window_start_ms, not_before = not_before_ms
});
