//! Says what a restore on a new host has not brought back.

use std::collections::BTreeSet;
use std::time::Duration;

use crate::backup_schedule;
use crate::images::backups::{in_use, returning};
use crate::images::copies_of;
use crate::model::{NAMESPACE_LABEL, Node, NodeState, Service, Timestamp, Volume};
use crate::rules::members::{backup_name, is_returning};
use crate::state::State;
use crate::volumes::is_mounted;
use crate::{host_paths, stacks, volumes, wal};

/// Data that only a node from before the restore has. Each text says what to do.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Stranded {
    /// Volumes and images that should have come from the backup.
    pub missing: Vec<String>,
    /// Volumes that were not meant to have a backup.
    pub unsaved: Vec<String>,
    /// Whether one of these nodes may still reconnect.
    pub may_return: bool,
}

/// The data of services that is neither on a node of this incarnation, nor on its way.
#[must_use]
pub fn stranded(state: &State) -> Stranded {
    let mut found = Stranded::default();
    if state
        .cluster()
        .is_none_or(|cluster| cluster.incarnation == 0)
    {
        return found;
    }
    let unprotected = state
        .backup_schedule()
        .map(|_| backup_schedule::unprotected(state));
    let is_unprotected = |name: &str| unprotected.iter().flatten().any(|data| data.name == name);
    for node in state.nodes().filter(|node| is_silent(state, node)) {
        for record in host_paths::on_node(state, node).filter(|record| is_unprotected(&record.path))
        {
            found.may_return |= node.status.state == NodeState::Unknown;
            let (place, advice) = (host_paths::place(record), host_paths::advice(record));
            found
                .missing
                .push(format!("{place}, without a backup: {advice}"));
        }
    }
    for volume in state.volumes().filter(|volume| is_stranded(state, volume)) {
        let (name, host) = (&volume.name, &volume.hostname);
        let node = state.node(&volume.node);
        found.may_return |= node.is_some_and(|node| node.status.state == NodeState::Unknown);
        let empty = format!("to start with an empty volume, run `swarmlet volume rm {name}`");
        let text = match volumes::advice_without_host(state, name) {
            Some(restore) if is_mounted(state, name) => {
                format!(
                    "volume {name} of {host} has driver options, so it is not restored: {restore}"
                )
            }
            Some(restore) => format!("volume {name} of {host} is not restored: {restore}; {empty}"),
            // The state in a set of an early release has no record of that set.
            None if backup_schedule::should_have_backup(state, name) => format!(
                "volume {name} of {host} is not restored: if `swarmlet cluster backups ls` lists a backup of it, run \
                 `swarmlet volume restore {name}`; {empty}"
            ),
            None => format!(
                "volume {name} is only on {host}, which has not reconnected, and has no backup: {empty}"
            ),
        };
        if backup_schedule::should_have_backup(state, name) || is_unprotected(name) {
            found.missing.push(text);
        } else {
            found.unsaved.push(text);
        }
    }
    let schedule = state.backup_schedule();
    let record = schedule.and_then(|schedule| schedule.latest_state.as_ref());
    // A set gets its state only after its images, but the latest state does not wait for them.
    if record.is_some_and(|record| !record.origin.is_empty()) {
        for (name, mut blobs) in in_use(&stacks::without_previews(state)) {
            blobs.retain(|digest| returning(state, digest).is_none());
            if copies_of(state, blobs.into_iter()) == 0 {
                let text = format!("{name} has no backup: push or deploy it again");
                found.missing.push(text);
            }
        }
    }
    found
}

/// The line of a plan for the secrets of a database's stack that have changed since its dump. A restore sets only the
/// passwords in the database's own variables.
#[must_use]
pub fn newer_secrets(state: &State, volume: &str, dumped_at: Timestamp) -> Option<String> {
    let mut services = state
        .services()
        .filter(|service| service.needs_volume(volume));
    let database = services.find(|service| {
        let mut servers = service.spec.database_servers().into_iter();
        servers.any(|server| !server.is_cache())
    })?;
    let names = |service: &Service| {
        let containers = service.spec.task.containers.iter();
        let used = containers.flat_map(|container| &container.secrets);
        let files = used.filter_map(|reference| state.file(reference.id.as_ref()?));
        let newer = files.filter(|file| file.created_at > dumped_at.after(Duration::from_secs(1)));
        BTreeSet::from_iter(newer.map(|file| &*file.spec.name))
    };
    let stack = state.services_of(database.spec.labels.get(NAMESPACE_LABEL)?);
    let newer = &BTreeSet::from_iter(stack.flat_map(names)) - &names(database);
    (!newer.is_empty() && wal::status(state, volume).is_none()).then(|| {
        format!(
            "keep the passwords of the backup in volume {volume}: if one is in {}, which changed later, set it again in \
             the database",
            Vec::from_iter(newer).join(", ")
        )
    })
}

/// Whether a node has not reported since the restore.
fn is_silent(state: &State, node: &Node) -> bool {
    !node.is_ready() && volumes::current(state, &node.id).is_none()
}

fn is_stranded(state: &State, volume: &Volume) -> bool {
    let node = state.node(&volume.node);
    let mut services = state.services().filter(|service| !service.removing);
    !volume.is_per_node
        && node.is_none_or(|node| is_silent(state, node))
        && !is_returning(state, &volume.name)
        && !is_returning(state, &backup_name(state, &volume.name))
        && !volumes::is_replicated(state, &volume.name)
        && services.any(|service| service.needs_volume(&volume.name))
}
