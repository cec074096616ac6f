//! The history of a stack: the order of its commands, and the deployments that it keeps.

use super::Rejection;
use crate::model::{
    Applied, AppliedAction, Deployment, DeploymentId, DeploymentState, StackBuild, Timestamp,
};
use crate::rules::is_in_force;
use crate::state::State;

/// Refuses a command if one that began later has already started a deployment. Otherwise the slower of two builds would
/// win, although it has the older code.
pub(super) fn check_order(
    state: &State,
    stack: &str,
    began_at: Timestamp,
) -> Result<(), Rejection> {
    let mut history = state.history(stack).into_iter();
    match history.rfind(|one| one.provenance.began_at > Some(began_at)) {
        None => Ok(()),
        Some(later) => Err(Rejection::Overtaken {
            stack: stack.to_owned(),
            number: later.number,
            user: later.user.clone(),
        }),
    }
}

/// Whether a deployment that starts now wins over the command of a build: that began earlier, and has no verdict.
pub(super) fn overtakes(state: &State, new: &Deployment, build: &StackBuild) -> bool {
    let began_at = Some(build.began_at);
    let is_its_end =
        |one: &&Deployment| one.provenance.began_at == began_at && one.ended_at.is_some();
    build.stack == new.stack
        && began_at < new.provenance.began_at
        && !state.history(&new.stack).iter().any(is_its_end)
}

/// The deployments that a stack no longer keeps. At most `3 * KEPT + 1` remain.
pub(super) fn surplus(state: &State, stack: &str) -> Vec<DeploymentId> {
    let history = state.history(stack);
    let is_good = |one: &&&Deployment| one.state == DeploymentState::Succeeded;
    let mut kept = Vec::from_iter(history.iter().rfind(is_good));
    kept.extend(history.iter().rev().take(Deployment::KEPT));
    if is_in_force(state, 3) {
        let versions = history.chunk_by(|before, one| repeats(before, one));
        for attempts in versions.rev().take(Deployment::KEPT) {
            // If the change itself has failed, a rollback needs the retry that succeeded.
            let success = attempts.iter().find(|one| one.failure.is_none());
            kept.extend(attempts.first().into_iter().chain(success));
        }
    }
    let old = history
        .iter()
        .filter(|one| kept.iter().all(|it| it.id != one.id));
    old.map(|one| one.id.clone()).collect()
}

/// Whether a deployment leads to the same stack as the one before. It may have undone a change by hand.
fn repeats(before: &Deployment, one: &Deployment) -> bool {
    let is_update = |it: &Applied| it.kind == "service" && it.action == AppliedAction::Updated;
    one.applied.iter().all(is_update) && one.has_specs_of(before)
}
