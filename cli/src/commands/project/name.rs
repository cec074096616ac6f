//! Finds the stack that a command means, and its services by their names in the Compose file.

use std::collections::BTreeSet;

use anyhow::{Context, Result, bail, ensure};
use swarmlet_compose::{NAMESPACE_LABEL, is_of, service_name};
use swarmlet_core::model::Service;

use super::files::Input;
use crate::args::ProjectFlags;
use crate::client::{Client, ClientError};
use crate::waiting;

const NO_STACK: &str = "no stack was specified, and this directory has no valid Compose file: pass a stack \
     name; to list the stacks, run `swarmlet stack ls`";

/// Which service wins if a name fits a service of the local stack and one of the cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Prefer {
    /// For `run` and the commands of `stack`.
    Local,
    Cluster,
}

/// # Errors
/// No name is given, and no Compose file tells one.
pub(crate) fn given_or_local(flags: ProjectFlags) -> Result<String> {
    let input = Input::local(&flags.env_file)?;
    flags
        .project_name
        .or_else(|| input.name())
        .context(NO_STACK)
}

/// Splits the arguments of `stack logs` into a stack and the full names of its services. A first argument that is no
/// stack means a service of the local one.
///
/// # Errors
/// The stack or a service does not exist, or the cluster cannot be reached.
pub(crate) async fn with_services(
    flags: ProjectFlags,
    mut words: Vec<String>,
    client: &Client,
) -> Result<(String, Vec<String>)> {
    let input = Input::local(&flags.env_file)?;
    let all = client.services().await?;
    let exists = |stack: &String| !names_in(stack, &all).is_empty();
    let stack = match flags.project_name {
        Some(stack) => stack,
        None if words.is_empty() => input.name().context(NO_STACK)?,
        None => {
            let local = input
                .name()
                .filter(|local| exists(local) && !exists(&words[0]));
            local.unwrap_or_else(|| words.remove(0))
        }
    };
    ensure!(exists(&stack), super::missing(&stack));
    let own = names_in(&stack, &all);
    for given in &mut words {
        let found = find(given, &stack, &own, &own, Prefer::Local);
        let found = found.filter(|name| own.contains(name.as_str()));
        *given = found.with_context(|| lacking(given, &stack, &own))?;
    }
    Ok((stack, words))
}

/// Completes `web` or `web.2` to `shop_web` or `shop_web.2`, if the stack has this service. Other names stay.
///
/// # Errors
/// The flags choose a stack that lacks a service, or the profile of a service is not deployed.
pub(crate) async fn complete(
    names: Vec<&mut String>,
    flags: &ProjectFlags,
    prefer: Prefer,
    client: &Client,
) -> Result<()> {
    let input = Input::local(&flags.env_file)?;
    let Some(stack) = flags.project_name.clone().or_else(|| input.name()) else {
        ensure!(!flags.is_given(), NO_STACK);
        return Ok(());
    };
    let all = match client.services().await {
        // The request itself tells what is wrong.
        Err(ClientError::Refused(_)) if !flags.is_given() => return Ok(()),
        all => all?,
    };
    let own = names_in(&stack, &all);
    let full = match flags.is_given() {
        // A service of another stack must not stand in for one that the chosen stack lacks.
        true => own.clone(),
        false => all
            .iter()
            .flat_map(|one| one.spec.container_names())
            .collect(),
    };
    for given in names {
        if let Some(found) = find(given, &stack, &own, &full, prefer) {
            let is_guess = found != *given && !flags.is_given();
            if is_guess && !waiting::is_quiet() && fits_elsewhere(given, &stack, &all) {
                eprintln!(
                    "note: {given} means {found}, from this directory's stack {stack}; pass -p to choose another stack"
                );
            }
            *given = found;
        } else if let Some(profile) = input.profile_of(given) {
            bail!(
                "service {given} is not deployed in stack {stack}, because it has a profile: deploy with `--profile \
                 {profile}` first; to start it only on demand, set `scale: 0` and use `swarmlet run`"
            );
        } else if flags.is_given() {
            // One-time commands have such names, and are not in the list.
            ensure!(is_one_off(given, &own), lacking(given, &stack, &own));
        }
    }
    Ok(())
}

/// The services and sidecars of a stack.
fn names_in<'a>(stack: &str, all: &'a [Service]) -> BTreeSet<&'a str> {
    let own = all.iter().filter(|one| is_of(&one.spec.labels, stack));
    own.flat_map(|one| one.spec.container_names()).collect()
}

/// Reads `given` as a short name of `own`, or as one of the `full` names. A dot belongs to the name in the file, or
/// begins the rest of a task's name: a slot wins, then the longest name.
fn find(
    given: &str,
    stack: &str,
    own: &BTreeSet<&str>,
    full: &BTreeSet<&str>,
    prefer: Prefer,
) -> Option<String> {
    let ends = given
        .match_indices('.')
        .map(|(at, _)| at)
        .chain([given.len()]);
    let readings = ends.filter_map(|end| {
        let (name, rest) = given.split_at(end);
        let (local, exact) = (own.get(service_name(stack, name).as_str()), full.get(name));
        let name = match prefer {
            Prefer::Local => local.or(exact),
            Prefer::Cluster => exact.or(local),
        };
        Some((name?, rest))
    });
    let is_slot = |rest: &str| {
        rest.split('.')
            .nth(1)
            .is_some_and(|it| it.parse::<u32>().is_ok())
    };
    let (name, rest) = readings.min_by_key(|(_, rest)| (!is_slot(rest), rest.len()))?;
    Some(format!("{name}{rest}"))
}

/// Whether the user may have meant a service outside of the stack.
fn fits_elsewhere(given: &str, stack: &str, all: &[Service]) -> bool {
    all.iter().any(|one| {
        let other = one
            .spec
            .labels
            .get(NAMESPACE_LABEL)
            .map_or("", String::as_str);
        let names = one.spec.container_names().collect();
        other != stack && find(given, other, &names, &names, Prefer::Local).is_some()
    })
}

fn is_one_off(given: &str, own: &BTreeSet<&str>) -> bool {
    own.iter().any(|parent| given.starts_with(parent))
}

fn lacking(given: &str, stack: &str, own: &BTreeSet<&str>) -> String {
    if own.is_empty() {
        return super::missing(stack);
    }
    let names: Vec<&str> = own.iter().copied().collect();
    format!(
        "stack {stack} has no service {given}: its services are {}",
        names.join(", ")
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_dot_is_part_of_a_name_or_begins_a_slot() {
        let own = BTreeSet::from(["m_app", "m_app-test", "m_web", "m_web-2", "m_php8-2"]);
        let full = own.iter().copied().chain(["app", "m_foreign"]).collect();
        let check = |given, prefer| find(given, "m", &own, &full, prefer).unwrap_or_default();
        for (given, expected) in [
            ("web", "m_web"),
            ("m_web", "m_web"),
            ("web.2", "m_web.2"),
            ("web.node.id", "m_web.node.id"),
            ("php8.2", "m_php8-2"),
            ("php8.2.1", "m_php8-2.1"),
            ("app.test", "m_app-test"),
            ("app-test", "m_app-test"),
            ("app.test.1.id", "m_app-test.1.id"),
            ("app", "app"),
            ("app.1", "app.1"),
            ("foreign", ""),
        ] {
            assert_eq!(check(given, Prefer::Cluster), expected, "{given}");
        }
        assert_eq!(check("app", Prefer::Local), "m_app");
    }
}
