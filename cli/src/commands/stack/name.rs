//! The stack that a command means if the user names none: that of the Compose file in the current directory.

use anyhow::{Context, Result};
use swarmlet_compose::{Source, is_of};

use super::files::{environment, look};
use crate::client::Client;

/// # Errors
/// No name is given, and no Compose file tells one.
pub(super) fn given_or_local(given: Option<String>) -> Result<String> {
    given.or_else(local).context(
        "no stack is named, and this directory has no valid Compose file: name one of `swarmlet stack ls`",
    )
}

/// The name that `stack deploy` would use here. Mistakes in the rest of the files, such as missing variables, do not
/// matter.
fn local() -> Option<String> {
    let source = Source {
        directory: std::env::current_dir().ok()?,
        environment: environment(),
        ..Source::default()
    };
    swarmlet_compose::name(&source, &look)
}

/// Splits the arguments of `stack logs` into a stack and its services. A first argument that is no stack, but a service of
/// the local one, means that service.
///
/// # Errors
/// As [`given_or_local`], or the cluster cannot be reached.
pub(super) async fn with_services(
    first: Option<String>,
    mut services: Vec<String>,
    client: &Client,
) -> Result<(String, Vec<String>)> {
    let Some((first, local)) = first.clone().zip(local()) else {
        return Ok((given_or_local(first)?, services));
    };
    let all = client.services().await?;
    let is_stack = all.iter().any(|one| is_of(&one.spec.labels, &first));
    if is_stack || !all.iter().any(|one| is_of(&one.spec.labels, &local)) {
        return Ok((first, services));
    }
    services.insert(0, first);
    Ok((local, services))
}

/// Which service wins if a name fits a service of the local stack and one of the cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Prefer {
    Local,
    /// `exec` has always meant this one.
    Cluster,
}

/// Completes `web` or `web.2` to `shop_web` or `shop_web.2`, if the local stack has this service.
pub(crate) async fn target(given: String, prefer: Prefer, client: &Client) -> String {
    let Some(stack) = local() else { return given };
    // Without the list, the request itself tells what is wrong.
    let all = client.services().await.unwrap_or_default();
    let has = |target: &str| {
        let mut names = all.iter().flat_map(|one| one.spec.container_names());
        names.any(|name| {
            let rest = target.strip_prefix(name);
            rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('.'))
        })
    };
    let long = format!("{stack}_{given}");
    let is_local = has(&long) && (prefer == Prefer::Local || !has(&given));
    if is_local { long } else { given }
}
