//! Fails an update that has replaced all tasks, but leaves a service in the state `failing`.
//!
//! The updater lets such a version through if the old one failed as well. Nothing shows that a rollback would help, so none
//! follows. The command must still not succeed.

use std::time::Duration;

use super::{Report, Verdict};
use crate::failed_requests::opened_at;
use crate::model::{Failure, Service, Timestamp};
use crate::state::State;

/// An outage ends only after some seconds of good answers, so it may outlast the warm-up.
const RECOVERY: Duration = Duration::from_secs(10);

/// Acts only once all reports have converged, because the change of another service may be the cure. `since` is the start
/// of the command.
pub(crate) fn judge_requests(
    state: &State,
    reports: &mut [Report],
    since: Timestamp,
    now: Timestamp,
) {
    if reports
        .iter()
        .any(|report| report.verdict != Verdict::Converged)
    {
        return;
    }
    let service_of = |report: &Report| state.service_named(&report.progress.name);
    let services = reports.iter().filter_map(service_of);
    let tasks = services
        .filter(|service| !service.spec.is_triggered())
        .flat_map(|service| state.tasks_of(&service.id));
    let first_runs = tasks.filter(|task| task.is_member() && task.restart.failures == 0);
    let last_start = first_runs.map(opened_at).fold(since, Timestamp::max);
    for report in reports {
        if let Some(service) = service_of(report) {
            super::primary::judge(state, service, report, (since, last_start), now);
        }
        if let Some(service) = service_of(report)
            && let Some(problem) = problem(service).filter(|_| service.spec.release.fail_on_5xx())
        {
            report.warnings.retain(|warning| *warning != problem);
            let due_at = last_start
                .after(service.spec.release.warm_up())
                .after(RECOVERY);
            report.verdict = if now < due_at {
                let left = due_at.since(now).as_secs() + 1;
                let outlook =
                    format!("waits for requests to succeed; times out in {left}s at the latest");
                report.progress.outlook = Some(outlook);
                Verdict::Open
            } else {
                Verdict::Failed(Failure {
                    service: service.spec.name.clone(),
                    reason: format!(
                        "all changes are applied and are not rolled back, but {problem}"
                    ),
                    task: None,
                })
            };
        }
    }
}

/// Adds a warning to the report on a service that has converged, but is failing.
pub(super) fn warn(service: &Service, report: &mut Report) {
    if let Some(problem) = problem(service) {
        report.warnings.push(problem);
        for port in &mut report.ports {
            port.answers = false;
        }
    }
}

fn problem(service: &Service) -> Option<String> {
    let outage = service.failed_requests.outage?;
    let (name, advice) = (&service.spec.name, service.failing_advice());
    Some(format!("service {name} is failing: {outage}: {advice}"))
}
