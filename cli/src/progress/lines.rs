//! The texts of progress, as pure functions of reports.

use std::time::Duration;

use swarmlet_core::model::TaskState;
use swarmlet_core::verdict::{JobProgress, MAX_SLOTS, Progress, Report, SlotProgress, Verdict};

use super::display::Layout;
use crate::output::counted;

/// Width of a bar without its arrowhead.
const BAR: usize = 50;

/// The maximum number of services with their own line, which fits on a screen.
const MAX_SERVICES: usize = 20;

/// They are repeated during a long wait, and must not fill a log.
const MAX_OUTLOOKS: usize = 3;

/// The complete output for a terminal, line by line.
pub(super) fn screen(layout: Layout, reports: &[Report]) -> Vec<String> {
    let mut lines = match (layout, reports) {
        (Layout::Tasks, [report]) => tasks_screen(report),
        _ => services_screen(reports),
    };
    lines.extend(outlooks(layout, reports));
    lines.extend(advice(layout, reports));
    lines
}

/// How to shorten the present waits next time.
pub(super) fn advice(layout: Layout, reports: &[Report]) -> impl Iterator<Item = String> {
    let all = reports.iter().map(|report| &report.progress);
    all.flat_map(move |progress| {
        let lines = progress.advice.iter().flat_map(|advice| advice.lines());
        lines.map(move |line| named(layout, progress, line.to_owned()))
    })
}

/// What the first open verdicts wait for, and for how long. Services that only wait for others are left out.
pub(super) fn outlooks(layout: Layout, reports: &[Report]) -> Vec<String> {
    let open = reports
        .iter()
        .filter(|report| report.verdict == Verdict::Open);
    let mut open: Vec<&Progress> = open.map(|report| &report.progress).collect();
    open.retain(|one| {
        !reports
            .iter()
            .any(|other| one.waits_for.contains(&other.progress.name))
    });
    let lines = open
        .into_iter()
        .filter_map(|one| Some(named(layout, one, one.outlook.clone()?)));
    lines.take(MAX_OUTLOOKS).collect()
}

fn tasks_screen(report: &Report) -> Vec<String> {
    let progress = &report.progress;
    let mut lines: Vec<String> = rollback(progress).into_iter().collect();
    lines.extend(progress.release.clone());
    lines.push(overall(progress));
    lines.extend(progress.job.map(|job| active(progress, job)));
    if progress.total <= MAX_SLOTS {
        lines.extend((0..progress.total).map(|position| task_line(progress, position)));
    }
    lines.extend(verification(report));
    lines
}

/// Of many services, those that have converged are only counted.
fn services_screen(reports: &[Report]) -> Vec<String> {
    let is_done = |report: &&Report| report.verdict == Verdict::Converged;
    let (done, all) = (reports.iter().filter(is_done).count(), reports.len());
    let shown = reports.iter();
    let shown: Vec<&Report> = shown
        .filter(|one| all <= MAX_SERVICES || !is_done(one))
        .collect();
    let names = shown.iter().map(|report| report.progress.name.len());
    let width = names.max().unwrap_or(0);
    let mut lines = vec![format!(
        "overall progress: {done} out of {}",
        counted(all, "service")
    )];
    lines.extend(
        shown
            .iter()
            .take(MAX_SERVICES)
            .map(|report| format!("{:width$}  {}", report.progress.name, summary(report))),
    );
    if shown.len() > MAX_SERVICES {
        lines.push(format!("and {} more", shown.len() - MAX_SERVICES));
    }
    lines
}

fn summary(report: &Report) -> String {
    let progress = &report.progress;
    let count = progress.job.map_or(progress.running, |job| job.completed);
    let state = match (&report.verdict, progress.first_error()) {
        (Verdict::Converged, _) if progress.job.is_some() => "complete".to_owned(),
        (Verdict::Converged, _) => "converged".to_owned(),
        (Verdict::Failed(_), _) => "failed".to_owned(),
        _ if progress.rolling_back.is_some() => "rolling back".to_owned(),
        _ if !progress.waits_for.is_empty() => {
            format!("waits for {}", progress.waits_for.join(", "))
        }
        (_, Some(error)) => one_line(error),
        _ if progress.release.is_some() => progress.release.clone().unwrap_or_default(),
        _ if progress.watching.is_some() => "verifying".to_owned(),
        _ if progress.job.is_some() && progress.running > 0 => "running".to_owned(),
        _ => "starting".to_owned(),
    };
    format!("{count}/{}  {state}", progress.total)
}

/// The lines to add to a log since the last report on a service.
pub(super) fn changes(layout: Layout, last: Option<&Report>, report: &Report) -> Vec<String> {
    let (before, now) = (last.map(|last| &last.progress), &report.progress);
    let mut lines = Vec::new();
    if before.is_none_or(|before| before.rolling_back != now.rolling_back) {
        lines.extend(rollback(now));
    }
    if before.is_none_or(|before| before.release != now.release) {
        lines.extend(now.release.clone());
    }
    // Most services of a stack do not change, and need only their verdict.
    let is_news = layout == Layout::Tasks || last.is_some() || report.verdict != Verdict::Converged;
    if is_news && before.map(overall) != Some(overall(now)) {
        lines.push(overall(now));
    }
    for slot in now.slots.iter().filter(|slot| slot.error.is_some()) {
        let earlier = before.and_then(|before| slot_at(before, slot.position));
        if earlier.is_none_or(|earlier| earlier.error != slot.error) {
            lines.push(task_line(now, slot.position));
        }
    }
    let verified =
        verification(report).filter(|line| last.and_then(verification).as_ref() != Some(line));
    let names_itself = report.verdict == Verdict::Converged && now.job.is_none();
    let (own, other) = match names_itself {
        true => (verified, None),
        false => (None, verified),
    };
    let lines = lines.into_iter().chain(other);
    lines
        .map(|line| named(layout, now, line))
        .chain(own)
        .collect()
}

/// The progress of a service in one line.
pub(super) fn standing(layout: Layout, report: &Report) -> String {
    let progress = &report.progress;
    let error = progress.first_error().map(|error| format!(": {error}"));
    named(
        layout,
        progress,
        overall(progress) + &error.unwrap_or_default(),
    )
}

fn named(layout: Layout, progress: &Progress, line: String) -> String {
    match layout {
        Layout::Tasks => line,
        Layout::Services => format!("{}: {line}", progress.name),
    }
}

/// The last line, once all tasks run.
fn verification(report: &Report) -> Option<String> {
    let progress = &report.progress;
    match report.verdict {
        Verdict::Converged if progress.job.is_some() => Some("job complete".to_owned()),
        Verdict::Converged => Some(format!("verify: Service {} converged", progress.name)),
        Verdict::Open => progress.watching.map(waiting),
        Verdict::Failed(_) => None,
    }
}

fn waiting(time: Duration) -> String {
    let seconds = counted(
        usize::try_from(time.as_secs()).unwrap_or(usize::MAX),
        "second",
    );
    format!("verify: Waiting {seconds} to verify that tasks are stable...")
}

/// Why an update is being rolled back.
fn rollback(progress: &Progress) -> Option<String> {
    let message = progress.rolling_back.as_ref()?;
    Some(format!("rollback: {message}"))
}

fn overall(progress: &Progress) -> String {
    if progress.by_node && progress.total == 0 {
        return "overall progress: waiting for new tasks".to_owned();
    }
    if let Some(job) = &progress.job {
        let (completed, total) = (job.completed, progress.total);
        return format!("job progress: {completed} out of {total} complete");
    }
    // Docker's message counts running tasks, and a task that will be replaced runs until then.
    let replaced = match progress.relieving {
        0 => String::new(),
        count => format!(" ({count} being replaced)"),
    };
    let waits = match progress.waits_for.as_slice() {
        [] => String::new(),
        others => format!(" (waits for {})", others.join(", ")),
    };
    format!(
        "overall progress: {} out of {} tasks{replaced}{waits}",
        progress.running + progress.relieving,
        progress.total
    )
}

/// The number of a job's running tasks, and the maximum.
fn active(progress: &Progress, job: JobProgress) -> String {
    let left = progress.total.saturating_sub(job.completed);
    let most = job.at_once.min(left);
    format!("active tasks: {} out of {most} tasks", progress.running)
}

fn slot_at(progress: &Progress, position: usize) -> Option<&SlotProgress> {
    progress.slots.iter().find(|slot| slot.position == position)
}

fn one_line(text: &str) -> String {
    text.split_whitespace().collect::<Vec<_>>().join(" ")
}

fn task_line(progress: &Progress, position: usize) -> String {
    let width = progress.total.to_string().len();
    let slot = slot_at(progress, position);
    let number = match slot.and_then(|slot| slot.node.clone()) {
        Some(node) => node,
        None => format!("{:>width$}/{}", position + 1, progress.total),
    };
    if let Some(error) = slot.and_then(|slot| slot.error.as_deref()) {
        return format!("{number}: {}", one_line(error));
    }
    let state = slot.map_or(TaskState::New, |slot| slot.state);
    let last = match progress.job {
        Some(_) => TaskState::Complete,
        None => TaskState::Running,
    };
    // If a task should run but has ended, its replacement starts again at the first step.
    let steps = if state > last { 0 } else { step(state) };
    let filled = steps * BAR / step(last);
    format!(
        "{number}: {state:<9} [{}>{}]",
        "=".repeat(filled),
        " ".repeat(BAR - filled)
    )
}

/// Number of completed steps of a task, counted like in Docker.
fn step(state: TaskState) -> usize {
    match state {
        TaskState::New => 1,
        TaskState::Pending => 3,
        TaskState::Assigned => 4,
        TaskState::Accepted => 5,
        TaskState::Preparing => 6,
        TaskState::Ready => 7,
        TaskState::Starting => 8,
        TaskState::Running => 9,
        TaskState::Complete => 10,
        // The task has failed; its replacement starts at the first step.
        _ => 0,
    }
}

#[cfg(test)]
mod tests;
