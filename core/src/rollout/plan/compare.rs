//! Describes the differences between two states for users.

use std::collections::{BTreeMap, BTreeSet};

use super::projection::Projection;
use super::{Action, Object, Step};
use crate::difference::{between, between_files, between_networks, between_nodes};
use crate::model::{ImageReference, NodeId, Service, ServiceId, Task};
use crate::orchestrator::task_list::TaskList;
use crate::orchestrator::{self, slot};
use crate::state::State;

/// The objects that were changed directly.
pub(super) fn objects(before: &State, after: &State) -> Vec<Step> {
    let step = |action, object| Step {
        action,
        object,
        from: None,
        to: None,
        reason: None,
        differences: Vec::new(),
    };
    let update = |object, differences| Step {
        differences,
        ..step(Action::Update, object)
    };
    let mut steps = Vec::new();
    for node in after.nodes() {
        if let Some(old) = before.node(&node.id).filter(|old| old.spec != node.spec) {
            steps.push(update(
                Object::Node(node.id.clone()),
                between_nodes(&old.spec, &node.spec),
            ));
        }
    }
    for network in after.networks() {
        let name = &network.spec.name;
        let object = Object::Network(name.clone());
        steps.push(match before.network_named(name) {
            None => step(Action::Create, object),
            Some(old) if old.spec != network.spec => {
                update(object, between_networks(&old.spec, &network.spec))
            }
            Some(_) => continue,
        });
    }
    for file in after.files().filter(|file| !file.replaced) {
        let (kind, name) = (file.kind, &file.spec.name);
        let object = Object::File(kind, name.clone());
        steps.push(match before.file_named(kind, name) {
            None => step(Action::Create, object),
            Some(old) if old.spec != file.spec => {
                update(object, between_files(&old.spec, &file.spec))
            }
            Some(_) => continue,
        });
    }
    for file in before.files().filter(|file| !file.replaced) {
        let (kind, name) = (file.kind, &file.spec.name);
        if after.file_named(kind, name).is_none() {
            steps.push(step(Action::Remove, Object::File(kind, name.clone())));
        }
    }
    for service in after.services().filter(|it| it.spec.one_off.is_none()) {
        let object = Object::Service(service.spec.name.clone());
        steps.push(match before.service(&service.id) {
            None => step(Action::Create, object),
            Some(old) if service.removing && !old.removing => step(Action::Remove, object),
            Some(old) if old.spec != service.spec => {
                update(object, between(&old.spec, &service.spec))
            }
            Some(old) if old.spec_version != service.spec_version => Step {
                reason: Some("its paused update continues".to_owned()),
                ..step(Action::Update, object)
            },
            Some(_) => continue,
        });
    }
    steps
}

/// The effect on tasks. Those of a service that is removed end with it.
pub(super) fn tasks(before: &State, after: &Projection) -> Vec<Step> {
    let mut steps = Vec::new();
    let services = after.state.services().filter(|service| !service.removing);
    let services = services.filter(|service| service.spec.one_off.is_none());
    let mut services: Vec<&Service> = services.collect();
    services.sort_by(|a, b| a.spec.name.cmp(&b.spec.name));
    for service in services {
        let (old, new) = (
            places(before, &service.id),
            places(&after.state, &service.id),
        );
        let slots: BTreeSet<u32> = old.keys().chain(new.keys()).copied().collect();
        let nothing = Place::default();
        let nowhere = orchestrator::nowhere(&after.state, service);
        let earlier = before.service(&service.id);
        let has_changed = earlier.is_some_and(|it| it.spec_version != service.spec_version);
        for slot in slots {
            let old = old.get(&slot).unwrap_or(&nothing);
            let new = new.get(&slot).unwrap_or(&nothing);
            let waited = after.waited.get(&(service.id.clone(), slot));
            // An update that is rolled back leaves no outdated task.
            let is_undone = has_changed && service.has_rolled_back();
            let is_stuck = |task: &Task| is_undone || service.is_outdated(task);
            let stuck = waited
                .or(nowhere.as_ref())
                .filter(|_| new.placed.is_some_and(is_stuck));
            steps.extend(step(service, slot, old, new, stuck));
        }
    }
    steps
}

/// The tasks of a slot.
#[derive(Debug, Default)]
struct Place<'a> {
    /// The task that serves or will serve.
    placed: Option<&'a Task>,
    /// The task that has no node.
    waits: Option<&'a Task>,
}

fn places<'a>(state: &'a State, service: &ServiceId) -> BTreeMap<u32, Place<'a>> {
    let mut slots: BTreeMap<u32, TaskList<'a>> = BTreeMap::new();
    for task in state.tasks_of(service) {
        if task.is_live() && task.is_member() {
            slots.entry(task.slot).or_default().push(task);
        }
    }
    let place = |(slot, tasks): (u32, TaskList<'a>)| {
        let (placed, waits): (TaskList<'_>, TaskList<'_>) =
            tasks.iter().copied().partition(|task| task.node.is_some());
        let place = Place {
            placed: slot::best(&placed),
            waits: slot::best(&waits),
        };
        (slot, place)
    };
    slots.into_iter().map(place).collect()
}

/// `stuck` is why an update has found no node for the slot.
fn step(
    service: &Service,
    slot: u32,
    old: &Place<'_>,
    new: &Place<'_>,
    stuck: Option<&String>,
) -> Option<Step> {
    let node = |task: Option<&Task>| task.and_then(|task| task.node.clone());
    let step = |action, from: Option<NodeId>, to: Option<NodeId>, reason| {
        let object = Object::Task(format!("{}.{slot}", service.spec.name));
        Some(Step {
            action,
            object,
            from,
            to,
            reason,
            differences: Vec::new(),
        })
    };
    let from = node(old.placed);
    let is_kept = old
        .placed
        .zip(new.placed)
        .is_some_and(|(before, after)| before.id == after.id);
    if let Some(reason) = stuck.filter(|_| is_kept) {
        let reason = format!("the old task keeps running: {reason}");
        return step(Action::Wait, from, None, Some(reason));
    }
    // A pending task either existed before, or the cluster cannot run everything that the change asks for.
    if let Some(task) = new.waits {
        let known = old.waits.is_some_and(|old| old.id == task.id);
        let reason = task.status.error.clone();
        return step(Action::Wait, from, None, reason).filter(|_| !known);
    }
    match (old.placed, new.placed) {
        (None, None) => None,
        (None, Some(_)) => step(Action::Create, None, node(new.placed), None),
        (Some(_), None) => step(Action::Stop, from, None, None),
        (Some(_), Some(_)) if is_kept => None,
        (Some(before), Some(after)) => {
            // A task that a rollback did not replace has an earlier version, but is equal.
            let alike = before.spec_version == after.spec_version || !service.is_outdated(before);
            let action = match alike && before.node != after.node {
                true => Action::Move,
                false => Action::Replace,
            };
            step(
                action,
                from,
                node(new.placed),
                only_digests(service, before),
            )
        }
    }
}

/// The reason for a replacement that no change of a file explains: a tag has moved in its registry.
fn only_digests(service: &Service, task: &Task) -> Option<String> {
    let mut spec = task.spec.with_sources_of(&service.spec.task).into_owned();
    let mut moved = Vec::new();
    for (old, new) in spec
        .containers
        .iter_mut()
        .zip(&service.spec.task.containers)
    {
        let [old_tag, new_tag] = [&old.image, &new.image].map(|image| {
            image
                .parse::<ImageReference>()
                .ok()
                .map(|image| image.tagged().unpinned())
        });
        if old.image != new.image && old_tag == new_tag && new.stored_image.is_none() {
            moved.push(new_tag?.to_string());
            old.image.clone_from(&new.image);
        }
    }
    (!moved.is_empty() && service.spec.makes(&spec, &task.ports))
        .then(|| format!("only the digest of {} has changed", moved.join(", ")))
}
