//! Fails a change that leaves a running service without a primary, for example because of a mistake in its check.
//!
//! A new service needs none to converge: a user or another service may have to choose its first primary.

use super::{Case, Report, Verdict};
use crate::model::{Failure, Service, Task, Timestamp};
use crate::primary::{REPORTS_ARRIVE, TAKEOVER_TIMEOUT, holds_clients, is_restoring, vacancy_in};
use crate::state::State;

/// Judges a service once all services of a command have converged. `last_start` is when their last task started.
pub(super) fn judge(
    state: &State,
    service: &Service,
    report: &mut Report,
    (since, last_start): (Timestamp, Timestamp),
    now: Timestamp,
) {
    let ran_before = |task: &Task| task.has_started() && task.status.at < since;
    let has_served = service.primary.task.is_some() || state.tasks_of(&service.id).any(ran_before);
    // The claims may still be the results of an earlier check.
    let is_unknown = now < service.updated_at.after(REPORTS_ARRIVE);
    if !service.spec.has_primary()
        || !has_served
        || !(is_unknown || service.primary.vacant_since.is_some())
    {
        return;
    }
    let problem = problem(state, service, now);
    report
        .warnings
        .retain(|warning| Some(warning) != problem.as_ref());
    report.progress.outlook = Some("waits up to a minute for a primary".to_owned());
    report.verdict = match problem.filter(|_| now >= last_start.after(TAKEOVER_TIMEOUT)) {
        None => Verdict::Open,
        Some(problem) => Verdict::Failed(Failure {
            service: service.spec.name.clone(),
            reason: format!("all changes are applied and are not rolled back, but {problem}"),
            task: None,
        }),
    };
}

impl Case<'_> {
    /// The warnings about the roles in a service that has its verdict.
    pub(super) fn role_warnings(&self) -> impl Iterator<Item = String> {
        let service = self.tally.service;
        let switchover = service.primary.switchover.as_ref();
        let failed = switchover.filter(|switchover| {
            switchover.has_failed && switchover.since.after(TAKEOVER_TIMEOUT) >= self.goal.since
        });
        // A new service may converge before the lack of a primary counts as lasting.
        let later = self.now.after(TAKEOVER_TIMEOUT);
        let vacant = problem(self.state, service, later).filter(|_| self.tally.is_complete());
        failed
            .map(|_| service.failed_takeover())
            .into_iter()
            .chain(vacant)
    }

    /// Why a service that runs does not become ready for those that wait for its health.
    pub(super) fn lacks_primary(&self) -> Option<Failure> {
        let service = self.tally.service;
        if !service.spec.has_primary()
            || !self.tally.is_complete()
            || is_restoring(self.state, service)
            || self.quiet_for() < TAKEOVER_TIMEOUT.max(self.goal.patience)
        {
            return None;
        }
        let held = || {
            format!(
                "the clients of service {} wait for a restore: see `swarmlet doctor`",
                service.spec.name
            )
        };
        let reason = problem(self.state, service, self.now)
            .or_else(|| holds_clients(self.state, service).then(held))?;
        Some(self.tally.failure(reason, None))
    }
}

fn problem(state: &State, service: &Service, now: Timestamp) -> Option<String> {
    let vacancy = vacancy_in(state, service, now)?;
    Some(format!(
        "service {} has no primary, because {}: {}",
        service.spec.name, vacancy.cause, vacancy.advice
    ))
}
