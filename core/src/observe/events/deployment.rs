//! Events of deployments.

use super::{Action, Draft};
use crate::model::{Deployment, DeploymentState};

/// A record of what already ran begins and ends in one log entry, and is no news.
pub(super) fn started(deployment: &Deployment) -> Option<Draft> {
    let draft = Draft::new(Action::Create).with("number", &deployment.number);
    let draft = draft.with("user", &deployment.user);
    (deployment.state == DeploymentState::Running).then(|| match deployment.restores {
        Some(number) => draft.because(format!("rollback to deployment {number}")),
        None => draft,
    })
}

pub(super) fn changed(before: &Deployment, after: &Deployment) -> Option<Draft> {
    let draft = Draft::new(Action::Update).with("number", &after.number);
    let draft = draft.changed(["state.old", "state.new"], &before.state, &after.state);
    let failure = after.failure.as_ref();
    let failure = failure.filter(|_| before.failure != after.failure);
    (before.state != after.state || failure.is_some())
        .then(|| draft.because(failure.map_or("", |failure| &failure.reason)))
}
