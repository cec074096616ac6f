//! Backups, restores and moves as the condition of the services that mount their volumes.

use super::{Seen, Word};
use crate::model::{NodeState, Operation, OperationKind, OperationPhase, Task};

/// The operation that a live task takes part in, or the load that the service waits for, with its description.
pub(super) fn in_progress(seen: &Seen<'_>) -> Option<(Word, String)> {
    let tasks = seen.tasks.iter();
    let found = tasks.flat_map(|task| of_task(seen, task));
    let Some((word, operation)) = found.min_by_key(|(word, _)| *word) else {
        let text = "clients wait until its dump is loaded after the restore of the cluster";
        return seen
            .service
            .primary
            .awaits_dump
            .then(|| (Word::Restoring, text.to_owned()));
    };
    let (kind, subject) = (operation.kind, operation.subject());
    Some((word, format!("the {kind} of {subject} is in progress")))
}

/// Whether an operation keeps a task from running, or is about to replace the data on which the task fails.
pub(super) fn excuses(seen: &Seen<'_>, task: &Task) -> bool {
    of_task(seen, task).any(|(_, operation)| match operation.kind {
        OperationKind::Restore | OperationKind::Backup => true,
        OperationKind::Move => operation.is_holding() || task.node.is_none(),
        OperationKind::Load | OperationKind::Verify => false,
    })
}

fn of_task<'a>(seen: &'a Seen<'_>, task: &'a Task) -> impl Iterator<Item = (Word, &'a Operation)> {
    seen.operations.iter().filter_map(move |&operation| {
        let is_barred = operation.bars_work && task.node.is_none();
        let word = match operation.kind {
            OperationKind::Restore | OperationKind::Load => Word::Restoring,
            OperationKind::Move => Word::Moving,
            OperationKind::Backup if operation.is_holding() || is_barred => Word::BackingUp,
            OperationKind::Backup | OperationKind::Verify => return None,
        };
        let takes_part = task.is_live() && operation.touches(&task.volumes());
        (takes_part && !is_stuck(seen, operation)).then_some((word, operation))
    })
}

/// An installation has no timeout, so a user must act if its target is down. The scheduler's reason says how.
fn is_stuck(seen: &Seen<'_>, operation: &Operation) -> bool {
    let mut down = seen
        .lost
        .iter()
        .filter(|node| node.status.state == NodeState::Down);
    operation.phase == OperationPhase::Installing
        && down.any(|node| operation.target.as_ref() == Some(&node.id))
}
