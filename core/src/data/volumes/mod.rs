//! Decides where the data of a named volume is, so that no task starts with an empty volume in its place.
//!
//! ```text
//! engine ──list──▶ agent ──whole list──▶ session ──differences──▶ log ──▶ NodeVolumes
//!                    ▲                                                        │ first report, adoption, `volume use`
//!                    └───────── Task::volume_identities ◀───────── record (Volume: node and identity)
//! ```
//!
//! A *copy* is a volume of that name in the engine of some node. The *record* names the one copy that tasks use.
//!
//! # Invariants
//!
//! - A record wins over every other copy. Only a user, a move or the return of its host changes its node.
//! - Once a record has an identity, a task starts only with that copy. The scheduler holds tasks back by the reports.
//!   The agent asks its engine again before and after it creates a container, because a report may be stale.
//! - Without a record, a task goes to the only copy. It waits if there are several, and it creates one if there is none.
//! - A copy that a user gave up is not used again, and its node gets no new volume of that name.
//! - Missing reports mean "unknown", never "missing". Volumes with driver options and those of global services are
//!   placed without reports.
//!
//! # Failures
//!
//! | event | result |
//! |---|---|
//! | the volume is pruned, or created again | tasks wait until a user chooses a copy or gives the volume up |
//! | the same, just before a start or without managers | the agent rejects the task |
//! | the same, before the node was upgraded | the first report marks the record as lost, unless a task is placed there |
//! | a host leaves and joins again | the record moves to the new node once the old one is removed |
//! | a clone of a host joins under another name | its volumes are further copies, despite their identities |
//! | a node is down | its last report counts, so a task waits for the only copy |
//! | the cluster is restored | new volumes wait until every node has reported again or was removed |
//! | … and a volume got another node after the backup | tasks wait for the reports of nodes that are not down; a later stamp (`stamps.rs`), or an unknown copy without a stamp, makes a user choose |
//! | … and a host joins again with the source of an earlier move | its stamp agrees with the record, so the copy is given up again |
//! | … and the earlier node was down then, and the later one reports late | the same, but a task that has started meanwhile continues |
//! | … and the backup has the later copy as given up | its stamp takes that back, so no backup replaces it |
//! | a node has version 0.1 | its records get no identity, and its copies are unknown |
//! | a report is lost, or the leader changes | the session repeats the list with each heartbeat until the state has it |
//! | a node has too many volumes | its list is partial, and nothing counts as missing there |

mod advice;
mod drivers;
mod search;
mod stamps;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;

pub(crate) use advice::advice_without_host;
pub use advice::{backup_advice, hinders_removal, release_advice};
pub(crate) use advice::{choices, doubt, is_replicated, remedy};
pub(crate) use drivers::check_drivers;
pub use search::{external, outdated_choice};
pub(crate) use search::{may_get, old_copies, other_copies, unconfirmed, unrecorded};
pub use stamps::{is_in_doubt, newer_host, stamps_due};

use crate::command::Command;
use crate::model::{
    Node, NodeId, NodeState, NodeVolumes, NoticeKind, ReportedVolume, RuntimeKind, Volume,
    VolumeList, VolumeRemoval, VolumeReport,
};
use crate::rules::volume::heir;
use crate::state::State;

/// Whether the node of a record has the recorded copy.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Presence {
    /// The node does not say, or no task has created the volume yet.
    Unknown,
    /// The node has it.
    Present,
    /// The node has no volume of that name.
    Missing,
    /// The node has another volume of that name.
    Replaced,
}

/// Whether the engine mounts the files of a volume from elsewhere, so that its directory cannot be replaced.
#[must_use]
pub fn is_mounted(state: &State, name: &str) -> bool {
    let recorded = state
        .volume(name)
        .and_then(|volume| state.reported_volume(&volume.node, name));
    recorded.map_or_else(
        || {
            crate::backup_schedule::mounts_of(state, name)
                .any(|(_, mount)| !mount.options.volume.driver.is_plain())
        },
        |copy| copy.driver != 0,
    )
}

/// Compares a record with the report of its node.
#[must_use]
pub fn presence(state: &State, volume: &Volume) -> Presence {
    let node = state.node(&volume.node).filter(|node| node.is_ready());
    let list = node.and_then(|node| current(state, &node.id));
    let (Some(list), Some(identity)) = (list, &volume.identity) else {
        return Presence::Unknown;
    };
    match list.get(&volume.name) {
        Some(copy) if copy.is(identity) => Presence::Present,
        Some(_) => Presence::Replaced,
        None if list.is_partial => Presence::Unknown,
        None => Presence::Missing,
    }
}

/// Whether a copy is the one that the record of its name stands for.
#[must_use]
pub fn is_recorded(state: &State, node: &NodeId, copy: &ReportedVolume) -> bool {
    state.volume(&copy.name).is_some_and(|volume| {
        let identity = volume.identity.as_deref().unwrap_or_default();
        volume.is_per_node || (volume.node == *node && copy.is(identity))
    })
}

/// The recorded volumes whose data becomes unavailable with a node.
pub fn held_by<'a>(state: &'a State, node: &'a Node) -> impl Iterator<Item = &'a Volume> {
    state.volumes().filter(move |volume| {
        let copy = state.reported_volume(&node.id, &volume.name);
        let is_here = volume.node == node.id || (volume.is_per_node && copy.is_some());
        is_here
            && !copy.is_some_and(|copy| copy.is_shared)
            && presence(state, volume) != Presence::Missing
    })
}

/// The volumes that are lost with a node's host.
pub fn at_stake<'a>(state: &'a State, node: &'a Node) -> impl Iterator<Item = &'a Volume> {
    let is_lost = node.noticed() == Some(NoticeKind::Termination)
        && node.description.runtime == RuntimeKind::Docker;
    let reported = state.node_volumes(&node.id).filter(|it| !it.is_partial);
    state.volumes().filter(move |volume| {
        is_lost
            && volume.node == node.id
            && !volume.is_per_node
            && reported.is_none_or(|it| it.get(&volume.name).is_some())
    })
}

/// The node of a volume, if it is down but its host answers. A task may still write there.
pub(crate) fn unfenced<'a>(state: &'a State, name: &str) -> Option<&'a Node> {
    let node = state.node(&state.volume(name).filter(|it| !it.is_per_node)?.node);
    node.filter(|it| it.status.state == NodeState::Down && it.host_answers())
}

/// The command that brings the state up to a node's [bounded](VolumeList::bounded) list; `None` if nothing is new.
#[must_use]
pub fn report(state: &State, node: &NodeId, list: &VolumeList) -> Option<Command> {
    state.node(node)?;
    let known = state.node_volumes(node);
    // An older manager would drop the stamps.
    let has_stamps = crate::rules::is_in_force(state, crate::rules::RECOVERY);
    let has_data = crate::rules::is_in_force(state, crate::rules::AGREEING_STAMPS);
    let copies = list.volumes.iter().cloned().map(|mut copy| {
        copy.stamp.take_if(|_| !has_stamps);
        copy.left
            .take_if(|_| !crate::rules::is_in_force(state, crate::rules::SLOT_DATA));
        if let Some(stamp) = copy.stamp.as_mut().filter(|_| !has_data) {
            stamp.data = None;
        }
        copy
    });
    let is_new = |it: &ReportedVolume| known.and_then(|known| known.get(&it.name)) != Some(it);
    let names: BTreeSet<&String> = list.volumes.iter().map(|it| &it.name).collect();
    let before = known.iter().flat_map(|known| &known.volumes);
    let gone = before.filter(|it| !names.contains(&it.name));
    let is_awaited = |it: &&VolumeRemoval| {
        let mut pending = known.iter().flat_map(|known| known.pending_removals());
        !it.error.is_empty()
            && pending.any(|one| one.name == it.name && one.requested == it.requested)
    };
    let report = VolumeReport {
        node: node.clone(),
        present: copies.filter(is_new).collect(),
        gone: gone.map(|it| it.name.clone()).collect(),
        is_partial: list.is_partial,
        refused: list.refused.iter().filter(is_awaited).cloned().collect(),
    };
    let is_known = current(state, node).is_some_and(|known| known.is_partial == list.is_partial)
        && report.present.is_empty()
        && report.gone.is_empty()
        && report.refused.is_empty();
    // A restore may add a record after the node has reported its volume.
    let mut heirs = state.volumes().filter_map(|volume| heir(state, volume));
    (!is_known || heirs.any(|(heir, _)| heir.id == *node))
        .then(|| Command::ReportVolumes(Box::new(report)))
}

/// The volumes of a node, unless it has not reported them since the cluster was restored.
pub(crate) fn current<'a>(state: &'a State, node: &NodeId) -> Option<&'a NodeVolumes> {
    let incarnation = state.cluster().map(|cluster| cluster.incarnation);
    let list = state.node_volumes(node)?;
    incarnation
        .is_none_or(|it| it == list.incarnation)
        .then_some(list)
}

/// The host names of nodes, as in `a, b`.
fn hostnames<'a>(nodes: impl IntoIterator<Item = &'a Node>) -> String {
    let mut names: Vec<&str> = nodes
        .into_iter()
        .map(|node| &*node.description.hostname)
        .collect();
    names.sort_unstable();
    names.join(", ")
}
