//! Commands about the volumes that nodes have.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use super::{Change, Outcome, Rejection, volume};
use crate::changed::Changed;
use crate::model::{
    NodeId, NodeVolumes, ReportedVolume, Timestamp, Volume, VolumeCopy, VolumeRemoval, VolumeReport,
};
use crate::rules::volume::{agree, heir, newest_stamp};
use crate::rules::{AGREEING_STAMPS, RECOVERY, is_in_force, stamps};
use crate::state::State;

/// For how long after a restore a new node may be a host that joins again: old managers must, and so must hosts that
/// joined after the backup. An incarnation is the time of its restore. Later, a second copy is only left over.
const REJOIN_WITHIN: Duration = Duration::from_secs(24 * 3600);

pub(super) fn report(state: &mut State, change: Change, report: &VolumeReport) -> Outcome {
    let node = &report.node;
    if state.node(node).is_none() {
        return Err(Rejection::NodeNotFound(node.clone()));
    }
    let incarnation = state.cluster().map_or(0, |cluster| cluster.incarnation);
    let before = state.node_volumes(node);
    let is_first = before.is_none();
    let was_restored = before.is_some_and(|list| list.incarnation != incarnation);
    let after = merged(before, report, incarnation);
    // Without a stamp, the result must be that of schema 2.
    let is_new = |copy: &&ReportedVolume| {
        copy.stamp.is_none() || !is_same(before.and_then(|it| it.get(&copy.name)), Some(copy))
    };
    let new: Vec<&ReportedVolume> = report.present.iter().filter(is_new).collect();
    // Only a new stamp can end a doubt. The removal of the node whose copy has caused it must not.
    let is_evidence = |copy: &&ReportedVolume| {
        let old = before.and_then(|it| it.get(&copy.name));
        let stamp = copy.stamp.as_ref().zip(state.volume(&copy.name));
        stamp.is_some_and(|(stamp, volume)| {
            stamp.since > volume.created_at || old.is_some_and(|old| old.stamp != copy.stamp)
        })
    };
    let evidence: Vec<&ReportedVolume> = report.present.iter().filter(is_evidence).collect();
    let mut changed = Vec::new();
    if before != Some(&after) {
        state.node_volumes.insert(node.clone(), Arc::new(after));
        changed.push(Changed::Node(node.clone()));
    }
    changed.extend(identify(state, change, node));
    super::stack::identify_volumes(state, node, &report.present);
    super::stack::claim_left_copies(state, node, &report.present);
    if is_first && !report.is_partial {
        changed.extend(note_losses(state, change, node));
    }
    let is_recent = incarnation > 0 && change.at < Timestamp(incarnation).after(REJOIN_WITHIN);
    if was_restored || (is_first && is_recent) {
        let trusts_stamps = is_in_force(state, AGREEING_STAMPS);
        let (stamped, unstamped): (Vec<_>, Vec<_>) = new
            .into_iter()
            .partition(|copy| trusts_stamps && copy.stamp.is_some());
        changed.extend(doubt_sources(state, change, node, &unstamped));
        changed.extend(doubt_by_stamps(state, change, node, was_restored));
        give_up_outdated(state, node, &stamped);
    }
    for copy in evidence {
        changed.extend(end_doubt(state, change, &copy.name));
    }
    changed.extend(adopt(state, change));
    Ok(changed)
}

/// Compares the stamps of a node's first report after a restore with the records.
fn doubt_by_stamps(
    state: &mut State,
    change: Change,
    node: &NodeId,
    was_restored: bool,
) -> Vec<Changed> {
    let incarnation = state.cluster().map_or(0, |cluster| cluster.incarnation);
    let copies = state
        .node_volumes(node)
        .into_iter()
        .flat_map(|it| &it.volumes);
    let mut changed = Vec::new();
    for copy in Vec::from_iter(copies.filter(|it| it.stamp.is_some()).cloned()) {
        // A backup may have taken the place of this copy, because its node was late.
        let is_superseded = |volume: &Volume| {
            if is_in_force(state, AGREEING_STAMPS) {
                // A record in doubt has no identity with which a stamp could agree.
                return !volume.is_lost() && stamps::is_rival(state, volume, &copy);
            }
            was_restored && copy.is_stamped_as_used() && volume.created_at.0 >= incarnation
        };
        let elsewhere = state.volume(&copy.name).filter(|it| it.node != *node);
        changed.extend(if elsewhere.is_some_and(is_superseded) {
            doubt(state, change, &copy.name)
        } else {
            doubt_overtaken(state, change, &copy.name)
        });
    }
    changed
}

/// A move gives its source up, but that mark ends with the source's node. Without it, the copy of a host that joins
/// again would count as newer than a backup.
fn give_up_outdated(state: &mut State, node: &NodeId, copies: &[&ReportedVolume]) {
    for copy in copies {
        let elsewhere = state.volume(&copy.name).filter(|it| it.node != *node);
        if elsewhere.is_some_and(|volume| stamps::is_outdated(volume, copy))
            && let Some(list) = state.node_volumes.get_mut(node)
        {
            mark_given_up(Arc::make_mut(list), &copy.name);
        }
    }
}

/// Ends the doubts that an earlier schema has left although the stamps agree.
pub(super) fn end_doubts(state: &mut State, change: Change) -> Vec<Changed> {
    let names = Vec::from_iter(state.volumes().map(|volume| volume.name.clone()));
    let end = |name: String| end_doubt(state, change, &name);
    names.into_iter().flat_map(end).collect()
}

fn end_doubt(state: &mut State, change: Change, name: &str) -> Vec<Changed> {
    let volume = state
        .volume(name)
        .filter(|_| is_in_force(state, AGREEING_STAMPS));
    let Some((node, copy)) = volume.and_then(|it| stamps::agreed_copy(state, it)) else {
        return Vec::new();
    };
    let (node, copy) = (node.id.clone(), copy.clone());
    let changed = volume::confirm(state, change, &node, &copy);
    if let Some(data) = copy.stamp.and_then(|stamp| stamp.data) {
        volume::set_data(state, name, data);
    }
    changed
}

/// Lets a user choose the copy of each volume that a node got after the backup. It was probably moved there, so the
/// restored record names the outdated source.
fn doubt_sources(
    state: &mut State,
    change: Change,
    reporter: &NodeId,
    new: &[&ReportedVolume],
) -> Vec<Changed> {
    // The backup may know the copy, under the node that this host had before it joined again.
    let is_new = |copy: &&ReportedVolume| {
        let mut known = state.copies_of(&copy.name);
        let recorded = state.volume(&copy.name).and_then(|it| it.identity.as_ref());
        !copy.identity.is_empty()
            && recorded != Some(&copy.identity)
            && !known.any(|(node, it)| node.id != *reporter && it.identity == copy.identity)
    };
    let is_elsewhere = |copy: &&ReportedVolume| {
        state
            .volume(&copy.name)
            .is_some_and(|it| it.node != *reporter)
    };
    let doubted: Vec<_> = new
        .iter()
        .copied()
        .filter(is_new)
        .filter(is_elsewhere)
        .collect();
    let doubted = doubted.into_iter();
    doubted
        .flat_map(|copy| doubt(state, change, &copy.name))
        .collect()
}

/// Lets a user choose if a stamp says that tasks have used another copy after the one of a restored record.
pub(super) fn doubt_overtaken(state: &mut State, change: Change, name: &str) -> Vec<Changed> {
    match state.volume(name).zip(newest_stamp(state, name)) {
        Some((volume, stamp)) if stamp.since > volume.created_at && !agree(stamp, volume) => {
            doubt(state, change, name)
        }
        _ => Vec::new(),
    }
}

fn doubt(state: &mut State, change: Change, name: &str) -> Vec<Changed> {
    let volume = state.volume(name).filter(|it| !it.is_per_node);
    match volume.map(|it| it.node.clone()) {
        // A restore removes the manager whose address the new host has.
        Some(node) if state.node(&node).is_none() && is_in_force(state, RECOVERY) => {
            if let Some(volume) = state.volumes.get_mut(name).map(Arc::make_mut) {
                (volume.identity, volume.version) = (Some(Volume::LOST.to_owned()), change.index);
            }
            vec![Changed::Volume(name.to_owned())]
        }
        Some(node) => volume::give(state, change, name, &node, Volume::LOST),
        None => Vec::new(),
    }
}

/// Whether two reports differ at most in their stamps.
fn is_same(one: Option<&ReportedVolume>, other: Option<&ReportedVolume>) -> bool {
    let [one, other] =
        [one, other].map(|copy| copy.map(|it| (&it.identity, it.driver, it.is_shared)));
    one == other
}

fn merged(before: Option<&NodeVolumes>, report: &VolumeReport, incarnation: u64) -> NodeVolumes {
    let known = before.iter().flat_map(|list| &list.volumes);
    let kept = known.filter(|it| !report.gone.contains(&it.name));
    let all = kept.chain(&report.present);
    let all: BTreeMap<&str, &ReportedVolume> = all.map(|it| (it.name.as_str(), it)).collect();
    let mut list = NodeVolumes {
        node: report.node.clone(),
        incarnation,
        volumes: all
            .values()
            .take(NodeVolumes::MAX)
            .map(|&it| it.clone())
            .collect(),
        is_partial: report.is_partial || all.len() > NodeVolumes::MAX,
        given_up: Vec::new(),
        removals: Vec::new(),
    };
    let Some(before) = before else { return list };
    // What a user said about a volume does not hold for its successor, or if tasks have used it after the backup.
    let stays = |name: &str| {
        let (old, new) = (before.get(name), all.get(name).copied());
        let was_used = old != new && new.is_some_and(ReportedVolume::is_stamped_as_used);
        is_same(old, new) && !(was_used && before.incarnation != incarnation)
    };
    let given_up = before.given_up.iter().filter(|name| stays(name));
    list.given_up = given_up.cloned().collect();
    for removal in before.removals.iter().filter(|it| stays(&it.name)) {
        let mut refused = report.refused.iter();
        let refused =
            refused.find(|it| it.name == removal.name && it.requested == removal.requested);
        list.removals.push(VolumeRemoval {
            error: refused.unwrap_or(removal).error.clone(),
            ..removal.clone()
        });
    }
    list
}

/// The records of a node that have no identity yet.
fn unidentified<'a>(state: &'a State, node: &NodeId) -> impl Iterator<Item = &'a Volume> {
    let volumes = state.volumes();
    volumes.filter(move |it| it.node == *node && it.identity.is_none() && !it.is_per_node)
}

/// Gives records the identity of the first volume that their node reports.
fn identify(state: &mut State, change: Change, node: &NodeId) -> Vec<Changed> {
    let found = unidentified(state, node).filter_map(|it| state.reported_volume(node, &it.name));
    let found: Vec<ReportedVolume> = found.cloned().collect();
    let give = |it: ReportedVolume| volume::give(state, change, &it.name, node, &it.identity);
    found.into_iter().flat_map(give).collect()
}

/// Marks the volumes that were lost before their node could report them: no task is about to create them.
fn note_losses(state: &mut State, change: Change, node: &NodeId) -> Vec<Changed> {
    let is_awaited = |name: &String| {
        let mut tasks = state.tasks_on(node);
        tasks.any(|task| task.is_live() && task.volumes().contains(name))
    };
    let names = unidentified(state, node).map(|it| it.name.clone());
    let lost: Vec<String> = names.filter(|name| !is_awaited(name)).collect();
    let give = |name: String| volume::give(state, change, &name, node, Volume::LOST);
    lost.into_iter().flat_map(give).collect()
}

/// Moves the records of removed nodes to their hosts' new nodes.
pub(super) fn adopt(state: &mut State, change: Change) -> Vec<Changed> {
    let heirs = state.volumes().filter_map(|volume| heir(state, volume));
    let found: Vec<_> = heirs
        .map(|(node, copy)| (node.id.clone(), copy.clone()))
        .collect();
    let give =
        |(node, copy): (NodeId, ReportedVolume)| volume::confirm(state, change, &node, &copy);
    found.into_iter().flat_map(give).collect()
}

/// Makes a copy the one that tasks use.
pub(super) fn choose(state: &mut State, change: Change, copy: &VolumeCopy) -> Outcome {
    let mut changed = record_choice(state, change, copy)?;
    changed.extend(super::primary::trust_volume(state, change, &copy.name));
    Ok(changed)
}

fn record_choice(state: &mut State, change: Change, copy: &VolumeCopy) -> Outcome {
    let VolumeCopy {
        name,
        node,
        identity,
    } = copy;
    let list = current(state, copy)?;
    if list.pending_removals().any(|it| it.name == *name) {
        return Err(Rejection::CopyBeingRemoved(name.clone()));
    }
    if let Some(volume) = state.volume(name)
        && !volume.is_per_node
        && volume.node == *node
        && volume.identity.as_ref() == Some(identity)
    {
        return Ok(Vec::new());
    }
    let found = state.node(node).zip(list.get(name));
    let found = found.filter(|_| is_in_force(state, AGREEING_STAMPS));
    let stamped = found.and_then(|(node, copy)| stamps::own_stamp(node, copy)?.data);
    let record = state.volume(name);
    if let Some((volume, (home, copy))) = record.zip(found)
        && stamps::is_current(state, volume, home, copy)
    {
        // Tasks that run have this copy already, unless they belong to the earlier node of its host.
        if volume.node != *node {
            volume::check_unused(state, volume)?;
        }
        let data = stamped.unwrap_or(volume.data());
        let (since, copy) = (stamps::after_known_stamps(state, volume), copy.clone());
        let changed = volume::confirm(state, change, node, &copy);
        volume::set_created_at(state, name, since);
        volume::set_data(state, name, data);
        return Ok(changed);
    }
    if let Some(volume) = record {
        volume::check_unused(state, volume)?;
    }
    let mut changed = volume::give(state, change, name, node, identity);
    changed.extend(super::members::end_return(state, change, name));
    volume::set_data(state, name, stamped.unwrap_or(change.at));
    Ok(changed)
}

/// Asks a node to remove a copy that the record does not name.
pub(super) fn remove(state: &mut State, change: Change, copy: &VolumeCopy) -> Outcome {
    let VolumeCopy { name, node, .. } = copy;
    let mut list = current(state, copy)?.clone();
    let is_recorded = |volume: &Volume| {
        let identity = volume.identity.as_deref().unwrap_or_default();
        volume.is_per_node
            || (volume.node == *node && list.get(name).is_some_and(|it| it.is(identity)))
    };
    if state.volume(name).is_some_and(is_recorded) {
        return Err(Rejection::CopyInUse(name.clone()));
    }
    // Without a record, the next task would adopt the volume while it is being removed.
    mark_given_up(&mut list, name);
    list.removals.retain(|it| it.name != *name);
    list.removals.push(VolumeRemoval {
        name: name.clone(),
        identity: copy.identity.clone(),
        requested: change.index,
        error: String::new(),
    });
    list.removals
        .sort_by(|one, other| one.name.cmp(&other.name));
    state.node_volumes.insert(node.clone(), Arc::new(list));
    Ok(vec![Changed::Node(node.clone())])
}

/// Marks all known copies of a volume as given up.
pub(super) fn give_up(state: &mut State, name: &str) -> Vec<Changed> {
    let mut changed = Vec::new();
    for list in state.node_volumes.values_mut() {
        if list.get(name).is_some() && !list.is_given_up(name) {
            mark_given_up(Arc::make_mut(list), name);
            changed.push(Changed::Node(list.node.clone()));
        }
    }
    changed
}

fn mark_given_up(list: &mut NodeVolumes, name: &str) {
    if let Err(index) = list.given_up.binary_search_by(|it| it.as_str().cmp(name)) {
        list.given_up.insert(index, name.to_owned());
    }
}

/// The list of a copy's node, if the copy is still the one that the user saw.
fn current<'a>(state: &'a State, copy: &VolumeCopy) -> Result<&'a NodeVolumes, Rejection> {
    let has_it = |list: &&NodeVolumes| {
        list.get(&copy.name)
            .is_some_and(|it| it.identity == copy.identity)
    };
    let list = state.node_volumes(&copy.node).filter(has_it);
    list.ok_or(Rejection::OutOfSequence)
}
