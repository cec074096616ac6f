//! The REPLICAS column of `service ls`, in Docker's form.

use std::collections::BTreeSet;
use std::fmt;

use super::Seen;
use crate::model::{JobOutcome, Service, ServiceMode, Task, TaskState};
use crate::restart_policy::is_over;

/// The running and the desired tasks of a service, and those that have completed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Counts {
    /// Tasks on a node that does not answer are left out.
    running: usize,
    /// How many may run at the same time.
    wanted: usize,
    completed: usize,
    /// How many must run or complete.
    total: usize,
    is_job: bool,
}

impl Counts {
    pub(super) fn of(seen: &Seen<'_>) -> Self {
        let (mut running, mut open, mut done) = (0, BTreeSet::new(), BTreeSet::new());
        // A change of a job with triggers starts no run, so its latest run still counts.
        let mut runs = seen.service.runs.history.iter();
        let latest = runs.rfind(|run| run.outcome != JobOutcome::Missed);
        let latest = latest.filter(|_| seen.service.spec.is_triggered());
        for task in &seen.tasks {
            let is_of_latest = latest.is_some_and(|run| run.version == task.spec_version);
            if has_completed(seen.service, task)
                || (is_of_latest && task.status.state == TaskState::Complete)
            {
                done.insert(task.slot);
            } else if task.desired <= TaskState::Running {
                let runs = task.status.state == TaskState::Running;
                running += usize::from(runs && seen.lost_node(task).is_none());
                // A task that is being drained is no longer desired.
                open.extend(task.is_member().then_some(task.slot));
            }
        }
        let (open, completed) = (open.difference(&done).count(), done.len());
        let mode = seen.service.spec.mode;
        let (wanted, total) = match mode {
            ServiceMode::Replicated { replicas } => (replicas as usize, replicas as usize),
            ServiceMode::ReplicatedJob {
                max_concurrent,
                total_completions: total,
            } => (at_once(max_concurrent, total) as usize, total as usize),
            // The desired number is the number of nodes that have a task.
            ServiceMode::Global {} => (open + completed, open + completed),
            ServiceMode::GlobalJob {} => (open, open + completed),
        };
        Self {
            running,
            wanted,
            completed,
            total,
            is_job: mode.is_job(),
        }
    }

    /// Whether fewer tasks run than could.
    pub(super) fn is_short(self) -> bool {
        self.running < self.desired()
    }

    pub(crate) fn running(self) -> usize {
        self.running
    }

    /// How many tasks should run now. Those that have completed need not.
    pub(crate) fn desired(self) -> usize {
        self.wanted.min(self.total.saturating_sub(self.completed))
    }

    /// Whether a service that is no job should run a task, and runs none.
    pub(crate) fn is_down(self) -> bool {
        !self.is_job && self.running == 0 && self.is_short()
    }

    pub(super) fn is_complete(self) -> bool {
        self.completed >= self.total
    }

    pub(super) fn is_zero(self) -> bool {
        self.total == 0
    }
}

impl fmt::Display for Counts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.running, self.wanted)?;
        if self.is_job || self.completed > 0 {
            // A paused job wants no task, and still has the one of its last run.
            let completed = self.completed.min(self.total);
            write!(f, " ({completed}/{} completed)", self.total)?;
        }
        Ok(())
    }
}

/// Maximum number of a job's tasks that run at the same time; all of them if no number was given.
#[must_use]
pub fn at_once(max_concurrent: u32, total_completions: u32) -> u32 {
    match max_concurrent {
        0 => total_completions,
        limit => limit,
    }
}

/// Whether a task has done the work of its slot. Besides jobs, these are services that are not restarted.
pub(super) fn has_completed(service: &Service, task: &Task) -> bool {
    // The task of a job may complete although it was told to stop.
    let is_final = || {
        service.spec.mode.is_job()
            || (task.is_member() && is_over(task, &service.spec.task.restart))
    };
    task.status.state == TaskState::Complete && !service.is_outdated(task) && is_final()
}
