//! Fails a change that leaves a running service without a primary, for example because of a mistake in its check.
//!
//! A new service needs none to converge: a user or another service may have to choose its first primary.
//! A service that only lacks the members of lost or drained hosts converges too, so that its clients can still be deployed.

use super::{Case, Report, Verdict};
use crate::model::{Availability, Failure, NodeId, Service, Task, TaskState, Timestamp};
use crate::primary::{
    REPORTS_ARRIVE, TAKEOVER_TIMEOUT, confirmed, is_restoring, is_watched, vacancy_in,
};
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
    if !has_served || (service.primary.vacant_since.is_none() && !service.primary.awaits_restore) {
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
    /// Whether the claims or the health of the members may still be the results of an earlier check.
    pub(super) fn awaits_claims(&self) -> bool {
        let service = self.tally.service;
        service.spec.has_primary()
            && (self.now < service.updated_at.after(REPORTS_ARRIVE)
                || is_watched(self.state, service, self.now))
    }

    /// A warning if a healthy primary serves, and only members whose hosts are away are missing.
    pub(super) fn absent_members(&self) -> Option<String> {
        let (state, service) = (self.state, self.tally.service);
        confirmed(state, service)
            .filter(|task| task.is_healthy() && !service.is_updating() && !service.is_held())?;
        let is_away = |node: &NodeId| {
            state.node(node).is_none_or(|node| {
                !node.is_ready() || node.spec.availability == Availability::Drain
            })
        };
        let is_excused = |task: &&Task| {
            let is_rebuilt = service.primary.is_copying(task)
                && state
                    .tasks_in(&service.id, task.slot)
                    .any(|earlier| earlier.status.state == TaskState::Orphaned);
            is_rebuilt
                || task
                    .volumes()
                    .iter()
                    .filter_map(|name| state.volume(name))
                    .any(|volume| is_away(&volume.node))
        };
        let missing: Vec<&Task> = self
            .tally
            .newest
            .iter()
            .copied()
            .filter(|task| !self.tally.is_well(task))
            .collect();
        let is_full = self.tally.newest.len() == self.tally.total;
        (is_full && !missing.is_empty() && missing.iter().all(is_excused)).then(|| {
            let (name, names) = (&service.spec.name, Vec::from_iter(missing.iter().map(|task| task.name())).join(", "));
            format!("service {name} serves, but has less redundancy because the host of {names} is drained or lost: see `swarmlet service ps {name}`")
        })
    }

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
            .chain(self.absent_members())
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
        let reason = problem(self.state, service, self.now)?;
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
