//! Finds the task that a user names for a command.

use std::sync::Arc;

use swarmlet_core::exec::{self, Chosen};
use swarmlet_core::model::{ContainerSpec, NodeId, Task, TaskId, TaskState};
use swarmlet_core::primary;
use swarmlet_core::state::State;
use tokio::sync::watch;
use tonic::{Code, Status};

use crate::control::resolve;
use crate::status::no_such;

/// Agents that support this schema can copy files.
const COPY_SCHEMA: u32 = 2;

/// Chooses the task for a command. `text` names a service, a task, a slot (`service.slot`) or a sidecar, in this order.
pub(super) fn choose<'a>(
    state: &'a State,
    text: &str,
    near: &NodeId,
) -> Result<Chosen<'a>, Status> {
    let named = named(state, text)?;
    exec::choose(state, &named, near, text)
        .map_err(|error| Status::failed_precondition(error.to_string()))
}

/// As [`choose`], for a copy of files.
pub(super) fn choose_for_copy<'a>(
    state: &'a State,
    text: &str,
    near: &NodeId,
) -> Result<Chosen<'a>, Status> {
    let named = named(state, text)?;
    let chosen = exec::choose_for_copy(state, &named, near, text)
        .map_err(|error| Status::failed_precondition(error.to_string()))?;
    if chosen.node.description.schema < COPY_SCHEMA {
        return Err(Status::failed_precondition(format!(
            "node {} runs a version of swarmlet that cannot copy files: upgrade that node; or, on that node, run \
             `docker cp`",
            chosen.node.description.hostname
        )));
    }
    Ok(chosen)
}

/// As [`choose`], for a connection of `swarmlet forward`.
pub(super) fn choose_for_forward<'a>(
    state: &'a State,
    text: &str,
    near: &NodeId,
) -> Result<Chosen<'a>, Status> {
    let chosen = choose(state, text, near)?;
    if !leads_to(state, text, &chosen.task.id) {
        return Err(Status::failed_precondition(format!(
            "the clients of service {text} wait for its primary: see `swarmlet doctor`"
        )));
    }
    match &chosen.node.description {
        node if node.schema < swarmlet_core::schema::OBSERVATION => {
            Err(Status::failed_precondition(format!(
                "node {} runs a version of swarmlet that cannot forward ports: upgrade it",
                node.hostname
            )))
        }
        _ => Ok(chosen),
    }
}

/// Whether a task may have forwarded connections to the name `text`. Those to a service follow its primary.
pub(super) fn leads_to(state: &State, text: &str, task: &TaskId) -> bool {
    let service = resolve::service(state, text).ok();
    let route = service.and_then(|service| primary::route(state, service));
    route.is_none_or(|route| route.task() == Some(task))
}

/// Returns once a forwarded connection must be reset, because its task is no longer the primary.
pub(super) async fn loses_role(
    mut states: watch::Receiver<Arc<State>>,
    text: Option<String>,
    task: TaskId,
) -> Option<Status> {
    let text = text?;
    states
        .wait_for(|state| !leads_to(state, &text, &task))
        .await
        .ok()?;
    Some(Status::unavailable(format!(
        "the primary of {text} has changed: connect again"
    )))
}

/// Finds the task of `swarmlet run`, which waits for its client.
pub(super) fn choose_for_attach<'a>(state: &'a State, id: &str) -> Result<Chosen<'a>, Status> {
    let task = resolve::task(state, id)?;
    let node = task.node.as_ref().and_then(|node| state.node(node));
    let waits = task.spec.needs_client() && task.status.state < TaskState::Running;
    let Some(node) = node.filter(|_| waits) else {
        let reason = task.status.error.as_deref();
        return Err(Status::failed_precondition(format!(
            "task {} cannot start: {}",
            task.name(),
            reason.unwrap_or("it does not wait for a client")
        )));
    };
    Ok(Chosen {
        task,
        node,
        candidates: 1,
    })
}

/// How long the container of a task may take to stop.
pub(super) fn grace_ns(task: &Task) -> u64 {
    let container = task.spec.container();
    let grace = container.map_or(ContainerSpec::DEFAULT_STOP_GRACE_PERIOD, |container| {
        container.settings.stop_grace_period()
    });
    u64::try_from(grace.as_nanos()).unwrap_or(u64::MAX)
}

fn named<'a>(state: &'a State, text: &str) -> Result<Vec<&'a Task>, Status> {
    match resolve::service(state, text) {
        Ok(service) => {
            return exec::tasks_named_by(state, service)
                .map_err(|error| Status::failed_precondition(error.to_string()));
        }
        Err(status) if status.code() == Code::NotFound => {}
        Err(status) => return Err(status),
    }
    match resolve::task(state, text) {
        Ok(task) => return Ok(vec![task]),
        Err(status) if status.code() == Code::NotFound => {}
        Err(status) => return Err(status),
    }
    // A slot also has the tasks of its history.
    let in_slot: Vec<&Task> = state.tasks().filter(|task| task.name() == text).collect();
    if !in_slot.is_empty() {
        return Ok(in_slot);
    }
    let has_sidecar = |task: &&Task| sidecar(task, text).is_some();
    let with_sidecar: Vec<&Task> = state.tasks().filter(has_sidecar).collect();
    if !with_sidecar.is_empty() {
        return Ok(with_sidecar);
    }
    let name = text.split_once('.').map_or(text, |(name, _)| name);
    Err(match resolve::with_sidecar(state, name) {
        Some(main) => Status::failed_precondition(format!(
            "no container of {text} has started: see `swarmlet service ps {}`",
            main.spec.name
        )),
        None => no_such("task or service", text),
    })
}

/// The container that `text` names in the chosen task: the identifier under which its node knows it, and its name.
pub(super) fn container(task: &Task, text: &str) -> (TaskId, String) {
    sidecar(task, text).unwrap_or_else(|| (task.id.clone(), task.name()))
}

/// Finds a sidecar that has started, as `sidecar` or `sidecar.slot`.
fn sidecar(task: &Task, text: &str) -> Option<(TaskId, String)> {
    task.started_sidecars().find_map(|(id, status)| {
        let name = task.name_of(&status.name);
        (text == status.name || text == name).then_some((id, name))
    })
}
