//! The operations on volumes in the state.

use std::sync::Arc;

use super::State;
use crate::model::{Operation, OperationId, Task};

impl State {
    /// Adds the operations of a snapshot.
    #[must_use]
    pub fn with_operations(mut self, operations: Vec<Operation>) -> Self {
        let operations = operations.into_iter();
        self.operations = operations
            .map(|one| (one.id.clone(), Arc::new(one)))
            .collect();
        self
    }

    /// Finds an operation on volumes.
    #[must_use]
    pub fn operation(&self, id: &OperationId) -> Option<&Operation> {
        self.operations.get(id).map(AsRef::as_ref)
    }

    /// All operations on volumes, including those that ended recently, ordered by identifier.
    pub fn operations(&self) -> impl Iterator<Item = &Operation> {
        self.operations.values().map(AsRef::as_ref)
    }

    /// The active operation on a volume. There is at most one.
    #[must_use]
    pub fn operation_on(&self, volume: &str) -> Option<&Operation> {
        self.operations()
            .find(|one| one.is_active() && one.volumes.iter().any(|name| name == volume))
    }

    /// The operation that keeps a task from running, because it holds one of the task's volumes.
    #[must_use]
    pub fn hold_of(&self, task: &Task) -> Option<&Operation> {
        // Deciders ask this about every task in every pass, so the names of its volumes are computed last.
        self.operations()
            .find(|one| one.is_holding() && one.touches(&task.volumes()))
    }

    /// Whether the volumes of an operation still have the node that it began with.
    #[must_use]
    pub fn keeps_owner(&self, operation: &Operation) -> bool {
        let mut owners = operation.volumes.iter().map(|name| self.volume(name));
        owners.all(|volume| volume.map(|it| &it.node) == operation.source.as_ref())
    }

    /// The tasks that may have a volume of an operation mounted, on any node.
    pub fn users_of<'a>(&'a self, operation: &'a Operation) -> impl Iterator<Item = &'a Task> {
        self.tasks().filter(|task| {
            task.node.is_some() && task.is_live() && operation.touches(&task.volumes())
        })
    }
}
