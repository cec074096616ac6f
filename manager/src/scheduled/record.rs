//! Changes the schedule in the state. Users and the leader's attempts both write it.

use swarmlet_core::backup_schedule::command;
use swarmlet_core::model::BackupSchedule;
use tonic::Status;

use crate::propose::{self, Refused};
use crate::raft::Raft;

/// The other writer changes the schedule a few times per set.
const ATTEMPTS: usize = 5;

/// Replaces the schedule with what `edit` makes of the present one. `edit` runs again after a concurrent change.
pub(super) async fn change(
    raft: &Raft,
    mut edit: impl FnMut(Option<BackupSchedule>) -> Result<Option<BackupSchedule>, Status>,
) -> Result<(), Status> {
    for _ in 0..ATTEMPTS {
        let state = raft.state();
        let schedule = edit(state.backup_schedule().cloned())?;
        if schedule.as_ref() == state.backup_schedule() {
            return Ok(());
        }
        match propose::one(raft, command(&state, schedule)).await {
            Err(Refused::OutOfSequence(_)) => {}
            result => return Ok(result.map(drop)?),
        }
    }
    Err(Status::aborted(
        "other commands are changing the schedule of backups: try again",
    ))
}
