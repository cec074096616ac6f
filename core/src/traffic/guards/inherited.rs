//! Finds the routes that become public because they relied on the guard of another route.

use super::guarded;
use crate::model::{PortSpec, RouteOption, Service, ServiceSpec};
use crate::rules::guards::{is_guarded, names};

type Loss<'a> = (&'a ServiceSpec, &'a PortSpec, RouteOption);

/// A warning for each such route, if the `changed` specifications replace those with their names, and some services go.
pub fn opened<'a>(
    services: impl IntoIterator<Item = &'a Service>,
    changed: &[&ServiceSpec],
    is_removed: impl Fn(&Service) -> bool,
) -> Vec<String> {
    let warning = |(spec, port, guard): Loss<'_>| {
        format!(
            "port {} of service {} is no longer protected by the option {}, which it inherited from another route: \
             to keep the protection, set that option on every route of the host name, starting with /",
            port.describe(),
            spec.name,
            guard.key
        )
    };
    let services = Vec::from_iter(services);
    losses(&services, changed, is_removed)
        .into_iter()
        .map(warning)
        .collect()
}

/// Refuses a removal that makes a route public. A route that the `changed` specifications open anyway does not count, nor
/// does one of a service that `may_open`.
///
/// # Errors
/// The message names the route, and the ways to go on.
pub fn check_removal<'a>(
    services: impl IntoIterator<Item = &'a Service>,
    changed: &[&ServiceSpec],
    is_removed: impl Fn(&Service) -> bool,
    may_open: impl Fn(&ServiceSpec) -> bool,
) -> Result<(), String> {
    let services = Vec::from_iter(services);
    let anyway = losses(&services, changed, |_| false);
    let mut lost = losses(&services, changed, is_removed).into_iter();
    let Some((spec, port, guard)) = lost.find(|loss| !may_open(loss.0) && !anyway.contains(loss))
    else {
        return Ok(());
    };
    Err(format!(
        "port {} of service {} would become public, because it inherits the option {} from a service that would be \
         removed: first set that option on the port, or remove service {}; to make the port public, pass \
         --allow-unguarded to swarmlet (0.4 or later), or first remove the option from the other route",
        port.describe(),
        spec.name,
        guard.key,
        spec.name
    ))
}

/// Describes a route that gets its own guard in the deployment that ends the other one. Its service may change later, or never.
pub fn gap<'a>(
    services: impl IntoIterator<Item = &'a Service>,
    changed: &[&ServiceSpec],
    is_removed: impl Fn(&Service) -> bool,
) -> Option<String> {
    let services = Vec::from_iter(services);
    let mut guarding = changed.iter().filter(|it| guarded(it).next().is_some());
    let (spec, port, guard) = guarding.find_map(|late| {
        let others = Vec::from_iter(changed.iter().copied().filter(|it| it.name != late.name));
        losses(&services, &others, &is_removed)
            .into_iter()
            .find(|(spec, ..)| spec.name == late.name)
    })?;
    Some(format!(
        "port {} of service {} inherits the option {} from a route that is being removed, and would be public until \
         its service is updated: first deploy that option on the port, then the other changes",
        port.describe(),
        spec.name,
        guard.key
    ))
}

fn losses<'a>(
    services: &[&'a Service],
    changed: &[&'a ServiceSpec],
    is_removed: impl Fn(&Service) -> bool,
) -> Vec<Loss<'a>> {
    let (mut before, mut after) = (Vec::new(), changed.to_vec());
    for service in services.iter().filter(|it| !it.removing) {
        before.push(&service.spec);
        if !is_removed(service) && changed.iter().all(|it| it.name != service.spec.name) {
            after.push(&service.spec);
        }
    }
    let mut losses = Vec::new();
    for guard in RouteOption::GUARDS {
        let has_guard = |port: &PortSpec| port.options.has(guard);
        if !ports(&before).any(has_guard) {
            continue;
        }
        let heirs = Vec::from_iter(ports(&before).filter(|it| !has_guard(it)));
        for spec in &after {
            let lost = spec.ports.iter().filter(|port| {
                names(port).into_iter().any(|name| {
                    let is_same = |heir: &&PortSpec| {
                        heir.has_number_of(port)
                            && heir.options.prefix() == port.options.prefix()
                            && names(heir).contains(&name)
                    };
                    heirs.iter().any(is_same)
                        && is_guarded(&ports(&before), port, name, guard)
                        && !is_guarded(&ports(&after), port, name, guard)
                })
            });
            losses.extend(lost.map(|port| (*spec, port, guard)));
        }
    }
    losses
}

/// Whether `port` has a guard only if `owner` is served beside the `others`.
pub(crate) fn relies_on(port: &PortSpec, owner: &PortSpec, others: &[&PortSpec]) -> bool {
    let (without, with) = (
        others.iter().copied(),
        others.iter().copied().chain([owner]),
    );
    RouteOption::GUARDS.into_iter().any(|guard| {
        names(port).into_iter().any(|name| {
            is_guarded(&with, port, name, guard) && !is_guarded(&without, port, name, guard)
        })
    })
}

fn ports<'a>(specs: &[&'a ServiceSpec]) -> impl Iterator<Item = &'a PortSpec> + Clone {
    specs.iter().flat_map(|spec| &spec.ports)
}
