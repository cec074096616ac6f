//! Services whose requests mostly fail, and tasks that balancers avoid.

use std::time::Duration;

use super::FindingLevel::Warning;
use super::{FAILING, Finding};
use crate::condition;
use crate::model::{OutlierReason, Service};
use crate::state::State;

/// A program may answer with errors while it warms up.
const POSTED_AFTER: Duration = Duration::from_secs(30);

pub(super) fn find(service: &Service) -> Option<Finding> {
    let outage = service
        .failed_requests
        .outage
        .filter(|_| !service.removing)?;
    let name = &service.spec.name;
    let text = format!("{name}: {}: {outage}", condition::Word::Failing);
    let found = Warning.of("services", text, &service.failing_advice());
    let posted_from = outage.since.after(POSTED_AFTER);
    Some(found.posted(FAILING, name, Some(posted_from)).outage())
}

pub(super) fn avoided(state: &State, service: &Service) -> Vec<Finding> {
    let name = &service.spec.name;
    let found = service
        .failed_requests
        .avoided
        .iter()
        .filter_map(|avoided| {
            let task = state
                .task(&avoided.task)
                .filter(|task| task.is_member())?
                .name();
            // A forced update would continue with the rejected version.
            let cure = if service.is_held() {
                "correct the paused update, or roll it back".to_owned()
            } else if avoided.reason == OutlierReason::Slow {
                format!("a new task may need some minutes; if it stays slow, run `swarmlet service update --force {name}`")
            } else {
                format!("to replace the tasks, run `swarmlet service update --force {name}`")
            };
            let remedy = format!("read `swarmlet service logs {}`; {cure}", avoided.task);
            let found = Warning.of("services", format!("task {task} is {avoided}"), &remedy);
            Some(found.posted(
                "task-avoided",
                &task,
                Some(avoided.since.after(POSTED_AFTER)),
            ))
        });
    found.collect()
}
