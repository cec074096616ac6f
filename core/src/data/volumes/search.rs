//! Finds the data of a volume that has no record, and names the copies that a user can choose.

use super::{current, hostnames, is_recorded, newer_host};
use crate::model::{
    MountKind, Node, NodeId, NodeState, ProblemKind, ReportedVolume, RuntimeKind, Volume,
    VolumeCopy,
};
use crate::primary;
use crate::rules::members::MemberVolumes;
use crate::state::State;

/// The node with the only copy of a plain volume without a record; `None` if [`may_get`] alone limits the choice.
///
/// # Errors
/// The reason why tasks must wait.
pub(crate) fn unrecorded<'a>(state: &'a State, name: &str) -> Result<Option<&'a Node>, String> {
    if is_global(state, name) {
        return Ok(None);
    }
    Ok(only_copy(state, name)?.map(|(node, _)| node))
}

/// Why tasks must not use a record yet: after a restore, a node that is about to report may have got the volume by a later
/// move. Nodes that are down or have no engine are not awaited, because a recovery usually leaves some behind.
pub(crate) fn unconfirmed(state: &State, volume: &Volume) -> Option<String> {
    let will_report = |node: &&Node| {
        let mut kinds = node.problems.iter().map(|problem| &problem.kind);
        node.status.state != NodeState::Down
            && node.description.runtime == RuntimeKind::Docker
            && !kinds.any(|kind| matches!(kind, ProblemKind::Engine { .. }))
    };
    let awaited = behind(state).filter(will_report);
    let (own, awaited): (Vec<&Node>, Vec<&Node>) = awaited.partition(|it| it.id == volume.node);
    if awaited.is_empty() && !own.is_empty() {
        // Its stamp may name a node that is down.
        let (name, host) = (&volume.name, hostnames(own));
        return Some(format!(
            "volume {name} is on {host}, which has not reported its volumes since the cluster was restored: wait \
             for that node"
        ));
    }
    (!awaited.is_empty()).then(|| {
        format!(
            "volume {} may have moved to {} after the backup from which the cluster was restored: wait until that \
             node reports its volumes or is marked down",
            volume.name,
            hostnames(awaited)
        )
    })
}

/// Warns a user who chooses the copy on `node` although tasks have used another one since.
#[must_use]
pub fn outdated_choice(state: &State, name: &str, node: &NodeId) -> Option<String> {
    let chosen = &state.node(node)?.description.hostname;
    let is_given_up = state.node_volumes(node)?.is_given_up(name);
    let Some(volume) = state.volume(name) else {
        let has_others = state.copies_of(name).any(|(other, _)| other.id != *node);
        return (is_given_up && has_others).then(|| {
            format!("the copy of volume {name} on {chosen} was removed from the cluster earlier, and another copy \
                may have newer data")
        });
    };
    let is_doubted = volume.is_lost() && !is_given_up;
    let last = state.node(&volume.node);
    let last = last.map_or(&volume.hostname, |it| &it.description.hostname);
    let (last, is_outdated) = match newer_host(state, volume) {
        Some(newer) => (newer, newer != chosen),
        None => (
            last.as_str(),
            volume.node != *node && !volume.is_per_node && !is_doubted,
        ),
    };
    is_outdated.then(|| {
        format!("tasks last used volume {name} on {last}: the copy on {chosen} does not have the data that they \
                 wrote there")
    })
}

/// Whether a node may become the node of a plain volume. It must not have a copy that was given up, and it must have
/// one of the others, if there are any.
pub(crate) fn may_get(state: &State, node: &Node, name: &str) -> bool {
    if state.volume(name).is_some() {
        return true;
    }
    let may = match state.reported_volume(&node.id, name) {
        Some(copy) => is_usable(state, node, copy),
        None => usable(state, name).next().is_none(),
    };
    may || is_global(state, name)
}

/// Checks that a volume exists which a stack does not create. Returns the copy to record, if there is one.
///
/// # Errors
/// No node has the volume, or it is unclear which copy has the data.
pub fn external(state: &State, name: &str) -> Result<Option<VolumeCopy>, String> {
    if state.volume(name).is_some() || is_global(state, name) {
        return Ok(None);
    }
    if let Some((node, copy)) = only_copy(state, name)? {
        return Ok(Some(VolumeCopy {
            name: name.to_owned(),
            node: node.id.clone(),
            identity: copy.identity.clone(),
        }));
    }
    if usable(state, name).next().is_some() {
        return Ok(None);
    }
    if let Some(advice) = old_copies(state, name) {
        return Err(format!("external {advice}"));
    }
    let is_silent = |node: &&Node| {
        let is_complete = current(state, &node.id).is_some_and(|list| !list.is_partial);
        node.description.runtime == RuntimeKind::Docker && !(node.is_ready() && is_complete)
    };
    let unknown = match hostnames(state.nodes().filter(is_silent)).as_str() {
        "" => String::new(),
        names => format!(" (the volumes of {names} are unknown: down, or not upgraded)"),
    };
    Err(format!(
        "external volume {name} was not found on any node{unknown}: add the host that has it to the cluster; to \
         create an empty volume, on a node run `docker volume create {name}`"
    ))
}

/// Explains the copies of a volume without a record that were given up; `None` if there are none.
pub(crate) fn old_copies(state: &State, name: &str) -> Option<String> {
    let old = state
        .copies_of(name)
        .filter(|(node, copy)| !is_usable(state, node, copy));
    let old: Vec<&Node> = old.map(|(node, _)| node).collect();
    if old.is_empty() || state.volume(name).is_some() {
        return None;
    }
    let node = argument(&old);
    // The other members may have replaced this one since then, and would not take it back.
    if MemberVolumes::of(state, name)
        .is_some_and(|members| primary::confirmed(state, members.service).is_some())
    {
        return Some(format!(
            "volume {name} was removed from the cluster, but its old data is still on {}: its member copies the primary \
             once you delete that data with `swarmlet volume rm --node {node} {name}`",
            hostnames(old.iter().copied())
        ));
    }
    let backup = super::backup_advice(state, name).map_or(String::new(), |it| it + ", or ");
    Some(format!(
        "volume {name} was removed from the cluster, but its old data is still on {}: {backup}use it with `swarmlet \
         volume use {name} {node}`; to delete that data, run `swarmlet volume rm --node {node} {name}`",
        hostnames(old.iter().copied())
    ))
}

/// Offers the copies of a volume that its record does not name, as the end of an advice. Empty if there are none.
pub(crate) fn other_copies(state: &State, name: &str) -> String {
    let others = state
        .copies_of(name)
        .filter(|(node, copy)| !is_recorded(state, &node.id, copy));
    let others: Vec<&Node> = others.map(|(node, _)| node).collect();
    if others.is_empty() || state.volume(name).is_none() {
        return String::new();
    }
    format!(
        "; to use the volume of that name on {}, which may have different contents, run `swarmlet volume use {name} \
         {}`",
        hostnames(others.iter().copied()),
        argument(&others)
    )
}

/// The node in a command for the user, who must choose if there are several.
pub(super) fn argument<'a>(nodes: &[&'a Node]) -> &'a str {
    match nodes {
        [only] => &only.description.hostname,
        _ => "NODE",
    }
}

/// `None` if there is no copy, or if all copies reach the same data.
fn only_copy<'a>(
    state: &'a State,
    name: &str,
) -> Result<Option<(&'a Node, &'a ReportedVolume)>, String> {
    let behind: Vec<&Node> = behind(state).collect();
    if !behind.is_empty() {
        let removal = |node: &&Node| {
            let (id, host) = (&node.id, &node.description.hostname);
            format!("; if {host} is permanently lost, run `swarmlet node rm {id}`")
        };
        return Err(format!(
            "volume {name} may be on {}, whose volumes are unknown since the cluster was restored: wait until the \
             volumes are reported{}",
            hostnames(behind.iter().copied()),
            String::from_iter(behind.iter().map(removal))
        ));
    }
    let copies: Vec<_> = usable(state, name).collect();
    match copies[..] {
        [only] => Ok(Some(only)),
        _ if copies.iter().all(|(_, copy)| copy.is_shared) => Ok(None),
        _ => Err(format!(
            "volume {name} is on several nodes ({}): to choose the node that has the right data, run `swarmlet \
             volume use {name} NODE`",
            hostnames(copies.iter().map(|(node, _)| *node))
        )),
    }
}

/// The nodes whose lists are as old as the backup from which the cluster was restored.
fn behind(state: &State) -> impl Iterator<Item = &Node> {
    let lists = state.all_node_volumes();
    let outdated = lists.filter(|list| current(state, &list.node).is_none());
    outdated.filter_map(|list| state.node(&list.node))
}

fn usable<'a>(
    state: &'a State,
    name: &str,
) -> impl Iterator<Item = (&'a Node, &'a ReportedVolume)> {
    let copies = state.copies_of(name);
    copies.filter(move |(node, copy)| is_usable(state, node, copy))
}

/// Data on a server is not lost with the node for which a user gave the volume up.
fn is_usable(state: &State, node: &Node, copy: &ReportedVolume) -> bool {
    let list = state.node_volumes(&node.id);
    copy.is_shared || !list.is_some_and(|list| list.is_given_up(&copy.name))
}

/// Whether a global service mounts the volume, so that every node is meant to have one.
fn is_global(state: &State, name: &str) -> bool {
    let global = state
        .services()
        .filter(|service| service.spec.mode.is_global());
    let containers = global.flat_map(|service| &service.spec.task.containers);
    let mut mounts = containers.flat_map(|container| &container.mounts);
    mounts.any(|mount| mount.kind == MountKind::Volume && mount.source == name)
}
