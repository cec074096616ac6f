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

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use crate::apply::apply;
use crate::command::{Command, Proposal};
use crate::model::{
    Deployment, Failure, Gate, Milestone, Prerequisite, ReleasePhase, Service, ServiceSpec, Task,
    Timestamp, Version,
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

/// Completes the reports on services behind a gate, and returns the commands for the gates that open now. The reports are
/// in the order of the deployment's services.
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
    if gated.is_empty() {
        return Vec::new();
    }
    let names = deployment.services.iter().map(|spec| spec.name.as_str());
    let places: BTreeMap<&str, usize> = names.zip(0..).collect();
    let place = |name: &str| places.get(name).copied();
    let mut commands = Vec::new();
    for &(service, gate) in &gated {
        let missing = gate.after.iter().filter(|needed| {
            !place(&needed.service).is_some_and(|at| {
                is_met(
                    state,
                    &deployment.services[at],
                    &reports[at],
                    service,
                    needed,
                )
            })
        });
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
        if let Some(report) = place(&service.spec.name).map(|at| &mut reports[at]) {
            report.progress.waits_for = missing;
            report.verdict = refusal.map_or(Verdict::Open, Verdict::Failed);
        }
    }
    let causes = reports
        .iter()
        .filter_map(|report| Some((report.progress.name.as_str(), report.failure()?)));
    let causes: BTreeMap<&str, &Failure> = causes.collect();
    let gates = BTreeMap::from_iter(
        gated
            .iter()
            .map(|&(service, gate)| (service.spec.name.as_str(), gate)),
    );
    let failures = Vec::from_iter(
        gated
            .iter()
            .map(|&own| failure(deployment, &gates, &causes, own)),
    );
    for ((service, _), failure) in gated.iter().zip(failures) {
        if let Some((at, failure)) = place(&service.spec.name).zip(failure) {
            reports[at].verdict = Verdict::Failed(failure);
        }
    }
    commands
}

/// Why a gate will not open: the failure of a service before it, however far. Both maps are by the service's name.
fn failure(
    deployment: &Deployment,
    gates: &BTreeMap<&str, &Gate>,
    causes: &BTreeMap<&str, &Failure>,
    (service, gate): (&Service, &Gate),
) -> Option<Failure> {
    let name = &service.spec.name;
    let keeps = if service.waiting {
        "keeps waiting"
    } else {
        "keeps its version"
    };
    let (mut before, mut seen) = (VecDeque::from_iter(&gate.after), BTreeSet::new());
    while let Some(other) = before.pop_front().filter(|_| !causes.is_empty()) {
        let other = other.service.as_str();
        if let Some(&cause) = causes.get(other) {
            return Some(Failure {
                reason: format!("service {name} {keeps}: {}", cause.reason),
                ..cause.clone()
            });
        }
        if seen.insert(other) {
            before.extend(gates.get(other).into_iter().flat_map(|gate| &gate.after));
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

/// `spec` and `report` are those of the needed service.
fn is_met(
    state: &State,
    spec: &ServiceSpec,
    report: &Report,
    waiting: &Service,
    needed: &Prerequisite,
) -> bool {
    let Some(other) = state.service_named(&needed.service) else {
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
