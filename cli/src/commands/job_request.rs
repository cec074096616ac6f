//! `run JOB`: requests a run of a job with triggers, and follows it.
//!
//! The run is the same as a scheduled one, so it has the job's history, logs and time limit, and never overlaps another
//! run. A one-time task would have none of these. It also continues without this process.

use std::collections::BTreeSet;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use swarmlet_core::edit::ServiceEdit;
use swarmlet_core::model::{JobOutcome, JobRun, Service, Task, TaskId};
use swarmlet_proto::v1;
use swarmlet_proto::v1::update_service_request::Change;
use tokio::time::sleep;

use super::logs;
use crate::args::RunArgs;
use crate::client::{Client, ClientError, call, repeat};
use crate::waiting::Wait;

/// Pause between two questions for the run. A user waits for its end.
const LOOK: Duration = Duration::from_millis(200);

/// The job that `run` names, if the user asks for exactly what its triggers would start.
///
/// # Errors
/// The cluster cannot be reached.
pub(super) async fn asked_for(args: &RunArgs, client: &Client) -> Result<Option<Service>> {
    let RunArgs {
        interactive: false,
        tty: false,
        user: None,
        workdir: None,
        entrypoint: None,
        env,
        service,
        command,
        ..
    } = args
    else {
        return Ok(None);
    };
    if !env.is_empty() || !command.is_empty() {
        return Ok(None);
    }
    let job = client.service(service).await?;
    let spec = &job.spec;
    let can_start = spec.is_triggered() && !spec.is_suspended() && !spec.forbids_manual_runs();
    Ok(can_start.then_some(job))
}

/// Starts a run, prints the output of its tasks, and returns their exit code.
///
/// # Errors
/// Another run is active, or the end of the run cannot be seen.
pub(super) async fn run(job: &Service, client: &Client) -> Result<ExitCode> {
    let name = &job.spec.name;
    if let Some(active) = job.runs.active() {
        bail!(
            "run {} of job {name} is still active: wait for it to finish; to queue another run, use `swarmlet service \
             update --force {name}`",
            active.number
        );
    }
    let edit = ServiceEdit {
        force: true,
        ..ServiceEdit::default()
    };
    let request = v1::UpdateServiceRequest {
        allow_data_loss: false,
        id: job.id.to_string(),
        // No run may start in between: it would be taken for the requested one.
        expected: job.version.0,
        change: Some(Change::Edit((&edit).into())),
        images: None,
    };
    call(client.control().update_service(request)).await?;
    let followed = follow(job, client).await;
    let (run, tasks) = followed.with_context(|| {
        format!("the result of the run is unknown: see `swarmlet service runs {name}`")
    })?;
    if run.outcome != JobOutcome::Succeeded {
        eprintln!("job {name}: {run}");
    }
    Ok(ExitCode::from(exit_code(&run, &tasks)))
}

/// Waits for the end of the first run that `before` does not have. Returns it with its tasks, oldest first.
async fn follow(before: &Service, client: &Client) -> Result<(JobRun, Vec<Task>), ClientError> {
    let (id, name) = (before.id.as_str(), &before.spec.name);
    let last = before.runs.history.last().map_or(0, |run| run.number);
    let is_new = |run: &JobRun| run.number > last && run.outcome != JobOutcome::Missed;
    let mut shown: BTreeSet<TaskId> = BTreeSet::new();
    let mut told: BTreeSet<String> = BTreeSet::new();
    let mut tell = |text: String| {
        if told.insert(text.clone()) {
            eprintln!("{text}");
        }
    };
    let mut wait = None;
    loop {
        wait.get_or_insert_with(|| Wait::open(format!("a task of job {name} to start")));
        sleep(LOOK).await;
        let job = repeat(async || client.service(id).await).await?;
        let Some(run) = job.runs.history.iter().find(|run| is_new(run)).cloned() else {
            // Without a leader, a manager may answer with the state before the request.
            if job.runs.requested || job.version <= before.version {
                continue;
            }
            let reason = format!("job {name} was changed before the run could start");
            return Err(ClientError::Refused(reason));
        };
        let number = run.number;
        tell(format!(
            "run {number} of job {name} has started, and continues if you interrupt this command"
        ));
        let mut tasks = repeat(async || client.tasks(id, "").await).await?;
        tasks.retain(|task| task.spec_version == run.version);
        tasks.sort_by_key(|task| (task.created_at, task.slot));
        for task in &tasks {
            if task.status.container.is_none() {
                if let Some(error) = task.status.error.as_ref().filter(|_| task.is_live()) {
                    tell(format!("task {} is waiting: {error}", task.name()));
                }
            } else if shown.insert(task.id.clone()) {
                wait = None;
                let Err(error) = logs::follow_raw(&task.id, client).await else {
                    continue;
                };
                // The result matters more than the output.
                tell(format!(
                    "warning: cannot show the output of task {}: {error:#}",
                    task.name()
                ));
            }
        }
        if run.outcome != JobOutcome::Running {
            return Ok((run, tasks));
        }
    }
}

/// The code of the last task that has failed; 1 for a failure without one.
fn exit_code(run: &JobRun, tasks: &[Task]) -> u8 {
    let code = |task: &Task| u8::try_from(task.status.container.as_ref()?.exit_code?).ok();
    let failure = tasks.iter().filter_map(code).rfind(|code| *code != 0);
    match run.outcome {
        JobOutcome::Succeeded => 0,
        JobOutcome::Failed => failure.unwrap_or(1),
        _ => 1,
    }
}

#[cfg(test)]
mod tests {
    use swarmlet_core::model::{ContainerStatus, TaskState, Timestamp, Version};

    use super::*;
    use crate::output::samples::{service, task};

    #[test]
    fn only_a_successful_run_exits_with_zero() {
        let check = |outcome: JobOutcome, codes: &[i32]| {
            let run = JobRun {
                number: 1,
                version: Version(1),
                due: None,
                started_at: Timestamp(0),
                ended_at: Some(Timestamp(1)),
                outcome,
                message: String::new(),
                skipped: 0,
            };
            let ended = |code: &i32| {
                let mut ended = task(&service(1, "dump", 1), 1, 1, TaskState::Failed);
                ended.status.container = Some(ContainerStatus {
                    exit_code: Some(*code),
                    ..ContainerStatus::default()
                });
                ended
            };
            exit_code(&run, &codes.iter().map(ended).collect::<Vec<_>>())
        };
        assert_eq!(check(JobOutcome::Succeeded, &[3, 0]), 0);
        assert_eq!(check(JobOutcome::Failed, &[3, 4, 0]), 4);
        assert_eq!(check(JobOutcome::Failed, &[]), 1);
        assert_eq!(check(JobOutcome::TimedOut, &[0]), 1);
    }
}
