//! Converts the settings and the progress of updates.

use swarmlet_core::model::{FailureRatio, UpdateState, UpdateStatus};

use super::Malformed;
use super::field::{Field, malformed, mirrored, record};
use crate::v1;

mirrored!(UpdateState {
    Updating,
    Paused,
    Completed,
    RollbackStarted,
    RollbackPaused,
    RollbackCompleted,
});

record!(UpdateStatus {
    state, message, slots, failures, kept_ports, release;
    started_at = started_at_ms, completed_at = completed_at_ms, failed_task = failed_task_id
});

impl Field<u32> for FailureRatio {
    fn encode(&self) -> u32 {
        self.millionths()
    }

    fn decode(field: &str, value: u32) -> Result<Self, Malformed> {
        Self::from_millionths(value).ok_or_else(|| {
            let reason = format!("{value} millionths exceed a ratio of 1");
            malformed(field, reason)
        })
    }
}
