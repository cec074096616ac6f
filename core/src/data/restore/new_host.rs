//! The state with which one new host continues a cluster from a backup, and the return of its volumes.

use std::sync::Arc;

use super::{RestoreError, members};
use crate::model::{
    Cluster, LostVolume, Node, NodeState, NodeStatus, NodeVolumes, Returning, RuntimeKind,
    StepRepeat, Timestamp, Version,
};
use crate::operations::data_of_wal;
use crate::recovery::{self, Survivor};
use crate::rules::members::MemberVolumes;
use crate::rules::{WHOLE_RESTORES, is_in_force};
use crate::scheduler::repeated_steps;
use crate::second_servers;
use crate::state::State;

/// What the leader does next about the volumes of a backup set.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum NextReturn<'a> {
    /// The volume needs no backup any more: it was restored or removed, or a ready node has it.
    End(&'a str),
    /// The volume's node is down or gone.
    Restore(&'a LostVolume),
    /// The volume starts empty, because its service gets a dump through its primary, or coordinates one that does.
    /// The WAL of a restored database is not needed either.
    Empty(&'a LostVolume),
}

/// Returns the state of a new incarnation whose only manager is `host`. Its Raft id must be the backup's next one.
/// `set` is the location of the backup set, with the names of the volumes in it.
///
/// The tasks of the backup stay, so that completed jobs do not run again, and workers that are still there keep their
/// containers.
///
/// # Errors
/// [`RestoreError`] if this program cannot use the backup.
pub fn on_new_host(
    backup: &State,
    mut host: Node,
    set: Option<(&str, &[String])>,
    now: Timestamp,
) -> Result<State, RestoreError> {
    let mut cluster = backup.cluster().cloned().ok_or(RestoreError::NoCluster)?;
    if cluster.schema > Cluster::SCHEMA {
        return Err(RestoreError::Newer(cluster.schema));
    }
    let manager = host.manager.clone().ok_or(RestoreError::NoCluster)?;
    cluster.next_raft_id = cluster.next_raft_id.max(manager.raft_id.saturating_add(1));
    cluster.returning = set.and_then(|(set, names)| returning(backup, set, names));
    // Only a user who has the key gets here.
    cluster.is_backup_key_shown = cluster.schema >= 2;

    let now = backup.time().max(now);
    // The terms of the new log start at one, and the recorded leader of a later term would hide them.
    let mut state = backup.clone().led_by(None);
    state.cluster = Some(Arc::new(cluster));
    state.staged.clear();
    // No task of the backup is known to run.
    second_servers::limit_restored(
        &State::default(),
        state.services.values_mut().map(Arc::make_mut),
    );
    for node in state.nodes.values_mut() {
        await_report(Arc::make_mut(node), &host, now);
    }
    (host.version, host.created_at, host.status.since) = (Version::default(), now, now);
    let survivor = Survivor {
        node: host.id.clone(),
        address: manager.address,
        now,
    };
    await_volumes(&mut state, &host);
    state.nodes.insert(host.id.clone(), Arc::new(host));
    let mut state =
        recovery::go_on_alone(&state, &survivor).map_err(|_| RestoreError::NoCluster)?;
    let version = state.version();
    await_databases(&mut state);
    let left_behind = state.nodes.values_mut();
    for node in left_behind.filter(|node| node.superseded && node.version == version) {
        Arc::make_mut(node).status.message = "the swarm continues without this manager since \
             `swarmlet cluster restore`; if the node comes back, run `swarmlet leave --force` on it \
             and join it again"
            .to_owned();
    }
    Ok(state)
}

/// Holds back the services whose migrations may have to run again.
fn await_databases(state: &mut State) {
    let (before, version) = (state.clone(), state.version());
    for service in before.services() {
        let is_due =
            is_in_force(&before, WHOLE_RESTORES) && repeated_steps::applies(&before, service);
        let repeat = is_due.then_some(StepRepeat::Undecided);
        if repeat != service.step_repeat
            && let Some(service) = state.service_mut(&service.id)
        {
            (service.step_repeat, service.version) = (repeat, version);
        }
    }
}

/// The new host may have got a volume after the backup. An outdated list makes tasks wait for its report, as for that of
/// every old node. A backup without lists is from a schema without reports.
fn await_volumes(state: &mut State, host: &Node) {
    let known = state.all_node_volumes().next().map(|list| list.incarnation);
    let Some(incarnation) = known.filter(|_| host.description.runtime == RuntimeKind::Docker)
    else {
        return;
    };
    let list = NodeVolumes {
        node: host.id.clone(),
        incarnation,
        volumes: Vec::new(),
        is_partial: false,
        given_up: Vec::new(),
        removals: Vec::new(),
    };
    state.node_volumes.insert(host.id.clone(), Arc::new(list));
}

/// What the backup says about a node's health is outdated.
fn await_report(node: &mut Node, host: &Node, now: Timestamp) {
    let place = |node: &Node| (node.description.address, node.description.task_ports);
    let (state, message) = match node.status.state {
        // Probes would reach the new host, and take the old one for a host whose containers still run.
        _ if place(node) == place(host) => (NodeState::Down, "the restored host has its address"),
        NodeState::Ready => (
            NodeState::Unknown,
            "the node has not reported since the restore",
        ),
        NodeState::Unknown | NodeState::Down => return,
    };
    node.problems.clear();
    node.status = NodeStatus {
        state,
        message: message.to_owned(),
        since: now,
    };
}

fn returning(backup: &State, set: &str, names: &[String]) -> Option<Returning> {
    let (set, volumes) = (set.to_owned(), lost_volumes(backup, names));
    (!volumes.is_empty()).then_some(Returning { set, volumes })
}

/// The volumes that a new host replaces, if it has backups with these names.
#[must_use]
pub fn lost_volumes(backup: &State, names: &[String]) -> Vec<LostVolume> {
    let saved = backup.volumes().filter(|volume| {
        !volume.is_per_node
            && names.contains(&data_of_wal(backup, &volume.name).unwrap_or(volume).name)
            && MemberVolumes::emptied_with(backup, &volume.name).is_none()
    });
    let saved = saved.map(|volume| LostVolume {
        name: volume.name.clone(),
        node: volume.node.clone(),
    });
    saved.chain(members::lost_volumes(backup, names)).collect()
}

/// The next step for each volume of the backup set. A volume whose node may still report has none.
pub fn next_return(state: &State) -> impl Iterator<Item = NextReturn<'_>> {
    let returning = state.cluster().and_then(|it| it.returning.as_ref());
    let all = returning.map_or(&[][..], |returning| &returning.volumes);
    all.iter().filter_map(
        move |lost| match MemberVolumes::emptied_with(state, &lost.name) {
            Some(database) => members::next(state, database, all, lost),
            None => match (next_of_volume(state, lost)?, data_of_wal(state, &lost.name)) {
                (NextReturn::Restore(_), Some(data)) => {
                    (data.node != lost.node).then_some(NextReturn::Empty(lost))
                }
                (next, _) => Some(next),
            },
        },
    )
}

pub(super) fn next_of_volume<'a>(state: &State, lost: &'a LostVolume) -> Option<NextReturn<'a>> {
    let record = state.volume(&lost.name);
    if record.is_none_or(|record| record.node != lost.node) {
        return Some(NextReturn::End(&lost.name));
    }
    if record.is_some_and(|record| crate::volumes::unconfirmed(state, record).is_some()) {
        // A node that has yet to report may have a newer copy.
        return None;
    }
    // The host has joined again, or the volume was moved after the backup. Such data is newer than the backup.
    let is_kept = |node: &Node| {
        let list = state.node_volumes(&node.id);
        list.is_some_and(|list| !list.is_given_up(&lost.name))
    };
    let mut copies = state.copies_of(&lost.name);
    if copies.any(|(node, _)| node.is_ready() && is_kept(node)) {
        return Some(NextReturn::End(&lost.name));
    }
    match state.node(&lost.node).map(|node| node.status.state) {
        Some(NodeState::Ready) => Some(NextReturn::End(&lost.name)),
        Some(NodeState::Unknown) => None,
        Some(NodeState::Down) | None => Some(NextReturn::Restore(lost)),
    }
}
