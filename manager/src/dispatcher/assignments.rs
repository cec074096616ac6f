//! Assignments of a node: first the complete set, then the differences from what was sent.

use std::collections::{BTreeMap, BTreeSet};

use swarmlet_core::model::{
    ContainerSpec, Delivered, DependencyState, Draining, FileId, NodeId, PrimaryCheck,
    RestartHistory, Service, ServiceId, Succession, Task, TaskId, TaskState, Version,
};
use swarmlet_core::state::State;
use swarmlet_core::{assignment, local_start, reprieve, slot_data};
use swarmlet_proto::convert::pack_tasks;
use swarmlet_proto::v1;

/// Maximum number of changes in one message, the same as in Docker Swarm.
const MAX_CHANGES: usize = 100;

/// What a node has been sent.
#[derive(Debug, Default)]
pub(crate) struct Sent {
    tasks: BTreeMap<TaskId, Key>,
    services: BTreeMap<ServiceId, ServiceKey>,
    /// The secrets and configs that the node has.
    files: BTreeSet<FileId>,
}

/// The fields of a task that managers change. The other fields are fixed when the task is created, or come from the
/// agent itself and need not be sent back.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Key {
    desired: TaskState,
    restart: RestartHistory,
    draining: Option<Draining>,
    volume_identities: BTreeMap<String, String>,
    may_start_alone: Option<bool>,
    counts_starts: bool,
    primary_check: Option<PrimaryCheck>,
    dependencies: Option<DependencyState>,
    succession: Option<Succession>,
    /// The leader adds their mounts to tasks that run.
    slot_volumes: usize,
}

/// What assignments take from the service of a task.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct ServiceKey {
    version: Version,
    dependencies: Option<DependencyState>,
}

impl ServiceKey {
    fn of(state: &State, service: &Service) -> Self {
        Self {
            version: service.version,
            dependencies: reprieve::dependency_state(state, service),
        }
    }
}

impl Key {
    fn of(state: &State, task: &Task) -> Self {
        Self {
            desired: task.desired_of_node(),
            restart: task.restart,
            draining: task.draining,
            volume_identities: task.volume_identities.clone(),
            may_start_alone: local_start::may_start_alone(state, task),
            counts_starts: assignment::counts_starts(state, task),
            primary_check: assignment::primary_check(state, task).cloned(),
            dependencies: assignment::dependencies(state, task),
            succession: slot_data::succession(state, task),
            slot_volumes: task.slot_volumes().count(),
        }
    }
}

impl Sent {
    /// Returns all assignments of a node, and starts the differences from there.
    pub(crate) fn complete(&mut self, state: &State, node: &NodeId) -> v1::Assignments {
        self.tasks = assigned(state, node)
            .map(|task| (task.id.clone(), Key::of(state, task)))
            .collect();
        self.services = service_keys(state, node);
        self.files = needed(state, node);
        let (update, specs) = packed(state, assigned(state, node));
        v1::Assignments {
            version: state.version().0,
            complete: true,
            update,
            specs,
            files: delivered(state, &self.files),
            ..v1::Assignments::default()
        }
    }

    /// Whether a service has changed. Assignments contain settings of services, which change no task.
    pub(crate) fn has_outdated_service(&self, state: &State) -> bool {
        let mut services = self.services.iter();
        services.any(|(id, sent)| {
            state
                .service(id)
                .is_some_and(|service| ServiceKey::of(state, service) != *sent)
        })
    }

    /// Returns the changes since the last call, in messages of limited size. Empty if nothing has changed.
    pub(crate) fn changes(&mut self, state: &State, node: &NodeId) -> Vec<v1::Assignments> {
        let mut changes = Vec::new();
        let mut now = BTreeMap::new();
        for task in assigned(state, node) {
            let key = Key::of(state, task);
            if self.tasks.get(&task.id) != Some(&key) {
                changes.push(Change::Update(task));
            }
            now.insert(task.id.clone(), key);
        }
        let gone = self.tasks.keys().filter(|id| !now.contains_key(*id));
        changes.extend(gone.map(|id| Change::Remove(id.to_string())));
        self.tasks = now;
        self.services = service_keys(state, node);

        let needed = needed(state, node);
        let mut messages = Vec::new();
        let files = delivered(state, needed.difference(&self.files));
        if !files.is_empty() {
            // First, so that the node can start the tasks at once.
            messages.push(v1::Assignments {
                version: state.version().0,
                files,
                ..v1::Assignments::default()
            });
        }
        let mut changes = changes.into_iter().peekable();
        while changes.peek().is_some() {
            let mut message = v1::Assignments {
                version: state.version().0,
                ..v1::Assignments::default()
            };
            let mut update = Vec::new();
            for change in changes.by_ref().take(MAX_CHANGES) {
                match change {
                    Change::Update(task) => update.push(task),
                    Change::Remove(id) => message.remove.push(id),
                }
            }
            (message.update, message.specs) = packed(state, update);
            messages.push(message);
        }
        let unused = self.files.difference(&needed);
        let remove_files: Vec<String> = unused.map(ToString::to_string).collect();
        if !remove_files.is_empty() {
            messages.push(v1::Assignments {
                version: state.version().0,
                remove_files,
                ..v1::Assignments::default()
            });
        }
        self.files = needed;
        messages
    }
}

enum Change<'a> {
    Update(&'a Task),
    Remove(String),
}

fn packed<'a>(
    state: &State,
    tasks: impl IntoIterator<Item = &'a Task>,
) -> (Vec<v1::Task>, Vec<v1::TaskSpec>) {
    pack_tasks(assignment::for_node(state, tasks).iter().map(AsRef::as_ref))
}

fn assigned<'a>(state: &'a State, node: &NodeId) -> impl Iterator<Item = &'a Task> {
    state
        .tasks_on(node)
        .filter(|task| task.desired != TaskState::New)
}

fn service_keys(state: &State, node: &NodeId) -> BTreeMap<ServiceId, ServiceKey> {
    let services = assigned(state, node).filter_map(|task| state.service(&task.service));
    services
        .map(|service| (service.id.clone(), ServiceKey::of(state, service)))
        .collect()
}

/// The secrets and configs that the node's tasks need.
fn needed(state: &State, node: &NodeId) -> BTreeSet<FileId> {
    let tasks = assigned(state, node).filter(|task| task.needs_files());
    let containers = tasks.flat_map(|task| &task.spec.containers);
    let files = containers.flat_map(ContainerSpec::files);
    files.filter_map(|(_, file)| file.id.clone()).collect()
}

fn delivered<'a>(
    state: &State,
    files: impl IntoIterator<Item = &'a FileId>,
) -> Vec<v1::DeliveredFile> {
    let files = files.into_iter().filter_map(|id| state.file(id));
    files
        .map(|file| {
            let delivered = Delivered {
                content: file.spec.content.clone(),
                is_template: file.spec.is_template,
            };
            v1::DeliveredFile::new(&file.id, delivered)
        })
        .collect()
}

#[cfg(test)]
mod tests;
