//! Explains a drain that outlasts ordinary requests. Only a route can tell an idle connection from a busy one.

use std::time::Duration;

use crate::model::{PortMode, PortSpec, Protocol, Service, Task, TaskState, Timestamp};
use crate::state::State;

/// Most requests have ended by then.
const SLOW_DRAIN: Duration = Duration::from_secs(3);

/// [`Progress::advice`](super::Progress::advice). A terminal cuts long lines, so it has three.
///
/// The leader does not know which port holds the connections; it may be one that has become a route since. So no port is
/// named as the cause.
pub(super) fn advice(state: &State, service: &Service, now: Timestamp) -> Option<String> {
    let is_plain = |port: &&PortSpec| {
        (port.mode, port.protocol) == (PortMode::Ingress, Protocol::Tcp)
            && port.options.tls.is_none()
            && !port.options.reads_http()
    };
    let is_slow = |task: &Task| {
        let since = task.draining.map(|draining| now.since(draining.since));
        task.is_live() && task.desired <= TaskState::Running && since >= Some(SLOW_DRAIN)
    };
    if !state.tasks_of(&service.id).any(is_slow) {
        return None;
    }
    let plain = service.spec.ports.iter().filter(is_plain);
    let ports: Vec<_> = plain.map(|port| port.published.to_string()).collect();
    (!ports.is_empty()).then(|| {
        format!(
            "a drain also waits for idle connections that were opened without a route\n\
             if port {} serves HTTP, publish it with path=/ (in Compose: x-path: /)\n\
             `service update --publish-add` does that; it speeds up later updates",
            ports.join(" or ")
        )
    })
}
