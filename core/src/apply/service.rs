//! Commands about services.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::{Change, Outcome, Rejection, file, host_path, job_run, network};
use crate::changed::Changed;
use crate::model::{
    Conflict, FailedRequests, PortMode, PortSpec, Protocol, Scaling, Service, ServiceId,
    ServiceMode, ServiceRestarts, ServiceSpec, Version,
};
use crate::rules;
use crate::rules::port_numbers::{self, NoNumber};
use crate::state::State;

/// When the ports of a specification are compared with those of other services.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum PortCheck {
    Now,
    /// The caller compares them, once it has changed all services.
    Afterwards,
}

pub(super) fn create(
    state: &mut State,
    change: Change,
    id: &ServiceId,
    spec: &ServiceSpec,
    ports: PortCheck,
) -> Outcome {
    if state.services.contains_key(id) {
        return Err(Rejection::ServiceExists(id.clone()));
    }
    if state.service_named(&spec.name).is_some() {
        return Err(Rejection::NameTaken(spec.name.clone()));
    }
    let mut spec = spec.clone();
    if ports == PortCheck::Now {
        check_ports(state, id, &spec.ports)?;
    }
    fill_ports(state, id, &mut spec, &[])?;
    file::resolve(state, &mut spec)?;
    let addresses = network::addresses(state, &spec, &[])?;
    let waiting = spec.has_prerequisites();
    let runs = job_run::initial(&spec, change);
    let host_paths = host_path::inherit(state, &spec.name);
    let service = Service {
        gate: None,
        former_ports: rules::handover::former_ports(state, None, &spec.ports),
        failed_requests: FailedRequests::default(),
        prefers_start_first: spec.suits_start_first() && rules::is_in_force(state, rules::GATES),
        has_slot_data: false,
        step_repeat: None,
        has_default_backups: rules::is_in_force(state, rules::DEFAULT_BACKUPS),
        id: id.clone(),
        version: change.index,
        created_at: change.at,
        updated_at: change.at,
        spec,
        spec_version: change.index,
        previous_spec: None,
        update_status: None,
        rebalance: None,
        scaling: None,
        runs,
        addresses: Vec::new(),
        waiting,
        removing: false,
        is_retained: false,
        host_paths,
        restored_volumes: Vec::new(),
        stack_rollback_version: None,
        restarts: ServiceRestarts::default(),
        primary: crate::model::PrimaryStatus::default(),
    };
    state.services.insert(id.clone(), Arc::new(service));
    state.set_addresses(id, addresses);
    Ok(vec![Changed::Service(id.clone())])
}

/// Gives a service of an earlier release the default backups. It keeps its version, because its specification stays.
pub(super) fn begin_default_backups(state: &mut State, id: &ServiceId) -> Option<Changed> {
    if state.service(id)?.has_default_backups || !rules::is_in_force(state, rules::DEFAULT_BACKUPS)
    {
        return None;
    }
    state.service_mut(id)?.has_default_backups = true;
    Some(Changed::Service(id.clone()))
}

pub(super) fn autoscale(
    state: &mut State,
    change: Change,
    id: &ServiceId,
    expected: Version,
    replicas: u32,
    reason: &str,
) -> Outcome {
    let service = state
        .service_mut(id)
        .ok_or_else(|| Rejection::ServiceNotFound(id.clone()))?;
    if service.version != expected || service.spec.autoscale.is_none() {
        return Err(Rejection::OutOfSequence);
    }
    service.spec.mode = ServiceMode::Replicated { replicas };
    service.scaling = Some(Scaling {
        at: change.at,
        reason: reason.to_owned(),
    });
    service.version = change.index;
    service.updated_at = change.at;
    Ok(vec![Changed::Service(id.clone())])
}

pub(super) fn remove(state: &mut State, change: Change, id: &ServiceId) -> Outcome {
    let service = state
        .service_mut(id)
        .ok_or_else(|| Rejection::ServiceNotFound(id.clone()))?;
    if service.removing {
        return Ok(Vec::new());
    }
    service.removing = true;
    service.version = change.index;
    service.updated_at = change.at;
    // Its one-off jobs go in the same entry, so that the client can remove its secrets next.
    let is_its = |job: &&Service| job.spec.one_off.as_ref().is_some_and(|it| it.parent == *id);
    let jobs = state.services().filter(is_its);
    let jobs: Vec<ServiceId> = jobs.map(|job| job.id.clone()).collect();
    let mut changed = vec![Changed::Service(id.clone())];
    for job in &jobs {
        changed.extend(remove(state, change, job)?);
    }
    Ok(changed)
}

pub(super) fn remove_and_retain(state: &mut State, change: Change, id: &ServiceId) -> Outcome {
    if let Some(service) = state.service_mut(id).filter(|service| !service.removing) {
        service.is_retained = true;
    }
    remove(state, change, id)
}

pub(super) fn delete(state: &mut State, change: Change, id: &ServiceId) -> Outcome {
    let service = state
        .service(id)
        .ok_or_else(|| Rejection::ServiceNotFound(id.clone()))?;
    if !service.removing || state.tasks_of(id).next().is_some() {
        return Err(Rejection::ServiceInUse(id.clone()));
    }
    let empty_volumes = service.primary.empty_volumes.clone();
    let mut changed = super::primary::mark_partial(state, change, &empty_volumes, true);
    changed.extend(host_path::bequeath(state, id));
    state.services.remove(id);
    changed.push(Changed::Service(id.clone()));
    Ok(changed)
}

/// Keeps the version of the service. Docker's clients read it before an update, and fail if it has changed.
pub(super) fn note_failed_requests(
    state: &mut State,
    id: &ServiceId,
    found: &FailedRequests,
) -> Outcome {
    let service = state.service_mut(id);
    let service = service.ok_or_else(|| Rejection::ServiceNotFound(id.clone()))?;
    service.failed_requests.clone_from(found);
    Ok(vec![Changed::Service(id.clone())])
}

/// Finds a service. A service that is being removed does not exist for users.
pub(super) fn find<'a>(state: &'a State, id: &ServiceId) -> Result<&'a Service, Rejection> {
    state
        .service(id)
        .filter(|service| !service.removing)
        .ok_or_else(|| Rejection::ServiceNotFound(id.clone()))
}

/// Refuses a published port that another service uses. An ingress port is in use on every node, so it also
/// conflicts with host ports. Two host ports conflict only if both services have a task on the same node; the
/// scheduler handles that case. A service that is being removed uses no ports, because its listeners left the
/// table when the removal began.
pub(super) fn check_ports(
    state: &State,
    id: &ServiceId,
    ports: &[PortSpec],
) -> Result<(), Rejection> {
    check_ports_of(state, id, ports, |_| true)
}

/// The same for the services that `counts` selects.
pub(super) fn check_ports_of(
    state: &State,
    id: &ServiceId,
    ports: &[PortSpec],
    counts: fn(&Service) -> bool,
) -> Result<(), Rejection> {
    let others = state
        .services()
        .filter(|other| other.id != *id && !other.removing && counts(other));
    let others: Vec<_> = others.collect();
    for port in ports {
        for other in &others {
            let theirs = other.spec.ports.iter();
            let mut theirs =
                theirs.filter(|theirs| [theirs.mode, port.mode].contains(&PortMode::Ingress));
            let found = theirs.find_map(|theirs| Some((port.conflict(theirs)?, theirs)));
            if let Some((conflict, theirs)) = found {
                return Err(taken(conflict, port, theirs, other));
            }
        }
    }
    Ok(())
}

fn taken(
    conflict: Conflict<'_>,
    wanted: &PortSpec,
    theirs: &PortSpec,
    owner: &Service,
) -> Rejection {
    let (port, service) = (wanted.published, owner.spec.name.clone());
    let has_route = wanted.options.route.is_some() || theirs.options.route.is_some();
    match conflict {
        Conflict::Number if has_route => Rejection::PortNotShared { port, service },
        Conflict::Number => Rejection::PortInUse {
            port,
            name: service,
            service: owner.id.clone(),
        },
        Conflict::Name(name) => Rejection::ServerNameInUse {
            port,
            name: name.to_owned(),
            service,
        },
        Conflict::Route(name, path) => Rejection::RouteInUse {
            port,
            route: format!("{name}{path}/"),
            service,
        },
        Conflict::Guard(name) => Rejection::GuardBypassed(PortSpec::guard_conflict(
            name,
            port,
            &format!("port {} of service {service}", theirs.describe()),
        )),
        Conflict::Certificate(name) => Rejection::OtherCertificate {
            name: name.to_owned(),
            service,
        },
    }
}

/// Assigns numbers to ingress ports that are zero. `before` are the present ports of the service.
pub(super) fn fill_ports(
    state: &State,
    id: &ServiceId,
    spec: &mut ServiceSpec,
    before: &[PortSpec],
) -> Result<(), Rejection> {
    if !rules::is_in_force(state, port_numbers::SCHEMA) {
        return fill_ports_in_order(state, id, &mut spec.ports, before);
    }
    port_numbers::fill(state, id, spec, before).map_err(|cause| match cause {
        NoNumber::Exhausted => Rejection::NoFreePort,
        NoNumber::Taken { number, target } => Rejection::ChosenPortTaken {
            port: number,
            target,
            service: spec.name.clone(),
        },
    })
}

/// The rule of earlier schemas. Each port in turn keeps the number of the same target, if that is still free. Otherwise it
/// gets the lowest number that is free and that no node uses itself.
fn fill_ports_in_order(
    state: &State,
    id: &ServiceId,
    ports: &mut [PortSpec],
    before: &[PortSpec],
) -> Result<(), Rejection> {
    // Ports of services that are being removed are free. Their last clients may still be connected, however, so
    // such a port is only given to users who ask for its number.
    let mut used: BTreeSet<(u16, Protocol)> = state
        .services()
        .filter(|other| other.id != *id)
        .flat_map(|other| &other.spec.ports)
        .chain(ports.iter())
        .map(|port| (port.published, port.protocol))
        .collect();
    for port in ports {
        if port.published != 0 || port.mode != PortMode::Ingress {
            continue;
        }
        let kept = before
            .iter()
            .filter(|old| {
                old.mode == PortMode::Ingress
                    && old.target == port.target
                    && old.protocol == port.protocol
            })
            .map(|old| old.published);
        let own = |number| {
            let mut nodes = state.nodes().map(|node| node.description.own_ports());
            !state.is_format_1() && nodes.any(|ports| ports.include(number, port.protocol))
        };
        port.published = kept
            .chain(PortSpec::AUTOMATIC)
            .find(|&number| !used.contains(&(number, port.protocol)) && !own(number))
            .ok_or(Rejection::NoFreePort)?;
        used.insert((port.published, port.protocol));
    }
    Ok(())
}
