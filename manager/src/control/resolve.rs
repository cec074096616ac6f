//! Finds objects by identifier, name, or prefix of the identifier, in this order, as Docker does.

use tonic::Status;

use swarmlet_core::model::{FileKind, Network, Node, Service, StoredFile, Task};
use swarmlet_core::rejoin;
use swarmlet_core::state::State;

use crate::status::{no_such, not_found};

pub(crate) fn service<'a>(state: &'a State, text: &str) -> Result<&'a Service, Status> {
    let found = pick(
        state.services().filter(|service| !service.removing),
        text,
        |service| service.id.as_str(),
        |service| &service.spec.name,
    );
    match found {
        Found::One(service) => Ok(service),
        Found::None => Err(match with_sidecar(state, text) {
            Some(main) => not_found(
                "service",
                text,
                format!(
                    "no such service: {text} is a sidecar in the tasks of {}: to change or remove it, edit the \
                     Compose file and deploy again; to run a command in it, use `swarmlet exec {text}`",
                    main.spec.name
                ),
            ),
            None => no_such("service", text),
        }),
        Found::Many(count) => Err(ambiguous("service", text, count)),
    }
}

/// Finds the service that has a sidecar with this name.
pub(crate) fn with_sidecar<'a>(state: &'a State, name: &str) -> Option<&'a Service> {
    let mut services = state.services().filter(|service| !service.removing);
    services.find(|service| service.spec.task.sidecars().any(|one| one.name == name))
}

pub(crate) fn node<'a>(state: &'a State, text: &str) -> Result<&'a Node, Status> {
    let by_id = state.nodes().find(|node| node.id.as_str() == text);
    if let Some(node) = by_id.or_else(|| rejoin::named(state.nodes(), text)) {
        return Ok(node);
    }
    let found = pick(
        state.nodes(),
        text,
        |node| node.id.as_str(),
        |node| &node.description.hostname,
    );
    match found {
        Found::One(node) => Ok(node),
        Found::None => Err(no_such("node", text)),
        Found::Many(count) => Err(ambiguous("node", text, count)),
    }
}

pub(super) fn network<'a>(state: &'a State, text: &str) -> Result<&'a Network, Status> {
    let found = pick(
        state.networks(),
        text,
        |network| network.id.as_str(),
        |network| &network.spec.name,
    );
    match found {
        Found::One(network) => Ok(network),
        Found::None => Err(no_such("network", text)),
        Found::Many(count) => Err(ambiguous("network", text, count)),
    }
}

/// Finds a secret or a config. A name means its current version.
pub(super) fn file<'a>(
    state: &'a State,
    kind: FileKind,
    text: &str,
) -> Result<&'a StoredFile, Status> {
    let found = pick(
        state.files().filter(|file| file.kind == kind),
        text,
        |file| file.id.as_str(),
        |file| match file.replaced {
            true => "",
            false => &file.spec.name,
        },
    );
    match found {
        Found::One(file) => Ok(file),
        Found::None => Err(no_such(kind.name(), text)),
        Found::Many(count) => Err(ambiguous(kind.name(), text, count)),
    }
}

/// Finds a task by its identifier, its container's name, or a prefix of its identifier.
pub(crate) fn task<'a>(state: &'a State, text: &str) -> Result<&'a Task, Status> {
    // There is no index of container names, because they are computed from the task.
    if let Some(task) = state.tasks().find(|task| task.container_name() == text) {
        return Ok(task);
    }
    let found = pick(state.tasks(), text, |task| task.id.as_str(), |_| "");
    match found {
        Found::One(task) => Ok(task),
        Found::None => Err(no_such("task", text)),
        Found::Many(count) => Err(ambiguous("task", text, count)),
    }
}

enum Found<'a, T> {
    One(&'a T),
    None,
    Many(usize),
}

fn pick<'a, T>(
    objects: impl Iterator<Item = &'a T>,
    text: &str,
    id: impl Fn(&T) -> &str,
    name: impl Fn(&T) -> &str,
) -> Found<'a, T> {
    if text.is_empty() {
        return Found::None;
    }
    let (mut named, mut prefixed) = (Vec::new(), Vec::new());
    for object in objects {
        if id(object) == text {
            return Found::One(object);
        }
        if name(object) == text {
            named.push(object);
        } else if id(object).starts_with(text) {
            prefixed.push(object);
        }
    }
    let candidates = if named.is_empty() { prefixed } else { named };
    match candidates.as_slice() {
        [] => Found::None,
        [one] => Found::One(one),
        many => Found::Many(many.len()),
    }
}

fn ambiguous(kind: &str, text: &str, count: usize) -> Status {
    Status::failed_precondition(format!(
        "{kind} {text} is ambiguous ({count} matches found): specify its ID"
    ))
}
