//! Turns the slot data of a known database into a named volume for each slot. Redis and Valkey are usually caches, which
//! must be able to leave a lost host.
//!
//! Only a node knows the `VOLUME`s of an image, so the first task starts with an anonymous volume. Once it has written there,
//! the leader adds the mount `SERVICE.{{.Task.Slot}}.PATH` to the service and to its tasks, without replacing any. The
//! node creates that volume at once, and moves the files into it when the container ends. From then on it is an ordinary
//! named volume. Every later specification [keeps](crate::rules::slot_mounts) the mount.
//!
//! | event | result |
//! |---|---|
//! | the task ends before the leader has added the mount | its left copy has the volume's name, and becomes the volume |
//! | the service is removed and created again, or returns from other storage | it gets the mount from the start |
//! | a user mounts other storage at the path | refused, unless the user allows the loss |
//! | a mount below the path stays empty | [`anonymous_data`](crate::anonymous_data) refuses changes instead |
//! | a task runs on a node of version 0.6.0 | the leader waits, because that node would not move the files |

use std::collections::BTreeSet;

use crate::command::Command;
use crate::data::teardown;
use crate::model::{
    ContainerSpec, Database, NAMESPACE_LABEL, Service, ServiceSpec, Task, path_below, printable,
    slot_volume_name,
};
use crate::rules::{SLOT_DATA, is_in_force, slot_mounts};
use crate::state::State;

const CACHES: [&str; 2] = ["Redis", "Valkey"];

/// The database whose files a container would have in a volume at this path.
fn database_at(container: &ContainerSpec, service_name: &str, path: &str) -> Option<Database> {
    let is_below = |target: &str| path_below(path, target).is_some_and(|below| !below.is_empty());
    let mut mounts = container.mounts.iter();
    let own = Vec::from_iter(container.slot_mounts(service_name));
    if container.local_path(path).is_some()
        || mounts
            .any(|mount| mount.is_written() && is_below(&mount.target) && !own.contains(&mount))
    {
        return None;
    }
    let mut named = container.clone();
    named.name_volume(service_name, path);
    let mount = named
        .slot_mounts(service_name)
        .find(|mount| mount.target == path)?;
    named
        .database_in(mount)
        .filter(|database| !CACHES.contains(&database.name))
}

pub(super) fn name_volumes(state: &State) -> Vec<Command> {
    let is_candidate = |service: &&Service| {
        service.has_slot_data && !service.removing && !service.spec.mode.is_job()
    };
    let mut commands = Vec::new();
    for service in state.services().filter(is_candidate) {
        let (name, spec) = (&service.spec.name, &service.spec.task);
        let placed = state.tasks_of(&service.id);
        let placed = Vec::from_iter(placed.filter(|task| task.is_live() && task.node.is_some()));
        let data = placed.iter().flat_map(|task| task.slot_data());
        let paths = data.map(|(container, path)| (container.owner(name), path));
        for (owner, path) in BTreeSet::from_iter(paths) {
            let is_database = |container: &ContainerSpec| {
                container.owner(name) == owner
                    && !container.stores_elsewhere(path)
                    && database_at(container, name, path).is_some()
            };
            if spec.containers.iter().any(is_database) && can_name(state, &placed, owner, path) {
                commands.push(Command::NameVolume {
                    id: service.id.clone(),
                    owner: owner.to_owned(),
                    path: path.to_owned(),
                });
            }
        }
    }
    commands
}

/// Whether each volume would get the one node that has its data, and no volume with other data has its name.
fn can_name(state: &State, placed: &[&Task], owner: &str, path: &str) -> bool {
    let mut slots = BTreeSet::new();
    placed.iter().all(|task| {
        let name = slot_volume_name(&task.name_of(owner), path);
        let Some(node) = task.node.as_ref().and_then(|id| state.node(id)) else {
            return false;
        };
        let copy = state.reported_volume(&node.id, &name);
        slots.insert(task.slot)
            && node.description.schema >= SLOT_DATA
            && state.volume(&name).is_none()
            && copy.is_none_or(|copy| copy.left.is_some())
    })
}

/// Gives a specification from a client the slot mounts of its service. A database that is new at its path also gets the one
/// that an earlier version or an earlier service of that name had.
pub(crate) fn add_known_mounts(state: &State, service: Option<&Service>, spec: &mut ServiceSpec) {
    if let Some(service) = service {
        slot_mounts::keep(state, &service.spec, spec);
    }
    if spec.mode.is_job() || !is_in_force(state, SLOT_DATA) {
        return;
    }
    let copies = teardown::copies(state).filter(|(_, copy)| copy.left.is_none());
    let names = state.volumes().map(|volume| &volume.name);
    let names = BTreeSet::from_iter(names.chain(copies.map(|(_, copy)| &copy.name)));
    for container in spec.task.containers.clone() {
        let owner = container.owner(&spec.name).to_owned();
        for path in names.iter().filter_map(|name| path_of(name, &owner)) {
            let has_database = |it: &ContainerSpec| database_at(it, &spec.name, &path).is_some();
            let present = service.and_then(|service| service.spec.task.counterpart(&container));
            if has_database(&container) && !present.is_some_and(has_database) {
                slot_mounts::add(spec, &owner, &path);
            }
        }
    }
}

/// Reverses [`slot_volume_name`], unless the name has a hash.
fn path_of(volume: &str, owner: &str) -> Option<String> {
    let (_slot, path) = volume
        .strip_prefix(owner)?
        .strip_prefix('.')?
        .split_once('.')?;
    (!path.contains("..")).then(|| format!("/{}", path.replace('.', "/")))
}

/// Says which database a change would start on other storage, and how to keep its data.
pub(crate) fn dropped_database(service: &Service, spec: &ServiceSpec) -> Option<(String, String)> {
    let name = &service.spec.name;
    service.spec.task.containers.iter().find_map(|container| {
        let next = spec.task.counterpart(container)?;
        let mount = container.slot_mounts(name).find(|mount| {
            next.stores_elsewhere(&mount.target)
                && next.mounts.iter().all(|other| other.source != mount.source)
        })?;
        let (source, path) = (&mount.source, printable(&mount.target));
        let advice = if spec.labels.contains_key(NAMESPACE_LABEL) {
            format!("mount the volume at that path, with `name: \"{source}\"` in its entry in the top-level `volumes`")
        } else {
            "leave that mount as it is".to_owned()
        };
        let owner = container.owner(name);
        let loss = format!(
            "service {owner} has the database at {path} in volume {source}, and this change would start it without that data"
        );
        Some((loss, advice))
    })
}
