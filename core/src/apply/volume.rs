//! Commands about volumes.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::{Change, Outcome, Rejection, members, task, volume_report};
use crate::changed::Changed;
use crate::model::{
    BackupNote, Node, NodeId, ReportedVolume, Task, TaskId, TaskState, Timestamp, Volume,
};
use crate::rules::members::backup_record;
use crate::rules::volume::user;
use crate::rules::{
    ABANDONED_COPIES, AGREEING_STAMPS, FILLED_VOLUMES, RECOVERY, is_in_force, stamps,
};
use crate::state::State;

/// Records that the node of a task has the data of its volumes, except for those that already have a node.
pub(super) fn settle(state: &mut State, change: Change, task: &Task) -> Vec<Changed> {
    if state.is_format_1() {
        return Vec::new();
    }
    let mut names = task.volumes();
    names.retain(|name| state.volume(name).is_none());
    let Some(node) = task.node.as_ref().and_then(|id| state.nodes.get(id)) else {
        return Vec::new();
    };
    for name in &names {
        let mut volume = Volume {
            name: name.clone(),
            version: change.index,
            created_at: change.at,
            node: node.id.clone(),
            hostname: node.description.hostname.clone(),
            is_per_node: false,
            data_since: None,
            outdated_until: None,
            incomplete: None,
            is_partial_copy: false,
            filled_at: None,
            abandoned_copy: None,
            last_backup: None,
            identity: state
                .reported_volume(&node.id, name)
                .map(|it| it.identity.clone()),
        };
        members::inherit(state, &mut volume);
        state.volumes.insert(name.clone(), Arc::new(volume));
    }
    names.into_iter().map(Changed::Volume).collect()
}

/// The recorded identities of a task's plain volumes.
pub(super) fn identities(state: &State, task: &Task) -> BTreeMap<String, String> {
    let identity = |name: String| {
        let identity = state.volume(&name)?.identity.clone()?;
        Some((name, identity))
    };
    task.plain_volumes()
        .into_iter()
        .filter_map(identity)
        .collect()
}

/// Records that the data of a volume is the copy with this identity on this node, and tells the node's tasks. Every
/// other copy is left over from now on. Does nothing if the node does not exist.
pub(super) fn give(
    state: &mut State,
    change: Change,
    name: &str,
    node: &NodeId,
    identity: &str,
) -> Vec<Changed> {
    let Some(hostname) = state.node(node).map(|it| it.description.hostname.clone()) else {
        return Vec::new();
    };
    let before = state.volume(name);
    let staying = before.filter(|volume| volume.node == *node);
    let continued = before.filter(|_| is_in_force(state, RECOVERY));
    let volume = Volume {
        name: name.to_owned(),
        version: change.index,
        created_at: staying.map_or(change.at, |volume| volume.created_at),
        node: node.clone(),
        hostname,
        is_per_node: false,
        identity: Some(identity.to_owned()),
        data_since: continued.map(Volume::data),
        outdated_until: before
            .filter(|_| is_in_force(state, AGREEING_STAMPS))
            .and_then(|volume| stamps::outdated_until(state, volume, node)),
        last_backup: continued.and_then(|volume| volume.last_backup.clone()),
        incomplete: before.and_then(|volume| volume.incomplete.clone()),
        is_partial_copy: before.is_some_and(|volume| volume.is_partial_copy),
        abandoned_copy: before
            .and_then(|volume| volume.abandoned_copy.clone())
            .filter(|copy| copy != identity),
        filled_at: before
            .filter(|_| is_in_force(state, FILLED_VOLUMES))
            .map(Volume::filled),
    };
    state.volumes.insert(name.to_owned(), Arc::new(volume));
    let mut changed = vec![Changed::Volume(name.to_owned())];
    if let Some(list) = state
        .node_volumes
        .get_mut(node)
        .filter(|it| it.is_given_up(name))
    {
        Arc::make_mut(list).given_up.retain(|it| it != name);
        changed.push(Changed::Node(node.clone()));
    }
    // A node without managers also restarts tasks that have ended.
    let may_start = state
        .tasks_on(node)
        .filter(|task| task.desired <= TaskState::Running);
    let outdated: Vec<(TaskId, BTreeMap<String, String>)> = may_start
        .map(|task| (task, identities(state, task)))
        .filter(|(task, new)| new.contains_key(name) && task.volume_identities != *new)
        .map(|(task, new)| (task.id.clone(), new))
        .collect();
    for (id, new) in outdated {
        let edited = task::edit(state, change, &id, |task| task.volume_identities = new);
        changed.extend(edited.unwrap_or_default());
    }
    changed
}

/// [Gives](give) a volume to the copy that tasks have used so far. The record keeps its time even if the host has joined
/// again, so that stamps can still be compared with it.
pub(super) fn confirm(
    state: &mut State,
    change: Change,
    node: &NodeId,
    copy: &ReportedVolume,
) -> Vec<Changed> {
    let since = state.volume(&copy.name).map(|volume| volume.created_at);
    let changed = give(state, change, &copy.name, node, &copy.identity);
    if let Some(since) = since.filter(|_| is_in_force(state, AGREEING_STAMPS)) {
        set_created_at(state, &copy.name, since);
    }
    changed
}

/// Changes the time of a record, right after it was [given](give) to a node.
pub(super) fn set_created_at(state: &mut State, name: &str, at: Timestamp) {
    if let Some(volume) = state.volumes.get_mut(name) {
        Arc::make_mut(volume).created_at = at;
    }
}

/// Records which data a volume has, right after it was [given](give) to a node.
pub(super) fn set_data(state: &mut State, name: &str, data: Timestamp) {
    let is_recorded = is_in_force(state, RECOVERY);
    let volume = state.volumes.get_mut(name);
    if let Some(volume) = volume.filter(|it| is_recorded && it.data() != data) {
        let volume = Arc::make_mut(volume);
        (volume.data_since, volume.last_backup) = (Some(data), None);
    }
}

/// The copy that a restore on `target` leaves behind on a node that is not ready.
pub(super) fn abandoned_by_restore(state: &State, name: &str, target: &NodeId) -> Option<String> {
    let volume = state
        .volume(name)
        .filter(|_| is_in_force(state, ABANDONED_COPIES))?;
    let is_lost = volume.node != *target && !state.node(&volume.node).is_some_and(Node::is_ready);
    volume
        .identity
        .clone()
        .filter(|_| is_lost && !volume.is_lost())
}

/// Records it, right after the volume was [given](give) to that target.
pub(super) fn set_abandoned_copy(state: &mut State, name: &str, copy: Option<String>) {
    if let Some(volume) = state.volumes.get_mut(name).filter(|_| copy.is_some()) {
        Arc::make_mut(volume).abandoned_copy = copy;
    }
}

/// Records a backup, unless the volume has got other data or a later backup meanwhile.
pub(super) fn note_backup(state: &mut State, change: Change, note: &BackupNote) -> Vec<Changed> {
    let volume = backup_record(state, &note.volume).filter(|volume| {
        let last = volume.last_backup.as_ref();
        volume.data() == note.data && last.is_none_or(|it| it.at < note.backup.at)
    });
    if volume.is_none() {
        return super::backup_schedule::note_shared(state, change, note);
    }
    members::edit_records(state, change, &note.volume, |volume| {
        if volume.data() != note.data {
            volume.data_since = Some(note.data);
        }
        volume.last_backup = Some(note.backup.clone());
    })
}

/// Forgets which node has the data of a volume, and gives its copies up.
pub(super) fn remove(state: &mut State, name: &str) -> Outcome {
    let mut changed = Vec::new();
    match state.volume(name) {
        Some(volume) => {
            check_unused(state, volume)?;
            state.volumes.remove(name);
            changed.push(Changed::Volume(name.to_owned()));
        }
        None if state.copies_of(name).next().is_some() => {}
        None => return Err(Rejection::VolumeNotFound(name.to_owned())),
    }
    changed.extend(volume_report::give_up(state, name));
    Ok(changed)
}

pub(super) fn check_unused(state: &State, volume: &Volume) -> Result<(), Rejection> {
    match user(state, volume) {
        Some(task) => Err(Rejection::VolumeInUse {
            name: volume.name.clone(),
            task: task.name(),
            service: task.service_name.clone(),
        }),
        None => Ok(()),
    }
}

/// Keeps the current host name of a node that is removed, so that messages can still name the node.
pub(super) fn keep_hostname(state: &mut State, change: Change, node: &Node) -> Vec<Changed> {
    let hostname = &node.description.hostname;
    let mut changed = Vec::new();
    for volume in state.volumes.values_mut() {
        if volume.node == node.id && volume.hostname != *hostname {
            let volume = Arc::make_mut(volume);
            volume.hostname.clone_from(hostname);
            volume.version = change.index;
            changed.push(Changed::Volume(volume.name.clone()));
        }
    }
    changed
}
