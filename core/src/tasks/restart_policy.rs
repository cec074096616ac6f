//! Decides whether a restart policy wants a successor for an ended task.

use crate::model::{RestartCondition, RestartPolicy, Task, TaskState, Timestamp};

/// Whether a slot stays as it is after its task has ended, because the restart policy wants no successor.
#[must_use]
pub fn is_over(ended: &Task, policy: &RestartPolicy) -> bool {
    ended.status.state != TaskState::Orphaned && attempts_before(ended, policy).is_none()
}

/// The restarts that count in the current window, and when the window began. Returns `None` if the restart policy
/// wants no further restart.
pub(crate) fn attempts_before(ended: &Task, policy: &RestartPolicy) -> Option<(u32, Timestamp)> {
    if !wants_restart(policy.condition(), ended.status.state) {
        return None;
    }
    let history = &ended.restart;
    // Measured at the task's end and not now, so that a decision against a restart does not change later.
    let expired = !policy.window().is_zero()
        && ended.status.at.since(history.window_start) >= policy.window();
    let (attempts, window_start) = if history.attempts == 0 || expired {
        (0, ended.status.at)
    } else {
        (history.attempts, history.window_start)
    };
    let exhausted = policy.max_attempts() != 0 && attempts >= policy.max_attempts();
    (!exhausted).then_some((attempts, window_start))
}

/// If a member of a slot was shut down, the orchestrator did not ask for it: its node stopped it when it left, or
/// a user stopped it with the engine's tools. Restart policies do not cover this case, and the slot gets a new
/// task.
fn wants_restart(condition: RestartCondition, ended: TaskState) -> bool {
    ended == TaskState::Shutdown
        || match condition {
            RestartCondition::Any => true,
            RestartCondition::OnFailure => ended > TaskState::Complete,
            RestartCondition::None => false,
        }
}
