//! Keys that were meant as a guard, and have no effect: misspelt ones, and those in the wrong place.
//!
//! Keys with `x-` belong to the user, so such a key is an error only if the deployment would end a guard. It is a warning
//! otherwise. A key that does not look like a guard counts only if it has the value of the guard that ends.

use swarmlet_core::guards;
use swarmlet_core::model::{PortSpec, RouteOption, ServiceSpec};

use crate::item::Item;
use crate::ports;
use crate::spelling::is_misspelt;

/// Parts of the names that other proxies have for guards.
const WORDS: [&str; 6] = ["auth", "passw", "allow", "whitelist", "deny", "guard"];

/// The guard whose key this is, or nearly is.
pub(crate) fn meant(key: &str) -> Option<RouteOption> {
    let mut guards = RouteOption::GUARDS.into_iter();
    guards.find(|guard| key.starts_with("x-") && is_misspelt(key, guard.compose_key))
}

/// Whether an unknown key of a port is probably meant as a guard.
pub(crate) fn looks_like_guard(key: &str) -> bool {
    let lower = key.to_ascii_lowercase();
    meant(key).is_some() || (key.starts_with("x-") && WORDS.iter().any(|word| lower.contains(word)))
}

/// Reports such keys of a service. `running` are the services of the cluster.
pub(crate) fn check(service: &Item<'_>, spec: &ServiceSpec, running: &[ServiceSpec], stack: &str) {
    let ending = RouteOption::GUARDS.map(|guard| (guard, guards::ending(running, spec, guard)));
    for (field, is_in_port) in extensions(service) {
        let meant = meant(field.name);
        let is_alike = meant.is_some() || (is_in_port && looks_like_guard(field.name));
        let ended = ending.iter().find(|(guard, ports)| {
            let is_named = is_alike && meant.is_none_or(|meant| meant == *guard);
            (is_named && !ports.is_empty()) || has_value(&field, *guard, ports, stack)
        });
        if let Some((guard, _)) = ended {
            let key = guard.compose_key;
            field.error(format!(
                "the key has no effect, and service {} would lose its guard {key} (password or IP allowlist): write \
                 {key} in the long form of the port, or remove this key to turn the restriction off",
                spec.name
            ));
        } else if is_in_port
            && is_misspelt(field.name, "x-host")
            && let Some(guard) = guards::lost_with_name(running, spec)
        {
            field.error(format!(
                "the key has no effect, and service {} would lose the access restriction {} of its host name: rename \
                 the key to x-host",
                spec.name, guard.compose_key
            ));
        } else if let Some(RouteOption { compose_key, .. }) = meant {
            field.warn(match (is_in_port, field.name == compose_key) {
                (true, _) => format!("the key has no effect: did you mean {compose_key}?"),
                (false, true) => {
                    "the key has no effect here: move it into the long form of a port".to_owned()
                }
                (false, false) => format!(
                    "the key has no effect: did you mean {compose_key}, in the long form of a port?"
                ),
            });
        } else if is_alike {
            field.warn("the key has no effect: to restrict access to a port, use x-basic-auth (password) or x-allow \
                 (IP allowlist)");
        }
    }
}

/// The keys with `x-` in a service, except those that its ports know. Each comes with whether it is a key of a port.
fn extensions<'a>(service: &Item<'a>) -> Vec<(Item<'a>, bool)> {
    let (known, port) = (ports::keys(), format!("{}.ports[", service.path));
    let (mut found, mut left) = (Vec::new(), vec![service.clone()]);
    while let Some(item) = left.pop() {
        if item.is_list() {
            left.extend(item.items());
        } else if item.is_map() {
            let is_port = item.name.is_empty() && item.path.starts_with(&port);
            for field in item.entries() {
                if field.name.starts_with("x-") && !(is_port && known.contains(&field.name)) {
                    found.push((field, is_port));
                } else if !["environment", "labels"].contains(&field.name) {
                    left.push(field);
                }
            }
        }
    }
    found
}

/// Whether a key names the secret or a network of the guard of these ports.
fn has_value(field: &Item<'_>, guard: RouteOption, ports: &[&PortSpec], stack: &str) -> bool {
    let routes = ports.iter().flat_map(|port| &port.options.route);
    let values: Vec<String> = routes.flat_map(|route| guard.values(route)).collect();
    let mut is_found = false;
    if !values.is_empty() {
        field.visit_texts(&mut |text| {
            let mut route = None;
            let normal = guard.set(&mut route, text).ok().and(route);
            let mut texts = normal.iter().flat_map(|route| guard.values(route));
            is_found |= texts
                .any(|text| values.contains(&text) || values.contains(&format!("{stack}_{text}")));
        });
    }
    is_found
}
