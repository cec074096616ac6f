//! Removes old versions of secrets and configs.

use std::collections::BTreeSet;

use crate::command::Command;
use crate::model::{Deployment, DeploymentState, FileId, StoredFile};
use crate::rules::file::{MAX_TOTAL_BYTES, needs, user};
use crate::state::State;

/// Removes versions that were replaced and that nothing uses any more. A version stays while a service or a stack could
/// return to it.
#[must_use]
pub fn clean_up(state: &State) -> Vec<Command> {
    let kept = in_history(state);
    let replaced = state.files().filter(|file| file.replaced);
    let unused = replaced.filter(|file| {
        !kept.contains(&file.id) && !is_previous(state, file) && user(state, &file.id).is_none()
    });
    unused
        .map(|file| Command::RemoveFile {
            id: file.id.clone(),
        })
        .collect()
}

/// The versions that deployments have used. History must not take the room of the next deployment: once half of it is in
/// use, only the last success of each stack keeps its versions.
fn in_history(state: &State) -> BTreeSet<&FileId> {
    let bytes: usize = state.files().map(|file| file.spec.content.0.len()).sum();
    let is_last_success = |one: &Deployment| {
        let mut history = state.history(&one.stack).into_iter();
        let last = history.rfind(|other| other.state == DeploymentState::Succeeded);
        last.is_some_and(|last| last.id == one.id)
    };
    let good = state.deployments().filter(|one| one.failure.is_none());
    let kept = good.filter(|one| bytes <= MAX_TOTAL_BYTES / 2 || is_last_success(one));
    kept.flat_map(|one| {
        let used = one
            .services
            .iter()
            .chain(&one.others)
            .flat_map(|spec| spec.files());
        used.filter_map(|(_, _, id)| id).chain(&one.files)
    })
    .collect()
}

fn is_previous(state: &State, file: &StoredFile) -> bool {
    let services = state.services().filter(|service| !service.removing);
    let mut previous = services.filter_map(|service| service.previous_spec.as_ref());
    previous.any(|spec| needs(spec, &file.id))
}

#[cfg(test)]
mod tests;
