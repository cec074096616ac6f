//! Records what deployments hold back, and the handover of ports. `rollout/deployment/gate.rs` has the design.

use super::service::{self, find};
use super::{Change, Outcome, Rejection, update};
use crate::changed::Changed;
use crate::model::{
    Deployment, DeploymentId, DeploymentState, Gate, Prerequisite, Service, ServiceId, ServiceSpec,
    Version,
};
use crate::rules;
use crate::state::State;

/// Puts a service behind a gate. One that `before` lacks starts no task meanwhile.
pub(super) fn set(
    state: &mut State,
    change: Change,
    id: &ServiceId,
    (deployment, after): (u32, &[Prerequisite]),
    before: &State,
) -> Vec<Changed> {
    edit(state, change, id, |service| {
        service.waiting |= before.service(id).is_none();
        service.gate = Some(Gate {
            deployment,
            after: after.to_vec(),
            replicas: service.spec.mode.replicas(),
            is_closed: false,
        });
    })
}

/// Makes the change that a running deployment has held back.
pub(super) fn open(
    state: &mut State,
    change: Change,
    id: &ServiceId,
    deployment: &DeploymentId,
) -> Outcome {
    let service = find(state, id)?;
    let running = state
        .deployment(deployment)
        .filter(|it| it.state == DeploymentState::Running);
    let both = service.gate.as_ref().zip(running);
    let (gate, deployment) = both
        .filter(|(gate, it)| gate.deployment == it.number && !gate.is_closed)
        .ok_or(Rejection::OutOfSequence)?;
    let Some(spec) = deployment.spec_of(&service.spec.name) else {
        return service::remove(state, change, id);
    };
    let is_rollback = deployment.restores.is_some();
    let spec = continued(service, gate, spec);
    // Services behind a gate lose their ports to this one.
    service::check_ports_of(state, id, &spec.ports, |other| other.gate.is_none())?;
    let mut changed = update::deploy(state, change, id, &spec)?;
    changed.extend(service::begin_default_backups(state, id));
    if is_rollback {
        changed.extend(update::hasten(state, change, id)?);
    }
    changed.extend(edit(state, change, id, |service| {
        service.gate = None;
        service.updated_at = change.at;
    }));
    Ok(changed)
}

/// The specification of a deployment, with what has happened to the service since its start.
fn continued(service: &Service, gate: &Gate, deployed: &ServiceSpec) -> ServiceSpec {
    let (current, mut spec) = (&service.spec, deployed.clone());
    if current.mode.replicas() != gate.replicas && current.autoscale == spec.autoscale {
        spec.mode = current.mode;
    }
    // This number counts the runs that users have asked for.
    if spec.is_triggered() && spec.task.force_update != current.task.force_update {
        spec.task.force_update = current.task.force_update;
    }
    spec
}

/// Removes the gate of a service that has got another specification. It stays, closed, while it decides who serves a port.
pub(super) fn lift(state: &mut State, change: Change, id: &ServiceId) -> Vec<Changed> {
    let Some(service) = state.service(id).filter(|it| it.gate.is_some()) else {
        return Vec::new();
    };
    let has_rival =
        service::check_ports_of(state, id, &service.spec.ports, |it| it.gate.is_none()).is_err();
    edit(state, change, id, |service| {
        service.gate.take_if(|_| !has_rival);
        if let Some(gate) = &mut service.gate {
            gate.is_closed = true;
        }
    })
}

/// Keeps back for good what a deployment has not reached, including the services that still wait with its specification.
pub(super) fn close(state: &mut State, change: Change, failed: &Deployment) -> Vec<Changed> {
    let is_held = |service: &&Service| match (&service.gate, failed.spec_of(&service.spec.name)) {
        (Some(gate), _) => !gate.is_closed,
        (None, Some(spec)) => service.waiting && service.spec.makes(&spec.task, &spec.ports),
        (None, None) => false,
    };
    if !rules::is_in_force(state, rules::GATES) {
        return Vec::new();
    }
    let held = state.services_of(&failed.stack).filter(is_held);
    let held: Vec<ServiceId> = held.map(|service| service.id.clone()).collect();
    let close = |service: &mut Service| {
        let gate = service.gate.get_or_insert_default();
        (gate.deployment, gate.is_closed) = (failed.number, true);
    };
    held.iter()
        .flat_map(|id| edit(state, change, id, close))
        .collect()
}

/// Does the same for deployments that failed before the schema had gates.
pub(super) fn close_earlier(state: &mut State, change: Change) -> Vec<Changed> {
    let is_latest = |one: &Deployment| state.next_deployment(&one.stack) == one.number + 1;
    let failed = state
        .deployments()
        .filter(|one| one.failure.is_some() && is_latest(one));
    let failed: Vec<Deployment> = failed.cloned().collect();
    failed
        .iter()
        .flat_map(|one| close(state, change, one))
        .collect()
}

/// Closes every gate. A deployment that began before a restore must change no service after it.
pub(super) fn close_all(state: &mut State, change: Change) -> Vec<Changed> {
    let open = state
        .services()
        .filter(|it| it.gate.is_some() && !it.has_closed_gate());
    let open: Vec<ServiceId> = open.map(|service| service.id.clone()).collect();
    let close = |service: &mut Service| service.gate.get_or_insert_default().is_closed = true;
    open.iter()
        .flat_map(|id| edit(state, change, id, close))
        .collect()
}

/// Gives a service the ports of its specification.
pub(super) fn hand_over(
    state: &mut State,
    change: Change,
    id: &ServiceId,
    expected: Version,
) -> Outcome {
    if find(state, id)?.version != expected {
        return Err(Rejection::OutOfSequence);
    }
    Ok(edit(state, change, id, |service| {
        service.former_ports = None
    }))
}

fn edit(
    state: &mut State,
    change: Change,
    id: &ServiceId,
    edit: impl FnOnce(&mut Service),
) -> Vec<Changed> {
    let Some(service) = state.service_mut(id) else {
        return Vec::new();
    };
    edit(service);
    service.version = change.index;
    vec![Changed::Service(id.clone())]
}
