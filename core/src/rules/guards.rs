//! Finds the guards of a name, and the guard that a change removes. `apply` names that one in the message of a rollback.

use crate::model::released_texts::{BEFORE_WARNING, ITS_GUARD, ROLLBACK_KEEPS};
use crate::model::{PortSpec, RouteOption, ServiceSpec};

/// Looks at the routes of the name, of its wildcard and of all names, until one of them has every path.
pub(crate) fn is_guarded<'a>(
    ports: &(impl Iterator<Item = &'a PortSpec> + Clone),
    port: &PortSpec,
    name: &str,
    guard: RouteOption,
) -> bool {
    let wildcard = wildcard_of(name);
    for name in [Some(name), wildcard.as_deref(), Some("")]
        .into_iter()
        .flatten()
    {
        let routes = || {
            ports
                .clone()
                .filter(|route| route.has_number_of(port) && names(route).contains(&name))
        };
        if routes().any(|route| route.options.has(guard)) {
            return true;
        }
        if routes().any(|route| route.options.prefix().is_empty()) {
            break;
        }
    }
    false
}

/// The wildcard that matches a name.
pub(super) fn wildcard_of(name: &str) -> Option<String> {
    name.split_once('.')
        .map(|(_, domain)| format!("*.{domain}"))
}

/// The route for all names has the empty name.
pub(crate) fn names(port: &PortSpec) -> Vec<&str> {
    let names = port.options.names();
    names
        .iter()
        .map(String::as_str)
        .chain(names.is_empty().then_some(""))
        .collect()
}

/// Describes the first guard of `before` whose name or target `after` publishes without it.
pub(crate) fn lost(before: &ServiceSpec, after: &ServiceSpec) -> Option<String> {
    let mut guards = RouteOption::GUARDS.into_iter();
    guards.find_map(|guard| lost_kind(before, after, guard))
}

/// Like [`lost`], for one kind of guard.
fn lost_kind(before: &ServiceSpec, after: &ServiceSpec, guard: RouteOption) -> Option<String> {
    let (guarded, open): (Vec<PortSpec>, Vec<PortSpec>) = before
        .ports
        .iter()
        .cloned()
        .partition(|port| port.options.has(guard));
    let is_kept = |old: &&PortSpec| {
        after
            .ports
            .iter()
            .any(|new| new.options.has(guard) && new.is_among(std::slice::from_ref(old)))
    };
    let is_heir = |new: &&PortSpec| {
        guarded.iter().filter(|old| !is_kept(old)).any(|old| {
            old.target == new.target
                || (old.published == new.published && old.options.shares_name(&new.options))
        })
    };
    let public = after.ports.iter().filter(|new| new.address.is_none());
    let port = public
        .filter(|new| !new.options.has(guard) && !new.is_among(&open))
        .find(is_heir)?;
    Some(format!(
        "port {} of service {} loses {ITS_GUARD} {}",
        port.describe(),
        after.name,
        guard.key
    ))
}

/// Adds a lost guard to the message of a change that no command is there to warn about.
pub(crate) fn with_warning(message: &str, lost: Option<String>) -> String {
    lost.map_or_else(
        || message.to_owned(),
        |lost| format!("{message}{BEFORE_WARNING}{lost}"),
    )
}

/// Adds the protection that a rollback keeps to its message.
pub(crate) fn with_kept(message: &str, kept: Option<String>) -> String {
    kept.map_or_else(|| message.to_owned(), |kept| format!("{message}; {kept}"))
}

/// What [`with_warning`] or [`with_kept`] has added to a message.
pub(crate) fn remark_in(message: &str) -> &str {
    let warning = message
        .rfind(BEFORE_WARNING)
        .filter(|at| message[*at..].contains(ITS_GUARD));
    let start = message.rfind(&format!("; {ROLLBACK_KEEPS}")).or(warning);
    start.map_or("", |start| &message[start..])
}
