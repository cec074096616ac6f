//! Which service has a port while it moves. `../handover.rs` has the design.

use std::borrow::Cow;
use std::cmp::Reverse;

use crate::guards;
use crate::model::{Conflict, PortSpec, Service};

/// An ingress port of the routing table, with its owner.
pub type Served<'a> = (&'a Service, Cow<'a, PortSpec>);

/// The ports that balancers serve. No two of them conflict.
#[must_use]
pub fn served<'a>(services: impl Iterator<Item = &'a Service>) -> Vec<Served<'a>> {
    let (removed, services): (Vec<&Service>, Vec<&Service>) =
        services.partition(|service| service.removing);
    let (settled, mut moving): (Vec<&Service>, Vec<&Service>) = services
        .into_iter()
        .partition(|service| service.gate.is_none() && service.former_ports.is_none());
    // Two services behind gates may both have a port in their specifications. The one that has started, and then the later
    // one, has taken it.
    moving.sort_by_key(|service| {
        let has_never_run = service.waiting && service.gate.is_some();
        (
            has_never_run,
            Reverse(service.spec_version),
            service.former_ports.is_some(),
        )
    });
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
            let port = match current {
                Some(current) => Cow::Borrowed(current),
                None => {
                    guards::inherit(port, &service.spec).map_or(Cow::Borrowed(port), Cow::Owned)
                }
            };
            let rest = rest_of(port, &all);
            all.extend(rest.map(|rest| (service, rest)));
        }
    }
    let working = all.len();
    for &service in &moving {
        for port in service.added_ports() {
            let is_covered = all[..working].iter().any(|(_, other)| other.covers(port));
            let is_free = all.iter().all(|(_, other)| other.conflict(port).is_none());
            if is_free && (!is_covered || service.spec.is_test_port(port)) {
                all.push((service, Cow::Borrowed(port)));
            }
        }
    }
    for service in removed.into_iter().filter(|service| service.is_retained) {
        add_needed_guards(service, &mut all);
    }
    all
}

/// Adds the routes of a removed service whose guards still protect other routes.
fn add_needed_guards<'a>(removed: &'a Service, all: &mut Vec<Served<'a>>) {
    for port in &removed.spec.ports {
        let others = Vec::from_iter(all.iter().map(|(_, other)| &**other));
        let needed = rest_of(Cow::Borrowed(port), all).filter(|rest| {
            all.iter()
                .any(|(owner, route)| !owner.removing && guards::relies_on(route, rest, &others))
        });
        all.extend(needed.map(|rest| (removed, rest)));
    }
}

/// A port without the names that others have taken; `None` if nothing is left.
fn rest_of<'a>(mut rest: Cow<'a, PortSpec>, taken: &[Served<'_>]) -> Option<Cow<'a, PortSpec>> {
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
