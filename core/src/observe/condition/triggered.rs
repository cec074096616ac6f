//! The condition of a job with triggers: its last result and its next due time.

use super::Word;
use crate::model::{Service, Timestamp};
use crate::triggers::next_run;

/// The word between two runs; `None` during a run, and for other services.
pub(super) fn between_runs(service: &Service) -> Option<Word> {
    let (spec, runs) = (&service.spec, &service.runs);
    if !spec.is_triggered() || runs.active().is_some() {
        return None;
    }
    Some(if spec.is_suspended() {
        Word::Stopped
    } else if runs.standing_failure().is_some() {
        Word::Failed
    } else if spec.triggers.schedule.is_some() {
        Word::Scheduled
    } else {
        Word::Idle
    })
}

/// `last: run 3 succeeded (TIME); next: TIME`, after the cause of a task's trouble.
pub(super) fn detail(service: &Service, cause: Option<String>, now: Timestamp) -> Option<String> {
    if !service.spec.is_triggered() || service.removing {
        return cause;
    }
    let runs = &service.runs;
    let time = |at: Timestamp| service.spec.triggers.local_time(at);
    let mut parts = Vec::from_iter(cause);
    if let Some(run) = runs.active() {
        parts.push(format!("{run} ({})", time(run.started_at)));
        parts.extend((run.skipped > 0).then(|| format!("scheduled runs skipped: {}", run.skipped)));
    }
    match runs.standing_failure().or(runs.last_result()) {
        Some(run) => parts.push(format!("last: {run} ({})", time(run.started_at))),
        None if runs.history.is_empty() => parts.push("no run yet".to_owned()),
        None => {}
    }
    parts.extend(next_run(service, now).map(|at| format!("next: {}", time(at))));
    Some(parts.join("; "))
}
