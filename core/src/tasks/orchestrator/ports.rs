//! The ports that a new task must open before an update relies on it.
//!
//! Without a health check, a task runs as soon as its program was started. The program may still need many seconds
//! until it accepts connections. If an update replaced the next task meanwhile, none would serve.

use std::collections::BTreeSet;
use std::time::Duration;

use crate::model::{ContainerStatus, Protocol, Reach, Service, Task, TaskState, Timestamp};
use crate::state::State;

/// A new task that opens fewer ports than the others counts after this time: its version may not need them.
const PATIENCE: Duration = Duration::from_secs(60);

/// The first port that Linux uses for programs that do not choose one. Each task has other ones.
const FIRST_EPHEMERAL: u16 = 32_768;

/// Ports inside a container.
pub(super) type Ports = BTreeSet<(Protocol, u16)>;

/// The ports on which all earlier tasks of a service listen, apart from tasks that listen on none. A new task counts as
/// an earlier one once it has run for long enough: a port that the new version does not open delays one slot only.
pub(super) fn expected(state: &State, service: &Service, now: Timestamp) -> Ports {
    let is_earlier =
        |task: &&Task| service.is_outdated(task) || task.status.at.after(PATIENCE) <= now;
    let tasks = state.tasks_of(&service.id).filter(|task| task.is_healthy());
    let earlier: Vec<&Task> = tasks.filter(is_earlier).collect();
    let common = |opened: fn(&Task) -> Ports| {
        let all = earlier.iter().map(|task| opened(task));
        let known = all.filter(|ports| !ports.is_empty());
        known
            .reduce(|some, others| &some & &others)
            .unwrap_or_default()
    };
    &common(opened_tcp) | &common(opened_udp)
}

fn opened_tcp(task: &Task) -> Ports {
    let containers = task.status.container.iter();
    containers
        .flat_map(|container| container.listening.iter().copied())
        .filter(|&port| port != ContainerStatus::ALL_PORTS && port < FIRST_EPHEMERAL)
        .map(|port| (Protocol::Tcp, port))
        .collect()
}

fn opened_udp(task: &Task) -> Ports {
    let udp = task.udp_targets().map(|port| (Protocol::Udp, port));
    udp.filter(|&(protocol, port)| task.has_opened(protocol, port))
        .collect()
}

/// Whether a task that an update replaces answers on a published port. A task that [is deaf](is_deaf) must not take its
/// place, however long it has run: its version may listen on the wrong port.
pub(super) fn old_task_answers(state: &State, service: &Service) -> bool {
    let mut tasks = state.tasks_of(&service.id);
    tasks.any(|task| {
        let mut targets = task.tcp_targets();
        task.is_member()
            && targets.any(|target| task.reach(target) == Reach::Answers)
            && service.is_outdated(task)
    })
}

/// Whether a task has published TCP ports, and all of them are closed.
pub(super) fn is_deaf(task: &Task) -> bool {
    let mut targets = task.tcp_targets().peekable();
    targets.peek().is_some() && targets.all(|target| matches!(task.reach(target), Reach::Closed(_)))
}

/// When a running task counts as ready although it has not opened these ports; `None` if it has.
pub(super) fn deadline(task: &Task, ports: &Ports) -> Option<Timestamp> {
    let opens = task.status.state == TaskState::Running
        && !ports
            .iter()
            .all(|&(protocol, port)| task.has_opened(protocol, port));
    opens.then(|| task.status.at.after(PATIENCE))
}
