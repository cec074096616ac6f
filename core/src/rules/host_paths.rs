//! Keeps a single writer on the node that has its files. `data/host_paths/mod.rs` has the design.

use crate::model::{HostPath, MountedPath, Node, NodeId, Service, ServiceMode, Task};
use crate::state::State;

/// The schema in which services record their host paths.
pub(crate) const SCHEMA: u32 = 7;

/// The service whose files a task uses: its own, or the parent of a step or a run. A loader has only volumes.
pub(crate) fn owner<'a>(state: &'a State, task: &Task) -> Option<&'a Service> {
    let service = state.service(&task.service)?;
    match &service.spec.one_off {
        Some(one_off) => state
            .service(&one_off.parent)
            .filter(|_| !task.spec.is_loader()),
        None => Some(service),
    }
}

/// The paths of a task that no other replica of its service uses.
pub(crate) fn exclusive<'a>(
    owner: &Service,
    task: &'a Task,
) -> impl Iterator<Item = MountedPath<'a>> {
    let (mode, is_autoscaled) = (owner.spec.mode, owner.spec.autoscale.is_some());
    task.mounted_paths().filter(move |mounted| {
        matches!(mode, ServiceMode::Replicated { replicas }
            if (replicas <= 1 && !is_autoscaled) || mounted.mount.is_per_slot())
    })
}

/// The records that decide the node of a task.
pub(crate) fn ties<'a>(state: &'a State, task: &Task) -> Vec<&'a HostPath> {
    // Deciders ask this about every task in every pass.
    let owner = task.mounted_paths().next().and_then(|_| owner(state, task));
    let Some(owner) = owner else {
        return Vec::new();
    };
    let records = owner
        .host_paths
        .iter()
        .filter(|record| record.released.is_none());
    let is_mounted =
        |record: &&HostPath| exclusive(owner, task).any(|mounted| record.overlaps(&mounted.path));
    records.filter(is_mounted).collect()
}

/// The node that has the files: the recorded one, or its host after that has joined again.
pub(crate) fn home<'a>(state: &'a State, record: &HostPath) -> Option<&'a Node> {
    let is_heir = |node: &&Node| {
        node.description.hostname == record.hostname && node.description.address == record.address
    };
    let heir = || {
        state
            .nodes()
            .filter(is_heir)
            .max_by_key(|node| node.created_at)
    };
    state.node(&record.node).or_else(heir)
}

/// The first record whose files are not on this node.
pub(crate) fn elsewhere<'a>(state: &'a State, node: &NodeId, task: &Task) -> Option<&'a HostPath> {
    let mut ties = ties(state, task).into_iter();
    ties.find(|record| home(state, record).is_none_or(|home| home.id != *node))
}
