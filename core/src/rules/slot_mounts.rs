//! Keeps the volumes that the cluster has given to a database. No file or command of a user contains their mounts.

use std::borrow::Cow;

use crate::model::ServiceSpec;
use crate::state::State;

/// Adds the slot mounts of the present specification, except where `spec` stores that path elsewhere.
pub(crate) fn keep(state: &State, present: &ServiceSpec, spec: &mut ServiceSpec) {
    if super::is_in_force(state, super::SLOT_DATA)
        && let Cow::Owned(task) = spec.task.with_slot_mounts_of(&present.name, &present.task)
    {
        spec.task = task.into();
    }
}

/// Gives each slot a named volume at a path of the container `owner`.
pub(crate) fn add(spec: &mut ServiceSpec, owner: &str, path: &str) {
    if let Some(task) = spec.task.with_slot_mount(&spec.name, owner, path) {
        spec.task = task.into();
    }
}
