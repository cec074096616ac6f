//! The instances of stacks in the state.

use std::sync::Arc;

use super::State;
use crate::model::{DeploymentId, NAMESPACE_LABEL, Service, StackInstance, StackPhase};

impl State {
    /// Adds the instances of a snapshot.
    #[must_use]
    pub fn with_stacks(mut self, stacks: Vec<StackInstance>) -> Self {
        let stacks = stacks.into_iter();
        self.stacks = stacks
            .map(|stack| (stack.id.clone(), Arc::new(stack)))
            .collect();
        self
    }

    /// The instances of all stacks, ordered by identifier. A stack gets one with its first deployment under schema 6.
    pub fn stacks(&self) -> impl Iterator<Item = &StackInstance> {
        self.stacks.values().map(AsRef::as_ref)
    }

    /// Finds an instance.
    #[must_use]
    pub fn stack(&self, id: &DeploymentId) -> Option<&StackInstance> {
        self.stacks.get(id).map(AsRef::as_ref)
    }

    /// Finds the instance of a stack that is in this phase.
    #[must_use]
    pub fn stack_named(&self, name: &str, phase: StackPhase) -> Option<&StackInstance> {
        self.stacks()
            .find(|stack| stack.phase == phase && stack.name == name)
    }

    /// The instance to which a service belongs. A one-off job belongs to that of its parent.
    #[must_use]
    pub fn stack_of(&self, service: &Service) -> Option<&StackInstance> {
        let job = service.spec.one_off.as_ref();
        let parent = job.and_then(|job| self.service(&job.parent));
        let name = parent.unwrap_or(service).spec.labels.get(NAMESPACE_LABEL)?;
        let deleting = self.stack_named(name, StackPhase::Deleting);
        deleting
            .filter(|_| service.removing)
            .or_else(|| self.stack_named(name, StackPhase::Running))
    }

    /// Whether a service belongs to a stack that expires.
    #[must_use]
    pub fn is_in_preview(&self, service: &Service) -> bool {
        self.stack_of(service)
            .is_some_and(|stack| stack.expiry.is_some())
    }

    /// Whether a preview has created the volume of this name.
    #[must_use]
    pub fn is_volume_of_preview(&self, name: &str) -> bool {
        let record = self.volume(name);
        let previews = self.stacks().filter(|stack| stack.expiry.is_some());
        previews.flat_map(|stack| &stack.volumes).any(|volume| {
            volume.name == name && record.is_none_or(|record| volume.is_recorded_in(record))
        })
    }

    /// Stops the count of each preview until its next deployment. Leases end, because they may be from another clock.
    pub(crate) fn suspend_expiries(&mut self) {
        for stack in self.stacks.values_mut().map(Arc::make_mut) {
            stack.backups.clear();
            if let Some(expiry) = &mut stack.expiry {
                expiry.is_suspended = true;
            }
        }
    }
}
