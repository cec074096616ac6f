//! Replaces the schedule of backups.

use std::sync::Arc;

use super::{Change, Outcome, Rejection};
use crate::changed::Changed;
use crate::model::{BackupNote, BackupSchedule, Timestamp, Version};
use crate::rules::{LIVE_BACKUPS, is_in_force};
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

/// Records the backup of a volume on shared storage.
pub(super) fn note_shared(state: &mut State, change: Change, note: &BackupNote) -> Vec<Changed> {
    let is_shared = note.data == Timestamp::default() && is_in_force(state, LIVE_BACKUPS);
    let is_later =
        |known: &BackupNote| known.volume == note.volume && known.backup.at >= note.backup.at;
    match &mut state.backup_schedule {
        Some(schedule) if is_shared && !schedule.shared_volumes.iter().any(is_later) => {
            let schedule = Arc::make_mut(schedule);
            schedule.version = change.index;
            schedule
                .shared_volumes
                .retain(|known| known.volume != note.volume);
            schedule.shared_volumes.push(note.clone());
            vec![Changed::Cluster]
        }
        _ => Vec::new(),
    }
}
