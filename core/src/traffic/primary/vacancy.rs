//! Explains why a service has no primary. It needs only what every client can read.

use std::time::Duration;

use super::{TAKEOVER_TIMEOUT, passes};
use crate::model::{Node, PrimaryClaim, Service, Task, Timestamp};
use crate::state::State;

/// A switchover is over by then.
const BRIEF: Duration = Duration::from_secs(5);

/// The lack of a primary, for users.
pub(crate) struct Vacancy {
    pub(crate) cause: String,
    pub(crate) advice: String,
}

/// `None` if the service has a primary, has only just lost it, or starts for the first time. `lost` are the nodes that are
/// not ready.
pub(crate) fn vacancy(
    service: &Service,
    tasks: &[&Task],
    lost: &[&Node],
    now: Timestamp,
) -> Option<Vacancy> {
    let (name, status) = (&service.spec.name, &service.primary);
    if status.awaits_restore && status.vacant_since.is_none() {
        return Some(Vacancy {
            cause: "its data is incomplete, and clients wait until a restore succeeds".to_owned(),
            advice: "to see the command for that, run `swarmlet doctor`".to_owned(),
        });
    }
    let is_lost = |task: &Task| lost.iter().any(|node| task.node.as_ref() == Some(&node.id));
    let members = || {
        tasks
            .iter()
            .copied()
            .filter(|task| task.is_member() && !is_lost(task))
    };
    let is_starting = status.task.is_none() && !members().all(Task::is_healthy);
    if now.since(status.vacant_since?) < if is_starting { TAKEOVER_TIMEOUT } else { BRIEF } {
        return None;
    }
    let logs = format!("read `swarmlet service logs {name}`");
    let claimants: Vec<&Task> = members().filter(|task| passes(task)).collect();
    let (cause, advice) = match claimants[..] {
        [task] if status.is_copying(task) => (
            format!(
                "{} passes the primary check, but it started empty and has not been a healthy standby",
                task.name()
            ),
            format!(
                "bring back a member that has the data; only if you have checked that the data of {} is complete, {}",
                task.name(),
                trust_advice(service, task)
            ),
        ),
        [task] if status.deposed_slots.contains(&task.slot) => (
            format!(
                "{} passes the primary check, but it has lost that role to {name}.{}, and may lack later writes",
                task.name(),
                status.slot
            ),
            format!(
                "bring {name}.{} back; only if you have checked that the data of {} is complete, demote that member, and \
                 promote it again",
                status.slot,
                task.name()
            ),
        ),
        [_, _, ..] => (
            "several tasks pass the primary check".to_owned(),
            format!("{logs}; correct the check if standbys pass it"),
        ),
        // This check has found a primary before, so it is not wrong.
        [] if status.since > Some(service.updated_at) => (
            "no task passes the primary check".to_owned(),
            format!(
                "bring lost hosts back, and {logs}; for hosts that will not return, see \
                 docs/guides/postgres-ha.md#if-no-primary-is-elected"
            ),
        ),
        _ if members().any(|task| task.primary_claim() == Some(PrimaryClaim::Fails)) => (
            "no task passes the primary check".to_owned(),
            format!(
                "to see whether the check is right, run `swarmlet service inspect --pretty {name}`; then {logs}"
            ),
        ),
        _ => (
            "no task answers the primary check".to_owned(),
            format!(
                "to see whether the check is right, run `swarmlet service inspect --pretty {name}`; then {logs}"
            ),
        ),
    };
    Some(Vacancy { cause, advice })
}

/// [`vacancy`] with the tasks and the nodes of a state.
pub(crate) fn vacancy_in(state: &State, service: &Service, now: Timestamp) -> Option<Vacancy> {
    if !service.spec.has_primary() {
        return None;
    }
    let tasks: Vec<&Task> = state.tasks_of(&service.id).collect();
    let lost: Vec<&Node> = state.nodes().filter(|node| !node.is_ready()).collect();
    vacancy(service, &tasks, &lost, now)
}

fn trust_advice(service: &Service, task: &Task) -> String {
    let node = task
        .node
        .as_ref()
        .map(ToString::to_string)
        .unwrap_or_default();
    let mut volumes = task.volumes();
    volumes.retain(|name| service.primary.empty_volumes.contains(name));
    let commands = volumes
        .iter()
        .map(|name| format!("run `swarmlet volume use {name} {node}`"));
    commands.collect::<Vec<_>>().join("; then ")
}
