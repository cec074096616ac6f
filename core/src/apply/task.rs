//! Commands about tasks.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::{
    Change, Outcome, Rejection, failure, first_start, host_path, operation, release, restarts,
    slot_data, volume,
};
use crate::changed::Changed;
use crate::command::NewTask;
use crate::model::{
    Draining, NodeId, NodeState, Operation, PortSpec, Property, Service, Shared, Task, TaskId,
    TaskSpec, TaskState, TaskStatus, Timestamp, Version,
};
use crate::rules::network::task_networks;
use crate::rules::{self, placement, slot};
use crate::state::State;

pub(super) fn create(state: &mut State, change: Change, new: &NewTask) -> Outcome {
    if state.task(&new.id).is_some() {
        return Err(Rejection::TaskExists(new.id.clone()));
    }
    let service = state
        .service(&new.service)
        .filter(|service| !service.removing)
        .ok_or_else(|| Rejection::ServiceNotFound(new.service.clone()))?;
    let stable = rules::release::stable_spec(service, new.spec_version);
    let mut model = None;
    if new.spec_version != service.spec_version && stable.is_none() {
        // Without a model, the decision was based on a specification that has been replaced since.
        let found = slot::model(state, service, new.spec_version);
        model = Some(found.ok_or(Rejection::OutOfSequence)?);
    }
    let malformed = |what| Err(Rejection::MalformedTask(new.id.clone(), what));
    if new.slot == 0 {
        return malformed("slot numbers start at 1");
    }
    if !matches!(new.desired, TaskState::Ready | TaskState::Running) {
        return malformed("its desired state must be ready or running");
    }
    if new.home.is_some() != service.spec.mode.is_global() {
        return malformed("a task has a fixed node if and only if its service is global");
    }
    if let Some(home) = new.home.as_ref().filter(|home| state.node(home).is_none()) {
        return Err(Rejection::NodeNotFound(home.clone()));
    }
    if !slot::is_open(state, service, new) {
        return Err(Rejection::SlotTaken(new.service.clone(), new.slot));
    }
    let mut task = made(service, new, change);
    if let Some(model) = model {
        copy_version(&mut task, &model.spec, &model.ports, model.spec_version);
    }
    if let Some(spec) = stable {
        copy_version(&mut task, &spec.task, &spec.ports, new.spec_version);
    }
    if rules::is_in_force(state, Property::SCHEMA) && may_use_labels(state, &task.spec) {
        let parent = service
            .spec
            .one_off
            .as_ref()
            .and_then(|job| state.service(&job.parent));
        // A task of an earlier version must not get the labels of a rejected one.
        let of_spec = &stable.unwrap_or(&parent.unwrap_or(service).spec).labels;
        task.service_labels
            .clone_from(model.map_or(of_spec, |model| &model.service_labels));
    }
    state.put_task(Arc::new(task));
    Ok(vec![Changed::Task(new.id.clone())])
}

/// Other tasks get no labels, which would take memory in each of them. It parses nothing, because later releases may know
/// more placeholders, and all managers must agree.
fn may_use_labels(state: &State, spec: &TaskSpec) -> bool {
    spec.containers.iter().any(|container| {
        let mut texts = container.env.iter().chain(&container.settings.hostname);
        let mut files = container
            .files()
            .filter_map(|(_, file)| state.file(file.id.as_ref()?));
        texts.any(|text| text.contains(".Service.Labels"))
            || files.any(|file| file.spec.is_template)
    })
}

/// Creates a task from its service's specification, so that log entries do not repeat the specification.
fn made(service: &Service, new: &NewTask, change: Change) -> Task {
    Task {
        id: new.id.clone(),
        version: change.index,
        service: service.id.clone(),
        service_name: service.spec.name.clone(),
        slot: new.slot,
        home: new.home.clone(),
        node: None,
        generic_names: BTreeMap::new(),
        volume_identities: BTreeMap::new(),
        networks: Vec::new(),
        spec: service.spec.task.clone(),
        ports: service.spec.ports.clone(),
        spec_version: service.spec_version,
        created_at: change.at,
        desired: new.desired,
        status: TaskStatus {
            state: TaskState::New,
            at: change.at,
            message: new.message.clone(),
            error: None,
            container: None,
            ports: Vec::new(),
        },
        restart: new.restart,
        private_ports: false,
        relayed_targets: Vec::new(),
        service_labels: BTreeMap::new(),
        interruption: None,
        may_start_alone: None,
        succession: None,
        counts_starts: false,
        primary_check: None,
        dependencies: None,
        moving: false,
        draining: None,
    }
}

/// Gives a new task an earlier version. It keeps its registry credentials, which are newer.
fn copy_version(task: &mut Task, earlier: &Shared<TaskSpec>, ports: &[PortSpec], version: Version) {
    let mut spec = earlier.clone();
    spec.renew_credentials(&task.spec);
    // Equal specifications share their memory.
    task.spec = match spec == *earlier {
        true => earlier.clone(),
        false => spec,
    };
    task.ports = ports.to_vec();
    task.spec_version = version;
}

pub(super) fn assign(
    state: &mut State,
    change: Change,
    id: &TaskId,
    expected: Version,
    node_id: &NodeId,
) -> Outcome {
    let task = pending(state, id, expected)?;
    operation::check_placeable(state, task)?;
    let node = state
        .node(node_id)
        .ok_or_else(|| Rejection::NodeNotFound(node_id.clone()))?;
    let misfit = placement::check(state, node, task).err();
    let misfit = misfit.map(|obstacle| obstacle.to_string());
    if let Some(reason) = misfit.or_else(|| rules::sole_writer::obstacle(state, task)) {
        return Err(Rejection::DoesNotFit {
            task: id.clone(),
            node: node_id.clone(),
            reason,
        });
    }
    let generic_names = placement::generic_names(state, node, task);
    let networks = match node.description.relay_port {
        0 => Vec::new(),
        _ => task_networks(state, &task.spec)?,
    };
    let mut task = task.clone();
    task.networks = networks;
    task.private_ports = rules::private_ports::are_closed(state, node, &task.ports);
    task.relayed_targets = rules::private_ports::relayed_targets(state, node, &task.ports);
    task.node = Some(node_id.clone());
    task.generic_names = generic_names;
    task.version = change.index;
    task.status.state = TaskState::Assigned;
    task.status.at = change.at;
    task.status.message = "assigned to a node".to_owned();
    task.status.error = None;
    let mut changed = vec![Changed::Task(id.clone())];
    super::stack::claim_volumes(state, &task);
    changed.extend(volume::settle(state, change, &task));
    task.volume_identities = volume::identities(state, &task);
    state.put_placed_task(Arc::new(task));
    Ok(changed)
}

pub(super) fn explain(
    state: &mut State,
    change: Change,
    id: &TaskId,
    expected: Version,
    reason: &str,
) -> Outcome {
    let status = &pending(state, id, expected)?.status;
    if status.state == TaskState::Pending && status.error.as_deref() == Some(reason) {
        return Ok(Vec::new());
    }
    edit(state, change, id, |task| {
        if task.status.state != TaskState::Pending {
            task.status.state = TaskState::Pending;
            task.status.at = change.at;
        }
        task.status.message = "waiting for a node".to_owned();
        task.status.error = Some(reason.to_owned());
    })
}

pub(super) fn drain(state: &mut State, change: Change, id: &TaskId) -> Outcome {
    if find(state, id)?.draining.is_some() {
        return Ok(Vec::new());
    }
    edit(state, change, id, |task| {
        task.draining = Some(Draining {
            since: change.at,
            version: change.index,
        });
    })
}

pub(super) fn set_desired(
    state: &mut State,
    change: Change,
    id: &TaskId,
    desired: TaskState,
) -> Outcome {
    let task = find(state, id)?;
    if desired == task.desired {
        return Ok(Vec::new());
    }
    if desired < task.desired {
        return Err(Rejection::Backwards {
            task: id.clone(),
            from: task.desired,
            to: desired,
        });
    }
    edit(state, change, id, |task| {
        task.desired = desired;
        // The task has no node, so no agent will ever report its end.
        if desired > TaskState::Running && task.node.is_none() && task.is_live() {
            task.status.state = TaskState::Shutdown;
            task.status.at = change.at;
            task.status.message = "withdrawn before it was placed".to_owned();
        }
    })
}

/// Makes the work fail that still runs when an operation holds its volumes.
pub(super) fn interrupt(state: &mut State, change: Change, operation: &Operation) -> Vec<Changed> {
    if !rules::is_in_force(state, rules::RECOVERY) {
        return Vec::new();
    }
    let (kind, subject) = (operation.kind, operation.subject());
    let reason =
        format!("stopped before its end, because the {kind} of {subject} could wait no longer");
    let work = rules::work::under_way(state, operation);
    let started = work.filter(|task| task.desired == TaskState::Running);
    let started: Vec<TaskId> = started.map(|task| task.id.clone()).collect();
    let mark = |task: &mut Task| task.interruption = Some(reason.clone());
    let edited = started.iter().map(|id| edit(state, change, id, mark));
    edited.flat_map(Result::unwrap_or_default).collect()
}

pub(super) fn report(
    state: &mut State,
    change: Change,
    id: &TaskId,
    by: Option<&NodeId>,
    status: &TaskStatus,
) -> Outcome {
    let task = find(state, id)?;
    if !may_report(state, task, by, status.state) {
        return Err(Rejection::NotTheirs {
            task: id.clone(),
            state: status.state,
            by: by.map_or("the leader".to_owned(), |node| format!("node {node}")),
        });
    }
    let failure = rules::work::as_failure(state, task, status);
    let (known, status) = (&task.status, failure.as_ref().unwrap_or(status));
    // Of two observations the greater one is correct, so a smaller one is only outdated and not an error. After
    // the end of a task, nothing more is recorded.
    let news = status.state > known.state
        || (status.state == known.state && task.is_live() && !same(known, status));
    if !news {
        return Ok(Vec::new());
    }
    let (was_member, before) = (task.is_member(), task.status.clone());
    let mut changed = edit(state, change, id, |task| advance(task, status, change.at))?;
    if was_member && !before.state.is_terminal() {
        changed.extend(failure::note_end(state, change, id, &before));
        changed.extend(release::note_end(state, change, id));
    }
    if !before.state.is_terminal() {
        changed.extend(restarts::note(state, change, id, &before));
        changed.extend(slot_data::note(state, id));
        changed.extend(host_path::note(state, id));
        changed.extend(first_start::note(state, id, &before));
    }
    Ok(changed)
}

/// Marks a task as orphaned because its node is gone. The node can no longer report otherwise.
pub(super) fn orphan(state: &mut State, change: Change, id: &TaskId) -> Vec<Changed> {
    let Some(task) = state.task(id) else {
        return Vec::new();
    };
    let status = TaskStatus {
        state: TaskState::Orphaned,
        message: "its node was removed from the cluster".to_owned(),
        ..task.status.clone()
    };
    let status = rules::work::as_failure(state, task, &status).unwrap_or(status);
    edit(state, change, id, |task| advance(task, &status, change.at)).unwrap_or_default()
}

pub(super) fn delete(state: &mut State, id: &TaskId) -> Outcome {
    if find(state, id)?.is_live() {
        return Err(Rejection::TaskLive(id.clone()));
    }
    state.remove_task(id);
    Ok(vec![Changed::Task(id.clone())])
}

/// Agents report what their runtime shows. The leader may only report that no agent can report any more.
fn may_report(state: &State, task: &Task, by: Option<&NodeId>, observed: TaskState) -> bool {
    match by {
        Some(node) => {
            task.node.as_ref() == Some(node)
                && state.node(node).is_some()
                && (TaskState::Accepted..=TaskState::Rejected).contains(&observed)
        }
        None => {
            let down = task
                .node
                .as_ref()
                .and_then(|node| state.node(node))
                .is_some_and(|node| node.status.state == NodeState::Down);
            observed == TaskState::Orphaned && down
        }
    }
}

/// Whether the reports differ at most in their time, which the leader sets.
fn same(known: &TaskStatus, reported: &TaskStatus) -> bool {
    let mut reported = reported.clone();
    reported.at = known.at;
    reported == *known
}

fn advance(task: &mut Task, status: &TaskStatus, at: Timestamp) {
    if task.is_live() && status.state.is_terminal() && rules::was_stable(&task.status, at) {
        // This is recorded now, because the task's start time is overwritten below.
        task.restart.failures = 0;
    }
    let since = if status.state == task.status.state {
        task.status.at
    } else {
        at
    };
    task.status = status.clone();
    task.status.at = since;
    // A task that has completed before its node could stop it has done its work.
    if task.interruption.is_some()
        && matches!(status.state, TaskState::Shutdown | TaskState::Failed)
    {
        task.status.state = TaskState::Failed;
        task.status.error.clone_from(&task.interruption);
    }
}

pub(super) fn find<'a>(state: &'a State, id: &TaskId) -> Result<&'a Task, Rejection> {
    state
        .task(id)
        .ok_or_else(|| Rejection::TaskNotFound(id.clone()))
}

fn pending<'a>(state: &'a State, id: &TaskId, expected: Version) -> Result<&'a Task, Rejection> {
    let task = find(state, id)?;
    if task.version != expected {
        return Err(Rejection::OutOfSequence);
    }
    if task.node.is_some() || !task.is_live() || !task.is_member() {
        return Err(Rejection::NotPending(id.clone()));
    }
    Ok(task)
}

/// Changes a task.
pub(super) fn edit(
    state: &mut State,
    change: Change,
    id: &TaskId,
    edit: impl FnOnce(&mut Task),
) -> Outcome {
    state
        .edit_task(id, |task| {
            edit(task);
            task.version = change.index;
        })
        .ok_or_else(|| Rejection::TaskNotFound(id.clone()))?;
    Ok(vec![Changed::Task(id.clone())])
}
