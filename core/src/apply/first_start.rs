//! Records when the first step or task of a deployment has started, which is the time that undoes its migration.
//!
//! The node reads its own clock before the start. The time of its report would not do: a report may arrive after the
//! migration has committed. A task that may have run at an unknown time counts from the acceptance of the deployment.

use std::sync::Arc;

use crate::changed::Changed;
use crate::model::{
    Deployment, DeploymentState, Node, ProblemKind, Task, TaskId, TaskState, TaskStatus,
};
use crate::rules;
use crate::state::State;

/// Follows a report. `before` is the status that it has replaced.
pub(super) fn note(state: &mut State, id: &TaskId, before: &TaskStatus) -> Option<Changed> {
    let task = state.task(id)?;
    let container = task.status.container.as_ref();
    let may_have_run =
        container.is_some() || matches!(task.status.state, TaskState::Failed | TaskState::Orphaned);
    if before.container.is_some()
        || !may_have_run
        || !rules::is_in_force(state, Deployment::FIRST_START_SCHEMA)
    {
        return None;
    }
    let deployment = deployment_of(state, task)?;
    let has_wrong_clock = |node: &Node| {
        node.problems
            .iter()
            .any(|problem| matches!(problem.kind, ProblemKind::Clock { .. }))
    };
    let reported = container
        .and_then(|container| container.started_after)
        .filter(|_| !state.nodes().any(has_wrong_clock));
    let start = reported.unwrap_or(deployment.before_acceptance());
    if deployment.first_start.is_some_and(|known| known <= start) {
        return None;
    }
    let id = deployment.id.clone();
    let deployment = Deployment {
        first_start: Some(start),
        ..deployment.clone()
    };
    state.deployments.insert(id.clone(), Arc::new(deployment));
    Some(Changed::Deployment(id))
}

/// The deployment that has changed the service of a task or a step, and was running when the task was created.
fn deployment_of<'a>(state: &'a State, task: &Task) -> Option<&'a Deployment> {
    let mut service = state.service(&task.service)?;
    if let Some(one_off) = &service.spec.one_off {
        service = state
            .service(&one_off.parent)
            .filter(|_| one_off.step.is_some())?;
    }
    let was_running = |one: &&Deployment| {
        one.started_at <= task.created_at
            && one.ended_at.is_none_or(|end| task.created_at <= end)
            && one.has_changed(&service.spec.name)
    };
    let deployment = state
        .deployments()
        .filter(was_running)
        .max_by_key(|one| one.number)?;
    // The first tasks of a deployment that has ended without a time may have run before the upgrade.
    (deployment.state == DeploymentState::Running || deployment.first_start.is_some())
        .then_some(deployment)
}
