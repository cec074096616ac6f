//! Failed deployments and updates. They are events, which have no end, and are therefore not in the list of findings.

use std::time::Duration;

use super::{DEPLOYMENT, report};
use crate::events::{Event, Kind};
use crate::findings::Finding;
use crate::model::released_texts::MANUAL_ROLLBACK;
use crate::model::{Deployment, Timestamp};
use crate::selftest;
use crate::state::State;

/// A failed deployment stays in its stack's history, but needs no room among the incidents for longer.
const RECENT: Duration = Duration::from_secs(24 * 3600);
/// An update that pauses this soon after its deployment has failed belongs to that failure.
const AFTERMATH: Duration = Duration::from_secs(60);

/// The failures after `since`, oldest first for each subject.
pub(super) fn failed(
    state: &State,
    events: &[Event],
    since: Timestamp,
    now: Timestamp,
) -> Vec<Finding> {
    let since = since.max(now.before(RECENT));
    let mut deployments: Vec<&Deployment> = state.deployments().collect();
    deployments.sort_by_key(|deployment| deployment.number);
    let events = events
        .iter()
        .filter(|event| event.at >= since && selftest::run_of(&event.name).is_none());
    let stacks = deployments.iter().filter_map(|it| deployment(it, since));
    stacks
        .chain(events.filter_map(|it| update(state, it)))
        .collect()
}

fn deployment(deployment: &Deployment, since: Timestamp) -> Option<Finding> {
    // Without a service, a later deployment has replaced it.
    let failure = deployment.failure.as_ref();
    let failure = failure.filter(|it| !it.service.is_empty())?;
    let (stack, number) = (&deployment.stack, deployment.number);
    (deployment.ended_at? >= since).then(|| {
        let text = format!(
            "deployment {number} of stack {stack} failed: {}",
            failure.reason
        );
        report(DEPLOYMENT, stack, &deployment.id, text)
    })
}

/// A failed `service update`. Only its event has the cause: a rollback may be complete a moment later.
fn update(state: &State, event: &Event) -> Option<Finding> {
    let mut details = event.details.iter();
    let (_, reached) = details.find(|(name, _)| name == "updatestate.new")?;
    let has_failed = match reached.as_str() {
        "paused" | "rollback_paused" => true,
        "rollback_started" => !event.reason.starts_with(MANUAL_ROLLBACK),
        _ => false,
    };
    let covers = |it: &Deployment| {
        let slack = it.failure.as_ref().map_or(Duration::ZERO, |_| AFTERMATH);
        it.has_changed(&event.name)
            && it.started_at <= event.at
            && it.ended_at.is_none_or(|end| event.at <= end.after(slack))
    };
    (event.kind == Kind::Service && has_failed && !state.deployments().any(covers)).then(|| {
        let text = format!("update of service {} failed: {}", event.name, event.reason);
        report(
            DEPLOYMENT,
            &format!("service {}", event.name),
            event.index,
            text,
        )
    })
}
