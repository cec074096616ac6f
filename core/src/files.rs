//! Removes old versions of secrets and configs.

use crate::command::Command;
use crate::model::StoredFile;
use crate::rules::file::{needs, user};
use crate::state::State;

/// Removes versions that were replaced and that nothing uses any more. A version stays while a service could return to
/// it.
#[must_use]
pub fn clean_up(state: &State) -> Vec<Command> {
    let replaced = state.files().filter(|file| file.replaced);
    let unused =
        replaced.filter(|file| !is_previous(state, file) && user(state, &file.id).is_none());
    unused
        .map(|file| Command::RemoveFile {
            id: file.id.clone(),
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
