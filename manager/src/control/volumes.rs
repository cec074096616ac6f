//! Requests about volumes.

use std::collections::BTreeSet;

use crate::status::no_such;
use swarmlet_core::backup_schedule::last_backup;
use swarmlet_core::model::{Constraint, ConstraintOp, NAMESPACE_LABEL, ServiceSpec, Volume};
use swarmlet_core::state::State;
use swarmlet_core::volumes::{Presence, presence};
use swarmlet_proto::v1;
use tonic::Status;

/// Finds a volume by name.
///
/// # Errors
/// No node has data of a volume with this name.
pub(super) fn named<'a>(state: &'a State, name: &str) -> Result<&'a Volume, Status> {
    let volume = state.volume(name);
    volume.ok_or_else(|| {
        if state.copies_of(name).any(|(_, copy)| copy.is_shared) {
            Status::not_found(format!(
                "volume {name} is on shared storage, which belongs to no node: see `swarmlet volume ls --copies`"
            ))
        } else {
            no_such("volume", name)
        }
    })
}

/// A volume for clients, without a backup that the destination has lost.
pub(super) fn shown(state: &State, volume: &Volume) -> v1::Volume {
    v1::Volume {
        last_backup: last_backup(state, volume).map(Into::into),
        ..volume.into()
    }
}

/// The host names of the nodes that have a volume of this name, or may have it, as in `a, b`.
pub(super) fn holders(state: &State, name: &str) -> String {
    let copies = state
        .copies_of(name)
        .map(|(node, _)| &*node.description.hostname);
    let recorded = state
        .volume(name)
        .filter(|it| presence(state, it) == Presence::Unknown);
    let all: BTreeSet<&str> = copies.chain(recorded.map(|it| &*it.hostname)).collect();
    Vec::from_iter(all).join(", ")
}

/// Warns about a task that writes to a directory of its node, and may later start on a node without this data.
pub(super) fn warning(state: &State, spec: &ServiceSpec) -> Option<String> {
    let is_tied = |constraint: &Constraint| {
        constraint.op == ConstraintOp::Equal
            && matches!(
                constraint.key.as_str(),
                "node.hostname" | "node.id" | "node.ip"
            )
    };
    let nodes = state.nodes().count();
    let ties = |name: &String| !state.volume(name).is_some_and(|volume| volume.is_per_node);
    let is_free =
        nodes > 1 && !spec.mode.is_global() && !spec.shared_volumes(None).iter().any(ties);
    if !is_free || spec.task.placement.constraints.iter().any(is_tied) {
        return None;
    }
    let path = spec.task.written_paths().next()?;
    let constraint = match spec.labels.contains_key(NAMESPACE_LABEL) {
        true => "add node.hostname==HOST to deploy.placement.constraints",
        false => "--constraint node.hostname==HOST",
    };
    Some(format!(
        "service {} writes to {path} on its node. If that node is lost or drained, the service starts on another node, \
         without these files.\n\
         Unless all nodes share this directory, use a named volume, or {constraint}\n",
        spec.name
    ))
}
