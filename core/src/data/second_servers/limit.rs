//! Gives a specification that returns at most one server for each directory. A rollback or a restore repairs something,
//! so it is not refused.

use super::directory::{Claim, Overlap, directories, most_tasks, overlap};
use super::refusal::with_tasks_of;
use super::services;
use crate::command::Command;
use crate::model::{ReleaseConfig, Service, ServiceMode, ServiceSpec, UpdateState, printable};
use crate::state::State;

/// Limits the services of a backup. Of two servers on one directory, the older service keeps its replica.
pub(crate) fn limit_restored<'a>(
    state: &State,
    services: impl Iterator<Item = &'a mut Service>,
) -> Vec<String> {
    let mut services =
        Vec::from_iter(services.filter(|it| !it.removing && it.spec.one_off.is_none()));
    services.sort_by_key(|service| std::cmp::Reverse(service.created_at));
    limit_all(
        state,
        services
            .into_iter()
            .map(|service| &mut service.spec)
            .collect(),
        &[],
    )
}

/// Limits specifications that return together, next to the `staying` ones. Says what it has changed.
pub(crate) fn limit_all(
    state: &State,
    mut specs: Vec<&mut ServiceSpec>,
    staying: &[&ServiceSpec],
) -> Vec<String> {
    // Of two rivals, the first one gets no replica. That must not be the one that runs.
    specs.sort_by_cached_key(|spec| {
        Claim::all(state, spec)
            .iter()
            .any(|claim| runs(state, claim))
    });
    let mut notes = Vec::new();
    for index in 0..specs.len() {
        let (before, rest) = specs.split_at_mut(index);
        if let Some((spec, after)) = rest.split_first_mut() {
            let others = before.iter().chain(after.iter()).map(|other| &**other);
            notes.extend(limit(state, spec, others.chain(staying.iter().copied())));
        }
    }
    notes
}

/// Limits the replicas of a specification that will run next to `others`, and says what it has changed. A global service
/// has no number to limit: its further tasks wait (`turns.rs`).
fn limit<'a>(
    state: &State,
    spec: &mut ServiceSpec,
    others: impl Iterator<Item = &'a ServiceSpec>,
) -> Option<String> {
    let own = Claim::all(state, spec);
    if own.is_empty() || spec.mode.is_global() || most_tasks(spec) == 0 {
        return None;
    }
    let others = others.filter(|other| most_tasks(other) > 0);
    let others = Vec::from_iter(others.flat_map(|other| Claim::all(state, other)));
    let beside_rival = own.iter().find_map(|claim| {
        let mut rivals = others.iter().filter(|other| claim.rivals(state, other));
        let other = rivals.find(|other| !runs(state, claim) || !runs(state, other))?;
        Some((
            claim,
            0,
            format!("no replica, because service {} runs", other.spec.name),
        ))
    });
    let (claim, most, what) = beside_rival.or_else(|| {
        let claim = own
            .iter()
            .find(|claim| most_tasks(spec) > 1 && claim.is_shared_by_tasks(state, &others))?;
        Some((
            claim,
            1,
            "one replica, because only one task can run".to_owned(),
        ))
    })?;
    let (database, data) = (claim.server.database, claim.server.mount.describe());
    let note = format!(
        "service {} gets {what} {database} on {}",
        spec.name,
        printable(&data)
    );
    match &mut spec.mode {
        ServiceMode::ReplicatedJob { max_concurrent, .. } if most == 1 => *max_concurrent = 1,
        mode => *mode = mode.scaled(most)?,
    }
    // These settings are invalid for a single writer.
    (spec.autoscale, spec.release) = (None, ReleaseConfig::default());
    for config in [&mut spec.update, &mut spec.rollback] {
        (config.min_healthy_percent, config.max_percent) = (None, None);
    }
    Some(note)
}

/// What the rollback of a service will do to its replicas.
#[must_use]
pub fn limit_service_rollback(state: &State, service: &Service) -> Option<String> {
    let mut spec = with_tasks_of(service.previous_spec.as_deref()?, &service.spec);
    limit(state, &mut spec, services(state).map(|other| &other.spec))
}

/// Limits a service whose rollback has begun. `apply` keeps the number of tasks, and must not depend on what this release
/// takes for a server. The service gets no other decision meanwhile.
pub(crate) fn scale_down(state: &State, service: &Service) -> Option<Command> {
    service
        .update_status
        .as_ref()
        .filter(|status| status.state == UpdateState::RollbackStarted)?;
    let mut spec = service.spec.clone();
    limit(state, &mut spec, services(state).map(|other| &other.spec))?;
    Some(Command::UpdateService {
        id: service.id.clone(),
        expected: service.version,
        spec: Box::new(spec),
    })
}

/// Whether a task of the service has the directory already.
fn runs(state: &State, claim: &Claim<'_>) -> bool {
    let service = state.service_named(&claim.spec.name).into_iter();
    let mut tasks = service.flat_map(|service| state.tasks_of(&service.id));
    tasks.any(|task| {
        let mut servers = claim.spec.database_servers_in(&task.spec).into_iter();
        task.is_member()
            && task.is_live()
            && task.node.is_some()
            && servers.any(|server| {
                let own = directories(state, claim.spec, &server, task.slot..=task.slot);
                overlap(&own, &claim.directories) != Overlap::Never
            })
    })
}
