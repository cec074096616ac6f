//! Chooses the failure that a deployment records.

use super::first_failure;
use crate::model::{Deployment, Failure, Service, TaskState, Timestamp};
use crate::state::State;
use crate::verdict::{self, Report};

/// The first cause. Services often crash on a database that is not migrated yet, before the migration itself fails, so
/// time decides last.
pub(super) fn first_cause(
    state: &State,
    deployment: &Deployment,
    reports: &[Report],
) -> Option<Failure> {
    let own = reports.iter().filter_map(|report| {
        let failure = report
            .failure()
            .filter(|it| it.service == report.progress.name)?;
        Some((state.service_named(&failure.service)?, failure))
    });
    let own: Vec<(&Service, &Failure)> = own.collect();
    let rank = |&&(service, failure): &&(&Service, &Failure)| {
        let mut dependencies = service.spec.depends_on.iter();
        let follows =
            dependencies.any(|it| own.iter().any(|(_, other)| other.service == it.service));
        let task = failure.task.as_ref().and_then(|id| state.task(id));
        let migrates =
            verdict::is_one_time(state, service) || task.is_some_and(|it| it.service != service.id);
        let failed = state
            .tasks_of(&service.id)
            .filter(|it| matches!(it.status.state, TaskState::Failed | TaskState::Rejected));
        let times = failed
            .chain(task)
            .map(|it| it.status.at)
            .chain(service.release().map(|it| it.since));
        let first = times.filter(|at| *at >= deployment.started_at).min();
        let is_changed = deployment.has_changed(&failure.service);
        (
            follows,
            !is_changed,
            !migrates,
            first.unwrap_or(Timestamp(u64::MAX)),
        )
    };
    let first = own.iter().min_by_key(rank).map(|(_, failure)| *failure);
    first.or_else(|| first_failure(reports)).cloned()
}
