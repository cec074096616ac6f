//! Services that do not run as specified.

use std::time::Duration;

use super::FindingLevel::{Problem, Unclear, Warning};
use super::{CRASH_LOOP, DOWN, Finding, JOB};
use crate::condition::{self, ServiceCondition, Word};
use crate::model::{OperationKind, Service, Task, Timestamp};
use crate::rules::was_stable;
use crate::rules::work::barrier;
use crate::scheduler::repeated_steps;
use crate::state::State;

const CHECK: &str = "services";
const DEGRADED: &str = "service-degraded";

/// How long a service may be without a task while nothing is on the way to start one.
const STUCK: Duration = Duration::from_secs(60);
/// The same while a task starts. It may pull a large image, or wait for a migration.
const STARTING: Duration = Duration::from_secs(600);
/// How long some of its tasks may be in trouble. A host reboots in less time.
const PARTLY: Duration = Duration::from_secs(300);

/// At most one of the findings is shown.
pub(super) fn find(state: &State, service: &Service, now: Timestamp) -> Vec<Finding> {
    if service.removing {
        return Vec::new();
    }
    let (name, tasks) = (&service.spec.name, || state.tasks_of(&service.id));
    let condition =
        condition::with_operations(service, tasks(), state.nodes(), state.operations(), now);
    let (word, failure) = (condition.word, failure(state, service, &condition, now));
    let unmigrated = service
        .step_repeat
        .and_then(|_| repeated_steps::failure(state, service, now));
    if let Some(reason) = unmigrated {
        let found = Finding {
            is_outage: condition.counts.is_down(),
            ..Problem.of(CHECK, reason, "")
        };
        return vec![found.posted(DOWN, name, Some(now))];
    }
    if word.is_as_asked() || word == Word::RolledBack {
        return Vec::from_iter(failure);
    }
    let is_down = condition.counts.is_down();
    let mut found = vec![Finding::unclear(DEGRADED, name)];
    let has_no_healthy_member = word == Word::Unhealthy
        && service.spec.has_primary()
        && !tasks().any(|task| task.is_member() && task.is_healthy());
    found.extend((is_down || has_no_healthy_member).then(|| Finding::unclear(DOWN, name)));
    let is_explained = failure.as_ref().is_some_and(|it| it.level == Warning);
    found.extend(failure);
    if is_explained {
        return found;
    }
    let since = unchanged_since(state, service);
    // A task on a drained node cannot restart, so a forgotten drain must not go unnoticed.
    let is_stuck = (word.is_problem() && word != Word::Restarting) || word == Word::NodeDrained;
    let is_held = tasks().any(|task| barrier(state, task).is_some());
    let mut one = described(service, &condition);
    if is_down {
        one.text.insert_str(0, "no task runs for service ");
        let grace = if is_stuck || is_held { STUCK } else { STARTING };
        one = one.posted(DOWN, name, Some(since.after(grace)));
    } else if has_no_healthy_member {
        one.text.insert_str(0, "no member is healthy in service ");
        let logs = format!("read `swarmlet service logs {name}`");
        one.remedy = match service.standby_advice() {
            Some(advice) => format!("{advice}; otherwise {logs}"),
            None => logs,
        };
        // All members are unhealthy for a moment after a failover.
        let since = since
            .max(service.updated_at)
            .max(service.primary.since.unwrap_or(since));
        one = one.posted(DOWN, name, Some(since.after(STUCK))).outage();
    } else if is_paused(word) {
        one = one.named("update-paused");
    } else if is_stuck && !matches!(word, Word::Failing | Word::NoPrimary) {
        one = one.posted(DEGRADED, name, Some(since.after(PARTLY)));
    }
    let is_shown_at_once = match word {
        // These have separate checks.
        Word::NodeLost | Word::NotListening | Word::Failing | Word::NoPrimary => false,
        Word::NoNode => !is_held,
        _ => is_stuck,
    };
    if is_shown_at_once || one.posted_from.is_some_and(|from| from <= now) {
        found.push(one);
    }
    found
}

/// Tasks that fail by themselves.
fn failure(
    state: &State,
    service: &Service,
    condition: &ServiceCondition,
    now: Timestamp,
) -> Option<Finding> {
    let name = &service.spec.name;
    let found = |kind| described(service, condition).posted(kind, name, Some(now));
    // The next run may start at once, so the word may never show the failure.
    if let Some(run) = service.runs.standing_failure() {
        return Some(found(JOB).numbered(run.version));
    }
    let tasks = state.tasks_of(&service.id);
    let mut repeated = tasks.filter(|task| task.is_member() && task.restart.failures > 1);
    match condition.word {
        Word::Failed if service.spec.is_triggered() => None,
        Word::Failed => Some(found(JOB).numbered(service.spec_version)),
        Word::CrashLoop => Some(found(CRASH_LOOP)),
        Word::Rejected => repeated.next().map(|_| found(CRASH_LOOP)),
        // A loop whose tasks run for a while each time must stay one failure.
        word => {
            repeated.find(|task| task.is_live() && !was_stable(&task.status, now))?;
            let detail = condition.detail.as_deref().unwrap_or_default();
            let text = format!("service {name} was in a crash loop: {detail}");
            let from = (word == Word::Running || is_paused(word)).then_some(now);
            Some(Unclear.of(CHECK, text, "").posted(CRASH_LOOP, name, from))
        }
    }
}

/// The pause itself is posted as a failed deployment.
fn is_paused(word: Word) -> bool {
    matches!(word, Word::UpdatePaused | Word::RollbackPaused)
}

fn described(service: &Service, condition: &ServiceCondition) -> Finding {
    let (name, word) = (&service.spec.name, condition.word);
    let text = match &condition.detail {
        Some(detail) => format!("{name}: {word}: {detail}"),
        None => format!("{name}: {word}"),
    };
    Finding {
        is_outage: condition.counts.is_down(),
        ..Warning.of(CHECK, text, condition.advice.as_deref().unwrap_or_default())
    }
}

/// The last change of the service's tasks or of their nodes. While an operation on a volume holds them or restores their
/// data, this is the end of the longest stop that it may cause.
fn unchanged_since(state: &State, service: &Service) -> Timestamp {
    let of_task = |task: &Task| {
        let node = task.node.as_ref().filter(|_| task.is_live());
        let node = node.and_then(|id| state.node(id)).map(|it| it.status.since);
        let operations = state.operations().filter(|it| it.held_at > Timestamp(0));
        let operations = operations.filter(|it| it.touches(&task.volumes()));
        let restore = state.operations().find(|operation| {
            operation.kind == OperationKind::Restore
                && operation.is_active()
                && operation.touches(&task.volumes())
        });
        let held = barrier(state, task)
            .or(restore)
            .map(|operation| operation.since.after(operation.max_stop));
        operations
            .map(|it| it.since)
            .chain(held)
            .chain(node)
            .fold(task.status.at.max(task.created_at), Ord::max)
    };
    let times = state.tasks_of(&service.id).map(of_task);
    times.max().unwrap_or(service.updated_at)
}
