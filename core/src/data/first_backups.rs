//! Decides which new volumes get their first backup before the next set.
//!
//! ```text
//! due ─▶ no set has a backup of that data ─▶ a small set with the marker `new-volumes`, and without the cluster
//! ```
//!
//! Such a set is never complete, so it does not count for retention, and expires with the sets of its time. The log has
//! nothing about it: the next leader finds the same volumes, and a due set includes them anyway. While a set waits for
//! its retry, first backups go into that set: a later one would hide the newer backups of the retry.
//!
//! # Invariants
//!
//! - No task stops. A volume with `x-backup: true` waits for the next set.
//! - A new generation of a known name waits for some minutes. A restore right after `volume rm` would otherwise ask whether
//!   the backup of the empty volume is meant.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::backup_schedule::{self, mounts_of, planned, recorded_backup};
use crate::backup_sets::BackupSet;
use crate::model::{BackupMethod, DeploymentState, Timestamp, Volume, is_of};
use crate::operations::live::plan_live_backup;
use crate::operations::members::{backup_record, dump_source};
use crate::rules::{DEFAULT_BACKUPS, is_in_force};
use crate::state::State;
use crate::volumes::{Presence, presence};

/// The time for a user to restore a volume that has started empty.
const RESTORED_WITHIN: Duration = Duration::from_secs(14 * 60);

/// Whether the leader may store first backups now.
#[must_use]
pub fn are_allowed(state: &State, now: Timestamp) -> bool {
    is_in_force(state, DEFAULT_BACKUPS)
        && state.writable_schedule().is_some()
        && !backup_schedule::is_paused(state, now)
        && backup_schedule::due(state, now).is_none()
}

/// The volumes without a known backup at the destination that can get one now.
#[must_use]
pub fn due(state: &State, now: Timestamp) -> BTreeMap<String, BackupMethod> {
    let Some(schedule) = state.backup_schedule().filter(|_| are_allowed(state, now)) else {
        return BTreeMap::new();
    };
    let prefix = schedule.destination.join("").to_string();
    let mut volumes = planned(state);
    volumes.retain(|name, method| {
        recorded_backup(state, name).is_none_or(|last| !last.location.starts_with(&prefix))
            && is_ready(state, name, method)
            && !is_being_deployed(state, name)
    });
    volumes
}

/// Whether a [`due`] volume needs its first backup now, given the cluster's sets.
#[must_use]
pub fn is_needed(state: &State, sets: &[BackupSet], name: &str, now: Timestamp) -> bool {
    let data = backup_record(state, name)
        .map(Volume::data)
        .unwrap_or_default();
    let mut backups = sets
        .iter()
        .flat_map(BackupSet::volumes)
        .filter(|backup| backup.0 == name);
    backups.all(|(_, content, _)| {
        content.is_some_and(|content| content.data != data) && now.since(data) >= RESTORED_WITHIN
    })
}

fn is_ready(state: &State, name: &str, method: &BackupMethod) -> bool {
    let exists = |volume| presence(state, volume) == Presence::Present;
    state.operation_on(name).is_none()
        && match method {
            BackupMethod::Live => {
                state.volume(name).is_none_or(exists) && plan_live_backup(state, name).is_ok()
            }
            BackupMethod::Dump(_) => dump_source(state, name).is_ok(),
            BackupMethod::Files => false,
        }
}

/// A backup from before the end of the deployment would lack the results of its migrations.
pub(crate) fn is_being_deployed(state: &State, name: &str) -> bool {
    let deployments = state.deployments();
    let mut running = deployments.filter(|deployment| deployment.state == DeploymentState::Running);
    running.any(|deployment| {
        mounts_of(state, name).any(|(service, _)| is_of(&service.spec.labels, &deployment.stack))
    })
}
