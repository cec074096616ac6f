//! Describes the writers of log lines, for clients and for agents.

use swarmlet_core::logs::Readable;
use swarmlet_core::logs::kept::Selection;
use swarmlet_core::state::State;
use swarmlet_proto::v1;

/// Returns what the client needs to know about a task to show its lines.
pub(super) fn shown(state: &State, found: &Readable) -> v1::LogSource {
    let (id, sidecar) = (&found.task, found.sidecar.as_ref());
    let task = state.task(id);
    let hostname = state
        .node(&found.node)
        .map(|node| node.description.hostname.clone());
    v1::LogSource {
        task_id: found.part().to_string(),
        main_task_id: sidecar.map(|_| id.to_string()).unwrap_or_default(),
        task_name: match (task, sidecar) {
            (Some(task), Some((name, _))) => task.name_of(name),
            (Some(task), None) => task.name(),
            (None, _) => id.to_string(),
        },
        service_id: task
            .map(|task| task.service.to_string())
            .unwrap_or_default(),
        node_id: found.node.to_string(),
        hostname: hostname.unwrap_or_default(),
        slot: task.map_or(0, |task| task.slot),
    }
}

pub(super) fn selection(Selection { services, removed }: Selection) -> v1::KeptSelection {
    let services = services
        .into_iter()
        .map(|(name, at)| (name, at.0))
        .collect();
    v1::KeptSelection { services, removed }
}
