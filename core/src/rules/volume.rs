//! Keeps tasks on the node that has the data of their volumes.

use crate::model::{Node, NodeId, NodeState, ReportedVolume, Task, Volume, VolumeStamp};
use crate::state::State;

/// Whether no other node has the data of the task's volumes.
pub(crate) fn may_run_on(state: &State, node: &NodeId, task: &Task) -> bool {
    if state.volumes.is_empty() {
        // Deciders ask this about every task in every pass.
        return true;
    }
    let volumes = task.volumes();
    let mut known = volumes.iter().filter_map(|name| state.volume(name));
    known.all(|volume| volume.is_per_node || volume.node == *node)
}

/// The new node of a host whose old node had a volume and was removed. The identity alone is not enough, because a
/// clone of a disk has it, too, with older data.
pub(crate) fn heir<'a>(
    state: &'a State,
    volume: &Volume,
) -> Option<(&'a Node, &'a ReportedVolume)> {
    if volume.is_per_node || state.node(&volume.node).is_some() {
        return None;
    }
    let identity = volume.identity.as_deref().unwrap_or_default();
    let copies = state.copies_of(&volume.name);
    let mut heirs = copies
        .filter(|(node, copy)| node.description.hostname == volume.hostname && copy.is(identity));
    heirs.next().filter(|_| heirs.next().is_none())
}

/// The newest stamp on any copy of a volume.
pub(crate) fn newest_stamp<'a>(state: &'a State, name: &str) -> Option<&'a VolumeStamp> {
    let copies = state.copies_of(name);
    let stamps = copies.filter_map(|(_, copy)| copy.stamp.as_ref());
    stamps.max_by_key(|stamp| stamp.since)
}

/// Whether a stamp and a record name the same copy. The clone of a disk has the identity of its original.
pub(crate) fn agree(stamp: &VolumeStamp, volume: &Volume) -> bool {
    volume.identity.as_ref() == Some(&stamp.identity) && volume.hostname == stamp.hostname
}

/// Finds a task that may have a volume mounted.
///
/// Tasks of a node that is down do not count. They stay live until their replacements run, and those wait for the
/// volume: nobody could give up the volume of a lost node.
pub(crate) fn user<'a>(state: &'a State, volume: &Volume) -> Option<&'a Task> {
    let homes = state.nodes().filter(|node| {
        (volume.is_per_node || node.id == volume.node) && node.status.state != NodeState::Down
    });
    let mut tasks = homes.flat_map(|home| state.tasks_on(&home.id));
    tasks.find(|task| task.is_live() && task.volumes().contains(&volume.name))
}
