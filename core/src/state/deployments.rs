//! The stacks of the state, and their deployments.

use std::sync::Arc;

use super::State;
use crate::model::{Deployment, DeploymentId, Service, ServiceSpec, Staged, is_of};

impl State {
    /// Adds the deployments of a snapshot.
    #[must_use]
    pub fn with_deployments(mut self, deployments: Vec<Deployment>, staged: Vec<Staged>) -> Self {
        let deployments = deployments.into_iter();
        self.deployments = deployments
            .map(|one| (one.id.clone(), Arc::new(one)))
            .collect();
        let staged = staged.into_iter();
        self.staged = staged.map(|one| (one.id.clone(), Arc::new(one))).collect();
        self
    }

    /// Finds a deployment that has started.
    #[must_use]
    pub fn deployment(&self, id: &DeploymentId) -> Option<&Deployment> {
        self.deployments.get(id).map(AsRef::as_ref)
    }

    /// The deployments of all stacks, ordered by identifier.
    pub fn deployments(&self) -> impl Iterator<Item = &Deployment> {
        self.deployments.values().map(AsRef::as_ref)
    }

    /// The deployments of a stack, the oldest first.
    #[must_use]
    pub fn history(&self, stack: &str) -> Vec<&Deployment> {
        let all = self.deployments();
        let mut history: Vec<_> = all.filter(|one| one.stack == stack).collect();
        history.sort_by_key(|one| one.number);
        history
    }

    /// The specifications of all services, and those that deployments hold back for them.
    pub(crate) fn present_and_held_specs(&self) -> impl Iterator<Item = &ServiceSpec> {
        self.services()
            .filter(|it| !it.removing)
            .flat_map(|service| {
                let held = service.gate.as_ref().and_then(|gate| {
                    let mut all = self
                        .deployments()
                        .filter(|one| one.number == gate.deployment);
                    all.find_map(|one| one.spec_of(&service.spec.name))
                });
                held.into_iter().chain([&service.spec])
            })
    }

    /// The number that the next deployment of a stack gets.
    #[must_use]
    pub fn next_deployment(&self, stack: &str) -> u32 {
        let latest = self.history(stack).pop();
        latest.map_or(1, |latest| latest.number.saturating_add(1))
    }

    /// Finds the changes of a deployment that has not started.
    #[must_use]
    pub fn staged(&self, id: &DeploymentId) -> Option<&Staged> {
        self.staged.get(id).map(AsRef::as_ref)
    }

    /// The changes of all deployments that have not started, ordered by identifier.
    pub fn all_staged(&self) -> impl Iterator<Item = &Staged> {
        self.staged.values().map(AsRef::as_ref)
    }

    /// The services of a stack, without those that are being removed, and without one-off jobs.
    pub fn services_of(&self, stack: &str) -> impl Iterator<Item = &Service> {
        self.services()
            .filter(|service| service.spec.one_off.is_none())
            .filter(move |service| !service.removing && is_of(&service.spec.labels, stack))
    }
}
