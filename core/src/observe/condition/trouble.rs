//! What is wrong with the tasks of a service, slot by slot.

use std::collections::BTreeMap;

use super::counts::has_completed;
use super::{Seen, Word, operations};
use crate::model::{Task, TaskState};
use crate::restart_policy::is_over;
use crate::rules::STABLE_RUN;
use crate::verdict::recovery_run;

/// A single end may be an accident.
const LOOP_FAILURES: u32 = 2;

/// The worst trouble of all slots, with its cause.
pub(super) fn worst(seen: &Seen<'_>) -> Option<(Word, String)> {
    let mut slots: BTreeMap<u32, Vec<&Task>> = BTreeMap::new();
    for &task in &seen.tasks {
        slots.entry(task.slot).or_default().push(task);
    }
    let is_done = |slot: &[&Task]| slot.iter().any(|task| has_completed(seen.service, task));
    let open = slots.values().filter(|slot| !is_done(slot));
    let troubles = open.flat_map(|slot| {
        let members = slot
            .iter()
            .filter(|task| task.is_member() && !operations::excuses(seen, task));
        members.filter_map(|task| match task.is_live() {
            true => of_live(seen, task, slot),
            false => of_ended(seen, task),
        })
    });
    troubles.min_by_key(|(word, _)| *word)
}

/// The last failure of a service that runs again, until its successor has become stable.
pub(super) fn recent_failure(seen: &Seen<'_>) -> Option<String> {
    let failed = seen.tasks.iter().filter(|task| {
        matches!(task.status.state, TaskState::Failed | TaskState::Rejected)
            && !seen.service.is_past(task)
            && seen.now.since(task.status.at) < STABLE_RUN
    });
    let last = failed.max_by_key(|task| task.status.at)?;
    Some(format!(
        "{} failed in the last minute: {}",
        last.name(),
        cause(last)
    ))
}

/// The failure that has ended the last update, while the history has its task.
pub(super) fn of_update(seen: &Seen<'_>) -> Option<String> {
    let id = seen.service.update_status.as_ref()?.failed_task.as_ref()?;
    let task = seen.tasks.iter().find(|task| task.id == *id)?;
    let error = task.status.error.as_ref()?;
    Some(format!(
        "{} of the new version failed: {error}",
        task.name()
    ))
}

fn of_live(seen: &Seen<'_>, task: &Task, slot: &[&Task]) -> Option<(Word, String)> {
    let (name, state) = (task.name(), task.status.state);
    if let Some(node) = seen.lost_node(task) {
        let (host, state) = (&node.description.hostname, node.status.state);
        let text = format!("{name} is on {host}, whose state is {state}");
        return Some((Word::NodeLost, text));
    }
    if let (None, Some(reason)) = (&task.node, &task.status.error) {
        if let Some(host) = drained_host(seen, task, slot) {
            return Some((
                Word::NodeDrained,
                format!("{name} still runs on {host}: {reason}"),
            ));
        }
        // The first tasks of a service that waits are pending as well.
        return (!seen.service.waiting).then(|| (Word::NoNode, format!("{name}: {reason}")));
    }
    if state == TaskState::Running && !task.is_healthy() {
        return Some((Word::Unhealthy, format!("{name}: {}", cause(task))));
    }
    let failures = task.restart.failures;
    let has_recovered = match failures {
        0 => true,
        1..LOOP_FAILURES => state == TaskState::Running,
        LOOP_FAILURES.. => {
            let run = recovery_run(seen.service.update_config().monitor(), failures);
            state == TaskState::Running && seen.now.since(task.status.at) >= run
        }
    };
    let ended = slot
        .iter()
        .copied()
        .filter(|other| has_ended_by_itself(other));
    let last = ended.max_by_key(|other| (other.status.at, other.created_at));
    match last {
        _ if has_recovered => not_listening(seen, task),
        // The cause of earlier rejections is gone.
        Some(last) if last.status.state == TaskState::Rejected && state == TaskState::Running => {
            None
        }
        _ => Some(restarts(&name, failures, last)),
    }
}

/// The drained node on which the slot of a pending task still runs the same version.
fn drained_host<'a>(seen: &Seen<'a>, pending: &Task, slot: &[&Task]) -> Option<&'a str> {
    let running = slot.iter().find(|task| {
        task.is_member() && task.status.state == TaskState::Running && task.spec == pending.spec
    })?;
    let node = seen
        .drained
        .iter()
        .find(|node| running.node.as_ref() == Some(&node.id))?;
    Some(&node.description.hostname)
}

/// A port that is published but never used is no trouble, as long as another one answers.
fn not_listening(seen: &Seen<'_>, task: &Task) -> Option<(Word, String)> {
    let closed = task.closed_ports(seen.now);
    let first = closed
        .first()
        .filter(|_| task.answering_targets().next().is_none())?;
    Some((Word::NotListening, format!("{}: {first}", task.name())))
}

fn of_ended(seen: &Seen<'_>, task: &Task) -> Option<(Word, String)> {
    if seen.service.is_past(task) || !has_ended_by_itself(task) {
        return None;
    }
    Some(match is_over(task, &seen.service.spec.task.restart) {
        true => (Word::Failed, format!("{}: {}", task.name(), cause(task))),
        false => restarts(
            &task.name(),
            task.restart.failures.saturating_add(1),
            Some(task),
        ),
    })
}

/// A slot whose tasks are restarted. `last` is the one that ended last, if the history still has it.
fn restarts(name: &str, failures: u32, last: Option<&Task>) -> (Word, String) {
    let cause = last.map_or(String::new(), |last| format!(": {}", cause(last)));
    if last.is_some_and(|last| last.status.state == TaskState::Rejected) {
        (Word::Rejected, format!("{name}{cause}"))
    } else if failures < LOOP_FAILURES {
        (Word::Restarting, format!("{name} exited{cause}"))
    } else {
        (
            Word::CrashLoop,
            format!("{name} exited {failures} times in a row{cause}"),
        )
    }
}

fn has_ended_by_itself(task: &Task) -> bool {
    matches!(
        task.status.state,
        TaskState::Complete | TaskState::Failed | TaskState::Rejected
    )
}

fn cause(task: &Task) -> &str {
    match (&task.status.error, task.status.state) {
        (Some(error), _) => error,
        (None, TaskState::Complete) => "exit code 0",
        (None, _) => &task.status.message,
    }
}
