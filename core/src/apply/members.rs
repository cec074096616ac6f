//! Keeps the records of members' volumes equal. `data/operations/members/mod.rs` has the design.

use std::sync::Arc;

use super::{Change, Rejection, restore};
use crate::changed::Changed;
use crate::model::{IncompleteData, Operation, PrimaryStatus, Volume};
use crate::rules::members::{MemberVolumes, is_returning};
use crate::state::State;

/// Changes the record of a volume, and those of the other members.
pub(super) fn edit_records(
    state: &mut State,
    change: Change,
    name: &str,
    edit: impl Fn(&mut Volume),
) -> Vec<Changed> {
    let members = MemberVolumes::of(state, name);
    let is_meant =
        |other: &&String| *other == name || members.is_some_and(|members| members.contains(other));
    let names: Vec<String> = state.volumes.keys().filter(is_meant).cloned().collect();
    for name in &names {
        if let Some(volume) = state.volumes.get_mut(name).map(Arc::make_mut) {
            volume.version = change.index;
            edit(volume);
        }
    }
    names.into_iter().map(Changed::Volume).collect()
}

/// Completes the record of a new member, which copies the data of the others.
pub(super) fn inherit(state: &State, volume: &mut Volume) {
    let Some(members) = MemberVolumes::of(state, &volume.name) else {
        return;
    };
    volume.incomplete = members.incomplete().cloned();
    if let Some(original) = members.original() {
        volume.data_since = Some(original.data());
        volume.last_backup.clone_from(&original.last_backup);
    }
}

/// A load changes the data of all members, so it shares them with no other operation.
pub(super) fn check_free(state: &State, new: &Operation) -> Result<(), Rejection> {
    let members = new
        .volumes
        .iter()
        .filter_map(|name| MemberVolumes::of(state, name));
    let mut others = members.flat_map(MemberVolumes::operations);
    match others.find(|other| other.is_active() && (other.loads_primary() || new.loads_primary())) {
        Some(other) => Err(Rejection::VolumeBusy {
            name: other.volumes.join(", "),
            kind: other.kind,
        }),
        None => Ok(()),
    }
}

pub(super) fn begin_load(state: &mut State, change: Change, load: &Operation) -> Vec<Changed> {
    let name = load.volumes.concat();
    let earlier = MemberVolumes::of(state, &name).and_then(MemberVolumes::certainly_incomplete);
    let earlier = earlier.filter(|earlier| earlier.is_partly_loaded).cloned();
    let incomplete = earlier.unwrap_or_else(|| IncompleteData {
        since: change.at,
        is_partly_loaded: true,
        safety_dump: load.kept_as.clone(),
    });
    edit_records(state, change, &name, |volume| {
        volume.incomplete = Some(incomplete.clone())
    })
}

pub(super) fn end_load(state: &mut State, change: Change, load: &Operation) -> Vec<Changed> {
    let (name, data) = (load.volumes.concat(), load.data.unwrap_or(change.at));
    let mut changed = edit_records(state, change, &name, |volume| {
        volume.incomplete = None;
        if volume.data() != data {
            (volume.data_since, volume.last_backup) = (Some(data), None);
        }
    });
    changed.extend(end_return(state, change, &name));
    changed
}

/// Keeps a restored cluster from loading its dump into the members of this volume.
pub(super) fn end_return(state: &mut State, change: Change, name: &str) -> Vec<Changed> {
    let name = MemberVolumes::of(state, name).map(MemberVolumes::backup_name);
    name.and_then(|name| restore::end_return(state, change, &name).ok())
        .unwrap_or_default()
}

/// Records that a restore has replaced the files of a volume. After a lost cluster, those of a member are empty.
pub(super) fn note_restore(state: &mut State, change: Change, name: &String) -> Vec<Changed> {
    let Some(database) =
        MemberVolumes::emptied_with(state, name).filter(|_| is_returning(state, name))
    else {
        if let Some(volume) = state.volumes.get_mut(name) {
            let volume = Arc::make_mut(volume);
            (volume.incomplete, volume.is_partial_copy) = (None, false);
        }
        return Vec::new();
    };
    let (awaits_dump, dumped) = (database.awaits_dump(), database.backup_name());
    let owner = MemberVolumes::of(state, name).map(|members| members.service.id.clone());
    let mut changed = Vec::new();
    if awaits_dump
        && owner.as_ref() == Some(&database.service.id)
        && database.certainly_incomplete().is_none()
    {
        let incomplete = IncompleteData {
            since: change.at,
            is_partly_loaded: false,
            safety_dump: None,
        };
        changed = edit_records(state, change, &dumped, |volume| {
            volume.incomplete = Some(incomplete.clone())
        });
    }
    if let Some(service) = owner.and_then(|id| state.service_mut(&id)) {
        if awaits_dump {
            // No member has more data than another, as in a new service.
            service.primary = PrimaryStatus::default();
        } else {
            service.primary.empty_volumes.push(name.clone());
        }
        service.primary.version = change.index;
        changed.push(Changed::Service(service.id.clone()));
    }
    changed
}
