//! Keeps guards, private ports and TLS through a rollback. A rollback returns to earlier code, and must not
//! open a port.
//!
//! An earlier port takes the protection of each current port that has its clients, or that has replaced it as the way to
//! its target. A port that cannot carry the protection is closed.

use super::guards::{is_guarded, names};
use super::is_in_force;
use crate::model::released_texts::ROLLBACK_KEEPS;
use crate::model::{Cidr, Forward, PortMode, PortSpec, Protocol, RouteOption, ServiceSpec};
use crate::state::State;

/// Rollbacks of earlier schemas restore the ports as they were.
const SCHEMA: u32 = 7;

/// A task that listens on one of these ports terminates TLS itself.
const TLS_TARGETS: [u16; 2] = [443, 8443];

/// The ports of other services, after the rollback.
#[derive(Debug, Clone, Copy)]
pub(crate) struct OtherPorts<'a> {
    /// Those that end with it.
    pub(crate) leaving: &'a [&'a PortSpec],
    /// Those that it does not touch.
    pub(crate) staying: &'a [&'a PortSpec],
}

/// [`keep`] for a service that is rolled back alone.
pub(crate) fn keep_alone(
    state: &State,
    current: &ServiceSpec,
    earlier: &mut ServiceSpec,
) -> Option<String> {
    let others = state
        .services()
        .filter(|other| !other.removing && other.spec.name != current.name);
    let staying = &Vec::from_iter(others.flat_map(|other| &other.spec.ports));
    keep(
        state,
        &current.ports,
        earlier,
        OtherPorts {
            leaving: &[],
            staying,
        },
    )
}

/// Gives an `earlier` specification the protection of its service's `current` ports. Returns what that has changed.
pub(crate) fn keep(
    state: &State,
    current: &[PortSpec],
    earlier: &mut ServiceSpec,
    others: OtherPorts<'_>,
) -> Option<String> {
    if !is_in_force(state, SCHEMA) || (earlier.ports == current && others.leaving.is_empty()) {
        return None;
    }
    let (before, mut kept) = (earlier.ports.clone(), Vec::new());
    keep_tls(state, current, &mut earlier.ports, &mut kept);
    keep_names_apart(current, &mut earlier.ports, &mut kept);
    keep_relied_on(current, &mut earlier.ports, others.staying, &mut kept);
    let (mut ports, all) = (Vec::new(), std::mem::take(&mut earlier.ports));
    let is_leaving = |new: &&PortSpec| !all.iter().any(|old| is_same_route(new, old));
    let leaving = Vec::from_iter(
        current
            .iter()
            .filter(is_leaving)
            .chain(others.leaving.iter().copied()),
    );
    for old in &all {
        let is_inherited = |new: &&PortSpec| {
            let is_taken = !old.is_among(current) && is_same_route(new, old);
            is_taken || (!old.options.is_guarded() && guards_name_of(new, old))
        };
        let inherited = leaving.iter().copied().filter(is_inherited);
        let mut port = old.clone();
        let is_carried = inherited
            .chain(heirs(old, current, &all))
            .all(|new| protect(&mut port, new, &mut kept));
        if is_carried {
            ports.push(port);
        } else {
            kept.push(format!("port {} closed", old.describe()));
            ports.extend(closed(old));
        }
    }
    earlier.ports = ports;
    if earlier.ports != before && earlier.validate().is_err() {
        kept = vec!["all changed ports closed".to_owned()];
        let unchanged = |old: &PortSpec| earlier.ports.contains(old).then(|| old.clone());
        earlier.ports = before
            .iter()
            .filter_map(|old| unchanged(old).or_else(|| closed(old)))
            .collect();
    }
    kept.dedup();
    (earlier.ports != before).then(|| {
        format!(
            "{ROLLBACK_KEEPS}{} for service {}",
            kept.join(", "),
            earlier.name
        )
    })
}

/// The current ports that stand for an earlier one.
fn heirs<'a>(old: &PortSpec, current: &'a [PortSpec], earlier: &[PortSpec]) -> Vec<&'a PortSpec> {
    let matching = |is_heir: &dyn Fn(&PortSpec) -> bool| {
        let alike = current
            .iter()
            .filter(|new| new.protocol == old.protocol && is_heir(new));
        Some(Vec::from_iter(alike)).filter(|found| !found.is_empty())
    };
    let is_only_change = |new: &PortSpec| {
        let count =
            |ports: &[PortSpec], others| ports.iter().filter(|port| !port.is_among(others)).count();
        !new.is_among(earlier) && (count(current, earlier), count(earlier, current)) == (1, 1)
    };
    let is_public = |new: &&PortSpec| new.address.is_none() && !new.options.is_guarded();
    // A target that has a public port needs no protection on another one.
    let of_target = || {
        matching(&|new| new.target == old.target).map(|found| {
            if found.iter().any(is_public) {
                Vec::new()
            } else {
                found
            }
        })
    };
    matching(&|new| old.is_among(std::slice::from_ref(new)))
        .or_else(|| matching(&|new| has_clients(new, old)))
        .or_else(of_target)
        .or_else(|| matching(&is_only_change))
        .unwrap_or_default()
}

/// Keeps each port whose TLS has had a certificate, if the earlier ports would serve its clients without TLS.
fn keep_tls(
    state: &State,
    current: &[PortSpec],
    ports: &mut Vec<PortSpec>,
    kept: &mut Vec<String>,
) {
    let earlier = ports.clone();
    for new in current.iter().filter(|new| has_certificate(state, new)) {
        let is_own = |old: &&PortSpec| {
            let (own, theirs) = (&old.options, &new.options);
            (old.protocol, own.prefix()) == (Protocol::Tcp, theirs.prefix())
                && (own.names().is_empty() || own.shares_name(theirs))
                && (old.address.is_none() || new.address.is_some())
        };
        let is_gone = |old: &PortSpec| !old.is_among(current);
        let own = || earlier.iter().filter(is_own);
        let same_target = own().filter(|old| old.target == new.target);
        let same_number = own().filter(|old| is_gone(old) && old.published == new.published);
        let of_http = own().filter(|old| is_gone(old) && old.published == 80);
        let candidates = Vec::from_iter(same_number.chain(same_target).chain(of_http));
        let has_tls = |old: &&PortSpec| {
            old.options.tls.is_some()
                || (old.target != new.target && TLS_TARGETS.contains(&old.target))
        };
        let Some(old) = candidates
            .first()
            .filter(|_| !candidates.iter().any(has_tls))
        else {
            continue;
        };
        let mut port = led_to(new, old);
        // The earlier port may have had a guard that the current one lacks.
        if protect(&mut port, old, &mut Vec::new()) {
            ports.retain(|port| !(candidates.contains(&port) && is_gone(port)));
            ports.push(port);
            kept.push(format!("TLS on port {}", new.describe()));
        }
    }
}

/// Keeps the routes that have replaced a port for all names, if only some have a guard. That port would need it for all.
fn keep_names_apart(current: &[PortSpec], ports: &mut Vec<PortSpec>, kept: &mut Vec<String>) {
    for old in ports
        .clone()
        .iter()
        .filter(|old| old.mode == PortMode::Ingress && old.options.names().is_empty())
    {
        let routes = Vec::from_iter(
            current
                .iter()
                .filter(|new| has_clients(new, old) && !new.is_among(ports)),
        );
        let guarded = routes.iter().filter(|new| new.options.is_guarded()).count();
        if !old.is_among(current)
            && !old.options.is_guarded()
            && old.address.is_none()
            && (1..routes.len()).contains(&guarded)
        {
            ports.retain(|port| port != old);
            ports.extend(routes.iter().map(|new| led_to(new, old)));
            kept.push(format!("the routes and guards of port {}", old.published));
        }
    }
}

/// A current port with the target of an earlier one.
fn led_to(new: &PortSpec, old: &PortSpec) -> PortSpec {
    PortSpec {
        target: old.target,
        proxy_protocol: old.proxy_protocol,
        ..new.clone()
    }
}

/// Keeps a guarded route that the earlier version lacks, if it guards the route of another service.
fn keep_relied_on(
    current: &[PortSpec],
    ports: &mut Vec<PortSpec>,
    staying: &[&PortSpec],
    kept: &mut Vec<String>,
) {
    for new in current.iter().filter(|new| new.options.is_guarded()) {
        let relies = |other: &&PortSpec| !other.options.is_guarded() && guards_name_of(new, other);
        if staying.iter().any(relies) && !ports.iter().any(|old| has_clients(new, old)) {
            let old = ports.iter().find(|old| old.protocol == Protocol::Tcp);
            ports.push(led_to(new, old.unwrap_or(new)));
            kept.push(format!("the guarded route {}", new.describe()));
        }
    }
}

fn has_certificate(state: &State, port: &PortSpec) -> bool {
    let is_issued = |name: &String| {
        state
            .certificate(name)
            .is_some_and(|record| record.issued.is_some())
    };
    let tls = port.options.terminated_tls();
    tls.is_some_and(|tls| tls.secret.is_some() || tls.names.iter().any(is_issued))
}

/// Whether `old` would answer clients of `new`.
fn has_clients(new: &PortSpec, old: &PortSpec) -> bool {
    let (own, theirs) = (&new.options, &old.options);
    new.has_number_of(old)
        && (own.names().is_empty() || theirs.names().is_empty() || own.shares_name(theirs))
}

/// Whether `old` takes the place of `new`.
pub(crate) fn is_same_route(new: &PortSpec, old: &PortSpec) -> bool {
    has_clients(new, old) && new.options.prefix() == old.options.prefix()
}

/// Whether a route inherits a guard from `new`.
fn guards_name_of(new: &PortSpec, route: &PortSpec) -> bool {
    let guards = || {
        RouteOption::GUARDS
            .into_iter()
            .filter(|guard| new.options.has(*guard))
    };
    let inherits =
        |name| guards().any(|guard| is_guarded(&[new, route].into_iter(), route, name, guard));
    route.options.reads_http() && names(route).into_iter().any(inherits)
}

/// Returns whether the port can carry the protection of `new`.
fn protect(port: &mut PortSpec, new: &PortSpec, kept: &mut Vec<String>) -> bool {
    if let Some(address) = new.address.filter(|_| port.address.is_none()) {
        port.address = Some(address);
        port.options.forward = Forward::Proxy;
        kept.push(format!("port {} on {address}", port.describe()));
    }
    let Some(heir) = new
        .options
        .route
        .as_ref()
        .filter(|_| port.address.is_none() || port.options.reads_http())
    else {
        return true;
    };
    for guard in RouteOption::GUARDS {
        let Some(value) = heir
            .option(guard)
            .filter(|_| !is_as_strict(port, new, guard))
        else {
            continue;
        };
        let hides_requests = match &port.options.tls {
            Some(_) => !port.options.reads_http(),
            None => port.target != new.target && TLS_TARGETS.contains(&port.target),
        };
        if port.mode == PortMode::Host || hides_requests {
            return false;
        }
        port.options.forward = Forward::Proxy;
        port.options
            .accept_proxy
            .clone_from(&new.options.accept_proxy);
        let route = port.options.route.get_or_insert_default();
        route.options.remove(RouteOption::TASK_PORT.key);
        route.options.insert(guard.key.to_owned(), value.to_owned());
        route.trust_proxy.clone_from(&heir.trust_proxy);
        if guard == RouteOption::BASIC_AUTH {
            route.basic_auth_id.clone_from(&heir.basic_auth_id);
        }
        kept.push(format!("{} on port {}", guard.key, port.describe()));
    }
    if defeats_allowlist(port, new) {
        let options = &mut port.options;
        options.accept_proxy.clone_from(&new.options.accept_proxy);
        options
            .route
            .get_or_insert_default()
            .trust_proxy
            .clone_from(&heir.trust_proxy);
        kept.push(format!(
            "the current trust-proxy setting of port {}",
            port.describe()
        ));
    }
    true
}

/// A network with much of the internet, if the port has an allowlist and lets its clients name their own address.
pub(crate) fn trusts_everyone(port: &PortSpec) -> Option<&Cidr> {
    let trusted = port.options.route.iter().flat_map(|it| &it.trust_proxy);
    let mut trusted = trusted.chain(&port.options.accept_proxy);
    trusted.find(|it| it.is_vast() && port.options.has(RouteOption::ALLOW))
}

/// Whether any client can bypass the allowlist of `port`, but not that of `other`.
pub(crate) fn defeats_allowlist(port: &PortSpec, other: &PortSpec) -> bool {
    other.options.has(RouteOption::ALLOW)
        && trusts_everyone(port).is_some()
        && trusts_everyone(other).is_none()
}

/// Whether a guard of `port` admits no client that the one of `other` refuses.
pub(crate) fn is_as_strict(port: &PortSpec, other: &PortSpec, guard: RouteOption) -> bool {
    let values = |port: &PortSpec| {
        Vec::from_iter(
            port.options
                .route
                .iter()
                .flat_map(|route| guard.values(route)),
        )
    };
    let (own, theirs) = (values(port), values(other));
    let is_within =
        |inner: &String, outer: &String| match (inner.parse::<Cidr>(), outer.parse::<Cidr>()) {
            (Ok(inner), Ok(outer)) if guard == RouteOption::ALLOW => {
                outer.prefix() <= inner.prefix() && outer.contains(inner.address())
            }
            _ => inner == outer,
        };
    let is_admitted = |inner| theirs.iter().any(|outer| is_within(inner, outer));
    theirs.is_empty() || (!own.is_empty() && own.iter().all(is_admitted))
}

/// The port for clients on the nodes alone, so that checks still find their target. A shared number has one address.
fn closed(port: &PortSpec) -> Option<PortSpec> {
    (!port.options.can_share()).then(|| PortSpec {
        address: Some([127, 0, 0, 1].into()),
        options: crate::model::PortOptions::default(),
        ..port.clone()
    })
}

#[cfg(test)]
mod tests;
