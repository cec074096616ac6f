//! Decides whether clients that find no task should wait for one, on published ports and in networks.
//!
//! | the service | its clients |
//! |---|---|
//! | has a task that serves; it may have ended without the managers knowing yet | wait |
//! | is updated, or its task is restarted or moved | wait |
//! | waits for a move or a restore of its volume to a node that can run it | wait |
//! | has a primary check, and has had a primary or runs a task | wait |
//! | starts for the first time | are refused: a wrong port must not look like a slow service |
//! | has no replicas, is removed, or does not restart its task | are refused |
//! | keeps failing, fails its checks, or fits on no node | are refused |
//!
//! Tables do not depend on the time. Each balancer limits the wait (`lb/src/port/wait.rs`).

use std::time::Duration;

use crate::model::{NodeState, Service, Task, TaskState};
use crate::restart_policy::is_over;
use crate::scheduler::{fits_after_hold, is_homeless};
use crate::state::State;

/// After more failures in a row, the next task will most likely fail too.
const MAX_FAILURES: u32 = 3;

/// Clients give up after this time, so a task that starts later is of no use to them.
const MAX_PAUSE: Duration = Duration::from_secs(30);

/// Whether a task is about to take the place of an earlier one.
pub(super) fn is_expected(state: &State, service: &Service) -> bool {
    let tasks = || state.tasks_of(&service.id);
    let has_served = |task: &Task| {
        let has_run = task.status.state >= TaskState::Running;
        let is_over = !task.is_member() || !task.is_live() || is_lost(state, task);
        has_run && is_over && task.status.state != TaskState::Rejected
    };
    if service.removing || service.spec.mode.is_job() {
        return false;
    }
    if !service.is_updating() && !tasks().any(has_served) {
        return false;
    }
    let members = || tasks().filter(|task| task.is_member());
    let is_unplaced =
        |task: &&Task| task.status.state == TaskState::Pending && task.status.error.is_some();
    // The task may need the place of its predecessor, and its error remains for a moment after the place is free.
    let gets_a_node = |task: &Task| {
        tasks().any(|other| !other.is_member() && other.is_live() && !is_lost(state, other))
            || fits_after_hold(state, task)
            || !is_homeless(state, task)
    };
    let mut others = members().filter(|task| !is_unplaced(task));
    others.any(|task| will_serve(state, service, task))
        // One stands for all, because each check visits all nodes.
        || members().find(is_unplaced).is_some_and(gets_a_node)
}

/// Whether a service with a primary check has a primary, or members that may choose one.
pub(super) fn is_primary_expected(state: &State, service: &Service) -> bool {
    let mut members = state.tasks_of(&service.id).filter(|task| task.is_member());
    members.any(|task| task.has_started() || service.primary.task.is_some())
}

/// Whether a member of a slot, or the task that the orchestrator creates in its place, is about to serve.
fn will_serve(state: &State, service: &Service, task: &Task) -> bool {
    let policy = &service.spec.task.restart;
    let failures = task.restart.failures;
    if !task.is_live() {
        // An update may be rolled back.
        let is_followed = !is_over(task, policy) || service.is_updating();
        return is_followed && failures < MAX_FAILURES && policy.delay() < MAX_PAUSE;
    }
    if is_lost(state, task) {
        // Once its replacement exists, that task decides.
        let replaces = |other: &Task| other.slot == task.slot && other.id != task.id;
        let mut tasks = state.tasks_of(&service.id);
        return task.home.is_none() && !tasks.any(|other| other.is_member() && replaces(other));
    }
    let is_ejected = task.status.state == TaskState::Running && !task.is_healthy();
    let pause = task.restart.not_before.since(task.created_at);
    !is_ejected && failures <= MAX_FAILURES && pause < MAX_PAUSE
}

fn is_lost(state: &State, task: &Task) -> bool {
    let node = task.node.as_ref().map(|id| state.node(id));
    node.is_some_and(|node| node.is_none_or(|node| node.status.state == NodeState::Down))
}

#[cfg(test)]
mod tests;
