//! Gives a service its new specification only once the services before it have succeeded.
//!
//! ```text
//! StartDeployment ─▶ the service keeps its specification, behind a gate ─▶ OpenGate: it is updated, or removed
//!                                    └─ the deployment fails ─▶ the gate is closed, until the next deployment
//! ```
//!
//! The new specification stays in the deployment meanwhile. Restarts, scaling, scheduled runs and `swarmlet run` therefore
//! use the old one, and need no rule for that. A new service exists at once, and [waits](Service::waiting).
//!
//! | a changed service waits for | until |
//! |---|---|
//! | a dependency, unless that is unchanged and ready, or both are new | it has converged |
//! | a service that tries the same new image with steps or a release | these have succeeded |
//! | a service that gets one of its ports | that has converged |
//! | a migration service with the same new image, unless both are new | it has completed |
//!
//! `order.rs` chooses the gates, in this order, and leaves out a wait that would close a cycle. A service with steps waits
//! for no other one because of an image, and a service with a release only for steps.
//!
//! # Failures
//!
//! | event | effect |
//! |---|---|
//! | a prerequisite fails, or is rolled back | the service fails too, and names that cause |
//! | the deployment fails or is replaced | its gates close; services that wait for a step or a condition get a closed gate |
//! | the service is scaled, or a job is run or paused | that applies at once, and outlasts the gate |
//! | `service update` replaces its tasks | it changes the old specification, and removes this gate only |
//! | `service rollback` | the service keeps the old specification, and loses its gate |
//! | another service takes its new port, or its new network is removed | the deployment fails |
//! | the leader stops | none: gates are in the state |

use crate::apply::apply;
use crate::command::{Command, Proposal};
use crate::model::{
    Deployment, Failure, Gate, Milestone, Prerequisite, ReleasePhase, Service, Task, Timestamp,
    Version,
};
use crate::orchestrator::slot::is_refused;
use crate::scheduler;
use crate::state::State;
use crate::verdict::{Report, Verdict};

/// The gate behind which a deployment keeps its change of a service.
pub(super) fn of<'a>(service: &'a Service, deployment: &Deployment) -> Option<&'a Gate> {
    let gate = service.gate.as_ref();
    gate.filter(|gate| gate.deployment == deployment.number && !gate.after.is_empty())
}

/// Completes the reports on services behind a gate, and returns the commands for the gates that open now.
pub(super) fn advance(
    state: &State,
    deployment: &Deployment,
    reports: &mut [Report],
    now: Timestamp,
) -> Vec<Command> {
    let services = state.services_of(&deployment.stack);
    let gated: Vec<(&Service, &Gate)> = services
        .filter_map(|it| Some((it, of(it, deployment)?)))
        .collect();
    let mut commands = Vec::new();
    for &(service, gate) in &gated {
        let missing = gate
            .after
            .iter()
            .filter(|it| !is_met(state, deployment, reports, service, it));
        let missing: Vec<String> = missing.map(ToString::to_string).collect();
        let mut refusal = None;
        if missing.is_empty() && !gate.is_closed {
            match opening(state, deployment, service, now) {
                Ok(command) => commands.push(command),
                Err(failure) => refusal = Some(failure),
            }
        } else if gate.is_closed && deployment.failure.is_none() {
            let name = &service.spec.name;
            refusal = Some(Failure {
                service: String::new(),
                reason: format!("another command has changed service {name} in the meantime"),
                task: None,
            });
        }
        if let Some(report) = report_on(reports, service) {
            report.progress.waits_for = missing;
            report.verdict = refusal.map_or(Verdict::Open, Verdict::Failed);
        }
    }
    let failures: Vec<_> = gated
        .iter()
        .map(|&(it, gate)| failure(deployment, &gated, reports, (it, gate)))
        .collect();
    for ((service, _), failure) in gated.iter().zip(failures) {
        if let Some((report, failure)) = report_on(reports, service).zip(failure) {
            report.verdict = Verdict::Failed(failure);
        }
    }
    commands
}

fn report_on<'a>(reports: &'a mut [Report], service: &Service) -> Option<&'a mut Report> {
    reports
        .iter_mut()
        .find(|it| it.progress.name == service.spec.name)
}

/// Why a gate will not open: the failure of a service before it, however far.
fn failure(
    deployment: &Deployment,
    gated: &[(&Service, &Gate)],
    reports: &[Report],
    (service, gate): (&Service, &Gate),
) -> Option<Failure> {
    let name = &service.spec.name;
    let keeps = if service.waiting {
        "keeps waiting"
    } else {
        "keeps its version"
    };
    let mut before: Vec<&String> = gate.after.iter().map(|it| &it.service).collect();
    let mut position = 0;
    while let Some(&other) = before.get(position) {
        position += 1;
        let report = reports.iter().find(|it| it.progress.name == *other);
        if let Some(cause) = report.and_then(Report::failure) {
            return Some(Failure {
                reason: format!("service {name} {keeps}: {}", cause.reason),
                ..cause.clone()
            });
        }
        let gates = gated.iter().filter(|(it, _)| it.spec.name == *other);
        for further in gates.flat_map(|(_, gate)| &gate.after) {
            if !before.contains(&&further.service) {
                before.push(&further.service);
            }
        }
    }
    (gate.is_closed && deployment.failure.is_some()).then(|| Failure {
        service: String::new(),
        reason: format!("service {name} {keeps}"),
        task: None,
    })
}

/// The command that opens a gate, if the state still accepts the change.
fn opening(
    state: &State,
    deployment: &Deployment,
    service: &Service,
    now: Timestamp,
) -> Result<Command, Failure> {
    let command = Command::OpenGate {
        id: service.id.clone(),
        deployment: deployment.id.clone(),
    };
    let proposal = Proposal::new(now, vec![command.clone()]);
    let index = Version(state.version().0 + 1);
    let name = &service.spec.name;
    match apply(&mut state.clone(), index, &proposal).pop() {
        Some(Err(refusal)) => Err(Failure {
            service: name.clone(),
            reason: format!(
                "service {name} can no longer be updated to its new version: {refusal}"
            ),
            task: None,
        }),
        _ => Ok(command),
    }
}

fn is_met(
    state: &State,
    deployment: &Deployment,
    reports: &[Report],
    waiting: &Service,
    needed: &Prerequisite,
) -> bool {
    let name = &needed.service;
    let report = reports.iter().find(|it| it.progress.name == *name);
    let Some(((other, spec), report)) = state
        .service_named(name)
        .zip(deployment.spec_of(name))
        .zip(report)
    else {
        return false;
    };
    let is_under_way = other.gate.is_none() && other.has_tasks_of(spec) && !other.is_held();
    match (&report.verdict, needed.milestone) {
        (Verdict::Converged, _) => true,
        (Verdict::Failed(_), _) | (_, Milestone::Success) => false,
        _ if !is_under_way => false,
        (_, Milestone::Steps) => true,
        (_, Milestone::Promotion) => other
            .release()
            .is_some_and(|it| it.phase == ReleasePhase::Promoted),
        (_, Milestone::Takeover) => {
            let needs_place = |task: &Task| {
                let mut old = state.tasks_of(&waiting.id).filter(|it| it.is_live());
                scheduler::is_homeless(state, task)
                    && old.any(|old| scheduler::fits_in_place_of(state, task, old))
            };
            state
                .tasks_of(&other.id)
                .find(|it| it.is_member() && is_refused(it))
                .is_some_and(needs_place)
        }
    }
}
