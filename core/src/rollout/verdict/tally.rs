//! Counts the tasks of a service by slot.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::{Aim, MAX_FAILURES};
use crate::model::{
    Failure, FailureAction, Node, NodeState, RestartCondition, Service, ServiceMode, Task, TaskId,
    TaskState, TaskStatus, Timestamp, UpdateState,
};
use crate::one_off::steps::{self, Pending};
use crate::restart_policy::is_over;
use crate::rules::work::is_one_time;
use crate::state::State;
use crate::{orchestrator, scheduler};

/// The maximum number of slots in a [`Progress`]. They fit on a screen; the same as in Docker.
pub const MAX_SLOTS: usize = 20;

/// The state of a service's tasks, for people who wait.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Progress {
    /// The service's name.
    pub name: String,
    /// Desired number of tasks.
    pub total: usize,
    /// Number of those that run, or have ended successfully if the restart policy accepts that.
    pub running: usize,
    /// Number of the others whose predecessor continues until they run.
    pub relieving: usize,
    /// All slots that have a task. Of more than [`MAX_SLOTS`], only the first ones with an error.
    pub slots: Vec<SlotProgress>,
    /// The services that must be ready before tasks start.
    pub waits_for: Vec<String>,
    /// Why an update is being rolled back.
    pub rolling_back: Option<String>,
    /// The phase and the counts of a canary or a blue-green update.
    pub release: Option<String>,
    /// Whether the service has one task on each node.
    pub by_node: bool,
    /// Why no node gets a task of such a service.
    pub nowhere: Option<String>,
    /// Present if the tasks run to completion.
    pub job: Option<JobProgress>,
    /// All tasks run, and count once they have run for this long.
    pub watching: Option<Duration>,
    /// What the verdict waits for, and for how long. It changes every second.
    pub outlook: Option<String>,
    /// A running task of the step or the job that the verdict waits for.
    pub running_work: Option<TaskId>,
    /// How the user can shorten the present wait next time.
    pub advice: Option<String>,
}

/// The progress of tasks that run to completion.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct JobProgress {
    /// Number of completed tasks.
    pub completed: usize,
    /// Maximum number of tasks that run at the same time.
    pub at_once: usize,
}

/// The progress of one slot.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SlotProgress {
    /// Its position among the slots, from 0.
    pub position: usize,
    /// The task's node, if the service has one task on each node.
    pub node: Option<String>,
    /// Observed state of the task.
    pub state: TaskState,
    /// Why the task, or its predecessor in the slot, does not serve.
    pub error: Option<String>,
}

impl Progress {
    /// The first error that explains a missing task.
    #[must_use]
    pub fn first_error(&self) -> Option<&str> {
        let mut errors = self.slots.iter().filter_map(|slot| slot.error.as_deref());
        errors.next().or(self.nowhere.as_deref())
    }
}

/// Whether a slot of a service has failed several times in a row, and waits for its next attempt.
pub(crate) fn is_crashing(state: &State, service: &Service) -> bool {
    Tally::of(state, service, Aim::Tasks).crashing().is_some()
}

/// The tasks that count for a verdict.
pub(super) struct Tally<'a> {
    state: &'a State,
    pub(super) service: &'a Service,
    aim: Aim,
    /// For an update, and always for a job, only tasks of the newest version count.
    counted: Vec<&'a Task>,
    /// The newest task of each desired slot that was not told to stop.
    pub(super) newest: Vec<&'a Task>,
    /// The latest error of each slot.
    errors: BTreeMap<u32, &'a Task>,
    pub(super) total: usize,
    /// Tasks in excess of `total` that have not been told to stop yet. At 0 replicas, also those that can still write data.
    surplus: usize,
    /// Whether tasks are still being replaced.
    updating: bool,
    pub(super) job: Option<JobProgress>,
}

impl<'a> Tally<'a> {
    pub(super) fn of(state: &'a State, service: &'a Service, aim: Aim) -> Self {
        let mode = service.spec.mode;
        let latest = aim != Aim::Tasks || mode.is_job();
        let tasks = state.tasks_of(&service.id);
        let counted: Vec<&Task> = tasks
            .filter(|task| !latest || !service.is_outdated(task))
            .collect();
        let members = by_slot(counted.iter().copied().filter(|task| task.is_member()));
        let mut newest: Vec<&Task> = members.into_values().collect();
        let wanted = scheduler::wanted(state, service);
        let total = match mode.replicas() {
            Some(_) => wanted,
            // Nodes that are paused keep their tasks.
            None => wanted.max(newest.len()),
        };
        let surplus = newest.len().saturating_sub(total);
        // Running tasks come first, because they are the ones that stay.
        newest.sort_by_key(|task| surplus > 0 && task.status.state != TaskState::Running);
        newest.truncate(total);
        let is_complete = |task: &&&Task| task.status.state == TaskState::Complete;
        let job = is_one_time(state, service).then(|| JobProgress {
            completed: newest.iter().filter(is_complete).count(),
            at_once: at_once(mode, total),
        });
        // Users scale to 0 in order to copy or replace the files.
        let can_write = |task: &&Task| {
            let node = task.node.as_ref().and_then(|id| state.node(id));
            task.status.state == TaskState::Running
                && node.is_some_and(Node::is_ready)
                && task.spec.written_data().next().is_some()
        };
        let writers = match mode.replicas() {
            Some(0) => state.tasks_of(&service.id).filter(can_write).count(),
            _ => 0,
        };
        let failed = counted.iter().copied();
        Self {
            state,
            service,
            aim,
            errors: by_slot(failed.filter(|task| task.status.error.is_some())),
            counted,
            newest,
            total,
            surplus: surplus + writers,
            updating: service.rebalance.is_some() || (aim != Aim::Tasks && service.is_updating()),
            job,
        }
    }

    pub(super) fn progress(&self, now: Timestamp) -> Progress {
        let service = self.service;
        let serves = |task: &&&Task| task.is_member() && self.runs(task);
        let serving = self.counted.iter().filter(serves);
        let serving: BTreeSet<u32> = serving.map(|task| task.slot).collect();
        let slots = self.newest.iter().enumerate();
        let slots = slots.map(|(position, task)| SlotProgress {
            position,
            node: task.home.as_ref().map(|node| node.short().to_owned()),
            state: task.status.state,
            error: self
                .error(task)
                .map(str::to_owned)
                .or_else(|| task.closed_ports(now).first().map(ToString::to_string)),
        });
        let slots = slots.filter(|slot| self.total <= MAX_SLOTS || slot.error.is_some());
        let status = service.update_status.as_ref();
        let rollback = status.filter(|status| status.state == UpdateState::RollbackStarted);
        Progress {
            name: service.spec.name.clone(),
            total: self.total,
            running: match self.job {
                Some(_) => self.count(|task| self.runs(task)),
                None => self.count(|task| self.is_well(task)),
            },
            relieving: self.count(|task| !self.runs(task) && serving.contains(&task.slot)),
            slots: slots.take(MAX_SLOTS).collect(),
            waits_for: self.waits_for(),
            rolling_back: rollback
                .filter(|_| self.aim != Aim::Tasks)
                .map(|status| status.message.clone()),
            release: status
                .filter(|status| status.is_active() && service.undecided_release().is_some())
                .map(|status| status.message.clone()),
            by_node: service.spec.mode.is_global(),
            nowhere: orchestrator::nowhere(self.state, service).filter(|_| self.total == 0),
            job: self.job,
            watching: None,
            outlook: None,
            running_work: None,
            advice: None,
        }
    }

    fn waits_for(&self) -> Vec<String> {
        let service = self.service;
        if let Some(Pending::Running(job) | Pending::Behind(job)) =
            steps::pending(self.state, service)
        {
            return vec![job.spec.name.clone()];
        }
        let waits =
            scheduler::dependencies::awaited(self.state, service).filter(|_| service.waiting);
        let waits =
            waits.filter(|other| scheduler::dependencies::check(self.state, other).is_err());
        waits.map(|other| other.service.clone()).collect()
    }

    fn count(&self, counts: impl Fn(&Task) -> bool) -> usize {
        self.newest.iter().filter(|task| counts(task)).count()
    }

    /// Whether a task is known to run. The last report of a node that is not ready may be out of date.
    fn runs(&self, task: &Task) -> bool {
        let node = task.node.as_ref().and_then(|id| self.state.node(id));
        task.is_healthy() && node.is_some_and(|node| node.status.state == NodeState::Ready)
    }

    /// Whether a task is what its slot should have now.
    pub(super) fn is_well(&self, task: &Task) -> bool {
        self.runs(task) || (may_end(self.service) && task.status.state == TaskState::Complete)
    }

    fn error(&self, task: &Task) -> Option<&'a str> {
        let failed = self.errors.get(&task.slot).filter(|_| !self.is_well(task));
        // Why an earlier task found no node is outdated once its successor has one.
        let is_outdated =
            |it: &Task| it.node.is_none() && task.node.is_some() && it.created_at < task.created_at;
        failed
            .filter(|it| !is_outdated(it))?
            .status
            .error
            .as_deref()
    }

    pub(super) fn first_error(&self) -> Option<&'a str> {
        self.newest.iter().find_map(|task| self.error(task))
    }

    /// Whether exactly the desired tasks run, or have completed.
    pub(super) fn is_complete(&self) -> bool {
        let has_no_node = self.service.spec.mode.is_global() && self.total == 0;
        let done = match self.job {
            Some(job) => job.completed,
            None => self.count(|task| self.is_well(task)),
        };
        done == self.total && self.surplus == 0 && !self.updating && !has_no_node
    }

    /// Whether the service has tasks, and all of them have ended with exit code 0 for good.
    pub(super) fn has_completed(&self) -> bool {
        let completed = self.count(|task| task.status.state == TaskState::Complete);
        may_end(self.service) && self.total > 0 && completed == self.total
    }

    /// The tasks that wait for a node, unless others are still starting.
    pub(super) fn unplaced(&self) -> Option<Vec<&'a Task>> {
        let waits = |task: &&Task| task.status.state == TaskState::Pending;
        let waiting: Vec<&Task> = self.newest.iter().copied().filter(waits).collect();
        let well = self.count(|task| self.is_well(task));
        (!self.service.waiting && well + waiting.len() == self.newest.len()).then_some(waiting)
    }

    /// The first slot that has failed too often. A restart policy with a maximum number of attempts reports its own
    /// failures. So does an update, unless it ignores them, or they come later than its monitor time.
    pub(super) fn crashing(&self) -> Option<Failure> {
        let service = self.service;
        let ignores = service.update_config().failure_action() == FailureAction::Continue;
        let status = service.update_status.as_ref();
        let has_noticed = status.is_some_and(|status| status.failures > 0);
        let is_reported = self.updating && has_noticed && !ignores;
        if service.spec.task.restart.max_attempts() != 0 || is_reported {
            return None;
        }
        let mut waiting = self.newest.iter().filter(|task| !self.is_well(task));
        let slot = waiting.find(|task| task.restart.failures >= MAX_FAILURES)?;
        let tasks = self.counted.iter().copied();
        let ended = tasks.filter(|task| task.slot == slot.slot && !task.is_live());
        let ended = ended.max_by_key(|task| (task.created_at, task.version));
        let reason = format!(
            "service {}: a task failed {} times in a row and is restarted with increasing delays: {}",
            service.spec.name,
            slot.restart.failures,
            ended.map_or("no reason given", error_of)
        );
        Some(self.failure(reason, ended))
    }

    /// Fails the service if a task has used up a long start period since this time. Further attempts would take as
    /// long. During an update, the updater decides.
    pub(super) fn never_healthy(&self, since: Timestamp) -> Option<Failure> {
        let is_missing = |slot: u32| {
            let mut newest = self.newest.iter();
            newest.any(|task| task.slot == slot && !self.is_well(task))
        };
        let task = self.counted.iter().copied().find(|task| {
            let status = &task.status;
            status.message == TaskStatus::NEVER_HEALTHY
                && status.at >= since
                && is_missing(task.slot)
        });
        let task = task.filter(|_| !self.updating)?;
        let reason = format!(
            "service {}: task {} did not become healthy in its start period: {}; if it needs more time, raise \
             start_period or --health-start-period",
            self.service.spec.name,
            task.name(),
            error_of(task)
        );
        Some(self.failure(reason, Some(task)))
    }

    /// Fails the service if all its missing tasks have been given up.
    pub(super) fn given_up(&self) -> Option<Failure> {
        let policy = &self.service.spec.task.restart;
        let is_lost = |task: &Task| !task.is_live() && !self.is_well(task) && is_over(task, policy);
        let (failed, total) = (self.count(is_lost), self.total);
        let well = match self.job {
            Some(job) => job.completed,
            None => self.count(|task| self.is_well(task)),
        };
        if self.updating || well + failed < total {
            return None;
        }
        let task = self.newest.iter().copied().find(|task| is_lost(task))?;
        let (name, error) = (&self.service.spec.name, error_of(task));
        let reason = match self.job {
            Some(_) => format!(
                "job {name} failed: {failed} of {total} tasks failed and are not restarted: {error}"
            ),
            None => format!(
                "service {name} will not converge: {failed} of {total} tasks ended, and the restart policy does \
                 not replace them: {error}"
            ),
        };
        Some(self.failure(reason, Some(task)))
    }

    pub(super) fn failure(&self, reason: String, task: Option<&Task>) -> Failure {
        // A task that was rejected has no log.
        let task = task.filter(|task| task.status.state != TaskState::Rejected);
        Failure {
            service: self.service.spec.name.clone(),
            reason,
            task: task.map(|task| task.id.clone()),
        }
    }
}

/// Why a task has ended.
pub(super) fn error_of(task: &Task) -> &str {
    let error = task.status.error.as_deref();
    error.unwrap_or("the task exited with code 0")
}

/// The newest of these tasks in each slot.
fn by_slot<'a>(tasks: impl Iterator<Item = &'a Task>) -> BTreeMap<u32, &'a Task> {
    let mut newest: BTreeMap<u32, &Task> = BTreeMap::new();
    for task in tasks {
        let known = newest.entry(task.slot).or_insert(task);
        if (task.created_at, task.version) > (known.created_at, known.version) {
            *known = task;
        }
    }
    newest
}

/// Whether a task that exits with 0 counts as successful.
fn may_end(service: &Service) -> bool {
    service.spec.mode.is_job() || service.spec.task.restart.condition() != RestartCondition::Any
}

fn at_once(mode: ServiceMode, total: usize) -> usize {
    match mode {
        ServiceMode::ReplicatedJob { max_concurrent, .. } if max_concurrent > 0 => {
            max_concurrent as usize
        }
        _ => total,
    }
}
