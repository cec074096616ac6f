//! What the last deployed version has shown. Operators deploy exactly when a task is sick, so such tasks are left out.

use super::history::{History, KEPT, PRESENT};
use super::silence::Period;
use super::{Case, LASTING, OUTAGE_AFTER_WAITING, is_broken};
use crate::model::{LbPolicy, Task, Timestamp};
use crate::orchestrator::was_deployed;
use crate::release::{LIKELY, Part, weight};

pub(super) struct OldVersion {
    pub(super) history: History,
    /// The waits of its last minute with requests.
    pub(super) waits: Period,
    /// Whether it has errors or is silent too, so that the new version may not be the cause.
    pub(super) fails: bool,
}

impl OldVersion {
    pub(super) fn of(case: &Case<'_>) -> Self {
        let Case { service, now, .. } = *case;
        let is_sticky = matches!(
            service.spec.lb.policy(),
            LbPolicy::Cookie | LbPolicy::SourceHash
        );
        let tasks = case.state.tasks_of(&service.id);
        let mut tasks = Vec::from_iter(tasks.filter(|task| was_deployed(service, task)));
        let working = tasks.iter().filter_map(|&task| {
            let history = case.history_of(task);
            let works = !has_errors(history) && case.waits_of(task).silence(PRESENT).is_none();
            Some((task, history.newest().filter(|_| works)?))
        });
        // A task that has stopped before an outage says nothing about the tasks that have failed since.
        if let Some((peer, until)) = working.max_by_key(|(_, newest)| *newest) {
            let peer = bad_requests(case, peer, until);
            // Only balancers can tell a sick task from the bad requests of one sticky user.
            let may_be_sick =
                |task: &Task| !is_sticky || case.monitor.ever_avoided.contains(&task.id);
            tasks.retain(|task| {
                !(may_be_sick(task) && is_sick(bad_requests(case, task, until), peer))
            });
        }
        let (history, waits) = (case.pool(tasks.clone()), case.waits(tasks.clone()));
        let has_bad_user = |task: &&Task| {
            let own = case.history_of(task);
            let times = history.newest().zip(own.newest());
            is_broken(own.latest(KEPT))
                && times.is_some_and(|(newest, own)| newest.since(own) < KEPT)
        };
        // A task that drains gets no new requests, so its last long polls look like a silence.
        let is_serving = tasks.iter().any(|task| task.is_member());
        let is_silent = waits.silence(PRESENT).is_some_and(|silence| {
            let until = silence
                .last_unanswered
                .filter(|_| !is_serving)
                .unwrap_or(now);
            silence.is_fault(&waits.baseline(&silence, OUTAGE_AFTER_WAITING), until)
        });
        Self {
            fails: has_errors(&history)
                || is_silent
                || (is_sticky && tasks.iter().any(has_bad_user)),
            waits: waits.latest(KEPT, now),
            history,
        }
    }
}

/// An incident that is over must not let its hurried fix through.
fn has_errors(history: &History) -> bool {
    (history.latest(KEPT).reaches(10) && history.latest(LASTING).errors > 0)
        || history.latest(LASTING).reaches(25)
}

/// The failed and the unanswered requests among the latest ones.
fn bad_requests(case: &Case<'_>, task: &Task, until: Timestamp) -> Part {
    let ended = case.history_of(task).latest_until(LASTING, until);
    let unanswered = case.waits_of(task).latest(LASTING, until).totals.unanswered;
    Part::of(
        ended.errors.saturating_add(unanswered),
        ended.requests.saturating_add(unanswered),
    )
}

fn is_sick(task: Part, peer: Part) -> bool {
    task.rate() >= (3.0 * peer.rate()).max(0.1) && weight(task, peer) >= LIKELY
}
