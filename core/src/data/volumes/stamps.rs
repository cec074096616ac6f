//! Keeps a note of each record on the disks of all its copies, because a restore returns the record to an earlier node.
//!
//! ```text
//! record ──▶ session ──▶ a file next to each copy ──▶ report ──▶ after a restore: later than the record? ──▶ in doubt
//! ```
//!
//! The source of a move has the stamp, too. It therefore says that its own data is outdated, even while the target is down.
//! No stamp is replaced before a restored cluster has seen it, or while the record is in doubt. `core/src/rules/stamps.rs`
//! has the rules for the beginning and the end of a doubt.

use super::current;
use crate::model::{Node, NodeId, ReportedVolume, Volume, VolumeStamp};
use crate::rules::volume::{agree, newest_stamp};
use crate::rules::{AGREEING_STAMPS, RECOVERY, is_in_force};
use crate::state::State;

/// The volumes of a node whose stamps are outdated, each with the stamp that it should have.
#[must_use]
pub fn stamps_due(state: &State, node: &NodeId) -> Vec<ReportedVolume> {
    // An older node would drop the data, and get the same order again.
    let knows_data = |node: &Node| node.description.schema >= AGREEING_STAMPS;
    let has_data = is_in_force(state, AGREEING_STAMPS) && state.node(node).is_some_and(knows_data);
    let due = |copy: &ReportedVolume| {
        let volume = state.volume(&copy.name).filter(|it| !it.is_per_node)?;
        let identity = volume.identity.as_ref().filter(|it| *it != Volume::LOST)?;
        let data = has_data.then(|| volume.data());
        let is_right = |it: &VolumeStamp| {
            agree(it, volume) && it.since >= volume.created_at && it.data == data
        };
        (copy.driver == 0 && !copy.stamp.as_ref().is_some_and(is_right)).then(|| ReportedVolume {
            stamp: Some(VolumeStamp {
                since: volume.created_at,
                identity: identity.clone(),
                hostname: volume.hostname.clone(),
                data,
            }),
            ..copy.clone()
        })
    };
    let list = current(state, node).filter(|_| is_in_force(state, RECOVERY));
    let copies = list.into_iter().flat_map(|list| &list.volumes);
    copies.filter_map(due).collect()
}

/// Whether a user must choose among the copies of a volume, even if the node of its record is gone.
#[must_use]
pub fn is_in_doubt(state: &State, volume: &Volume) -> bool {
    volume.is_lost() && state.copies_of(&volume.name).next().is_some()
}

/// The host on which tasks have last used a volume that is in doubt, if stamps name another one than the record.
#[must_use]
pub fn newer_host<'a>(state: &'a State, volume: &Volume) -> Option<&'a str> {
    let stamp = newest_stamp(state, &volume.name)?;
    (volume.is_lost() && stamp.since > volume.created_at && stamp.hostname != volume.hostname)
        .then_some(&stamp.hostname)
}
