//! Requests about volumes.

use std::collections::BTreeSet;

use crate::status::no_such;
use swarmlet_core::backup_schedule::last_backup;
use swarmlet_core::model::Volume;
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
