//! The condition of a service in one word, with its cause and the next command. `service ls` and `top` show it.
//!
//! It describes this moment, from what every client can read. The first word that applies is chosen:
//!
//! 1. what has stopped the service as a whole: its removal, a paused update, the wait of a job for its trigger;
//! 2. the worst trouble of a task (see `trouble`), or of its requests;
//! 3. what is in progress: an operation on a volume (see `operations`), a drain, a wait for a dependency, an update,
//!    a start;
//! 4. how it has ended up: completed, stopped, rolled back or running.

mod counts;
mod operations;
#[cfg(test)]
mod tests;
mod triggered;
mod trouble;

use std::fmt;

use crate::model::{
    Availability, ContainerStatus, Node, NodeState, Operation, Service, Task, TaskState, Timestamp,
    UpdateState,
};
use crate::primary::{Vacancy, vacancy};
use crate::safe_rollback;

pub use counts::{Counts, at_once};

/// The condition of a service.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ServiceCondition {
    /// The word.
    pub word: Word,
    /// Its tasks in numbers.
    pub counts: Counts,
    /// The cause or the progress. It may contain text from outside.
    pub detail: Option<String>,
    /// What a user can do next.
    pub advice: Option<String>,
    /// Whether all tasks run again, but one has failed within the last minute.
    pub has_failed_recently: bool,
}

/// A condition. `Display` gives one word without spaces, which scripts may compare.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Word {
    /// An update has failed, and replaces no further tasks.
    UpdatePaused,
    /// The same for a rollback.
    RollbackPaused,
    /// A task has failed, and the restart policy starts no other one.
    Failed,
    /// A node cannot start a task, for example because its image does not exist.
    Rejected,
    /// The tasks of a slot end again and again.
    CrashLoop,
    /// The service has a primary check, and no task gets its traffic.
    NoPrimary,
    /// No node can run a task.
    NoNode,
    /// A task is on a node that does not answer, and has no running replacement.
    NodeLost,
    /// A task runs, but fails its checks.
    Unhealthy,
    /// A task runs, but none of its published TCP ports answers.
    NotListening,
    /// Most HTTP requests get 5xx, an invalid answer or none.
    Failing,
    /// A task has ended, and its successor does not run yet.
    Restarting,
    /// Its tasks stop, and then it is deleted.
    Removing,
    /// A restore replaces the data of one of its volumes.
    Restoring,
    /// One of its volumes moves to another node.
    Moving,
    /// Its tasks wait until the files of a volume are copied.
    BackingUp,
    /// A task keeps running on a drained node, because no other node can run it.
    NodeDrained,
    /// It waits for a service that it depends on.
    Waiting,
    /// An update replaces its tasks.
    Updating,
    /// A rollback replaces its tasks.
    RollingBack,
    /// Not all tasks run yet.
    Starting,
    /// All tasks run, but with the version before the last update.
    RolledBack,
    /// All tasks have ended with exit code 0, and do not run again.
    Completed,
    /// A job waits for its next due time.
    Scheduled,
    /// A job waits for a request.
    Idle,
    /// It has zero replicas.
    Stopped,
    /// All tasks run.
    Running,
}

impl Word {
    /// Whether something is wrong.
    #[must_use]
    pub fn is_problem(self) -> bool {
        self <= Self::Restarting
    }

    /// Whether the service is as its user has asked.
    #[must_use]
    pub fn is_as_asked(self) -> bool {
        self >= Self::Completed
    }
}

impl fmt::Display for Word {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::UpdatePaused => "update-paused",
            Self::RollbackPaused => "rollback-paused",
            Self::Failed => "failed",
            Self::Rejected => "rejected",
            Self::CrashLoop => "crash-loop",
            Self::NoPrimary => "no-primary",
            Self::NoNode => "no-node",
            Self::NodeLost => "node-lost",
            Self::Unhealthy => "unhealthy",
            Self::NotListening => "not-listening",
            Self::Failing => "failing",
            Self::Restarting => "restarting",
            Self::Removing => "removing",
            Self::Restoring => "restoring",
            Self::Moving => "moving",
            Self::BackingUp => "backing-up",
            Self::NodeDrained => "node-drained",
            Self::Waiting => "waiting",
            Self::Updating => "updating",
            Self::RollingBack => "rolling-back",
            Self::Starting => "starting",
            Self::RolledBack => "rolled-back",
            Self::Completed => "completed",
            Self::Scheduled => "scheduled",
            Self::Idle => "idle",
            Self::Stopped => "stopped",
            Self::Running => "running",
        })
    }
}

/// The condition of a service. `tasks` may include those of other services. A node that is not in `nodes` counts as
/// ready, because it may have joined after the list was read.
#[must_use]
pub fn of<'a>(
    service: &'a Service,
    tasks: impl IntoIterator<Item = &'a Task>,
    nodes: impl IntoIterator<Item = &'a Node>,
    now: Timestamp,
) -> ServiceCondition {
    with_operations(service, tasks, nodes, [], now)
}

/// Like [`of`], but tasks that wait for one of the `operations` are not in trouble.
#[must_use]
pub fn with_operations<'a>(
    service: &'a Service,
    tasks: impl IntoIterator<Item = &'a Task>,
    nodes: impl IntoIterator<Item = &'a Node>,
    operations: impl IntoIterator<Item = &'a Operation>,
    now: Timestamp,
) -> ServiceCondition {
    let (tasks, nodes, operations) = (tasks.into_iter(), nodes.into_iter(), operations.into_iter());
    let is_ready = |node: &&Node| node.status.state == NodeState::Ready;
    let (drained, lost) = nodes
        .filter(|node| !is_ready(node) || node.spec.availability == Availability::Drain)
        .partition(is_ready);
    let seen = Seen {
        service,
        tasks: tasks.filter(|task| task.service == service.id).collect(),
        lost,
        drained,
        operations: operations
            .filter(|operation| operation.is_active())
            .collect(),
        now,
    };
    let counts = Counts::of(&seen);
    let (word, detail) = judge(&seen, counts);
    let detail = triggered::detail(service, detail, now);
    ServiceCondition {
        word,
        counts,
        has_failed_recently: word == Word::Running && trouble::recent_failure(&seen).is_some(),
        advice: match word {
            Word::Restoring => None,
            Word::NoPrimary => seen.vacancy().map(|vacancy| vacancy.advice),
            _ => advice(
                word,
                service,
                &seen.tasks,
                detail.as_deref().unwrap_or_default(),
            ),
        },
        detail: detail.filter(|detail| !detail.is_empty()),
    }
}

/// All that a condition depends on.
struct Seen<'a> {
    service: &'a Service,
    tasks: Vec<&'a Task>,
    lost: Vec<&'a Node>,
    drained: Vec<&'a Node>,
    operations: Vec<&'a Operation>,
    now: Timestamp,
}

impl Seen<'_> {
    /// The node of a task if it does not answer. The task's status is then only the last one that is known.
    fn lost_node(&self, task: &Task) -> Option<&Node> {
        let id = task.node.as_ref()?;
        self.lost.iter().copied().find(|node| node.id == *id)
    }

    fn vacancy(&self) -> Option<Vacancy> {
        vacancy(self.service, &self.tasks, &self.lost, self.now)
    }

    /// The tasks that run or will run.
    fn current(&self) -> impl Iterator<Item = &Task> {
        let tasks = self.tasks.iter().copied();
        tasks.filter(|task| task.is_member() && task.is_live())
    }
}

fn judge(seen: &Seen<'_>, counts: Counts) -> (Word, Option<String>) {
    let service = seen.service;
    if service.removing {
        return (Word::Removing, None);
    }
    let gate = service.gate.as_ref().map(ToString::to_string);
    if let Some(word) = triggered::between_runs(service).filter(|_| !service.waiting) {
        return (word, gate);
    }
    let update = service.update_status.as_ref();
    let state = update.map(|update| update.state);
    let message = update.map(|update| update.message.clone());
    let (trouble, cause) = worst_trouble(seen, counts).unzip();
    let whole = match state {
        // A restore may repair a paused update, and no rollback is possible until it ends.
        _ if trouble == Some(Word::Restoring) => None,
        Some(UpdateState::Paused) => Some((Word::UpdatePaused, message.clone())),
        Some(UpdateState::RollbackPaused) => Some((Word::RollbackPaused, message.clone())),
        _ if service.waiting => Some((Word::Waiting, gate.clone().or_else(|| awaited(seen)))),
        Some(UpdateState::Updating) if service.undecided_release().is_some() => {
            Some((Word::Updating, message.clone()))
        }
        Some(UpdateState::Updating) => Some((Word::Updating, replaced(seen))),
        Some(UpdateState::RollbackStarted) => Some((Word::RollingBack, replaced(seen))),
        _ if gate.is_some() && !service.has_closed_gate() => Some((Word::Waiting, gate.clone())),
        _ => None,
    };
    let both =
        |one: Option<String>, other| Some(Vec::from_iter(one.into_iter().chain(other)).join("; "));
    match (whole, trouble) {
        (Some((word, detail)), Some(trouble)) if trouble < word => (
            trouble,
            both(cause, detail.map(|detail| format!("{word}: {detail}"))),
        ),
        (Some((word, detail)), _) => (word, both(detail, cause)),
        (None, Some(trouble)) => (trouble, cause),
        // The tasks of a global service are created at once, so none means that no node fits.
        (None, None) if counts.is_zero() && service.spec.mode.is_global() => {
            (Word::NoNode, Some("no node can run its tasks".to_owned()))
        }
        (None, None) if counts.is_zero() => (Word::Stopped, None),
        (None, None) if counts.is_complete() => (Word::Completed, None),
        (None, None) if counts.is_short() => (Word::Starting, obstacle(seen)),
        (None, None) if state == Some(UpdateState::RollbackCompleted) && gate.is_none() => {
            let reason = service.release().map(|release| release.reason.clone());
            let plain = || both(message, trouble::of_update(seen));
            (Word::RolledBack, reason.or_else(plain))
        }
        (None, None) => (Word::Running, trouble::recent_failure(seen).or(gate)),
    }
}

/// What is wrong with the tasks or the traffic, or else the operation on the service's volumes.
fn worst_trouble(seen: &Seen<'_>, counts: Counts) -> Option<(Word, String)> {
    let operation = operations::in_progress(seen);
    let outage = seen.service.failed_requests.outage;
    let failing = outage.map(|outage| (Word::Failing, outage.to_string()));
    let vacant = seen
        .vacancy()
        .map(|vacancy| (Word::NoPrimary, vacancy.cause));
    let is_held = operation.is_some() && counts.is_down();
    let of_traffic = failing.into_iter().chain(vacant).filter(|_| !is_held);
    let troubles = trouble::worst(seen).into_iter().chain(of_traffic);
    troubles.chain(operation).min_by_key(|(word, _)| *word)
}

/// What a service waits for. Only its first tasks say which dependency is missing; an update has no tasks yet.
fn awaited(seen: &Seen<'_>) -> Option<String> {
    let mut pending = seen.current().filter(|task| task.node.is_none());
    pending
        .find_map(|task| task.status.error.clone())
        .or_else(|| {
            let spec = &seen.service.spec;
            let steps = spec.pre_start.first();
            let steps = steps.map(|_| "its pre_start steps must complete first".to_owned());
            let all = spec.depends_on.iter().map(ToString::to_string).chain(steps);
            Some(all.collect::<Vec<_>>().join(", "))
        })
}

/// The progress of an update.
fn replaced(seen: &Seen<'_>) -> Option<String> {
    let all = seen.service.update_status.as_ref()?.slots as usize;
    let left = seen.current().filter(|task| seen.service.is_outdated(task));
    let done = all.saturating_sub(left.count());
    let obstacle = obstacle(seen).map_or(String::new(), |text| format!("; {text}"));
    Some(format!("{done} of {all} replaced{obstacle}"))
}

/// Why a task that has a node does not run yet, such as a check that has not passed.
fn obstacle(seen: &Seen<'_>) -> Option<String> {
    let placed = seen.current().filter(|task| task.node.is_some());
    let mut starting = placed.filter(|task| task.status.state < TaskState::Running);
    starting.find_map(|task| Some(format!("{}: {}", task.name(), task.status.error.as_ref()?)))
}

fn advice(word: Word, service: &Service, tasks: &[&Task], detail: &str) -> Option<String> {
    if let Some(finish) = safe_rollback::finish_advice(service, tasks) {
        return Some(finish);
    }
    let name = &service.spec.name;
    // The log of a service has only its main container.
    let names = service.spec.container_names();
    let logs = names.map(|name| format!("`swarmlet service logs {name}`"));
    let logs = format!("read {}", logs.collect::<Vec<_>>().join(" or "));
    Some(match word {
        // A program that the kernel kills writes nothing about it.
        Word::Failed | Word::CrashLoop | Word::Restarting
            if detail.contains(ContainerStatus::OUT_OF_MEMORY) =>
        {
            format!(
                "raise its memory limit, or free memory on its host: see `swarmlet stats {name}`"
            )
        }
        // The scheduler has named a better command.
        Word::NoNode if detail.contains("`swarmlet ") => return None,
        Word::UpdatePaused => {
            let back = safe_rollback::command_after_pause(service, tasks);
            let back = back.map_or(String::new(), |command| format!(", or run {command}"));
            format!("{logs}, then deploy a corrected version{back}")
        }
        Word::RollbackPaused | Word::Failed => {
            format!("{logs}, then deploy a corrected version")
        }
        Word::CrashLoop | Word::Unhealthy | Word::Restarting => logs,
        Word::Failing => service.failing_advice(),
        Word::Rejected => format!(
            "fix the service; to see each attempt, run `swarmlet service ps --no-trunc {name}`"
        ),
        Word::NoNode => format!(
            "compare `swarmlet service inspect --pretty {name}` with `swarmlet node inspect --pretty NODE`"
        ),
        Word::NotListening => {
            "publish the port on which the program listens, on all addresses".to_owned()
        }
        Word::NodeLost => "check the node with `swarmlet node ls` and `swarmlet doctor`".to_owned(),
        _ => return None,
    })
}
