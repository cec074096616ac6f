//! Says what to do about data that is missing or out of reach. The backup comes first, and what loses data comes last.

use std::collections::BTreeSet;

use super::{Presence, hostnames, is_in_doubt, is_mounted, is_recorded, newer_host, presence};
use crate::backup_schedule;
use crate::model::{Node, NodeId, Returning, Volume};
use crate::primary::other_copies_of;
use crate::rules::members::MemberVolumes;
use crate::rules::{AGREEING_STAMPS, is_in_force, stamps, volume::user};
use crate::state::State;

/// How to get a volume back from its backup; `None` if the cluster knows of none.
#[must_use]
pub fn backup_advice(state: &State, name: &str) -> Option<String> {
    // A restore would take all members back to the time of the backup.
    if is_replicated(state, name) {
        return None;
    }
    let restore = restore_advice(state, name)?;
    Some(match MemberVolumes::of(state, name) {
        Some(_) => format!(
            "only if the data of all members is lost, stop their clients, start the members with empty volumes, and {restore}"
        ),
        None if is_mounted(state, name) => format!("wait until its service runs, and {restore}"),
        None => restore,
    })
}

/// Like [`backup_advice`], for a volume whose host is lost.
pub(crate) fn advice_without_host(state: &State, name: &str) -> Option<String> {
    let restore = backup_advice(state, name)?;
    Some(match is_mounted(state, name) {
        true => format!("{}; then {restore}", release_advice(state, name)),
        false => restore,
    })
}

/// How to get a task for a volume with driver options whose host is lost. Only a running task can take its backup.
#[must_use]
pub fn release_advice(state: &State, name: &str) -> String {
    let mut mounts = backup_schedule::mounts_of(state, name);
    let device = mounts.find_map(|(_, mount)| mount.options.volume.driver.options.get("device"));
    let device = device.filter(|path| path.starts_with('/'));
    let first = device.map(|path| format!("make sure that its new host has {path}, and "));
    format!(
        "{}run `swarmlet volume rm {name}`",
        first.unwrap_or_default()
    )
}

fn restore_advice(state: &State, name: &str) -> Option<String> {
    let command = format!("swarmlet volume restore {name}");
    if let Some(it) = returning(state, name) {
        return Some(format!("restore its backup with `{command} {}`", it.set));
    }
    let schedule = state.backup_schedule();
    // Backups from before an upgrade are not in the record.
    let is_in_set = schedule
        .is_some_and(|it| it.last_good.as_ref().is_some_and(|set| set.volumes > 0))
        && schedule.is_some_and(|schedule| schedule.missing_set().is_none())
        && backup_schedule::is_marked(state, name);
    let volume = state.volume(name);
    let Some(last) = volume.and_then(|volume| backup_schedule::last_backup(state, volume)) else {
        return is_in_set.then(|| format!("restore its last scheduled backup with `{command}`"));
    };
    let is_default = schedule.is_some_and(|it| {
        let destination = it.destination.to_string();
        last.location
            .starts_with(&format!("{}/", destination.trim_end_matches('/')))
    });
    let how = match last.location.as_str() {
        "" if is_in_set => {
            format!("`{command} FILE`; omit FILE to restore the last scheduled backup")
        }
        "" => format!("`{command} FILE`"),
        _ if is_default => format!("`{command}`"),
        location => format!("`{command} {location}`"),
    };
    let latest = schedule
        .and_then(|schedule| schedule.wal_of(name))
        .and_then(|status| status.ranges.last());
    Some(
        match latest.filter(|range| is_default && range.to > last.at) {
            Some(range) => format!("restore its state from {} or later with {how}", range.to),
            None => format!("restore its backup from {} with {how}", last.at),
        },
    )
}

/// Why a left-over copy must not be deleted. The advice to delete it may be from before the current copy was lost.
#[must_use]
pub fn hinders_removal(state: &State, name: &str, node: &NodeId) -> Option<String> {
    let (volume, copy) = (state.volume(name)?, state.reported_volume(node, name)?);
    let is_available = state.node(&volume.node).is_some_and(Node::is_ready)
        && !volume.is_lost()
        && matches!(
            presence(state, volume),
            Presence::Present | Presence::Unknown
        );
    let host = &state.node(node)?.description.hostname;
    (!is_available && !copy.is_shared && !is_recorded(state, node, copy)).then(|| {
        format!(
            "the copy of volume {name} on {host} may be the last one, because the copy that tasks used on {} is not \
             available: first recover the volume, or remove it from the cluster; to see its state, run `swarmlet volume ls`",
            volume.hostname
        )
    })
}

/// The ways to the data of a volume that tasks cannot use. `other` is the way without a backup, if there is one.
pub(crate) fn remedy(state: &State, name: &str, other: Option<&str>) -> String {
    let node = state.volume(name).and_then(|it| state.node(&it.node));
    let backup = match returning(state, name) {
        Some(it) => Some(format!(
            "wait while the cluster restores it from its backup in {}",
            it.set
        )),
        None if node.is_some_and(Node::is_ready) => backup_advice(state, name),
        None => advice_without_host(state, name),
    };
    if node.is_some_and(|node| !node.is_ready() && node.rebooting_since().is_some()) {
        return "wait until that host has rebooted; if it does not return, see `swarmlet doctor`"
            .to_owned();
    }
    if let Some(node) = node.filter(|it| !it.is_ready() && it.host_answers()) {
        // All other commands are refused while a task may write there.
        let id = &node.id;
        let then = backup.map_or(String::new(), |it| format!("; then {it}"));
        return format!(
            "start swarmlet on that node, which is still reachable; if a new host has its name and address, joining \
             that host is enough; to join it again with its data, on that node \
             first run `swarmlet leave --force`; to remove it, stop swarmlet and the container there, then run \
             `swarmlet node rm --force {id}`{then}"
        );
    }
    if backup.is_none() && is_replicated(state, name) {
        return member_remedy(name, node);
    }
    // The old hosts of a drill belong to the real cluster.
    match (backup, other.filter(|_| !state.is_drill())) {
        (Some(backup), Some(other)) => {
            format!("{backup}; to keep the data written after the backup, {other}")
        }
        (Some(backup), None) => backup,
        (None, Some(other)) => other.to_owned(),
        (None, None) => format!("restore it with `swarmlet volume restore {name} FILE`"),
    }
}

/// Whether a volume belongs to a member, and another member of its service still has the data.
pub(crate) fn is_replicated(state: &State, name: &str) -> bool {
    other_copies_of(state, name).into_iter().any(|volume| {
        state.node(&volume.node).is_some()
            && matches!(
                presence(state, volume),
                Presence::Present | Presence::Unknown
            )
    })
}

/// How a member of a service with a primary gets its data from the others. `node` is that of its volume.
fn member_remedy(name: &str, node: Option<&Node>) -> String {
    match node {
        None => "the member starts elsewhere and copies the data once its service has a primary"
            .to_owned(),
        Some(node) if node.is_ready() => format!(
            "to let the member copy the data from the primary again, run `swarmlet volume rm {name}`"
        ),
        Some(Node { id, manager, .. }) => {
            let demotion = manager
                .as_ref()
                .map(|_| format!("run `swarmlet node demote {id}`; then "));
            format!(
                "the member continues when that node returns; to rebuild it from the primary on another node instead, {}run `swarmlet node rm {id}`",
                demotion.unwrap_or_default()
            )
        }
    }
}

/// Why a volume is in doubt, and what to do; `None` if it is not.
pub(crate) fn doubt(state: &State, name: &str) -> Option<String> {
    let volume = state.volume(name).filter(|it| is_in_doubt(state, it))?;
    let node = state.node(&volume.node);
    let host = node.map_or(&volume.hostname, |it| &it.description.hostname);
    let cause = newer_host(state, volume).map_or(String::new(), |newer| {
        format!(", because tasks have used it on {newer} since the cluster's backup")
    });
    let choices = choices(state, volume);
    Some(format!(
        "volume {name} may be outdated on {host}{cause}: {choices}"
    ))
}

/// The commands that end the doubt about a volume.
pub(crate) fn choices(state: &State, volume: &Volume) -> String {
    let (name, remedy) = (&volume.name, remedy(state, &volume.name, None));
    let home = stamps::copy_at_home(state, volume).filter(|(node, copy)| {
        is_in_force(state, AGREEING_STAMPS) && stamps::is_current(state, volume, node, copy)
    });
    let keep = home.map_or(String::new(), |(node, _)| {
        let host = &node.description.hostname;
        format!("; to keep the copy on {host}, run `swarmlet volume use {name} {host}`")
    });
    if let Some(newer) = newer_host(state, volume) {
        let switch = switch(state, volume, newer);
        return format!("{switch}; if that copy is lost, {remedy}{keep}");
    }
    let nodes = state.copies_of(name).map(|(node, _)| node);
    let is_other = |node: &&Node| home.is_none_or(|(home, _)| home.id != node.id);
    let others: Vec<&Node> = nodes.filter(is_other).collect();
    let other = match others[..] {
        [] => String::new(),
        _ => format!(
            "; to use the copy on {}, {}",
            hostnames(others.iter().copied()),
            switch(state, volume, super::search::argument(&others))
        ),
    };
    format!(
        "compare the volume's files on each node listed by `swarmlet volume ls --copies`{keep}{other}; if no \
        copy is right, {remedy}"
    )
}

/// How to choose another copy than the one that tasks may still use.
fn switch(state: &State, volume: &Volume, host: &str) -> String {
    let choose = format!("`swarmlet volume use {} {host}`", volume.name);
    if user(state, volume).is_none() {
        return format!("run {choose}");
    }
    let tasks = state.tasks_on(&volume.node).filter(|task| task.is_live());
    let users = tasks.filter(|task| task.volumes().contains(&volume.name));
    let counts: BTreeSet<String> = users.map(|it| format!("{}=0", it.service_name)).collect();
    let counts = Vec::from_iter(counts).join(" ");
    format!(
        "run `swarmlet service scale {counts}`; then run {choose}; then scale the services up again"
    )
}

/// The restore of the cluster that has yet to fetch this volume.
fn returning<'a>(state: &'a State, name: &str) -> Option<&'a Returning> {
    let returning = state.cluster()?.returning.as_ref();
    returning.filter(|it| it.volumes.iter().any(|lost| lost.name == name))
}
