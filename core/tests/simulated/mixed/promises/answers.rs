//! Promises that a rolling update of a route judges a version by its answers.

use std::collections::BTreeSet;

use swarmlet_core::model::{
    DeploymentState, FailureAction, Service, Task, TaskId, TaskState, UpdateState,
};
use swarmlet_core::state::State;

use super::{Breach, Sight, Watch};
use crate::agent::Behaviour;

#[derive(Default)]
pub(super) struct AnswersDecide {
    /// Tasks that have failed requests outside an update. An update that returns to their version finds them running.
    deployed: BTreeSet<TaskId>,
}

fn fails(task: &&Task) -> bool {
    matches!(
        Behaviour::of(task),
        Some(Behaviour::AnswersErrors | Behaviour::AnswersNothing)
    )
}

/// A rollback has to succeed during an incident too, so its answers are not checked.
fn is_rolled_back(state: &State, service: &Service) -> bool {
    state.deployments().any(|deployment| {
        deployment.state == DeploymentState::Running
            && deployment.restores.is_some()
            && deployment.spec_of(&service.spec.name).is_some()
    })
}

fn succeeded_while_failing(sight: &Sight<'_>) -> Option<Breach> {
    let succeeded = sight.before.deployments().filter(|before| {
        let now = sight.state.deployment(&before.id).map(|now| now.state);
        (before.state, now) == (DeploymentState::Running, Some(DeploymentState::Succeeded))
            && before.restores.is_none()
    });
    let is_failing = |state: &State, name: &str| {
        state
            .service_named(name)
            .is_some_and(|service| service.failed_requests.outage.is_some())
    };
    let mut specs = succeeded.flat_map(|deployment| &deployment.services);
    let spec = specs
        .find(|spec| is_failing(sight.before, &spec.name) && is_failing(sight.state, &spec.name))?;
    Some(Breach::new(
        "no deployment succeeds with a failing service",
        spec.name.clone(),
    ))
}

impl Watch for AnswersDecide {
    fn look(&mut self, sight: &Sight<'_>, breaches: &mut Vec<Breach>) {
        let state_of = |service: &Service| service.update_status.as_ref().map(|s| s.state);
        for service in sight.before.services() {
            if matches!(state_of(service), None | Some(UpdateState::Completed)) {
                let failing = sight.before.tasks_of(&service.id).filter(fails);
                self.deployed.extend(failing.map(|task| task.id.clone()));
            }
        }
        breaches.extend(succeeded_while_failing(sight));
        let ending = sight.before.services().filter_map(|before| {
            let status = sight.state.service(&before.id)?.update_status.as_ref()?;
            let has_ended = state_of(before) == Some(UpdateState::Updating)
                && status.state != UpdateState::Updating;
            has_ended.then_some((before, status))
        });
        for (service, status) in ending {
            let tasks = || sight.before.tasks_of(&service.id);
            let (old, new): (Vec<&Task>, Vec<&Task>) =
                (tasks().filter(fails)).partition(|task| service.is_outdated(task));
            let name = service.spec.name.clone();
            if status.message.contains("--update-fail-on-5xx") && new.is_empty() {
                breaches.push(Breach::new("no sound version fails for its answers", name));
                continue;
            }
            let is_checked = service.release().is_none()
                && !is_rolled_back(sight.before, service)
                && service.spec.update.failure_action() != FailureAction::Continue
                && service
                    .spec
                    .ports
                    .iter()
                    .any(|port| port.options.reads_http());
            let has_served = |task: &&Task| {
                task.status.state == TaskState::Running
                    // The answers of a task count only while it keeps its node.
                    && sight.state.task(&task.id).is_some_and(Task::is_member)
                    && !self.deployed.contains(&task.id)
                    && sight
                        .simulation
                        .served
                        .get(&task.id)
                        .is_some_and(|&requests| requests >= 200)
            };
            if status.state == UpdateState::Completed
                && is_checked
                && old.is_empty()
                && new.iter().any(has_served)
            {
                breaches.push(Breach::new("an update to a broken version fails", name));
            }
        }
    }
}

/// Promises that balancers compare only tasks that should behave alike, and hide no new task from its update.
pub(super) struct PeersAreAlike;

impl Watch for PeersAreAlike {
    fn look(&mut self, sight: &Sight<'_>, breaches: &mut Vec<Breach>) {
        for listener in swarmlet_core::endpoints::derive(sight.state).listeners {
            let service = sight.state.service(&listener.service).unwrap();
            let mut first_of_version = std::collections::BTreeMap::new();
            for endpoint in &listener.endpoints {
                let task = sight.state.task(&endpoint.task).unwrap();
                let Some(peer) = first_of_version.insert(endpoint.version, task) else {
                    continue;
                };
                let is_on_trial = service.is_updating() && !service.is_outdated(task);
                if is_on_trial || Behaviour::of(task) != Behaviour::of(peer) {
                    let promise = "only tasks of one deployed version are compared";
                    breaches.push(Breach::new(promise, task.name()));
                }
            }
        }
    }
}
