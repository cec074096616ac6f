//! Ends format 1 in a cluster's state.
//!
//! Managers have their snapshots at different entries, so none of them may derive anything when it opens its files. All
//! of them migrate at the same place in the log: before the first entry that a later release has written.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::model::{Task, Timestamp, Version, Volume};
use crate::state::State;

/// Prepares a state for the entry at `index`, which does not have format 1. Other states stay unchanged.
pub fn leave_format_1(state: &mut State, index: Version, at: Timestamp) {
    if !state.is_format_1() {
        return;
    }
    for volume in volumes(state, index, at) {
        state.volumes.insert(volume.name.clone(), Arc::new(volume));
    }
    if let Some(cluster) = state.cluster.as_mut().map(Arc::make_mut) {
        cluster.schema = 1;
        cluster.version = index;
    }
}

/// Finds the data of named volumes, for which format 1 kept no records: it is where the tasks run, or ran last.
fn volumes(state: &State, index: Version, at: Timestamp) -> Vec<Volume> {
    let mut users: BTreeMap<String, Vec<&Task>> = BTreeMap::new();
    let is_placed = |task: &&Task| task.node.iter().any(|id| state.node(id).is_some());
    for task in state.tasks().filter(is_placed) {
        for name in task.volumes() {
            users.entry(name).or_default().push(task);
        }
    }
    let stays = |task: &Task| task.is_live() && task.is_member();
    let volume = |(name, tasks): (String, Vec<&Task>)| {
        let staying = tasks.iter().filter(|task| stays(task));
        let nodes: BTreeSet<_> = staying.map(|task| &task.node).collect();
        let last = tasks
            .iter()
            .max_by_key(|task| (stays(task), task.created_at, &task.id))?;
        let node = state.node(last.node.as_ref()?)?;
        Some(Volume {
            name,
            version: index,
            created_at: at,
            node: node.id.clone(),
            hostname: node.description.hostname.clone(),
            is_per_node: nodes.len() > 1,
            data_since: None,
            outdated_until: None,
            incomplete: None,
            is_partial_copy: false,
            filled_at: None,
            abandoned_copy: None,
            last_backup: None,
            identity: None,
        })
    };
    users.into_iter().filter_map(volume).collect()
}

#[cfg(test)]
mod tests;
