//! Decides where the files of a volume are read or written while its tasks run: for a live backup, or for `--path`.
//!
//! A volume with a driver or options has its files on a node only while a container there uses it.

use super::plan::{Plan, Refused, check_certain, idle_reason, owner, refuse};
use crate::backup_schedule::{marked, mounts_of};
use crate::model::{BackupMethod, Database, Node, OperationKind, TaskState};
use crate::rules::{LIVE_BACKUPS, is_in_force};
use crate::state::State;
use crate::volumes::is_mounted;

/// The known database that any service keeps in a volume.
#[must_use]
pub fn database_in(state: &State, name: &str) -> Option<Database> {
    mounts_of(state, name).find_map(|(service, mount)| service.spec.database_in(&mount.source))
}

/// Refuses to restore a volume from another one that is known to have a different kind of data.
///
/// # Errors
/// One of the two names is probably a mistake.
pub fn check_same_kind(state: &State, name: &str, from: &str) -> Result<(), Refused> {
    let marks = marked(state);
    let content = |name: &str| match database_in(state, name) {
        Some(database) => Some((
            Some(database.pair()),
            format!("the data of {}", database.name),
        )),
        None => {
            (marks.get(name) == Some(&BackupMethod::Live)).then(|| (None, "plain files".to_owned()))
        }
    };
    let Some(((own, own_text), (other, other_text))) = content(name).zip(content(from)) else {
        return Ok(());
    };
    // A database without a built-in dump may read that of a relative.
    let has_other_pair = own
        .flatten()
        .zip(other.flatten())
        .is_some_and(|(own, other)| own != other);
    refuse((own.is_some() != other.is_some() || has_other_pair).then(|| {
        format!("volume {name} has {own_text}, but volume {from} has {other_text}: check both names with `swarmlet volume ls`")
    }))
}

/// Whether a task that mounts a volume runs on a node.
fn runs_on(state: &State, name: &str, node: &Node) -> bool {
    let mut running = state
        .tasks_on(&node.id)
        .filter(|task| task.status.state == TaskState::Running);
    running.any(|task| {
        let mut mounts = task
            .spec
            .containers
            .iter()
            .flat_map(|container| &container.mounts);
        let service = state.service(&task.service).filter(|_| task.is_member());
        service.is_some_and(|service| {
            mounts.any(|mount| service.volume_of_slot(&mount.source, task.slot) == name)
        })
    })
}

/// The node that has the files of a volume now.
///
/// # Errors
/// There is none, or a restore is replacing the files.
pub fn live_node<'a>(state: &'a State, name: &str) -> Result<&'a Node, Refused> {
    let is_restored = state
        .operation_on(name)
        .is_some_and(|other| other.kind == OperationKind::Restore);
    refuse(is_restored.then(|| idle_reason(state, name)))?;
    let is_mounted = is_mounted(state, name);
    let mut nodes = if is_mounted && state.volume(name).is_none() {
        // A node may have an older local volume of this name. In a drill, a local one stands for the shared one.
        let is_shared = |node: &Node| {
            state
                .reported_volume(&node.id, name)
                .is_none_or(|copy| copy.is_shared || state.is_drill())
        };
        Vec::from_iter(
            state
                .nodes()
                .filter(|node| node.is_ready() && is_shared(node)),
        )
    } else {
        check_certain(state, [name.to_owned()].into_iter())?;
        vec![owner(state, name)?]
    };
    nodes.retain(|node| !is_mounted || runs_on(state, name, node));
    let node = nodes
        .into_iter()
        .max_by_key(|node| node.description.schema)
        .ok_or_else(|| {
            Refused(format!(
                "Docker mounts volume {name} only for a running task, but {}",
                idle_reason(state, name)
            ))
        })?;
    refuse((!can_copy_live(state, node)).then(|| {
        format!(
            "this needs a newer version of swarmlet on {} and on all managers: finish the upgrade",
            node.description.hostname
        )
    }))?;
    Ok(node)
}

/// Whether a node and all managers know the requests for volumes that are in use.
#[must_use]
pub fn can_copy_live(state: &State, node: &Node) -> bool {
    is_in_force(state, LIVE_BACKUPS) && node.description.schema >= LIVE_BACKUPS
}

/// Chooses the node for a live backup. That needs no operation, so it delays no move from a terminating host.
///
/// # Errors
/// The volume has a database, or no node has its files.
pub fn plan_live_backup<'a>(state: &'a State, name: &str) -> Result<&'a Node, Refused> {
    refuse(database_in(state, name).map(|database| {
        let dump = database.pair().unwrap_or("COMMAND");
        format!(
            "volume {name} has the data of {}, which a live backup would copy inconsistently: make a dump instead, with \
             --dump {dump} or x-backup",
            database.name
        )
    }))?;
    live_node(state, name)
}

/// Plans the restore of a path. The operation stops no task, and only keeps other operations away.
///
/// # Errors
/// The volume has a database, or no node has its files.
pub fn plan_path_restore<'a>(state: &'a State, name: &str) -> Result<(Plan, &'a Node), Refused> {
    refuse(database_in(state, name).map(|database| {
        format!(
            "volume {name} has the data of {}, and single files would damage that database: restore the whole volume, \
             or get the data with `swarmlet volume export {name} >FILE`",
            database.name
        )
    }))?;
    let plan = Plan {
        kind: OperationKind::Load,
        volumes: vec![name.to_owned()],
        source: state.volume(name).map(|volume| volume.node.clone()),
        target: None,
    };
    Ok((plan, live_node(state, name)?))
}

/// Plans to add the files that only the copy on `other` has. It returns the volume's node, and the identity of that copy.
///
/// # Errors
/// There is no such copy, or the volume has a database, whose files must match each other.
pub fn plan_missing_files<'a>(
    state: &'a State,
    name: &str,
    other: &Node,
) -> Result<(Plan, &'a Node, String), Refused> {
    let (plan, home) = plan_path_restore(state, name)?;
    let host = &other.description.hostname;
    let copy = state
        .reported_volume(&other.id, name)
        .filter(|_| other.id != home.id);
    let has_dump = matches!(marked(state).get(name), Some(BackupMethod::Dump(_)));
    let reason = match copy {
        _ if has_dump => format!("volume {name} has a database, which cannot take single files"),
        None => {
            format!("{host} has no unused copy of volume {name}: see `swarmlet volume ls --copies`")
        }
        Some(_) if !other.is_ready() => format!("node {host} is not ready: see `swarmlet node ls`"),
        Some(_) if home.description.schema < crate::rules::ABANDONED_COPIES => {
            format!(
                "the version of swarmlet on {} cannot add files: upgrade it",
                home.description.hostname
            )
        }
        Some(copy) => return Ok((plan, home, copy.identity.clone())),
    };
    Err(Refused(reason))
}

/// Plans an operation that only [keeps the sets](crate::backup_sets::is_being_read) while a backup is exported.
#[must_use]
pub fn plan_export() -> Plan {
    Plan {
        kind: OperationKind::Verify,
        ..super::plan_question()
    }
}
