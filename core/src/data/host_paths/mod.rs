//! Keeps a single writer on the node whose local disk has the files of its host path.
//!
//! ```text
//! free ─▶ its node reports changed files ─▶ tied ─▶ a user releases it ─▶ free
//!                                            └─ the node cannot run the task ─▶ the task waits
//! ```
//!
//! The path alone proves nothing: it may be on a network file system, or a program may only read it. Nodes therefore report
//! changes on local disks ([`VolumeFiles`](crate::model::VolumeFiles)). `apply/host_path.rs` records the first one in the
//! service, because the history of tasks is short. `rules/host_paths.rs` then admits no other node, also for the service's
//! steps and runs.
//!
//! - A record applies while only one replica uses the path. It stays while the service has more, or none.
//! - A record outlasts its service, and passes to the next one of that name.
//! - A release (`losses/releases.rs`) gives up only the files that keep a task from running. Once their node is back, or the task runs on another
//!   one, the same command gives up nothing.

#[cfg(test)]
mod tests;

use crate::model::{Availability, HostPath, Node, NodeState, Task, printable};
use crate::rules::host_paths::{home, ties};
use crate::state::State;

/// Every node is unknown for some seconds after a restart of the managers.
pub(crate) fn is_back_soon(node: &Node) -> bool {
    node.status.state == NodeState::Unknown || (node.is_ready() && node.is_drained_for_reboot())
}

/// The records of the services whose files are on a node.
pub(crate) fn on_node<'a>(state: &'a State, node: &'a Node) -> impl Iterator<Item = &'a HostPath> {
    let services = state.services().filter(|service| !service.removing);
    let records = services.flat_map(move |service| {
        // Without tasks, the service may be scaled to zero.
        let is_used = move |record: &&HostPath| {
            let mut members = state
                .tasks_of(&service.id)
                .filter(|task| task.is_member())
                .peekable();
            members.peek().is_none() || members.any(|task| ties(state, task).contains(record))
        };
        service.host_paths.iter().filter(is_used)
    });
    records.filter(move |record| {
        record.released.is_none() && home(state, record).is_some_and(|home| home.id == node.id)
    })
}

/// The node to which a host path ties a task.
pub(crate) fn node_of<'a>(state: &'a State, task: &Task) -> Option<&'a Node> {
    home(state, ties(state, task).first()?)
}

/// Why a tied task waits; `None` for other tasks. `refusal` is the reason that any task would get.
pub(crate) fn explain(state: &State, task: &Task, refusal: &str) -> Option<String> {
    let record = *ties(state, task).first()?;
    let (place, host) = (place(record), &record.hostname);
    let reason = match home(state, record) {
        None => "which was removed from the cluster: join that host again with the same name and address".to_owned(),
        Some(node) if is_back_soon(node) => {
            return Some(format!("{place}, which is unreachable or drained for a reboot: wait for that node"));
        }
        Some(node) if !node.is_ready() => "which is down: wait until the node recovers or rejoins".to_owned(),
        Some(node) if node.spec.availability != Availability::Active => format!(
            "which is drained or paused: activate the node with `swarmlet node update --availability active {host}`"
        ),
        Some(_) => format!("so no other node can run the task: {refusal}"),
    };
    Some(format!("{place}, {reason}; {}", advice(record)))
}

/// Where the files are, for messages.
pub(crate) fn place(record: &HostPath) -> String {
    let HostPath {
        service,
        path,
        hostname,
        ..
    } = record;
    format!(
        "service {service} keeps files in {} on {hostname}",
        printable(path)
    )
}

/// How a user releases the files.
pub(crate) fn advice(record: &HostPath) -> String {
    format!(
        "to start on another node without these files, run `swarmlet service update --force --allow-data-loss {}`",
        record.service
    )
}
