//! When decisions must be made again although nothing has happened.

use crate::model::Timestamp;
use crate::orchestrator::{member_stops, updater};
use crate::state::State;
use crate::{drain, liveness, notices, one_off, operations, primary, wal};

/// The next moment after `now` at which a decision may change only because time passes: the end of a back-off, of
/// a drain, of a notice, of the wait for an unknown node, or of an update step.
/// `None` if only an event can change a decision.
///
/// The state does not contain the ages of heartbeats. The shell therefore also calls [`liveness::judge`] on a
/// timer.
#[must_use]
pub fn next_deadline(state: &State, now: Timestamp) -> Option<Timestamp> {
    let starts = state
        .tasks()
        .filter(|task| task.is_live())
        .map(|task| task.restart.not_before);
    starts
        .chain(drain::deadlines(state))
        .chain(wal::deadlines(state))
        .chain(liveness::deadlines(state))
        .chain(notices::deadlines(state))
        .chain(one_off::deadlines(state))
        .chain(operations::deadlines(state))
        .chain(primary::deadlines(state))
        .chain(member_stops::deadlines(state))
        .chain(updater::deadlines(state))
        .filter(|&deadline| deadline > now)
        .min()
}

#[cfg(test)]
mod tests;
