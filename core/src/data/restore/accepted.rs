//! Chooses the specifications that return from a backup that was made during a deployment, or after a failed one.
//!
//! Gates, pauses and canaries do not return on the same cluster. A version that they held back would run in every slot,
//! so the one before it returns. A port that two services had returns to the one that served it.

use crate::apply::is_usable;
use crate::endpoints::served;
use crate::model::{
    ContainerSpec, DeploymentState, NAMESPACE_LABEL, PortMode, PortSpec, Service, ServiceMode,
    ServiceSpec, TaskSpec,
};
use crate::state::State;

/// The services of the backup that return, and a line for each one whose saved version does not.
pub(super) fn services(state: &State, backup: &State) -> (Vec<Service>, Vec<String>) {
    let own = |saved: &Service| state.service_named(&saved.spec.name);
    let is_equal = |saved: &Service| own(saved).is_some_and(|own| own.spec == saved.spec);
    // The restore does not touch such a service, so it keeps what holds it back.
    let stays = |saved: &Service| {
        let is_rival = |it: &&Service| saved.spec.ports.iter().any(|port| contests(it, port));
        is_equal(saved) && kept(backup).filter(is_rival).all(is_equal)
    };
    let (mut chosen, mut lines) = (Vec::new(), Vec::new());
    for saved in kept(backup) {
        let (mut service, name) = (saved.clone(), &saved.spec.name);
        let has_passed = own(saved).is_some_and(|own| {
            own.spec.makes(&saved.spec.task, &saved.spec.ports) && !is_doubtful(state, state, own)
        });
        if is_doubtful(state, backup, saved) && !has_passed && !stays(saved) {
            if let Some(spec) = earlier(backup, saved) {
                service.spec = spec;
                lines.push(format!(
                    "use the earlier version of service {name}: the version in the backup was still waiting to be \
                     deployed, or was rejected"
                ));
            } else if saved.gate.is_some() {
                lines.push(format!(
                    "skip service {name}: it was still waiting to be deployed"
                ));
                continue;
            }
        }
        chosen.push(service);
    }
    let (all, served) = (chosen.clone(), served(backup.services()));
    for service in chosen.iter_mut().filter(|it| !stays(it)) {
        let id = &service.id;
        let settled = |port: &PortSpec| {
            if !all.iter().any(|it| it.id != *id && contests(it, port)) {
                return Some(port.clone());
            }
            let mut own = served.iter().filter(|(owner, _)| owner.id == *id);
            let rest = own.find(|(_, rest)| rest.conflict(port).is_some());
            rest.map(|(_, rest)| PortSpec::clone(rest))
        };
        service.spec.ports = service.spec.ports.iter().filter_map(settled).collect();
    }
    let retained = backup.services().filter(|saved| saved.is_retained);
    for saved in retained.filter(|saved| state.service(&saved.id).is_none_or(|own| !own.removing)) {
        let routes = served.iter().filter(|(owner, _)| owner.id == saved.id);
        let ports = Vec::from_iter(routes.map(|(_, port)| PortSpec::clone(port)));
        if !ports.is_empty() {
            let service = holder_of_guards(backup, saved, ports);
            lines.push(format!(
                "service {} gets no tasks: it was removed, but other routes rely on its guard",
                service.spec.name
            ));
            chosen.push(service);
        }
    }
    (chosen, lines)
}

/// A removed service as one without tasks. Its networks and files may be gone, and its name may be taken.
fn holder_of_guards(backup: &State, saved: &Service, ports: Vec<PortSpec>) -> Service {
    let namesake = backup.service_named(&saved.spec.name);
    let container = saved.spec.task.container().map(|main| ContainerSpec {
        image: main.image.clone(),
        ..ContainerSpec::default()
    });
    let task = TaskSpec {
        containers: Vec::from_iter(container),
        ..TaskSpec::default()
    };
    let mut spec = ServiceSpec {
        name: namesake.map_or_else(
            || saved.spec.name.clone(),
            |_| format!("guard-{}", saved.id),
        ),
        labels: saved.spec.labels.clone(),
        mode: ServiceMode::Replicated { replicas: 0 },
        task: task.into(),
        ports,
        ..ServiceSpec::default()
    };
    spec.normalize();
    Service {
        spec,
        ..saved.clone()
    }
}

pub(super) fn kept(state: &State) -> impl Iterator<Item = &Service> {
    let services = state.services();
    services.filter(|service| !service.removing && service.spec.one_off.is_none())
}

fn contests(service: &Service, port: &PortSpec) -> bool {
    let mut own = service.spec.ports.iter();
    own.any(|own| {
        [own.mode, port.mode].contains(&PortMode::Ingress) && own.conflict(port).is_some()
    })
}

/// Whether the version of a service in `backup` was held back then, or has failed its deployment by `now`.
fn is_doubtful(now: &State, backup: &State, service: &Service) -> bool {
    let (spec, stack) = (&service.spec, service.spec.labels.get(NAMESPACE_LABEL));
    let latest = stack.and_then(|stack| backup.history(stack).pop());
    let has_failed = latest.is_some_and(|then| {
        let failure = now.deployment(&then.id).unwrap_or(then).failure.as_ref();
        let deployed = then.spec_of(&spec.name);
        failure.is_some_and(|it| it.service == spec.name)
            && deployed.is_some_and(|it| it.makes(&spec.task, &spec.ports))
            && (service.is_updating() || spec.mode.is_job())
    });
    !service.has_rolled_back()
        && (service.is_held() || service.undecided_release().is_some() || has_failed)
}

/// The last version that had succeeded. For a job, only the history has it.
fn earlier(backup: &State, saved: &Service) -> Option<ServiceSpec> {
    let stack = saved.spec.labels.get(NAMESPACE_LABEL);
    let mut history = stack.into_iter().flat_map(|stack| backup.history(stack));
    let good = history.rfind(|it| it.state == DeploymentState::Succeeded);
    let deployed = good.and_then(|it| it.spec_of(&saved.spec.name));
    let spec = saved.previous_spec.as_deref().or(deployed);
    let mut spec = spec.filter(|spec| is_usable(backup, spec))?.clone();
    (spec.mode, spec.autoscale) = (saved.spec.mode, saved.spec.autoscale);
    spec.task.renew_credentials(&saved.spec.task);
    spec.renew_port_secrets(&saved.spec);
    crate::rules::protection::keep_alone(backup, &saved.spec, &mut spec);
    spec.keep_marks(&saved.spec);
    Some(spec)
}
