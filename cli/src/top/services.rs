//! The services, those with problems first, and the tasks whose logs may explain them.

use std::cmp::Reverse;

use swarmlet_core::condition;
use swarmlet_core::model::{Service, ServiceId, Task, TaskId, TaskState, Timestamp};

use super::feed::Lists;
use super::model::Level;
use crate::output::natural;

/// One line of the list.
#[derive(Debug, Clone)]
pub(super) struct ServiceLine {
    pub(super) id: ServiceId,
    pub(super) name: String,
    /// Running and wanted tasks.
    pub(super) tasks: String,
    pub(super) level: Level,
    /// Its condition, with the cause.
    pub(super) state: String,
    /// Tasks with logs: failed ones first, the last failure before earlier ones.
    pub(super) logs: Vec<LoggedTask>,
}

/// A task whose log can be read.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct LoggedTask {
    pub(super) id: TaskId,
    pub(super) name: String,
    /// Its state, with the error if there is one.
    pub(super) state: String,
}

/// All services.
pub(super) fn lines(lists: &Lists, now: Timestamp) -> Vec<ServiceLine> {
    let services = lists.services.iter();
    let mut lines: Vec<ServiceLine> = services.map(|service| line(service, lists, now)).collect();
    lines.sort_by(|a, b| {
        a.level
            .cmp(&b.level)
            .then_with(|| natural(&a.name, &b.name))
    });
    lines
}

fn line(service: &Service, lists: &Lists, now: Timestamp) -> ServiceLine {
    let nodes = lists.nodes.iter().map(|host| &host.node);
    let condition = condition::of(service, &lists.tasks, nodes, now);
    let own = lists.tasks.iter().filter(|task| task.service == service.id);
    let mut logged: Vec<&Task> = own.filter(|task| task.node.is_some()).collect();
    let rank = |task: &Task| match task {
        _ if has_failed(task) => 0,
        _ if !task.is_live() => 3,
        _ => 1 + u8::from(task.is_healthy()),
    };
    logged.sort_by_key(|task| (rank(task), Reverse(task.status.at)));
    let word = condition.word;
    let level = match &condition.detail {
        _ if word.is_problem() => Level::Bad,
        None if word.is_as_asked() => Level::Good,
        _ => Level::Busy,
    };
    ServiceLine {
        id: service.id.clone(),
        name: service.spec.name.clone(),
        tasks: condition.counts.to_string(),
        level,
        state: match condition.detail {
            Some(detail) => format!("{word}: {detail}"),
            None => word.to_string(),
        },
        logs: logged.into_iter().map(logged_task).collect(),
    }
}

fn has_failed(task: &Task) -> bool {
    matches!(task.status.state, TaskState::Failed | TaskState::Rejected)
}

fn logged_task(task: &Task) -> LoggedTask {
    let status = &task.status;
    LoggedTask {
        id: task.id.clone(),
        name: task.name(),
        state: match &status.error {
            Some(error) => format!("{}: {error}", status.state),
            None => status.state.to_string(),
        },
    }
}
