//! The record of the roles in a service.

use std::sync::Arc;

use super::{Change, Outcome, Rejection, volume};
use crate::changed::Changed;
use crate::model::{PrimaryNote, PrimaryStatus, ServiceId};
use crate::state::State;

/// The service keeps its version, so that a failover does not make a user's change stale.
pub(super) fn note(state: &mut State, change: Change, note: &PrimaryNote) -> Outcome {
    let is_lost = |name: &String| {
        state
            .volume(name)
            .is_some_and(|volume| !volume.is_per_node && state.node(&volume.node).is_none())
    };
    let are_lost = note.lost_volumes.iter().all(is_lost);
    let not_found = || Rejection::ServiceNotFound(note.service.clone());
    let service = state.service_mut(&note.service).ok_or_else(not_found)?;
    if service.primary.version != note.status.version || !are_lost {
        return Err(Rejection::OutOfSequence);
    }
    let has_check = service.spec.has_primary();
    let handed_over = if has_check {
        &note.status
    } else {
        &service.primary
    };
    let handed_over = handed_over.empty_volumes.clone();
    service.primary = PrimaryStatus {
        version: change.index,
        ..note.status.clone()
    };
    let mut changed = vec![Changed::Service(note.service.clone())];
    changed.extend(mark_partial(state, change, &handed_over, !has_check));
    for name in &note.lost_volumes {
        // A removed node has no task that uses the volume, so this is not refused.
        changed.extend(volume::remove(state, name).unwrap_or_default());
    }
    Ok(changed)
}

/// Lets the member with a volume become the primary, because a user has chosen its data.
pub(super) fn trust_volume(state: &mut State, change: Change, name: &String) -> Vec<Changed> {
    let doubting = state
        .services()
        .filter(|service| service.primary.empty_volumes.contains(name));
    let ids: Vec<ServiceId> = doubting.map(|service| service.id.clone()).collect();
    for id in &ids {
        if let Some(service) = state.service_mut(id) {
            service.primary.empty_volumes.retain(|other| other != name);
            service.primary.version = change.index;
        }
    }
    let mut changed = mark_partial(state, change, std::slice::from_ref(name), false);
    changed.extend(ids.into_iter().map(Changed::Service));
    changed
}

/// Sets or clears the mark that outlasts a service.
pub(super) fn mark_partial(
    state: &mut State,
    change: Change,
    names: &[String],
    is_partial: bool,
) -> Vec<Changed> {
    let mut changed = Vec::new();
    for name in names {
        if let Some(volume) = state
            .volumes
            .get_mut(name)
            .filter(|volume| volume.is_partial_copy != is_partial)
        {
            let volume = Arc::make_mut(volume);
            (volume.is_partial_copy, volume.version) = (is_partial, change.index);
            changed.push(Changed::Volume(name.clone()));
        }
    }
    changed
}
