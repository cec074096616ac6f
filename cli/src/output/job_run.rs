//! Jobs with triggers: `service runs`, the next due times, and their lines of `service inspect --pretty`.

use serde::Serialize;
use swarmlet_core::model::settings::Value;
use swarmlet_core::model::{JobRun, Service, ServiceSpec, Task, TaskId, Timestamp};
use swarmlet_core::triggers::next_run;

use super::{Row, ago};

/// Three times show the interval, and most mistakes.
const NEXT_TIMES: usize = 3;

/// One line of `service runs`.
#[derive(Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct RunRow {
    #[serde(flatten)]
    run: JobRun,
    /// The tasks that still have logs, newest first.
    tasks: Vec<TaskId>,
    #[serde(skip)]
    cells: Vec<String>,
}

impl Row for RunRow {
    const HEADERS: &'static [&'static str] = &[
        "RUN", "RESULT", "DUE", "STARTED", "DURATION", "SKIPPED", "TASK", "MESSAGE",
    ];

    fn cells(&self) -> Vec<String> {
        self.cells.clone()
    }

    fn id(&self) -> &str {
        &self.cells[0]
    }
}

/// The history of a job, newest first. `tasks` are its tasks.
pub(crate) fn run_rows(service: &Service, tasks: &[Task], now: Timestamp) -> Vec<RunRow> {
    let mut tasks: Vec<&Task> = tasks.iter().collect();
    tasks.sort_by_key(|task| std::cmp::Reverse(task.created_at));
    let row = |run: &JobRun| {
        let own = tasks.iter().filter(|task| task.spec_version == run.version);
        let tasks: Vec<TaskId> = own.map(|task| task.id.clone()).collect();
        let due = run.due.map(|at| service.spec.triggers.local_time(at));
        let took = run.ended_at.unwrap_or(now).since(run.started_at);
        let task = match tasks.as_slice() {
            [] => String::new(),
            [only] => only.short().to_owned(),
            [newest, others @ ..] => format!("{} (+{})", newest.short(), others.len()),
        };
        let cells = vec![
            run.number.to_string(),
            run.outcome.to_string(),
            due.unwrap_or_else(|| "on request".to_owned()),
            format!("{} ago", ago(now.since(run.started_at))),
            ago(took),
            run.skipped.to_string(),
            task,
            run.message.clone(),
        ];
        let run = run.clone();
        RunRow { run, tasks, cells }
    };
    service.runs.history.iter().rev().map(row).collect()
}

/// When a job with triggers runs; `None` for other services.
pub(crate) fn next_runs(spec: &ServiceSpec, now: Timestamp) -> Option<String> {
    let name = &spec.name;
    Some(match spec.calendar() {
        _ if !spec.is_triggered() => return None,
        _ if spec.is_suspended() => format!("job {name} does not run while it is scaled to zero"),
        None => format!("job {name} runs on request: `swarmlet run {name}`"),
        Some(calendar) => {
            let times = calendar.times(now).take(NEXT_TIMES);
            let times: Vec<String> = times.map(|at| spec.triggers.local_time(at)).collect();
            format!("next runs of job {name}: {}", times.join(", "))
        }
    })
}

/// The cells LAST RESULT and NEXT RUN of `service ls`; `None` for a service without triggers.
pub(super) fn last_and_next(service: &Service, now: Timestamp) -> Option<[String; 2]> {
    let spec = Some(&service.spec).filter(|spec| spec.is_triggered())?;
    let last = service.runs.last_result().map(|run| {
        let age = ago(now.since(run.ended_at.unwrap_or(run.started_at)));
        format!("{} {} ago", run.outcome, age.to_lowercase())
    });
    let next = match next_run(service, now) {
        Some(at) => spec.triggers.local_time(at),
        None if spec.is_suspended() => "paused".to_owned(),
        None => "on request".to_owned(),
    };
    Some([last.unwrap_or_else(|| "none yet".to_owned()), next])
}

/// The triggers, as names and values.
pub(super) fn trigger_lines(spec: &ServiceSpec) -> Vec<(&'static str, String)> {
    let (triggers, mut lines) = (&spec.triggers, Vec::new());
    if let Some(schedule) = &triggers.schedule {
        lines.extend([
            (
                " Schedule:",
                format!("{schedule} ({})", triggers.timezone()),
            ),
            (" Concurrency:", triggers.concurrency().to_string()),
            (" Missed Fires:", triggers.missed_fires().to_string()),
        ]);
    }
    lines.extend(
        triggers
            .manual
            .map(|manual| (" Manual:", manual.to_string())),
    );
    let limit = Some(triggers.timeout()).filter(|limit| !limit.is_zero());
    lines.extend(limit.map(|limit| (" Timeout:", Value::Duration(limit).to_string())));
    lines
}

#[cfg(test)]
mod tests {
    use swarmlet_core::model::{JobOutcome, ModeKind, TaskState, Version};

    use super::*;
    use crate::output::samples::{service, task};
    use crate::output::{Style, service_list, service_rows};

    /// 2027-03-27T00:00Z.
    const MIDNIGHT: Timestamp = Timestamp(1_806_105_600_000);

    fn nightly() -> Service {
        let mut job = service(1, "dump", 1);
        job.spec.mode = ModeKind::ReplicatedJob.initial();
        job.spec.triggers.schedule = Some("30 2 * * *".to_owned());
        job.spec.triggers.timezone = Some("Europe/Berlin".to_owned());
        job
    }

    #[test]
    fn three_times_are_shown_in_the_zone_of_the_job() {
        assert_eq!(
            next_runs(&nightly().spec, MIDNIGHT).unwrap(),
            "next runs of job dump: Sat 2027-03-27 02:30 CET, Sun 2027-03-28 03:00 CEST, Mon 2027-03-29 02:30 CEST"
        );
        assert_eq!(next_runs(&service(1, "web", 1).spec, MIDNIGHT), None);
    }

    #[test]
    fn a_run_names_its_task() {
        let mut job = nightly();
        let due = Timestamp(MIDNIGHT.0 + 5_400_000);
        job.runs.history.push(JobRun {
            number: 4,
            version: Version(1),
            due: Some(due),
            started_at: due,
            ended_at: Some(Timestamp(due.0 + 7000)),
            outcome: JobOutcome::Failed,
            message: "dump.1: exit code 1".to_owned(),
            skipped: 0,
        });
        let own = task(&job, 1, 1, TaskState::Failed);
        let mut other = task(&job, 2, 1, TaskState::Complete);
        other.spec_version = Version(2);
        let rows = run_rows(&job, &[own.clone(), other], Timestamp(due.0 + 7_200_000));
        let expected = format!(
            "4|failed|Sat 2027-03-27 02:30 CET|2 hours ago|7 seconds|0|{}|dump.1: exit code 1",
            own.id.short()
        );
        assert_eq!(rows[0].cells().join("|"), expected);
        let cells = last_and_next(&job, Timestamp(due.0 + 7_207_000)).unwrap();
        assert_eq!(cells, ["failed 2 hours ago", "Sun 2027-03-28 03:00 CEST"]);
    }

    #[test]
    fn a_list_has_the_columns_of_jobs_only_with_a_job() {
        let table = |services: &[Service]| {
            let rows = service_rows(services, &[], &[], &[], MIDNIGHT);
            assert_eq!(rows.iter().flat_map(|row| row.notes()).count(), 0);
            let text = service_list(&rows, Style::Table).unwrap();
            text.split_whitespace().collect::<Vec<_>>().join(" ")
        };
        let text = table(&[nightly()]);
        assert!(text.contains("STATE LAST RESULT NEXT RUN"), "{text}");
        assert!(
            text.ends_with("scheduled none yet Sat 2027-03-27 02:30 CET"),
            "{text}"
        );
        assert!(!table(&[service(2, "web", 1)]).contains("NEXT RUN"));
    }
}
