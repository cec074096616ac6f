//! Deployments: the cluster accepts the change of a stack as a whole, judges it, and can return to an earlier one.
//!
//! ```text
//! client ─▶ StageChange … ─▶ StartDeployment ─▶ orchestrator, updater ─▶ verdict ─▶ EndDeployment
//!           (no effect)      (all or nothing)   (as for any service)                  │ failed, and asked for
//!                                  ▲──────────────────── rollback ◀───────────────────┘
//! ```
//!
//! A stack is the services, networks, secrets and configs with one namespace label. A [`Deployment`] records their
//! specifications and the result, and no task depends on it. Clients that change services one by one, such as
//! `docker stack deploy`, therefore keep working. If they leave a stack that runs well, the next deployment first
//! records it, so that a rollback can return there.
//!
//! A rollback is a new deployment with the specifications of an earlier one: see `rollback.rs`.
//!
//! # Invariants
//!
//! - One log entry accepts all changes of a deployment, or none. Only the final state must be valid. Changes that wait
//!   for others take effect later: see `gate.rs`.
//! - Only the latest deployment of a stack can be running.
//! - A deployment succeeds only if [`verdict`] finds all its services converged at the same moment.
//! - A deployment fails only when no service is still changing, unless a rollback follows.
//! - A stack keeps its latest [`Deployment::KEPT`] deployments, as many that brought a change, and its last success,
//!   until its last service is removed.
//! - Deployments start in the order in which their commands began.
//!
//! # Failures
//!
//! | event | effect |
//! |---|---|
//! | the client stops while it stages | nothing has changed; the staged changes expire |
//! | the client stops after the start | none: the leader judges the deployment, and rolls it back if asked to |
//! | the leader stops | the next one continues from the state. A client repeats its request with the same identifier. |
//! | a second deployment starts | the first one fails, and names it |
//! | a command arrives after one that began later | it is refused, and its builds get no names |
//! | a service is changed or removed by hand meanwhile | the deployment fails without a rollback, unless only its number of tasks changed |
//! | all services converge, but one stays `failing` | the deployment fails without a rollback |
//! | the automatic rollback is refused | the deployment's reason says why, and nothing changes |

mod blame;
mod gate;
mod order;
mod rollback;
#[cfg(test)]
mod tests;
mod warnings;

use std::time::Duration;

use crate::apply::{Rejection, apply};
use crate::command::{Command, Proposal};
use crate::model::{
    Deployment, DeploymentEnd, DeploymentId, DeploymentState, ExpiryChange, Failure, NewDeployment,
    Provenance, Service, ServiceSpec, StackChange, TaskState, Timestamp, UpdateStatus, Version,
    cut,
};
use crate::random::Random;
use crate::rerun::needs_another_run;
use crate::rules;
use crate::rules::guards::with_kept;
use crate::state::State;
use crate::verdict::{self, Aim, Goal, Report, Verdict};

pub use rollback::{NoRollback, limited_by_rollback, protected_in_rollback, rollback, target};
pub use warnings::{rollback_warnings, warnings};

/// How long staged changes wait for the next one. A client sends one request after the other.
const STAGED_FOR: Duration = Duration::from_secs(10 * 60);

/// The time between a failure and its rollback. The client reads the last lines of the failed task meanwhile: the rollback
/// may remove its service.
const ROLLBACK_AFTER: Duration = Duration::from_secs(2);

/// The maximum length of a stored reason in bytes: a task's error, and the words around it.
const MAX_REASON_BYTES: usize = 3000;

/// The commands that stage changes. `first` is the number of those that were staged before.
#[must_use]
pub fn staging(id: &DeploymentId, first: u32, changes: Vec<StackChange>) -> Vec<Command> {
    let numbered = changes.into_iter().zip(first..);
    numbered
        .map(|(change, position)| Command::StageChange {
            id: id.clone(),
            position,
            change: Box::new(change),
        })
        .collect()
}

/// The commands that stage the last changes of a deployment and start it. `new.changes` counts those that were staged
/// before, and `new.number` is ignored.
///
/// # Errors
/// The reason why this state refuses the deployment.
pub fn start(
    state: &State,
    mut new: NewDeployment,
    changes: Vec<StackChange>,
    now: Timestamp,
    random: &mut Random,
) -> Result<Vec<Command>, Rejection> {
    let mut commands = staging(&new.id, new.changes, changes);
    let count = u32::try_from(commands.len()).unwrap_or(u32::MAX);
    new.changes = new.changes.saturating_add(count);
    new.number = state.next_deployment(&new.stack);
    rollback::inherit_code(state, &mut new);
    if let Some(record) = record_running(state, &new, now, random) {
        commands.extend(record);
        new.number += 1;
    }
    let whole = attempt(state, &commands, &new, now)?;
    let deployment = whole
        .deployment(&new.id)
        .filter(|_| rules::is_in_force(state, rules::GATES));
    let gates = deployment.map_or(Vec::new(), |it| order::gates(state, &whole, it));
    if !gates.is_empty() {
        let count = u32::try_from(gates.len()).unwrap_or(u32::MAX);
        commands.extend(staging(&new.id, new.changes, gates));
        new.changes = new.changes.saturating_add(count);
        attempt(state, &commands, &new, now)?;
    }
    commands.push(Command::StartDeployment(Box::new(new)));
    Ok(commands)
}

/// The state after these commands and the start of the deployment.
fn attempt(
    state: &State,
    commands: &[Command],
    new: &NewDeployment,
    now: Timestamp,
) -> Result<State, Rejection> {
    let start = Command::StartDeployment(Box::new(new.clone()));
    let proposal = Proposal::new(now, [commands, &[start]].concat());
    let mut next = state.clone();
    for outcome in apply(&mut next, Version(state.version().0 + 1), &proposal) {
        outcome?;
    }
    Ok(next)
}

/// Records a stack as a success if it runs well, and other commands have changed it since its last success.
fn record_running(
    state: &State,
    new: &NewDeployment,
    now: Timestamp,
    random: &mut Random,
) -> Option<[Command; 2]> {
    let mut history = state.history(&new.stack);
    let last_success = history
        .iter()
        .rposition(|one| one.state == DeploymentState::Succeeded);
    history.drain(..last_success.unwrap_or(0));
    let is_known = |service: &&Service| {
        let mut specs = history
            .iter()
            .filter_map(|one| one.spec_of(&service.spec.name));
        specs.any(|spec| service.has_tasks_of(spec))
    };
    let services: Vec<&Service> = state.services_of(&new.stack).collect();
    if new.restores.is_some() || services.iter().all(is_known) {
        return None;
    }
    let goal = goal(Aim::Rollback, now, verdict::PATIENCE);
    // A rollback leaves a failed migration behind, and never runs one.
    let is_well = |service: &&Service| {
        verdict::is_one_time(state, service)
            || verdict::judge_alone(
                state,
                &service.id,
                &goal,
                now,
                &verdict::Unblocked::default(),
            )
            .verdict
                == Verdict::Converged
    };
    services.iter().all(is_well).then(|| {
        let id = DeploymentId::from_random(random.next_u128());
        let names = services.iter().map(|service| &service.spec);
        let end = DeploymentEnd {
            id: id.clone(),
            failure: None,
            rolls_back: false,
            completed: completed(state, names),
        };
        let start = NewDeployment {
            id,
            user: String::new(),
            provenance: Provenance::default(),
            changes: 0,
            rolls_back: false,
            expiry: ExpiryChange::Renew,
            ..new.clone()
        };
        [
            Command::StartDeployment(Box::new(start)),
            Command::EndDeployment(Box::new(end)),
        ]
    })
}

/// Prepares the specification that a deployment gives an existing service. A file does not count how often tasks were
/// forced to start again, so that number comes from the service. It is raised if the tasks have failed: a user who deploys
/// again has probably removed the cause.
pub fn continue_service(state: &State, service: &Service, spec: &mut ServiceSpec) {
    if spec.is_triggered() {
        // A higher number would ask for a run.
        spec.task.force_update = service.spec.task.force_update;
        return;
    }
    // A paused update continues without a back-off anyway.
    let is_paused = service
        .update_status
        .as_ref()
        .is_some_and(UpdateStatus::is_paused);
    let is_crashing = || !is_paused && verdict::is_crashing(state, service);
    if !keep_running_tasks(state, service, spec)
        && (needs_another_run(state, service) || is_crashing())
    {
        spec.task.force_update += 1;
    }
    crate::private_ports::replace_tasks(state, service, spec);
}

/// Chooses the number of forced updates so that no task is replaced for that number alone. Returns whether the
/// specification goes back to that of tasks which still serve.
fn keep_running_tasks(state: &State, service: &Service, spec: &mut ServiceSpec) -> bool {
    let current = service.spec.task.force_update;
    spec.task.force_update = current;
    if service.spec.makes(&spec.task, &spec.ports) {
        return false;
    }
    let tasks = state.tasks_of(&service.id);
    for task in tasks.filter(|task| task.is_member() && task.is_healthy()) {
        spec.task.force_update = task.spec.force_update;
        if spec.makes(&task.spec, &task.ports) {
            return true;
        }
    }
    spec.task.force_update = current;
    false
}

/// Judges each service of a deployment.
#[must_use]
pub fn reports(state: &State, deployment: &Deployment, now: Timestamp) -> Vec<Report> {
    let mut reports = judge(state, deployment, now).0;
    judge_requests(state, deployment, &mut reports, now);
    reports
}

/// A rollback has to succeed during an incident too.
fn judge_requests(state: &State, deployment: &Deployment, reports: &mut [Report], now: Timestamp) {
    if deployment.restores.is_none() {
        verdict::judge_requests(state, reports, deployment.started_at, now);
    }
}

/// The reports, and the commands that open gates because of them.
fn judge(state: &State, deployment: &Deployment, now: Timestamp) -> (Vec<Report>, Vec<Command>) {
    let unblocked = verdict::Unblocked::default();
    let one = |spec: &ServiceSpec| {
        let name = &spec.name;
        let Some(service) = state.service_named(name) else {
            return Report::disturbed(name, format!("service {name} was removed in the meantime"));
        };
        if gate::of(service, deployment).is_some() {
            return Report::behind_gate(state, service);
        }
        let aim = if service.has_tasks_of(spec) {
            Aim::Rollback
        } else if service.has_rolled_back() {
            Aim::Update
        } else {
            let reason = format!("another command has changed service {name} in the meantime");
            return Report::disturbed(name, reason);
        };
        let goal = goal(aim, deployment.started_at, deployment.patience);
        verdict::judge_alone(state, &service.id, &goal, now, &unblocked)
    };
    let mut reports: Vec<Report> = deployment.services.iter().map(one).collect();
    let openings = gate::advance(state, deployment, &mut reports, now);
    (reports, openings)
}

fn goal(aim: Aim, since: Timestamp, patience: Duration) -> Goal {
    Goal {
        aim,
        since,
        earlier_update: None,
        patience,
    }
}

/// The failure that stands for all: one of a service that failed itself, and did not only wait for another.
#[must_use]
pub fn first_failure(reports: &[Report]) -> Option<&Failure> {
    let is_own = |report: &&Report| {
        let failure = report.failure();
        failure.is_some_and(|failure| failure.service == report.progress.name)
    };
    let own = reports.iter().find(is_own).into_iter();
    own.chain(reports).find_map(Report::failure)
}

/// Ends deployments that have their verdict, starts the rollbacks that they asked for, and removes what is no longer
/// needed. Verdicts change as time passes, so this must run on a timer.
#[must_use]
pub fn advance(state: &State, now: Timestamp, seed: u64) -> Vec<Command> {
    let expired = state.all_staged();
    let expired = expired.filter(|staged| now.since(staged.at) >= STAGED_FOR);
    let mut commands: Vec<Command> = expired
        .map(|staged| Command::DiscardStaged {
            id: staged.id.clone(),
        })
        .collect();
    let mut random = Random::for_version(seed, state.version().0);
    for latest in latest(state) {
        if state.services_of(&latest.stack).next().is_none() {
            let stack = latest.stack.clone();
            commands.push(Command::ForgetStack { stack });
        } else if latest.state == DeploymentState::Running {
            commands.extend(proceed(state, latest, now));
        } else if latest.state == DeploymentState::Failed
            && latest.rolls_back
            && latest.ended_at <= Some(now.before(ROLLBACK_AFTER))
        {
            commands.extend(roll_back(state, latest, now, &mut random));
        }
    }
    commands
}

/// The latest deployment of each stack, ordered by the stack's name.
#[must_use]
pub fn latest(state: &State) -> Vec<&Deployment> {
    let mut all: Vec<&Deployment> = state.deployments().collect();
    all.sort_by_key(|one| (&one.stack, std::cmp::Reverse(one.number)));
    all.dedup_by_key(|one| &one.stack);
    all
}

/// Opens the gates of a running deployment, or ends it.
fn proceed(state: &State, deployment: &Deployment, now: Timestamp) -> Vec<Command> {
    let (mut reports, openings) = judge(state, deployment, now);
    let is_rejected = reports.iter().any(|report| report.failure().is_some());
    judge_requests(state, deployment, &mut reports, now);
    let failure = blame::first_cause(state, deployment, &reports);
    let failures = || reports.iter().filter_map(Report::failure);
    // A rollback would undo the other command, which may be a hotfix or the removal of the stack.
    let is_disturbed = failures().any(|failure| failure.service.is_empty());
    let rolls_back = is_rejected && deployment.rolls_back && !is_disturbed;
    // A service that the deployment has not changed may recover once the others run.
    let is_urgent =
        rolls_back && failures().any(|failure| deployment.has_changed(&failure.service));
    let is_open = reports.iter().any(|one| one.verdict == Verdict::Open);
    if !is_urgent && (is_open || !openings.is_empty()) {
        return openings;
    }
    // The advice to roll back would lead one version too far if a rollback follows anyway.
    let failed = reports
        .iter()
        .filter(|one| one.failure().is_some() && !rolls_back);
    let failed = failed.filter_map(|one| state.service_named(&one.progress.name));
    let outage = verdict::outage(
        state,
        failed.filter(|it| !it.waiting && it.gate.is_none()),
        now,
    )
    .unwrap_or_default();
    let kept = rolls_back
        .then(|| rollback::kept_protection(state, &deployment.stack))
        .flatten();
    vec![Command::EndDeployment(Box::new(DeploymentEnd {
        id: deployment.id.clone(),
        failure: failure.map(|failure| Failure {
            reason: with_kept(&cut(outage + &failure.reason, MAX_REASON_BYTES), kept),
            ..failure
        }),
        rolls_back,
        completed: completed(state, deployment.services.iter()),
    }))]
}

/// The names of those services whose tasks have all ended with exit code 0.
fn completed<'a>(state: &State, specs: impl Iterator<Item = &'a ServiceSpec>) -> Vec<String> {
    let has_completed = |service: &&Service| {
        let members = state.tasks_of(&service.id).filter(|task| task.is_member());
        let mut states = members.map(|task| task.status.state).peekable();
        states.peek().is_some() && states.all(|state| state == TaskState::Complete)
    };
    let services = specs.filter_map(|spec| state.service_named(&spec.name));
    let services = services.filter(has_completed);
    services.map(|service| service.spec.name.clone()).collect()
}

/// Starts the rollback that a failed deployment asked for, or records why there is none.
fn roll_back(
    state: &State,
    failed: &Deployment,
    now: Timestamp,
    random: &mut Random,
) -> Vec<Command> {
    let started = target(state, &failed.stack, None).and_then(|target| {
        let new = NewDeployment {
            id: DeploymentId::from_random(random.next_u128()),
            stack: failed.stack.clone(),
            number: 0,
            user: failed.user.clone(),
            provenance: Provenance::default(),
            changes: 0,
            restores: Some(target.number),
            rolls_back: false,
            patience: failed.patience,
            expiry: ExpiryChange::Renew,
        };
        let changes = rollback(state, target, random);
        Ok(start(state, new, changes, now, random)?)
    });
    started.unwrap_or_else(|refusal| {
        let failure = failed.failure.clone().map(|failure| Failure {
            reason: format!("{}; it was not rolled back: {refusal}", failure.reason),
            ..failure
        });
        vec![Command::EndDeployment(Box::new(DeploymentEnd {
            id: failed.id.clone(),
            failure,
            rolls_back: false,
            completed: failed.completed.clone(),
        }))]
    })
}
