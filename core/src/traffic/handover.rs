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

use std::borrow::Cow;

use crate::command::Command;
use crate::model::{Conflict, PortMode, PortSpec, Reach, Service, Task, Timestamp};
use crate::orchestrator::{ports::is_deaf, slot::is_steady};
use crate::scheduler;
use crate::state::State;

/// An ingress port of the routing table, with its owner.
pub(crate) type Served<'a> = (&'a Service, Cow<'a, PortSpec>);

/// The ports that balancers serve. No two of them conflict.
pub(crate) fn served(state: &State) -> Vec<Served<'_>> {
    let services = state.services().filter(|service| !service.removing);
    let (settled, moving): (Vec<&Service>, Vec<&Service>) =
        services.partition(|service| service.gate.is_none() && service.former_ports.is_none());
    let mut all: Vec<Served<'_>> = Vec::new();
    for service in settled {
        all.extend(
            service
                .settled_ports()
                .map(|port| (service, Cow::Borrowed(port))),
        );
    }
    for &service in &moving {
        for port in service.settled_ports() {
            let mut current = service.spec.ports.iter();
            let current = current.find(|it| it.is_among(std::slice::from_ref(port)));
            let rest = rest_of(current.unwrap_or(port), &all);
            all.extend(rest.map(|rest| (service, rest)));
        }
    }
    let working = all.len();
    for &service in &moving {
        for port in added(service) {
            let is_covered = all[..working].iter().any(|(_, other)| other.covers(port));
            let is_free = all.iter().all(|(_, other)| other.conflict(port).is_none());
            if is_free && (!is_covered || service.spec.is_test_port(port)) {
                all.push((service, Cow::Borrowed(port)));
            }
        }
    }
    all
}

/// Gives services their new ports once they are ready for them.
pub(crate) fn advance(state: &State, now: Timestamp) -> Vec<Command> {
    let moving = state
        .services()
        .filter(|it| it.former_ports.is_some() && !it.removing);
    let ready = moving.filter(|service| is_ready(state, service, now));
    ready
        .map(|service| Command::HandOver {
            id: service.id.clone(),
            expected: service.version,
        })
        .collect()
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
            && added(service).all(|port| answers(task, port) || !takes_clients(port))
    };
    state.tasks_of(&service.id).any(serves) || scheduler::wanted(state, service) == 0
}

/// The ingress ports for which a service has not been ready yet.
fn added(service: &Service) -> impl Iterator<Item = &PortSpec> {
    let former = service.former_ports.as_deref();
    let ingress = service
        .spec
        .ports
        .iter()
        .filter(|port| port.mode == PortMode::Ingress);
    ingress.filter(move |port| former.is_some_and(|former| !port.is_among(former)))
}

/// A port without the names that others have taken; `None` if nothing is left.
fn rest_of<'a>(port: &'a PortSpec, taken: &[Served<'_>]) -> Option<Cow<'a, PortSpec>> {
    let mut rest = Cow::Borrowed(port);
    while let Some(conflict) = taken.iter().find_map(|(_, other)| other.conflict(&rest)) {
        let (Conflict::Name(name) | Conflict::Route(name, _) | Conflict::Certificate(name)) =
            conflict
        else {
            return None;
        };
        let options = &mut rest.to_mut().options;
        let names = match &mut options.tls {
            Some(tls) => &mut tls.names,
            None => &mut options.route.as_mut()?.hosts,
        };
        names.remove(names.iter().position(|own| own == name)?);
        if names.is_empty() {
            return None;
        }
    }
    Some(rest)
}
