//! Records where single writers have changed files. `data/host_paths/mod.rs` has the design.

use std::sync::Arc;

use super::{Outcome, Rejection};
use crate::changed::Changed;
use crate::model::{HostPath, Node, Service, ServiceId, Task, TaskId};
use crate::rules::{self, host_paths};
use crate::state::State;

/// The records of removed services that the cluster keeps. One more displaces the oldest.
const MAX_UNUSED: usize = 1000;

/// Updates the records after a report. The service keeps its version, so that this makes no user's change stale.
pub(super) fn note(state: &mut State, id: &TaskId) -> Option<Changed> {
    let task = state
        .task(id)
        .filter(|_| rules::is_in_force(state, host_paths::SCHEMA))?;
    let owner = host_paths::owner(state, task)?;
    let mut records = None;
    for mounted in host_paths::exclusive(owner, task) {
        let known = owner
            .host_paths
            .iter()
            .find(|record| record.path == mounted.path);
        let node = match known {
            Some(record) if record.released.is_none() => host_paths::home(state, record),
            _ => writer(state, owner, task, &mounted.path, known),
        };
        let Some(node) = node else { continue };
        let record = HostPath {
            service: owner.spec.name.clone(),
            path: mounted.path,
            node: node.id.clone(),
            hostname: node.description.hostname.clone(),
            address: node.description.address,
            released: None,
        };
        if known != Some(&record) {
            let records = records.get_or_insert_with(|| owner.host_paths.clone());
            records.retain(|other| other.path != record.path);
            records.push(record);
        }
    }
    let (id, records) = (owner.id.clone(), records?);
    state.service_mut(&id)?.host_paths = records;
    Some(Changed::Service(id))
}

/// The node on which a task of the same service has changed a path. After a scale-down, that is the task that stays.
fn writer<'a>(
    state: &'a State,
    owner: &Service,
    reported: &Task,
    path: &str,
    released: Option<&HostPath>,
) -> Option<&'a Node> {
    let is_given_up = |task: &Task| {
        released.is_some_and(|record| {
            Some(task.spec_version) < record.released
                && (!task.is_live() || task.node.as_ref() == Some(&record.node))
        })
    };
    let writers = state.tasks_of(&reported.service).filter(|task| {
        let mut paths = host_paths::exclusive(owner, task);
        paths.any(|mounted| mounted.path == path && task.has_changed(&mounted))
            && !is_given_up(task)
    });
    let writers = Vec::from_iter(writers);
    let stays = |task: &Task| task.is_member() && task.is_live();
    let last = writers
        .iter()
        .max_by_key(|task| (stays(task), task.created_at))?;
    let has_rival = writers
        .iter()
        .any(|task| stays(task) && task.slot != last.slot);
    state.node(last.node.as_ref()?).filter(|_| !has_rival)
}

pub(super) fn release(state: &mut State, id: &ServiceId, path: &HostPath) -> Outcome {
    let service = state.service_mut(id);
    let service = service.ok_or_else(|| Rejection::ServiceNotFound(id.clone()))?;
    let Some(record) = service.host_paths.iter_mut().find(|record| *record == path) else {
        return Ok(Vec::new());
    };
    record.released = Some(service.spec_version);
    Ok(vec![Changed::Service(id.clone())])
}

/// Passes the records of a service that is deleted to the next one of its name, or to the cluster.
pub(super) fn bequeath(state: &mut State, id: &ServiceId) -> Option<Changed> {
    let records = state.service(id)?.host_paths.iter();
    let mut records = Vec::from_iter(records.filter(|record| record.released.is_none()).cloned());
    if let Some(heir) = state.service_named(&records.first()?.service) {
        records.retain(|record| heir.host_paths.iter().all(|own| own.path != record.path));
        let id = heir.id.clone();
        state.service_mut(&id)?.host_paths.extend(records);
        return Some(Changed::Service(id));
    }
    let unused = &mut Arc::make_mut(state.cluster.as_mut()?).unused_host_paths;
    unused.retain(|old| {
        records
            .iter()
            .all(|new| (&new.service, &new.path) != (&old.service, &old.path))
    });
    unused.extend(records);
    unused.drain(..unused.len().saturating_sub(MAX_UNUSED));
    None
}

/// Takes the records of earlier services for a new one of the same name.
pub(super) fn inherit(state: &mut State, name: &str) -> Vec<HostPath> {
    let is_meant = |record: &&HostPath| record.service == name && record.released.is_none();
    let removed = state.services().flat_map(|service| &service.host_paths);
    let unused = state
        .cluster()
        .into_iter()
        .flat_map(|cluster| &cluster.unused_host_paths);
    let mut records = Vec::from_iter(removed.chain(unused).filter(is_meant).cloned());
    records.sort_by(|one, other| one.path.cmp(&other.path));
    records.dedup_by(|one, other| one.path == other.path);
    if let Some(cluster) = state.cluster.as_mut().filter(|_| !records.is_empty()) {
        Arc::make_mut(cluster)
            .unused_host_paths
            .retain(|record| record.service != name);
    }
    records
}
