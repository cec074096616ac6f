//! Waits for the verdict on services or on a deployment, and shows their progress meanwhile.
//!
//! `core::verdict` decides, and this module only shows. A terminal gets one screen that is updated in place; a file or
//! pipe gets a line for each change.

mod display;
mod lines;
mod source;
mod work_logs;

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{Result, anyhow, bail};
use swarmlet_core::deployment::first_failure;
use swarmlet_core::model::{
    Deployment, DeploymentId, DeploymentState, Failure, ServiceId, Task, Timestamp,
};
use swarmlet_core::stop_signal::{self, StopWatch};
use swarmlet_core::verdict::{self, Aim, Goal, Report, Verdict};
use tokio::time::{Instant, sleep};

use crate::args::WaitFlags;
use crate::client::Client;
use crate::log_stream::show_last;
use crate::values::shown_duration;
use display::{Display, Layout};
pub(crate) use source::state_of;
use source::{Answer, Question, Source};
use work_logs::WorkLogs;

/// The shortest time between two questions to the leader. A deployment that starts no task ends within a few of these.
const FIRST_PAUSE: Duration = Duration::from_millis(5);

/// The usual one.
const PAUSE: Duration = Duration::from_millis(100);

/// The longest one. Several long deployments would otherwise keep a small manager busy with their questions.
const MAX_PAUSE: Duration = Duration::from_secs(1);

/// How long a deployment that no command waits for may wait for a node. A group of hosts needs minutes to grow.
const DETACHED_PATIENCE: Duration = Duration::from_secs(10 * 60);

/// The number of failed tasks whose last lines are shown.
const MAX_LOGS: usize = 3;

/// A service whose verdict is awaited.
#[derive(Debug, Clone)]
pub(crate) struct Awaited {
    pub(crate) id: ServiceId,
    pub(crate) aim: Aim,
    /// See [`Goal::earlier_update`].
    pub(crate) earlier_update: Option<Timestamp>,
}

impl Awaited {
    /// # Errors
    /// The daemon has sent an invalid identifier.
    pub(crate) fn new(id: &str, aim: Aim) -> Result<Self> {
        Ok(Self {
            id: ServiceId::parse(id)?,
            aim,
            earlier_update: None,
        })
    }
}

/// The user has pressed Ctrl-C, and was told what continues. The result is unknown, so the exit code must not be 0.
#[derive(Debug, thiserror::Error)]
#[error("interrupted")]
pub(crate) struct Interrupted;

impl Interrupted {
    /// As in a shell.
    pub(crate) const EXIT_CODE: u8 = 130;

    pub(crate) fn after_saying(consequence: &str) -> anyhow::Error {
        eprintln!("{consequence}");
        Self.into()
    }
}

/// A failed verdict, with the commands that help. They are printed below the error.
#[derive(Debug, thiserror::Error)]
#[error("{reason}")]
pub(crate) struct Failed {
    pub(crate) reason: String,
    pub(crate) advice: Vec<String>,
}

impl Failed {
    /// The other failures of `reports` follow the main one, so that the first line has the cause.
    pub(crate) fn of(failure: &Failure, reports: &[Report]) -> Self {
        let (main, others): (Vec<&Report>, Vec<&Report>) = reports
            .iter()
            .partition(|one| one.progress.name == failure.service);
        let cause = main
            .into_iter()
            .find_map(Report::failure)
            .map(|it| format!(": {}", it.reason))
            .unwrap_or_default();
        let others = others.into_iter().filter_map(Report::failure);
        let others = others.filter(|other| !failure.reason.ends_with(&other.reason));
        let others = others.map(|other| {
            other
                .reason
                .strip_suffix(&cause)
                .unwrap_or(&other.reason)
                .to_owned()
        });
        let service = Some(&failure.service).filter(|name| !name.is_empty());
        let advice = service.map(|name| match failure.task {
            Some(_) => format!(
                "To see its tasks, run `swarmlet service ps {name}`; to see their output, run \
                 `swarmlet service logs {name}`"
            ),
            None => format!("To see its tasks, run `swarmlet service ps {name}`"),
        });
        Self {
            reason: failure.reason.clone(),
            advice: others.chain(advice).collect(),
        }
    }
}

/// A deployment with its verdict.
pub(crate) struct Ended {
    pub(crate) deployment: Deployment,
    pub(crate) reports: Vec<Report>,
    /// The rollback that it has asked for.
    pub(crate) rollback: Option<Deployment>,
}

/// How long the cluster waits for a node that can run the tasks.
pub(crate) fn patience(flags: &WaitFlags) -> Duration {
    match flags.detach {
        true => DETACHED_PATIENCE,
        false => verdict::PATIENCE.max(flags.wait_timeout.unwrap_or_default()),
    }
}

/// Waits until each service has converged or failed.
///
/// # Errors
/// A service has failed, the user presses Ctrl-C, the time is over, or the cluster cannot be reached.
pub(crate) async fn follow(
    client: &Client,
    services: &[Awaited],
    flags: &WaitFlags,
) -> Result<Vec<Report>> {
    let goal = |one: &Awaited| Goal {
        aim: one.aim,
        since: Timestamp(0),
        earlier_update: one.earlier_update,
        patience: patience(flags),
    };
    let goals = services.iter().map(|one| (one.id.clone(), goal(one)));
    let (layout, check) = match services {
        [one] => (Layout::Tasks, format!("service ps {}", one.id)),
        _ => (Layout::Services, "service ls".to_owned()),
    };
    let waiting = Waiting {
        client,
        flags,
        layout,
        check,
    };
    let is_over = |answer: &Answer| {
        answer
            .reports
            .iter()
            .all(|one| one.verdict != Verdict::Open)
    };
    let answer = waiting
        .until(Question::Services(goals.collect()), is_over)
        .await?;
    let failure = first_failure(&answer.reports);
    print_notes(&answer.reports, flags);
    explain(client, &answer.reports, failure).await;
    match failure {
        Some(failure) => Err(Failed::of(failure, &answer.reports).into()),
        None => Ok(answer.reports),
    }
}

/// A deployment as it is now.
///
/// # Errors
/// Its stack was removed, or the cluster cannot be reached.
pub(crate) async fn look(client: &Client, id: &DeploymentId) -> Result<Deployment> {
    let question = Question::Deployment(id.clone());
    let answer = Source::default().ask(client, &question).await?;
    answer.deployment.ok_or_else(no_deployment)
}

/// Waits for the verdict on a deployment, and for the start of the rollback that follows it.
///
/// # Errors
/// The user presses Ctrl-C, the time is over, the stack was removed, or the cluster cannot be reached.
pub(crate) async fn follow_deployment(
    client: &Client,
    deployment: &Deployment,
    flags: &WaitFlags,
) -> Result<Ended> {
    let waiting = Waiting {
        client,
        flags,
        layout: Layout::Services,
        check: format!("stack history {}", deployment.stack),
    };
    let has_verdict = |answer: &Answer| {
        let deployment = answer.deployment.as_ref();
        deployment.is_none_or(|one| one.state != DeploymentState::Running)
    };
    let question = || Question::Deployment(deployment.id.clone());
    let mut answer = waiting.until(question(), has_verdict).await?;
    // After a later deployment has started, the reports are about that one.
    let reports = match answer.next {
        Some(_) => Vec::new(),
        None => std::mem::take(&mut answer.reports),
    };
    let failure = answer
        .deployment
        .as_ref()
        .and_then(|one| one.failure.as_ref());
    // The rollback stops tasks of the same services, and would repeat the notes.
    if !answer
        .deployment
        .iter()
        .any(|one| one.rolls_back && failure.is_some())
    {
        print_notes(&reports, flags);
    }
    explain(client, &reports, failure).await;
    while answer.next.is_none() && answer.deployment.as_ref().is_some_and(|one| one.rolls_back) {
        sleep(PAUSE).await;
        answer = Source::default().ask(client, &question()).await?;
    }
    let deployment = answer.deployment.ok_or_else(no_deployment)?;
    let is_rollback = |next: &Deployment| deployment.rolls_back && next.restores.is_some();
    Ok(Ended {
        rollback: answer.next.filter(is_rollback),
        deployment,
        reports,
    })
}

fn no_deployment() -> anyhow::Error {
    anyhow!(crate::client::missing("the deployment"))
}

fn print_notes(reports: &[Report], flags: &WaitFlags) {
    if !flags.quiet {
        for note in reports.iter().flat_map(|report| &report.notes) {
            eprintln!("note: {note}");
        }
    }
}

/// Prints a note for each removed service whose task is about to be killed. Call it after each look at the stopping tasks.
pub(crate) async fn note_kills(watch: &mut StopWatch, tasks: &[Task], client: &Client) {
    let overdue = watch.overdue(tasks, swarmlet_proto::clock::now());
    if overdue.is_empty() {
        return;
    }
    // A note is no reason to fail the command.
    for (node, _) in client.nodes().await.unwrap_or_default() {
        let own = overdue
            .iter()
            .filter(|task| task.node.as_ref() == Some(&node.id));
        for note in own.filter_map(|task| stop_signal::overdue_note(task, &node)) {
            eprintln!("note: {note}");
        }
    }
}

/// Prints the warnings, and the last lines of failed tasks. `main` becomes the error.
async fn explain(client: &Client, reports: &[Report], main: Option<&Failure>) {
    for warning in reports.iter().flat_map(|report| &report.warnings) {
        eprintln!("warning: {warning}");
    }
    let Some(main) = main else { return };
    let failures = || reports.iter().filter_map(Report::failure);
    let tasks = [main].into_iter().chain(failures());
    let mut tasks: Vec<_> = tasks.filter(|one| one.task.is_some()).collect();
    // One task for each service that caused a failure.
    let mut seen = BTreeSet::new();
    tasks.retain(|one| seen.insert(&one.service));
    for task in tasks
        .iter()
        .filter_map(|one| one.task.as_ref())
        .take(MAX_LOGS)
    {
        show_last(client, task).await;
    }
}

/// A command that waits.
struct Waiting<'a> {
    client: &'a Client,
    flags: &'a WaitFlags,
    layout: Layout,
    /// The command that shows the progress later.
    check: String,
}

impl Waiting<'_> {
    /// Asks until an answer ends the wait.
    async fn until(&self, question: Question, is_over: impl Fn(&Answer) -> bool) -> Result<Answer> {
        let mut display = Display::new(self.layout, self.flags);
        let timeout = self.flags.wait_timeout;
        let late = async {
            match timeout {
                Some(timeout) => sleep(timeout).await,
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            answer = self.poll(question, is_over, &mut display) => {
                display.end();
                answer
            }
            () = late => {
                display.end();
                let timeout = shown_duration(timeout.unwrap_or_default());
                bail!(Failed {
                    reason: format!("not complete within {timeout}: {}", display.standing()),
                    advice: vec![format!("The change continues: to see its progress, run `swarmlet {}`", self.check)],
                });
            }
            signal = tokio::signal::ctrl_c() => {
                signal?;
                display.end();
                eprintln!("Operation continuing in background.");
                eprintln!("Use `swarmlet {}` to check progress.", self.check);
                Err(Interrupted.into())
            }
        }
    }

    async fn poll(
        &self,
        mut question: Question,
        is_over: impl Fn(&Answer) -> bool,
        display: &mut Display,
    ) -> Result<Answer> {
        let (mut source, began) = (Source::default(), Instant::now());
        let mut logs = WorkLogs::default();
        loop {
            let asked = Instant::now();
            let answer = source.ask(self.client, &question).await?;
            question.begin_at(answer.now);
            if answer.next.is_none() {
                display.update(&answer.reports);
            }
            if is_over(&answer) {
                return Ok(answer);
            }
            if !self.flags.quiet {
                logs.update(self.client, &answer.reports, display.bars());
            }
            // A manager that needs long for an answer gets as much time for its other work. Otherwise the pause adds
            // at most a quarter to a short wait, and 2 % to a long one.
            let usual = (began.elapsed() / 4).min(PAUSE).max(began.elapsed() / 50);
            sleep(usual.max(asked.elapsed()).clamp(FIRST_PAUSE, MAX_PAUSE)).await;
        }
    }
}
