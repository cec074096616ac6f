//! Moves a working port or route to a new owner or target only once that is ready.
//!
//! A service whose ports change records its [former ones](Service::former_ports), and the leader drops this record once a
//! task of the new version answers. A service that loses a port to another one keeps its specification until then, behind
//! a [`Gate`](crate::model::Gate). Two specifications may therefore have the same port, but the table never has:
//!
//! | rank | port | is in the table |
//! |---|---|---|
//! | 1 | of a service without a gate and without former ports | always |
//! | 2 | former, or of a service behind a gate | without what rank 1 has taken |
//! | 3 | new | if it takes no clients from another port |
//!
//! A port that is only removed, or made private, closes at once. After the handover, a route stays with its owner even if
//! that has no task: its requests must not reach another application.

use crate::command::Command;
use crate::model::{PortSpec, Reach, Service, Task, Timestamp};
use crate::orchestrator::{ports::is_deaf, slot::is_steady};
use crate::scheduler;
use crate::state::State;

/// Gives services their new ports once they are ready for them.
pub(crate) fn advance(state: &State, now: Timestamp) -> Vec<Command> {
    let moving = state
        .services()
        .filter(|it| it.former_ports.is_some() && !it.removing);
    let ready =
        moving.filter(|service| is_ready(state, service, now) && !awaits_heir(state, service, now));
    ready
        .map(|service| Command::HandOver {
            id: service.id.clone(),
            expected: service.version,
        })
        .collect()
}

/// Whether another service gets one of its former ports, and is not ready. No gate covers this if that service had to wait
/// for the steps or the release of this one.
pub(crate) fn awaits_heir(state: &State, service: &Service, now: Timestamp) -> bool {
    let is_given = |new: &PortSpec| {
        service
            .settled_ports()
            .any(|old| old.conflict(new).is_some() && !old.is_among(&service.spec.ports))
    };
    let mut others = state
        .services()
        .filter(|it| !it.removing && it.id != service.id);
    others.any(|heir| {
        held_ports(state, heir).iter().any(is_given)
            || (heir.added_ports().any(is_given) && !is_ready(state, heir, now))
    })
}

/// The ports that a service was to get behind its gate. If the deployment has failed, their owner keeps them until the next.
fn held_ports<'a>(state: &'a State, service: &Service) -> &'a [PortSpec] {
    let number = service.gate.as_ref().map(|gate| gate.deployment);
    let mut deployments = state.deployments().filter(|one| Some(one.number) == number);
    let spec = deployments.find_map(|one| one.spec_of(&service.spec.name));
    spec.map_or(&[], |spec| &spec.ports)
}

fn is_ready(state: &State, service: &Service, now: Timestamp) -> bool {
    if service.is_held() || service.undecided_release().is_some() {
        return false;
    }
    let takes_clients = |port: &PortSpec| {
        let others = state.services().filter(|other| !other.removing);
        others
            .flat_map(Service::settled_ports)
            .any(|other| other.covers(port))
    };
    let answers = |task: &Task, port: &PortSpec| {
        task.has_opened(port.protocol, port.target)
            && !matches!(task.reach(port.target), Reach::Closed(_))
    };
    let serves = |task: &Task| {
        task.is_member()
            && !service.is_outdated(task)
            && is_steady(service, task, now)
            && !is_deaf(task)
            && state.hold_of(task).is_none()
            && service
                .added_ports()
                .all(|port| answers(task, port) || !takes_clients(port))
    };
    state.tasks_of(&service.id).any(serves) || scheduler::wanted(state, service) == 0
}
