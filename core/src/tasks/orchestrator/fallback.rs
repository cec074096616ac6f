//! Chooses the version for slots that an update has not reached, while the update is paused or waits for other
//! services.
//!
//! Such an update may stay where it is for days. If each restart, each lost node and each new slot got the new version,
//! the service would lose its healthy tasks one by one, or run ahead of its migration.

use super::slot;
use crate::model::{Service, Task, Timestamp, Version};
use crate::rules;
use crate::scheduler::dependencies;
use crate::state::State;

/// An earlier version that works, preferably the one that was deployed last. `None` if new tasks get the current
/// version.
pub(super) fn version(state: &State, service: &Service, now: Timestamp) -> Option<Version> {
    // The wait may end in this pass.
    let goes_on = || dependencies::advance(state, service).is_some();
    if !rules::slot::accepts_earlier(state, service) || goes_on() {
        return None;
    }
    let is_earlier = |task: &&Task| rules::slot::is_model(task) && service.is_outdated(task);
    let earlier = || state.tasks_of(&service.id).filter(is_earlier);
    let steady = || earlier().filter(|task| slot::is_steady(service, task, now));
    let is_deployed = |task: &&Task| slot::was_deployed(service, task);
    let model = steady().find(is_deployed).or_else(|| steady().next());
    let model = model.or_else(|| earlier().find(is_deployed))?;
    Some(model.spec_version)
}
