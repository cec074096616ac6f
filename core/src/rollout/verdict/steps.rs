//! The part of a verdict that concerns `pre_start` steps.

use super::tally::Tally;
use super::{Aim, Case};
use crate::model::{Failure, Service};
use crate::one_off::steps::{self, Pending};

impl Case<'_> {
    /// Whether a step has yet to complete. The tasks do not show that if the service has no replicas.
    pub(super) fn awaits_step(&self, aim: Aim) -> bool {
        aim != Aim::Tasks && steps::pending(self.state, self.tally.service).is_some()
    }

    /// Why the steps of a service will not complete.
    pub(super) fn failed_step(&self, service: &Service) -> Option<Failure> {
        let name = &service.spec.name;
        let overdue = steps::overdue(self.state, service, self.now).map(Pending::Failed);
        let failed = match overdue.or_else(|| steps::pending(self.state, service)) {
            Some(Pending::Failed(failed)) => failed,
            Some(Pending::Running(job)) => {
                let tally = Tally::of(self.state, job, Aim::Tasks);
                let cause = Case { tally, ..*self }.failure()?;
                return Some(Failure {
                    service: name.clone(),
                    reason: format!("service {name} keeps waiting: {}", cause.reason),
                    task: cause.task,
                });
            }
            Some(Pending::Next(_) | Pending::Behind(_)) => return None,
            None => steps::undone(self.state, service, self.goal.since)?,
        };
        Some(Failure {
            service: name.clone(),
            reason: format!("service {name}: {}", failed.reason),
            task: failed.task.map(|task| task.id.clone()),
        })
    }
}
