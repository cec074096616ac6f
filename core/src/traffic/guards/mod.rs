//! Guards: `basic-auth` and `allow` keep clients away from the names of a port.
//!
//! Balancers apply a guard to every route of its names (`lb/src/https/admission.rs`). A task port would be a way around it,
//! so a guarded target is a [private port](crate::private_ports). The routing table carries the passwords, as it carries the
//! keys of certificates.
//!
//! # Invariants
//!
//! - From the table in which a specification has a guard, no route of that service serves the name without it.
//! - A program that does not know a guard does not serve its route.
//!
//! # Failures
//!
//! | event | effect |
//! |---|---|
//! | a node is older, or cannot close task ports | the guard is refused |
//! | a port would pass TLS through for a name that a guard covers | the two ports conflict (`model/ports.rs`), so the later one is refused |
//! | an older manager, agent or client reads the route | it refuses the route (`proto/src/convert/ports.rs`) |
//! | an older balancer still listens | it finds no endpoints (`lb/src/table/route.rs`) |
//! | the passwords are missing or unreadable | every client gets 401 |
//! | a node is cut off from the managers | it keeps its last table, with or without the guard; the command fails (`../guard_delivery.rs`) |
//! | the key of a guard is misspelt | the file is refused (`compat/compose/src/ports.rs`) |
//! | a removal would open a route that relies on the guard | it is refused, unless the user allows that (`inherited.rs`) |
//! | a stack is removed service by service | a guarded route stays, without tasks, while others rely on it (`tasks/removal.rs`) |
//! | a rollback returns to a version without the guard | the guard stays (`rules/protection.rs`) |
//! | a rollback returns to earlier passwords of the same secret | the current ones stay |

mod inherited;
mod passwords;
mod returning;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;

use crate::model::{
    InvalidSpec, NAMESPACE_LABEL, NodeState, PortOptions, PortRoute, PortSpec, RouteOption,
    RuntimeKind, Service, ServiceSpec,
};
use crate::private_ports::exposed;
use crate::rules;
use crate::state::State;
pub(crate) use inherited::relies_on;
pub use inherited::{check_removal, gap, opened};
pub use passwords::{check_passwords, passwords};
pub(crate) use returning::returning;

/// Refuses a new guard that could not work.
pub(crate) fn admit(
    state: &State,
    before: Option<&ServiceSpec>,
    spec: &ServiceSpec,
) -> Result<(), InvalidSpec> {
    let known: Vec<PortSpec> = before.into_iter().flat_map(guarded).cloned().collect();
    if guarded(spec).all(|port| port.is_among(&known)) {
        return Ok(());
    }
    let up = || {
        state
            .nodes()
            .filter(|node| node.status.state != NodeState::Down)
            .map(|node| &node.description)
    };
    for node in up().filter(|node| !node.address.is_loopback()) {
        let obstacle = if node.runtime != RuntimeKind::Docker {
            "runs tasks as processes, whose ports stay open: use the runtime docker"
        } else if node.relay_port == 0 && up().count() > 1 {
            "has no container network, which the balancer then needs: check that node with `swarmlet doctor`"
        } else {
            continue;
        };
        return Err(InvalidSpec(format!(
            "basic-auth and allow must block direct access to the tasks, but node {} {obstacle}, or remove \
             basic-auth and allow",
            node.hostname
        )));
    }
    check_paths(spec, &neighbours(state, spec)).map_err(InvalidSpec)
}

/// Refuses a port, as the user wrote it, that only its guard would make read HTTP. It may be a database's.
///
/// # Errors
/// The message has the remedies.
pub fn check_written(options: &PortOptions) -> Result<(), String> {
    let is_routed = |route: &PortRoute| !route.path.is_empty() || !route.trust_proxy.is_empty();
    if !options.is_guarded() || !options.names().is_empty() || options.route.iter().any(is_routed) {
        return Ok(());
    }
    Err("basic-auth and allow work only for HTTP: if the service speaks HTTP, add path=/ (in Compose: x-path: /). \
         Otherwise remove the option, and use a firewall or publish the port on 127.0.0.1".to_owned())
}

/// The warning for a failed update that has left tasks from before the guard.
pub(crate) fn still_open(state: &State, service: &Service) -> Option<String> {
    guarded(&service.spec).next()?;
    let mut placed = state
        .tasks_of(&service.id)
        .filter_map(|task| Some((task, state.node(task.node.as_ref()?)?)));
    let is_open = placed
        .any(|(task, node)| task.is_member() && !exposed(&service.spec, task, node).is_empty());
    is_open.then(|| {
        format!(
            "old tasks of service {} are still reachable directly from other containers, bypassing the password or \
             IP allowlist: deploy a version that works",
            service.spec.name
        )
    })
}

/// Refuses a guard on a path whose name is otherwise public. It would lock the whole site.
///
/// # Errors
/// The message names both routes.
pub fn check_paths(spec: &ServiceSpec, all: &[&ServiceSpec]) -> Result<(), String> {
    for port in guarded(spec).filter(|port| !port.options.prefix().is_empty()) {
        for (owner, root) in siblings(port, all).filter(|(_, it)| it.options.prefix().is_empty()) {
            if let Some(guard) = lacking(port, root) {
                return Err(format!(
                    "{guard} applies to whole host names, not only to the path {}: first set the same option on port \
                     {} of service {}, or publish the path under another name",
                    port.options.prefix(),
                    root.describe(),
                    owner.name
                ));
            }
        }
    }
    Ok(())
}

/// The warnings for a change of a service: a guard that ends, and ways around a guard.
#[must_use]
pub fn warnings(state: &State, spec: &ServiceSpec) -> Vec<String> {
    let lost = lost(state, spec);
    let lost = lost
        .map(|text| format!("{text}: to keep the protection, publish the port with that option"));
    let all = neighbours(state, spec);
    let concerned = all
        .iter()
        .flat_map(|other| [unguarded_route(spec, other), unguarded_route(other, spec)]);
    let mut warnings = Vec::from_iter(
        lost.into_iter()
            .chain(bypasses(spec))
            .chain(delayed(state, spec))
            .chain(concerned.flatten()),
    );
    warnings.dedup();
    warnings
}

/// The first guard that ends with this specification: one of its service, or of a route whose requests it takes.
pub(crate) fn lost(state: &State, spec: &ServiceSpec) -> Option<String> {
    let before = state.service_named(&spec.name).map(|service| &service.spec);
    let is_new = |port: &&PortSpec| before.is_none_or(|it| !port.is_among(&it.ports));
    let taken = |new: &PortSpec| {
        let mut others = state
            .services()
            .filter(|owner| owner.is_retained || (!owner.removing && owner.spec.name != spec.name));
        others.find_map(|owner| {
            let old = guarded(&owner.spec)
                .find(|old| old.options.prefix() == new.options.prefix() && old.covers(new))?;
            Some(format!(
                "port {} of service {} takes requests from service {} without its guard {}",
                new.describe(),
                spec.name,
                owner.spec.name,
                lacking(old, new)?
            ))
        })
    };
    let own = before.and_then(|before| rules::guards::lost(before, spec));
    own.or_else(|| spec.ports.iter().filter(is_new).find_map(taken))
}

/// The warnings about the routes of a stack's services, which [`warnings`] does not compare with each other.
pub(crate) fn of_stack(specs: &[&ServiceSpec]) -> Vec<String> {
    let owners = specs.iter().filter(|spec| guarded(spec).next().is_some());
    let warnings = owners.flat_map(|owner| {
        specs
            .iter()
            .filter(|other| other.name != owner.name)
            .filter_map(|other| unguarded_route(owner, other))
    });
    warnings.collect()
}

/// A former port of a service, with the guards of the port that is about to replace it.
pub(crate) fn inherit(former: &PortSpec, spec: &ServiceSpec) -> Option<PortSpec> {
    let mut port = former.clone();
    if !former.options.reads_http() {
        // A guard must read the requests.
        // A port with TLS has only its own names.
        let has_clients = |new: &PortSpec| {
            former.options.tls.is_none()
                || new.target == former.target
                || new.options.shares_name(&former.options)
        };
        let heir = guarded(spec).find(|new| {
            (new.published, new.protocol) == (former.published, former.protocol) && has_clients(new)
        })?;
        port.options = heir.options.clone();
        return Some(port);
    }
    let is_heir = |new: &&PortSpec| {
        new.options.shares_name(&former.options)
            || (new.published, new.target) == (former.published, former.target)
    };
    let heir = guarded(spec).find(is_heir)?.options.route.as_ref()?;
    let route = port.options.route.get_or_insert_default();
    for row in RouteOption::GUARDS {
        route.options.extend(
            heir.option(row)
                .map(|value| (row.key.to_owned(), value.to_owned())),
        );
    }
    route.basic_auth_id = heir.basic_auth_id.clone().or(route.basic_auth_id.take());
    route.trust_proxy.clone_from(&heir.trust_proxy);
    Some(port)
}

/// The ways around the guards of one service, each as `FLAW: REMEDY`.
pub(crate) fn bypasses(spec: &ServiceSpec) -> impl Iterator<Item = String> {
    unguarded_port(spec).into_iter().chain(forgeable(spec))
}

fn forgeable(spec: &ServiceSpec) -> Option<String> {
    let mut ports = spec.ports.iter();
    let (port, all) =
        ports.find_map(|port| Some((port, rules::protection::trusts_everyone(port)?)))?;
    Some(format!(
        "port {} of service {} trusts {all} as a proxy, so any client can bypass its IP allowlist: specify only the \
         networks of your proxies",
        port.describe(),
        spec.name
    ))
}

fn delayed(state: &State, spec: &ServiceSpec) -> Option<String> {
    let before = &state.service_named(&spec.name)?.spec;
    let is_first = guarded(before).next().is_none() && guarded(spec).next().is_some();
    (is_first && spec.release.percent().is_some()).then(|| {
        format!(
            "the old tasks of service {} stay reachable directly from other containers, bypassing the new password or IP \
             allowlist, until the canary or blue-green update has finished",
            spec.name
        )
    })
}

fn unguarded_port(spec: &ServiceSpec) -> Option<String> {
    let (port, open) = guarded(spec).find_map(|port| {
        let mut open = spec
            .ports
            .iter()
            .filter(|it| it.address.is_none() && !it.options.is_guarded());
        let open = open.find(|it| (it.target, it.protocol) == (port.target, port.protocol))?;
        Some((port, open))
    })?;
    Some(format!(
        "port {} of service {} has basic-auth or an IP allowlist, but port {} leads to the same target unprotected: \
         protect the second port too, or remove it",
        port.describe(),
        spec.name,
        open.describe()
    ))
}

fn unguarded_route(owner: &ServiceSpec, other: &ServiceSpec) -> Option<String> {
    let others = [other];
    let (_, open) = guarded(owner).find_map(|port| {
        let is_other_target = |it: &PortSpec| owner.name != other.name || it.target != port.target;
        siblings(port, &others).find(|(_, it)| !it.options.is_guarded() && is_other_target(it))
    })?;
    Some(format!(
        "the password or IP allowlist of service {} also protects port {} of service {}, but only while it exists, \
         and not for other host names or direct connections to the tasks that started before it: set the same option on that port",
        owner.name,
        open.describe(),
        other.name
    ))
}

/// The service, and those that cannot change together with it.
fn neighbours<'a>(state: &'a State, spec: &'a ServiceSpec) -> Vec<&'a ServiceSpec> {
    let stack = spec.labels.get(NAMESPACE_LABEL);
    let specs = state
        .services()
        .filter(|it| !it.removing)
        .map(|it| &it.spec);
    let is_apart = |it: &&ServiceSpec| {
        it.name != spec.name && (stack.is_none() || it.labels.get(NAMESPACE_LABEL) != stack)
    };
    specs.filter(is_apart).chain([spec]).collect()
}

/// The routes for other paths of a port's names.
fn siblings<'a>(
    port: &'a PortSpec,
    all: &'a [&'a ServiceSpec],
) -> impl Iterator<Item = (&'a ServiceSpec, &'a PortSpec)> {
    let ports = all
        .iter()
        .flat_map(|spec| spec.ports.iter().map(|port| (*spec, port)));
    ports.filter(|(_, other)| {
        other.published == port.published
            && other.options.reads_http()
            && other.options.prefix() != port.options.prefix()
            && other.options.shares_name(&port.options)
    })
}

fn lacking(port: &PortSpec, other: &PortSpec) -> Option<&'static str> {
    let mut guards = RouteOption::GUARDS.into_iter();
    Some(
        guards
            .find(|it| port.options.has(*it) && !other.options.has(*it))?
            .key,
    )
}

fn guarded(spec: &ServiceSpec) -> impl Iterator<Item = &PortSpec> {
    spec.ports.iter().filter(|port| port.options.is_guarded())
}

/// The lines `USER:PASSWORD` that pass a port; `None` if it has no such guard, or the secret is gone.
pub(crate) fn users<'a>(state: &'a State, port: &PortSpec) -> Option<BTreeSet<&'a str>> {
    let secret = state.file(port.options.route.as_ref()?.basic_auth_id.as_ref()?)?;
    Some(BTreeSet::from_iter(passwords(&secret.spec.content).ok()?))
}
