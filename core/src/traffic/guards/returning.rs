//! Names the clients that a restore lets in again.

use std::collections::BTreeSet;

use super::{guarded, passwords, users};
use crate::model::{FileKind, PortSpec, RouteOption, ServiceSpec};
use crate::state::State;

/// Describes the users, passwords and networks that pass a guard of `spec` in `after`, and not in `before`.
/// No text contains a password.
pub(crate) fn returning(before: &State, after: &State, spec: &ServiceSpec) -> Vec<String> {
    let mut lines = Vec::new();
    for port in guarded(spec) {
        let running = before.services().filter(|service| !service.removing);
        let current = running.flat_map(|service| &service.spec.ports).find(|old| {
            old.has_number_of(port)
                && old.options.prefix() == port.options.prefix()
                && old.options.shares_name(&port.options)
        });
        let now = match current {
            Some(current) => users(before, current),
            None => Some(stored_users(before, port).unwrap_or_default()),
        };
        let (mut added, mut changed) = (BTreeSet::new(), BTreeSet::new());
        if let Some((now, then)) = now.zip(users(after, port)) {
            let known: BTreeSet<String> = now.iter().copied().map(user).collect();
            let returned = then.difference(&now).copied().map(user);
            (changed, added) = returned.partition(|name| known.contains(name));
        }
        let allowed = current.map(networks).filter(|allowed| !allowed.is_empty());
        let allowed = allowed.map(|allowed| &networks(port) - &allowed);
        for (what, names) in [
            ("these users again", added),
            ("the earlier passwords of these users", changed),
            ("these networks again", allowed.unwrap_or_default()),
        ] {
            if !names.is_empty() {
                let (port, names) = (port.describe(), Vec::from_iter(names).join(", "));
                lines.push(format!(
                    "port {port} of service {} accepts {what}: {names}",
                    spec.name
                ));
            }
        }
    }
    lines
}

/// The users of the current secret that a port names.
fn stored_users<'a>(state: &'a State, port: &PortSpec) -> Option<BTreeSet<&'a str>> {
    let route = port.options.route.as_ref()?;
    let secret = state.file_named(FileKind::Secret, route.option(RouteOption::BASIC_AUTH)?)?;
    Some(BTreeSet::from_iter(passwords(&secret.spec.content).ok()?))
}

fn user(line: &str) -> String {
    let name = line.split(':').next().unwrap_or_default();
    name.escape_debug().to_string()
}

fn networks(port: &PortSpec) -> BTreeSet<String> {
    let routes = port.options.route.iter();
    routes
        .flat_map(|route| RouteOption::ALLOW.values(route))
        .collect()
}
