//! The tasks of jobs with triggers, and the end of their runs. [`triggers`](crate::triggers) has the design.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use super::{MAX_NEW_TASKS, Pass, job, nowhere, reap};
use crate::command::Command;
use crate::model::settings::Value;
use crate::model::{
    JobAction, JobOutcome, JobRun, JobStep, NodeState, Service, Task, TaskState, Version, cut,
};
use crate::scheduler::is_displaced;
use crate::triggers::time_limit;

/// Every manager stores the reasons of a job's whole history.
const MAX_MESSAGE_BYTES: usize = 500;

pub(super) fn reconcile(pass: &mut Pass<'_>, service: &Service) {
    match service.runs.active() {
        Some(run) => carry_out(pass, service, run),
        None => wind_down(pass, service, |_| false, "the job has no active run"),
    }
    delete_old_tasks(pass, service);
}

fn carry_out(pass: &mut Pass<'_>, service: &Service, run: &JobRun) {
    let (state, decided) = (pass.state, pass.decisions.len());
    let is_late = time_limit(service, run).is_some_and(|limit| pass.now >= limit);
    if is_late {
        wind_down(pass, service, |_| false, over_the_limit(service));
    } else if run.version == service.spec_version {
        job::reconcile(pass, service);
        // A node whose state is unknown may still get its task. After a restart of the managers, that is every node.
        let mut nodes = state.nodes();
        let is_unsure = service.spec.mode.is_global()
            && nodes.any(|node| node.status.state == NodeState::Unknown);
        if is_unsure || pass.created == MAX_NEW_TASKS {
            return;
        }
    } else {
        let slots = service.spec.mode.replicas().unwrap_or(u32::MAX);
        let finishes = |task: &Task| {
            task.desired == TaskState::Running
                && task.may_have_started()
                && task.slot <= slots
                && !is_displaced(state, task)
        };
        wind_down(
            pass,
            service,
            finishes,
            "the job was changed during its run",
        );
    }
    if pass.decisions.len() > decided || state.tasks_of(&service.id).any(Task::is_live) {
        return;
    }
    let (outcome, message) = match result(pass, service, run) {
        (JobOutcome::Interrupted, _) if is_late => (JobOutcome::TimedOut, over_the_limit(service)),
        result => result,
    };
    let step = JobStep {
        service: service.id.clone(),
        expected: service.version,
        action: JobAction::End,
        due: None,
        until: service.runs.handled,
        outcome,
        message: cut(message, MAX_MESSAGE_BYTES),
    };
    pass.decisions.push(Command::StepJob(step).into());
}

/// Stops all tasks but those that may finish, and starts none.
fn wind_down(
    pass: &mut Pass<'_>,
    service: &Service,
    finishes: impl Fn(&Task) -> bool,
    cause: impl std::fmt::Display,
) {
    let state = pass.state;
    for task in state.tasks_of(&service.id) {
        if !task.is_live() {
            pass.retire(task);
        } else if !finishes(task) {
            pass.stop(task, &cause);
        }
    }
}

fn over_the_limit(service: &Service) -> String {
    let limit = Value::Duration(service.spec.triggers.timeout());
    format!("the run took longer than {limit}")
}

/// The result of a run whose tasks have all ended.
fn result(pass: &Pass<'_>, service: &Service, run: &JobRun) -> (JobOutcome, String) {
    let mut slots: BTreeMap<u32, &Task> = BTreeMap::new();
    let is_complete = |task: &Task| task.status.state == TaskState::Complete;
    let rank = |task: &Task| (is_complete(task), task.created_at, task.version);
    let wanted = service.spec.mode.replicas();
    for task in pass.state.tasks_of(&service.id) {
        if task.spec_version == run.version && wanted.is_none_or(|last| task.slot <= last) {
            let known = slots.entry(task.slot).or_insert(task);
            if rank(task) > rank(known) {
                *known = task;
            }
        }
    }
    let completed = slots.values().filter(|task| is_complete(task)).count();
    let total = wanted.map_or(slots.len(), |total| total as usize);
    let has_failed =
        |task: &Task| matches!(task.status.state, TaskState::Failed | TaskState::Rejected);
    // A task that is told to stop may exit with an error.
    let limit = time_limit(service, run);
    let is_in_time = |task: &Task| limit.is_none_or(|limit| task.status.at < limit);
    if let Some(task) = slots
        .values()
        .find(|task| has_failed(task) && is_in_time(task))
    {
        let error = task.status.error.as_deref().unwrap_or(&task.status.message);
        return (JobOutcome::Failed, format!("{}: {error}", task.name()));
    }
    if total == 0 {
        return match nowhere(pass.state, service) {
            Some(reason) => (JobOutcome::Failed, reason),
            None => (JobOutcome::Interrupted, "the job has no tasks".to_owned()),
        };
    }
    match completed == total {
        true => (JobOutcome::Succeeded, String::new()),
        false => (
            JobOutcome::Interrupted,
            format!("{completed} of {total} tasks completed"),
        ),
    }
}

/// Keeps the tasks, and with them the logs, of the latest runs and of the latest failure. The limit of the cluster's
/// task history counts these runs, and also the attempts in each slot of a run.
fn delete_old_tasks(pass: &mut Pass<'_>, service: &Service) {
    let (state, limit) = (pass.state, reap::limit(pass).max(1));
    let started = service.runs.history.iter().rev();
    let started = started.filter(|run| run.outcome != JobOutcome::Missed);
    let kept = started.take(limit).chain(service.runs.last_failure());
    let kept: BTreeSet<Version> = kept.map(|run| run.version).collect();
    let tasks = state.tasks_of(&service.id);
    let mut past: Vec<&Task> = tasks
        .filter(|it| !it.is_live() && !it.is_member())
        .collect();
    // A completed task marks its slot as done, so it stays first.
    past.sort_by_key(|task| Reverse((task.status.state == TaskState::Complete, task.created_at)));
    let mut attempts: BTreeMap<(Version, u32), usize> = BTreeMap::new();
    for task in past {
        let count = attempts.entry((task.spec_version, task.slot)).or_default();
        *count += 1;
        if *count > limit || !kept.contains(&task.spec_version) {
            let id = task.id.clone();
            pass.decisions.push(Command::DeleteTask { id }.into());
        }
    }
}
