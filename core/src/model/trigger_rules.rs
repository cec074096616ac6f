//! What the triggers of a specification mean, and which combinations are valid.

use super::calendar::{Calendar, local_text};
use super::invalid::InvalidSpec;
use super::service::ServiceSpec;
use super::settings::{Group, RestartCondition, Triggers};
use super::time::Timestamp;

impl Triggers {
    /// A time in the job's zone: `Mon 2027-01-04 03:00 CET`.
    #[must_use]
    pub fn local_time(&self, at: Timestamp) -> String {
        local_text(at, &self.timezone())
    }
}

impl ServiceSpec {
    /// Whether it is a job that runs at due times or on request, and not when it is created or changed.
    #[must_use]
    pub fn is_triggered(&self) -> bool {
        self.triggers.schedule.is_some() || self.triggers.manual == Some(true)
    }

    /// Whether it is a job with triggers that was scaled to zero.
    #[must_use]
    pub fn is_suspended(&self) -> bool {
        self.is_triggered() && self.mode.replicas() == Some(0)
    }

    /// Whether its triggers forbid users to start it.
    #[must_use]
    pub fn forbids_manual_runs(&self) -> bool {
        self.triggers.manual == Some(false)
    }

    /// Its due times; `None` if it has no schedule or is suspended.
    #[must_use]
    pub fn calendar(&self) -> Option<Calendar> {
        let expression = self.triggers.schedule.as_deref();
        let expression = expression.filter(|_| !self.is_suspended())?;
        Calendar::new(expression, &self.triggers.timezone()).ok()
    }

    pub(super) fn normalize_triggers(&mut self) {
        self.triggers.remove_empty_texts();
        if !self.is_triggered() {
            return;
        }
        // As in Compose, a run does not wait for other services. Only a new version does, and it waits for their success.
        self.depends_on.retain(|one| one.service != self.name);
        for dependency in &mut self.depends_on {
            dependency.condition = super::Condition::Started;
        }
        // Endless restarts would block all later runs.
        let restart = &mut self.task.restart;
        let condition = match restart.max_attempts() {
            0 => RestartCondition::None,
            _ => RestartCondition::OnFailure,
        };
        restart.condition.get_or_insert(condition);
    }

    pub(super) fn validate_triggers(&self) -> Result<(), InvalidSpec> {
        let triggers = &self.triggers;
        if let Some(expression) = &triggers.schedule {
            Calendar::check_expression(expression)?;
        }
        if let Some(zone) = &triggers.timezone {
            Calendar::check_zone(zone)?;
        }
        let mistake = if triggers.is_empty() {
            return Ok(());
        } else if !self.is_triggered() {
            "schedule settings have no effect without a schedule: add a schedule, or remove them"
        } else if !self.mode.is_job() {
            "only jobs have schedules and manual triggers: use the mode replicated-job or global-job"
        } else if triggers.schedule.is_some() && triggers.manual == Some(true) {
            "a job with a manual trigger runs only on request: remove the schedule or the manual trigger"
        } else {
            return Ok(());
        };
        Err(InvalidSpec(mistake.to_owned()))
    }
}
