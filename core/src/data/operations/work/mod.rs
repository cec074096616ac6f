//! Lets work end before an operation stops the tasks of its volumes. *Work* is a job, a migration, a step or a `run`.
//!
//! ```text
//! Preparing ─ BarWork ─▶ the driver waits ─┬─ all work has ended ──▶ Hold
//!                        (servers run)     └─ the limit is over ───▶ Hold, which interrupts the rest
//! ```
//!
//! # Invariants
//!
//! - After `BarWork`, `apply` gives no further work a node. None can slip in before `Hold`, and jobs that overlap cannot
//!   keep the operation waiting. The barred work begins when the operation succeeds or fails.
//! - An interrupted task fails with the reason, even with exit code 0. Only its restart policy repeats it.
//!
//! Until all managers have the schema, the driver only waits: it bars nothing, and stopped work starts again.

#[cfg(test)]
mod tests;

use std::time::Duration;

use crate::model::{NoticeKind, Operation, OperationAction, OperationStep, Task, Timestamp};
use crate::rules;
use crate::state::State;

/// How long an operation waits for work by default. Other jobs of the volume are delayed for as long.
pub const MAX_WAIT: Duration = Duration::from_secs(30 * 60);

/// The limit on a terminating host, whose other volumes wait meanwhile.
const EVACUATION_WAIT: Duration = Duration::from_secs(120);

/// What the wait leaves of the two minutes of a spot notice. The data matters more than the work.
const EVACUATION_RESERVE: Duration = Duration::from_secs(90);

/// The work that has not ended yet.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AwaitedWork {
    /// The names of its tasks, as in `a.1, b.1`.
    pub tasks: String,
    /// When the operation stops it.
    pub until: Timestamp,
}

/// The step that begins the wait; `None` while a manager would not understand it.
#[must_use]
pub fn bar_work(state: &State, operation: &Operation) -> Option<OperationStep> {
    rules::is_in_force(state, rules::RECOVERY).then(|| operation.step(OperationAction::BarWork))
}

/// What an operation still waits for, if its wait began at `since`.
#[must_use]
pub fn awaited_work(
    state: &State,
    operation: &Operation,
    since: Timestamp,
    limit: Duration,
) -> Option<AwaitedWork> {
    let work = rules::work::under_way(state, operation);
    let mut names: Vec<String> = work.map(Task::name).collect();
    names.sort();
    let mut until = since.after(limit);
    let source = operation.source.as_ref().and_then(|id| state.node(id));
    let notice = source.and_then(|node| node.lifecycle.notice.as_ref());
    if let Some(notice) = notice.filter(|it| it.kind == NoticeKind::Termination) {
        let last = notice.deadline.map(|end| end.before(EVACUATION_RESERVE));
        until = last
            .unwrap_or(until)
            .min(since.after(limit.min(EVACUATION_WAIT)));
    }
    let tasks = names.join(", ");
    (!names.is_empty()).then_some(AwaitedWork { tasks, until })
}
