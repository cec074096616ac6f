//! Finds the guard that a change removes. `apply` names it in the message of a rollback.

use crate::model::{PortSpec, RouteOption, ServiceSpec};

const WARNING: &str = "; warning: ";

/// Describes the first guard of `before` whose name or target `after` publishes without it.
pub(crate) fn lost(before: &ServiceSpec, after: &ServiceSpec) -> Option<String> {
    let mut guards = RouteOption::GUARDS.into_iter();
    guards.find_map(|guard| lost_kind(before, after, guard))
}

/// Like [`lost`], for one kind of guard.
pub(crate) fn lost_kind(
    before: &ServiceSpec,
    after: &ServiceSpec,
    guard: RouteOption,
) -> Option<String> {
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
        "port {} of service {} loses its guard {}",
        port.describe(),
        after.name,
        guard.key
    ))
}

/// Adds a lost guard to the message of a change that no command is there to warn about.
pub(crate) fn with_warning(message: &str, lost: Option<String>) -> String {
    lost.map_or_else(
        || message.to_owned(),
        |lost| format!("{message}{WARNING}{lost}"),
    )
}

/// The reverse of [`with_warning`].
pub(crate) fn warning_in(message: &str) -> Option<String> {
    Some(message.rsplit_once(WARNING)?.1.to_owned()).filter(|it| it.contains("its guard"))
}
