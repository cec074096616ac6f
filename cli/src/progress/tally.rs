//! Computes the progress of a service from its tasks.

use std::collections::{BTreeMap, BTreeSet};

use swarmlet_core::model::{
    FailureAction, NodeId, RestartCondition, Service, ServiceMode, Task, TaskId, TaskState,
    UpdateState,
};
use swarmlet_core::restart_policy::is_over;

use super::{Failed, Wait};

/// The progress of a service.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Progress {
    pub(crate) name: String,
    /// Desired number of tasks.
    pub(crate) total: usize,
    /// Number of those that run, or have ended successfully if the restart policy accepts that.
    pub(crate) running: usize,
    /// Number of the others whose predecessor continues until they run.
    pub(crate) relieving: usize,
    /// Tasks in excess of `total` that have not been told to stop yet.
    pub(crate) surplus: usize,
    /// The tasks, by slot.
    pub(crate) tasks: Vec<Slot>,
    /// The services that must be ready before tasks start.
    pub(crate) waits_for: Vec<String>,
    /// Whether tasks are still being replaced.
    pub(crate) updating: bool,
    /// Why an update is being rolled back; `None` if it is not.
    pub(crate) rolling_back: Option<String>,
    /// The service has one task on each node, so only the tasks themselves tell the desired number.
    pub(crate) by_node: bool,
    /// Failed or ended tasks that the restart policy does not start again.
    pub(crate) given_up: usize,
    /// The slot whose starts fail repeatedly, if any.
    pub(crate) crashing: Option<Crashing>,
    /// Tasks that are about to stop. Other tasks may be waiting for their resources.
    pub(crate) leaving: usize,
    /// Why no node gets a task of a service that has one on each node.
    pub(crate) nowhere: Option<String>,
    /// The progress of a job; `None` for other services.
    pub(crate) job: Option<Job>,
}

/// A slot whose tasks fail repeatedly.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Crashing {
    /// Consecutive failures.
    pub(crate) failures: u32,
    /// The task that ended last.
    pub(crate) task: Option<TaskId>,
    /// The error of that task.
    pub(crate) error: String,
}

/// A service that makes no more progress.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Rest {
    /// All desired tasks are there, and no others.
    Complete,
    /// The missing tasks wait for a node that can run them.
    NoNode(String),
}

/// Number of consecutive failed starts after which the command stops waiting. The first start may
/// fail because a dependency was not ready yet.
const MAX_FAILURES: u32 = 3;

/// The progress of a job.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Job {
    /// Number of completed tasks.
    pub(crate) completed: usize,
    /// Maximum number of tasks that run at the same time.
    pub(crate) at_once: usize,
}

/// The progress of one task.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Slot {
    /// The task's node, if the service has one task on each node.
    pub(crate) node: Option<String>,
    /// Observed state of the task.
    pub(crate) state: TaskState,
    /// Whether the task's predecessor continues until this task runs.
    pub(crate) relieves: bool,
    /// Whether no node can run the task.
    pub(crate) unplaced: bool,
    /// Why the task, or its predecessor in the slot, does not run.
    pub(crate) error: Option<String>,
}

/// The services that a waiting service depends on.
fn dependencies(service: &Service) -> Vec<String> {
    let waits = service.spec.depends_on.iter().filter(|_| service.waiting);
    waits.map(|other| other.service.clone()).collect()
}

impl Progress {
    /// Computes the progress from the tasks. For an update, and always for a job, only tasks of the
    /// newest version count. A task on a node that is down does not continue until its replacement
    /// runs.
    pub(crate) fn of(
        service: &Service,
        tasks: &[Task],
        down: &BTreeSet<NodeId>,
        wait: Wait,
    ) -> Self {
        let mode = service.spec.mode;
        let latest = wait != Wait::Tasks || mode.is_job();
        let counted: Vec<&Task> = tasks
            .iter()
            .filter(|task| !latest || !service.is_outdated(task))
            .collect();
        let newest = newest(&counted);
        let errors = errors(&counted);
        let serving = serving(&counted, down);
        let updating =
            service.rebalance.is_some() || (wait != Wait::Tasks && service.is_updating());
        let total = match mode.replicas() {
            Some(replicas) => usize::try_from(replicas).unwrap_or(usize::MAX),
            None if updating => homes(tasks),
            None => newest.len(),
        };
        let mut slots: Vec<Slot> = newest
            .iter()
            .map(|(slot, task)| Slot {
                node: task.home.as_ref().map(|node| node.short().to_owned()),
                state: task.status.state,
                relieves: task.status.state != TaskState::Running && serving.contains(slot),
                unplaced: task.status.state == TaskState::Pending
                    && task.status.error.is_some()
                    && !service.waiting,
                error: (!is_well(task, service))
                    .then(|| errors.get(slot).map(|(_, error)| (*error).clone()))
                    .flatten(),
            })
            .collect();
        let surplus = slots.len().saturating_sub(total);
        // Running tasks come first, because they are the ones that stay.
        slots.sort_by_key(|slot| surplus > 0 && slot.state != TaskState::Running);
        slots.truncate(total);
        let in_state = |state| slots.iter().filter(|slot| slot.state == state).count();
        Self {
            name: service.spec.name.clone(),
            total,
            running: in_state(TaskState::Running)
                + match !mode.is_job() && may_end(service) {
                    true => in_state(TaskState::Complete),
                    false => 0,
                },
            relieving: slots.iter().filter(|slot| slot.relieves).count(),
            surplus,
            waits_for: dependencies(service),
            updating,
            rolling_back: service
                .update_status
                .as_ref()
                .filter(|status| {
                    wait != Wait::Tasks && status.state == UpdateState::RollbackStarted
                })
                .map(|status| status.message.clone()),
            by_node: mode.is_global(),
            given_up: newest
                .values()
                .filter(|task| task.status.state.is_terminal() && !is_well(task, service))
                .filter(|task| is_over(task, &service.spec.task.restart))
                .count(),
            crashing: (!updating || ignores_failures(service))
                .then(|| crashing(service, &counted, &newest))
                .flatten(),
            leaving: tasks
                .iter()
                .filter(|task| !task.is_member() && task.is_live())
                .count(),
            nowhere: None,
            job: mode.is_job().then(|| Job {
                completed: in_state(TaskState::Complete),
                at_once: at_once(mode, total),
            }),
            tasks: slots,
        }
    }

    /// Whether exactly the desired tasks run. For a service with one task on each node, no tasks at
    /// all means that they were not created yet.
    pub(crate) fn is_complete(&self) -> bool {
        let none = self.by_node && self.total == 0;
        match &self.job {
            Some(job) => job.completed == self.total && !none,
            None => self.running == self.total && self.surplus == 0 && !self.updating && !none,
        }
    }

    /// Whether the service is complete for good: completed tasks stay completed.
    pub(crate) fn is_done(&self) -> bool {
        self.job.is_some() && self.is_complete()
    }

    /// Why the service makes no more progress until something else in the cluster changes.
    pub(crate) fn rest(&self) -> Option<Rest> {
        if self.is_complete() {
            return Some(Rest::Complete);
        }
        if let Some(reason) = &self.nowhere {
            return Some(Rest::NoNode(format!(
                "service {} has no tasks: {reason}; they start once a node can run them",
                self.name
            )));
        }
        let waiting: Vec<&Slot> = self.tasks.iter().filter(|slot| slot.unplaced).collect();
        let well = self.running + self.job.as_ref().map_or(0, |job| job.completed);
        let reason = waiting.first()?.error.as_ref()?;
        let rests = self.leaving == 0 && well + waiting.len() == self.tasks.len();
        rests.then(|| {
            Rest::NoNode(format!(
                "service {}: {} of {} tasks wait for a node: {reason}; they start once a node can \
                 run them",
                self.name,
                waiting.len(),
                self.total
            ))
        })
    }

    /// The first error that explains a missing task.
    pub(crate) fn first_error(&self) -> Option<&str> {
        let mut errors = self.tasks.iter().filter_map(|slot| slot.error.as_deref());
        errors.next().or(self.nowhere.as_deref())
    }

    /// Why the service will not reach its desired state: all missing tasks have been given up, or a
    /// slot fails repeatedly.
    pub(crate) fn given_up(&self) -> Option<Failed> {
        if let Some(crashing) = &self.crashing {
            let Crashing {
                failures,
                task,
                error,
            } = crashing;
            return Some(Failed {
                reason: format!(
                    "service {}: a task failed {failures} times in a row and is restarted with \
                     increasing delays: {error}",
                    self.name
                ),
                task: task.clone(),
            });
        }
        let (well, updating) = match &self.job {
            Some(job) => (job.completed, false),
            None => (self.running, self.updating),
        };
        if self.given_up == 0 || updating || well + self.given_up < self.total {
            return None;
        }
        let (name, failed, total) = (&self.name, self.given_up, self.total);
        let error = self.first_error();
        let reason = match &self.job {
            Some(_) => format!(
                "job {name} failed: {failed} of {total} tasks failed and are not restarted: {}",
                error.unwrap_or("no reason given")
            ),
            None => format!(
                "service {name} will not converge: {failed} of {total} tasks ended, and the \
                 restart policy does not replace them: {}",
                error.unwrap_or("exit code 0")
            ),
        };
        Some(Failed { reason, task: None })
    }
}

/// Whether the current update or rollback continues after failures. If it does not, the updater reports them.
fn ignores_failures(service: &Service) -> bool {
    service.update_config().failure_action() == FailureAction::Continue
}

/// The first slot that has failed too often. A restart policy with a maximum number of attempts is
/// not checked here, because it reports itself when it gives up.
fn crashing(service: &Service, tasks: &[&Task], newest: &BTreeMap<u32, &Task>) -> Option<Crashing> {
    if service.spec.task.restart.max_attempts() != 0 {
        return None;
    }
    let mut waiting = newest.values().filter(|task| !is_well(task, service));
    let slot = waiting.find(|task| task.restart.failures >= MAX_FAILURES)?;
    let ended = tasks
        .iter()
        .filter(|task| task.slot == slot.slot && task.status.state.is_terminal())
        .max_by_key(|task| (task.created_at, task.version));
    let error = ended.and_then(|task| task.status.error.clone());
    Some(Crashing {
        failures: slot.restart.failures,
        // A task that was rejected has no log.
        task: ended
            .filter(|task| task.status.state != TaskState::Rejected)
            .map(|task| task.id.clone()),
        error: error.unwrap_or_else(|| "the task exited with code 0".to_owned()),
    })
}

/// The newest task of each slot that was not told to stop.
fn newest<'a>(tasks: &[&'a Task]) -> BTreeMap<u32, &'a Task> {
    let mut newest: BTreeMap<u32, &Task> = BTreeMap::new();
    for task in tasks.iter().filter(|task| task.is_member()) {
        let known = newest.get(&task.slot);
        if known.is_none_or(|other| is_later(task, other)) {
            newest.insert(task.slot, task);
        }
    }
    newest
}

/// The slots with a running task that was not told to stop.
fn serving(tasks: &[&Task], down: &BTreeSet<NodeId>) -> BTreeSet<u32> {
    let there = |task: &Task| task.node.as_ref().is_some_and(|node| !down.contains(node));
    let runs = |task: &Task| task.status.state == TaskState::Running && there(task);
    let members = tasks.iter().filter(|task| task.is_member());
    members
        .filter(|task| runs(task))
        .map(|task| task.slot)
        .collect()
}

/// The latest error of each slot.
fn errors<'a>(tasks: &[&'a Task]) -> BTreeMap<u32, (&'a Task, &'a String)> {
    let mut errors: BTreeMap<u32, (&Task, &String)> = BTreeMap::new();
    for task in tasks {
        let known = errors.get(&task.slot);
        if let Some(error) = &task.status.error
            && known.is_none_or(|(other, _)| is_later(task, other))
        {
            errors.insert(task.slot, (task, error));
        }
    }
    errors
}

fn is_later(a: &Task, b: &Task) -> bool {
    (a.created_at, a.version) > (b.created_at, b.version)
}

fn homes(tasks: &[Task]) -> usize {
    let members = tasks.iter().filter(|task| task.is_member());
    let homes: BTreeSet<_> = members.filter_map(|task| task.home.as_ref()).collect();
    homes.len()
}

/// Whether a task has reached its desired state.
fn is_well(task: &Task, service: &Service) -> bool {
    let state = task.status.state;
    state == TaskState::Running || (may_end(service) && state == TaskState::Complete)
}

/// Whether a task that exits with 0 counts as successful.
fn may_end(service: &Service) -> bool {
    service.spec.mode.is_job() || service.spec.task.restart.condition() != RestartCondition::Any
}

fn at_once(mode: ServiceMode, total: usize) -> usize {
    match mode {
        ServiceMode::ReplicatedJob { max_concurrent, .. } if max_concurrent > 0 => {
            usize::try_from(max_concurrent).unwrap_or(usize::MAX)
        }
        _ => total,
    }
}
