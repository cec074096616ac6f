//! Watches the members that remain after a scale-down. A primary that has lost its last synchronous standby commits
//! nothing, but fails its health check only some seconds after that standby has stopped.
//!
//! The ended task of a removed slot stays in the state for that time, so every leader knows when it ends.

use std::time::Duration;

use super::is_on_ready_node;
use crate::model::{ContainerSpec, Service, Task, Timestamp};
use crate::state::State;

/// Time for the database to notice the loss, and for a node to report it.
const NOTICE_TIME: Duration = Duration::from_secs(10);

/// Docker's defaults, for a health check that leaves them out.
const INTERVAL: Duration = Duration::from_secs(30);
const TIMEOUT: Duration = Duration::from_secs(30);
const RETRIES: u32 = 3;

/// A command does not wait for a slower check.
const LONGEST_WATCH: Duration = Duration::from_secs(120);

/// Until when the members are watched because of this task; `None` unless it has ended in a slot that was removed.
pub(crate) fn watched_until(state: &State, service: &Service, task: &Task) -> Option<Timestamp> {
    if task.is_live() || !is_removed(state, service, task) {
        return None;
    }
    let longest = service
        .spec
        .task
        .containers
        .iter()
        .filter_map(time_to_fail)
        .max()?;
    Some(
        task.status
            .at
            .after(longest.saturating_add(NOTICE_TIME).min(LONGEST_WATCH)),
    )
}

/// When the watch for the tasks that have ended is over; `None` if it is over already.
pub(crate) fn watch_end(state: &State, service: &Service, now: Timestamp) -> Option<Timestamp> {
    let tasks = state.tasks_of(&service.id);
    let ends = tasks.filter_map(|task| watched_until(state, service, task));
    ends.max().filter(|&end| now < end)
}

/// Whether the health of the members may still be that from before a scale-down.
pub(crate) fn is_watched(state: &State, service: &Service, now: Timestamp) -> bool {
    let has_check = service
        .spec
        .task
        .containers
        .iter()
        .any(|container| time_to_fail(container).is_some());
    let stops = |task: &Task| {
        task.is_live() && is_on_ready_node(state, task) && is_removed(state, service, task)
    };
    let mut tasks = state.tasks_of(&service.id);
    has_check && (tasks.any(stops) || watch_end(state, service, now).is_some())
}

fn is_removed(state: &State, service: &Service, task: &Task) -> bool {
    service.spec.has_primary()
        && service.primary.task.is_some()
        && service.spec.mode.replicas() > Some(0)
        && !state.tasks_in(&service.id, task.slot).any(Task::is_member)
}

fn time_to_fail(container: &ContainerSpec) -> Option<Duration> {
    let health = container.health.as_ref().map(|health| {
        let interval = health.timing.interval.unwrap_or(INTERVAL);
        // A check whose commit hangs fails only at its timeout.
        let round = interval.saturating_add(health.timing.timeout.unwrap_or(TIMEOUT));
        round.saturating_mul(health.timing.retries.unwrap_or(RETRIES))
    });
    let check = container.check.as_ref();
    health.max(check.map(|check| check.timing.interval().saturating_mul(check.timing.fall())))
}
