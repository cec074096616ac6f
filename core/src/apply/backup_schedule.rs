//! Replaces the schedule of backups.

use std::sync::Arc;

use super::{Change, Outcome, Rejection};
use crate::changed::Changed;
use crate::model::{BackupSchedule, Version};
use crate::state::State;

pub(super) fn set(
    state: &mut State,
    change: Change,
    expected: Version,
    schedule: Option<&BackupSchedule>,
) -> Outcome {
    let known = state.backup_schedule();
    if known.map_or(Version(0), |known| known.version) != expected {
        return Err(Rejection::OutOfSequence);
    }
    if known == schedule {
        return Ok(Vec::new());
    }
    state.backup_schedule = schedule.map(|schedule| {
        Arc::new(BackupSchedule {
            version: change.index,
            ..schedule.clone()
        })
    });
    Ok(vec![Changed::Cluster])
}
