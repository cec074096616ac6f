//! The services, those with problems first, and the tasks whose logs may explain them.

use std::cmp::Reverse;

use swarmlet_core::condition;
use swarmlet_core::model::{MemberRole, Service, ServiceId, Task, TaskId, TaskState, Timestamp};

use super::feed::Lists;
use super::model::Level;
use crate::output::natural;
use crate::output::usage::{self, UsageRow};

/// One line of the list.
#[derive(Debug, Clone)]
pub(crate) struct ServiceLine {
    pub(crate) id: ServiceId,
    pub(crate) name: String,
    /// Running and wanted tasks.
    pub(crate) tasks: String,
    pub(crate) level: Level,
    pub(crate) has_failed_recently: bool,
    /// The sums over `containers`.
    pub(crate) cpu: String,
    pub(crate) memory: String,
    pub(crate) containers: Vec<UsageRow>,
    pub(crate) advice: Option<String>,
    /// Its condition, with the cause.
    pub(crate) state: String,
    /// Tasks with logs: failed ones first, the last failure before earlier ones.
    pub(crate) logs: Vec<LoggedTask>,
}

/// A task whose log can be read.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct LoggedTask {
    pub(crate) id: TaskId,
    pub(crate) name: String,
    /// Its state, with the error if there is one.
    pub(crate) state: String,
}

/// All services.
pub(crate) fn lines(lists: &Lists, now: Timestamp) -> Vec<ServiceLine> {
    let services = lists.services.iter();
    let mut lines: Vec<ServiceLine> = services.map(|service| line(service, lists, now)).collect();
    lines.sort_by(|a, b| {
        a.level
            .cmp(&b.level)
            .then_with(|| natural(&a.name, &b.name))
    });
    lines
}

pub(crate) fn line(service: &Service, lists: &Lists, now: Timestamp) -> ServiceLine {
    let nodes = lists.nodes.iter().map(|host| &host.node);
    let condition =
        condition::with_operations(service, &lists.tasks, nodes.clone(), &lists.operations, now);
    let own = lists.tasks.iter().filter(|task| task.service == service.id);
    let containers = usage::rows(own.clone(), nodes, &lists.usage);
    let sum = |of: fn(&UsageRow) -> Option<u64>| {
        containers.iter().filter_map(of).reduce(u64::saturating_add)
    };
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
        // The detail of such a job is its next run.
        _ if word.is_as_asked() && service.spec.is_triggered() => Level::Good,
        _ => Level::Busy,
    };
    let roles = roles(service, lists);
    ServiceLine {
        id: service.id.clone(),
        cpu: usage::or_dash(sum(|it| it.nano_cpus), usage::cores),
        memory: usage::or_dash(sum(|it| it.memory_bytes), usage::memory),
        containers,
        advice: condition.advice.or_else(|| {
            (word == condition::Word::RolledBack).then(|| {
                format!(
                    "read `swarmlet service logs {}`, then deploy a corrected version",
                    service.spec.name
                )
            })
        }),
        name: service.spec.name.clone(),
        tasks: condition.counts.to_string(),
        level,
        has_failed_recently: condition.has_failed_recently,
        state: match condition.detail {
            Some(detail) => format!("{word}{roles}: {detail}"),
            None => format!("{word}{roles}"),
        },
        logs: logged.into_iter().map(logged_task).collect(),
    }
}

/// ` (primary db.2; standby db.1, db.3)`, or nothing for a service without roles.
fn roles(service: &Service, lists: &Lists) -> String {
    if !service.spec.has_primary() {
        return String::new();
    }
    let role_of = |task: &Task| {
        let mut nodes = lists.nodes.iter().map(|host| &host.node);
        service.shown_role(
            task,
            nodes.find(|node| task.node.as_ref() == Some(&node.id)),
        )
    };
    let groups = [
        MemberRole::Primary,
        MemberRole::Standby,
        MemberRole::Copying,
    ]
    .into_iter()
    .filter_map(|role| {
        let tasks = lists
            .tasks
            .iter()
            .filter(|task| task.service == service.id && role_of(task) == Some(role));
        let mut names: Vec<String> = tasks.map(Task::name).collect();
        names.sort_by(|a, b| natural(a, b));
        (!names.is_empty()).then(|| format!("{role} {}", names.join(", ")))
    });
    match groups.collect::<Vec<_>>().join("; ").as_str() {
        "" => String::new(),
        roles => format!(" ({roles})"),
    }
}

pub(crate) fn has_failed(task: &Task) -> bool {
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
