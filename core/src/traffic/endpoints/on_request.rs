//! Decides whether a task must have reported a published port before it gets the port's clients.
//!
//! A report needs a second or more to reach the balancers. An FTP client connects within a millisecond after the server
//! has opened a data port. So reports decide only about ports that tasks keep open:
//!
//! | the port | its clients go to | a refusal | clients without a task |
//! |---|---|---|---|
//! | a task keeps it open, or an update [keeps](crate::orchestrator::kept_ports) it | tasks that have opened it | ejects | wait |
//! | no task has opened it | tasks that have started | is normal | wait for an expected successor |
//! | it has closed before, and has no published neighbour | tasks that have started | is normal | wait |
//! | it comes and goes in a range | tasks that have started | is normal | are refused: they would take the port from its next client |
//!
//! A task that opens its ports one after the other therefore gets no client of a later port while another task serves
//! that port, or during an update. After a restart it does, and the client waits.

use super::port_of;
use crate::model::{PortSpec, Protocol, Service, Task, TaskState};
use crate::state::State;

/// How the tasks of a service use a published port.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Usage {
    /// This includes ports about which nothing is known: for UDP and routes, without a running task, and on nodes that do not probe.
    KeptOpen,
    Unopened,
    /// As after a restart of the program inside its container.
    HasClosed,
    ComesAndGoes,
}

pub(super) fn usage(state: &State, service: &Service, port: &PortSpec) -> Usage {
    if port.protocol != Protocol::Tcp || port.options.tls.is_some() || port.options.reads_http() {
        return Usage::KeptOpen;
    }
    let (mut has_any_started, mut has_closed, mut comes_and_goes) = (false, false, false);
    let tasks = state.tasks_of(&service.id);
    // A task that is being stopped may close its ports long before it ends.
    let runs = |task: &&Task| {
        task.status.state == TaskState::Running && task.desired <= TaskState::Running
    };
    for task in tasks.filter(runs) {
        let target = port_of(task, port).target;
        let is_its = |own: &PortSpec| (own.protocol, own.target) == (Protocol::Tcp, target);
        if !task.ports.iter().any(is_its) {
            continue;
        }
        let Some(probed) = task.probed() else {
            return Usage::KeptOpen;
        };
        let is_intermittent = probed.intermittent.contains(&target);
        if !is_intermittent && !probed.closed.contains(&target) {
            return Usage::KeptOpen;
        }
        has_any_started = has_any_started || has_started(task);
        has_closed |= is_intermittent;
        comes_and_goes |= probed.comes_and_goes(target);
    }
    let mut updates = service.update_status.iter();
    let is_kept = updates.any(|update| update.kept_ports.contains(&port.target));
    // The record of an update that has ended may be older than the task's report.
    if !has_any_started || (is_kept && (service.is_updating() || !has_closed)) {
        Usage::KeptOpen
    } else if comes_and_goes && has_neighbour(service, port) {
        Usage::ComesAndGoes
    } else if has_closed {
        Usage::HasClosed
    } else {
        Usage::Unopened
    }
}

fn has_neighbour(service: &Service, port: &PortSpec) -> bool {
    let mut ports = service.spec.ports.iter();
    ports.any(|other| other.protocol == port.protocol && other.target.abs_diff(port.target) == 1)
}

/// Whether the program of a task has opened any published TCP port.
pub(super) fn has_started(task: &Task) -> bool {
    task.probed().is_some_and(|probed| {
        let mut tcp = task
            .ports
            .iter()
            .filter(|port| port.protocol == Protocol::Tcp);
        !probed.intermittent.is_empty() || tcp.any(|port| !probed.closed.contains(&port.target))
    })
}
