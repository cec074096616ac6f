//! The runs of a job with triggers. [`triggers`](crate::triggers) has the design.

use std::fmt;

use serde::Serialize;

use super::id::ServiceId;
use super::task::{Task, TaskState};
use super::time::{Timestamp, Version};

/// What the triggers of a job have caused so far.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct JobRuns {
    /// No due time up to this moment starts another run.
    #[serde(skip)]
    pub handled: Timestamp,
    /// A due time that waits for the end of the active run.
    pub queued: Option<Timestamp>,
    /// Whether a user has asked for a run that has not started yet.
    pub requested: bool,
    /// The latest runs and the latest failure, oldest first. Only the last entry can be active.
    pub history: Vec<JobRun>,
}

/// One run of a job, or a due time that was missed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct JobRun {
    /// It counts from 1.
    pub number: u64,
    /// The [`spec_version`](super::Task::spec_version) of its tasks.
    #[serde(skip)]
    pub version: Version,
    /// `None` if a user has started it.
    pub due: Option<Timestamp>,
    /// The time limit counts from here.
    pub started_at: Timestamp,
    /// `None` while it is active.
    pub ended_at: Option<Timestamp>,
    /// Its result.
    pub outcome: JobOutcome,
    /// Why it did not succeed.
    pub message: String,
    /// The number of due times that were skipped because this run was active.
    pub skipped: u32,
}

/// The result of a run.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum JobOutcome {
    /// It has not ended.
    Running,
    /// All its tasks have completed.
    Succeeded,
    /// A task has failed for good, or no node could run one.
    Failed,
    /// It was stopped at its time limit.
    TimedOut,
    /// Some of its tasks were stopped, or never started.
    Interrupted,
    /// The cluster had no leader at the due time, and the job does not catch up.
    Missed,
}

/// A change of a job's runs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct JobStep {
    /// The job.
    pub service: ServiceId,
    /// The version of the service that the proposer saw.
    pub expected: Version,
    /// What happens.
    pub action: JobAction,
    /// The due time that causes the step, if there is one.
    pub due: Option<Timestamp>,
    /// The step stands for all due times up to this moment.
    pub until: Timestamp,
    /// The result, for [`JobAction::End`].
    pub outcome: JobOutcome,
    /// The reason for the result.
    pub message: String,
}

/// The kinds of [`JobStep`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum JobAction {
    /// Starts a run. It also serves a queued due time and a user's request.
    Start,
    /// Keeps a due time until the active run has ended.
    Queue,
    /// Gives a due time up: it overlaps the active run, or was missed.
    Skip,
    /// Records the result of the active run.
    End,
}

impl JobRuns {
    /// Whether the service has no triggers.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// The run that has not ended.
    #[must_use]
    pub fn active(&self) -> Option<&JobRun> {
        let last = self.history.last();
        last.filter(|run| run.outcome == JobOutcome::Running)
    }

    /// The latest entry with a result. It may be a missed due time.
    #[must_use]
    pub fn last_result(&self) -> Option<&JobRun> {
        let mut runs = self.history.iter();
        runs.rfind(|run| run.outcome != JobOutcome::Running)
    }

    /// The latest failure, unless a run has succeeded since.
    #[must_use]
    pub fn standing_failure(&self) -> Option<&JobRun> {
        let has_succeeded = |run: &JobRun| run.outcome == JobOutcome::Succeeded;
        let mut since = self
            .history
            .iter()
            .rev()
            .take_while(|run| !has_succeeded(run));
        since.find(|run| run.outcome.is_failure())
    }

    /// The latest failure, which stays in the history after later successes.
    #[must_use]
    pub fn last_failure(&self) -> Option<&JobRun> {
        self.history.iter().rfind(|run| run.outcome.is_failure())
    }
}

impl Task {
    /// Whether its program may have started. Its node reports that later, so only an obstacle proves the opposite, such
    /// as an image that cannot be pulled.
    pub(crate) fn may_have_started(&self) -> bool {
        let is_hindered = self.status.state < TaskState::Starting && self.status.error.is_some();
        self.node.is_some() && !is_hindered
    }
}

impl JobOutcome {
    /// Whether a run has started and has not done its work.
    #[must_use]
    pub fn is_failure(self) -> bool {
        matches!(self, Self::Failed | Self::TimedOut | Self::Interrupted)
    }
}

/// One word without spaces, which scripts may compare.
impl fmt::Display for JobOutcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Running => "running",
            Self::Succeeded => "succeeded",
            Self::Failed => "failed",
            Self::TimedOut => "timed-out",
            Self::Interrupted => "interrupted",
            Self::Missed => "missed",
        })
    }
}

/// `run 3 failed: REASON`.
impl fmt::Display for JobRun {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let what = match self.outcome {
            JobOutcome::Running => "started",
            JobOutcome::Succeeded => "succeeded",
            JobOutcome::Failed => "failed",
            JobOutcome::TimedOut => "timed out",
            JobOutcome::Interrupted => "was interrupted",
            JobOutcome::Missed => "was missed",
        };
        write!(f, "run {} {what}", self.number)?;
        match self.message.as_str() {
            "" => Ok(()),
            message => write!(f, ": {message}"),
        }
    }
}
